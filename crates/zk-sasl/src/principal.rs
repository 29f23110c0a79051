//! The parts of a Kerberos principal.

/// A principal of the form `name@REALM` or `name/host@REALM` (`KerberosName`, 3.9.5).
///
/// ```
/// let principal = zk_sasl::Principal::parse("zookeeper/zk1@CORP").unwrap();
/// assert_eq!(principal.host, Some("zk1"));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Principal<'a> {
    /// The user or the service.
    pub name: &'a str,
    /// The host of a service.
    pub host: Option<&'a str>,
    /// The realm.
    pub realm: &'a str,
}

impl<'a> Principal<'a> {
    /// Returns `None` for a text of another form. That includes an escaped `/` or `@`, which would
    /// otherwise count as a separator.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        let (owner, realm) = text.split_once('@')?;
        let (name, host) = owner
            .split_once('/')
            .map_or((owner, None), |(user, realm)| (user, Some(realm)));
        let is_plain = |part: &str| !part.contains(['/', '@', '\\']);
        ([name, realm].into_iter().chain(host).all(is_plain)).then_some(Self { name, host, realm })
    }
}
