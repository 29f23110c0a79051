//! Lists of servers: `zk1:2181,zk2,[::1]:2181/chroot` or `dns-srv://name/chroot`.

use std::fmt;
use std::str::FromStr;

use zk_proto::{Path, PathError};

/// The port of a server if the connect string names none.
const DEFAULT_PORT: u16 = 2181;
/// The prefix of a name with SRV records (`HostProviderFactory`, 3.10).
const SRV_PREFIX: &str = "dns-srv://";

/// The host name and port of a server.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct HostPort {
    /// A host name or an address, without brackets.
    pub host: String,
    /// The client port. It is 0 for a `dns-srv://` name, whose SRV records contain the ports.
    pub port: u16,
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.port == 0 {
            write!(f, "{SRV_PREFIX}{}", self.host)
        } else if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// A list of servers, and optionally a path that is the root of all others.
///
/// ```
/// use zk_client::__private::ConnectString;
/// let list: ConnectString = "zk1:2182, zk2,[::1]:2181/app".parse()?;
/// assert_eq!(list.hosts().len(), 3);
/// assert_eq!(list.chroot(), "/app");
/// assert_eq!(list.to_string(), "zk1:2182,zk2:2181,[::1]:2181/app");
/// # Ok::<(), zk_client::ConnectStringError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectString {
    hosts: Vec<HostPort>,
    chroot: String,
}

/// Why a text is not a valid list of servers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectStringError {
    /// The text contains no server.
    #[error("{0:?} does not contain a server")]
    NoServer(String),
    /// A host name is missing, or an IPv6 address has no brackets.
    #[error("{0:?} is not a server, expected host, host:port or [address]:port")]
    BadServer(String),
    /// A port is not a number from 1 to 65535.
    #[error("{0:?} has no port from 1 to 65535")]
    BadPort(String),
    /// The text after `dns-srv://` is not one name without a port.
    #[error("{0:?} is not a DNS name, expected dns-srv://name or dns-srv://name/chroot")]
    BadSrvName(String),
    /// The text begins with `dns-srv://`, and the feature `srv` is off.
    #[error("dns-srv:// needs the feature srv of zk-client: enable it, or list the servers")]
    SrvDisabled,
    /// The text begins with a prefix such as `zk://`.
    #[error("remove the prefix {0}://, and write the servers as host:port,host:port/chroot")]
    UnknownPrefix(String),
    /// The chroot contains a comma, or ends with a blank. Clients that spell their servers
    /// differently would then work below different roots.
    #[error(
        "the chroot {0:?} has a comma or a final blank; write it once, after the last server, as \
         in a:2181,b:2181/shop"
    )]
    AmbiguousChroot(String),
    /// The text after the servers is not a valid path.
    #[error("chroot: {0}")]
    BadChroot(#[from] PathError),
}

impl ConnectString {
    /// The servers, in the order of the text.
    #[must_use]
    pub fn hosts(&self) -> &[HostPort] {
        &self.hosts
    }

    /// The path that is the root of all others. It is `/` if the text has none.
    #[must_use]
    pub fn chroot(&self) -> &str {
        &self.chroot
    }
}

impl FromStr for ConnectString {
    type Err = ConnectStringError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Some(rest) = text.trim_start().strip_prefix(SRV_PREFIX) {
            let (name, chroot) = split_chroot(rest)?;
            let hosts = vec![parse_srv_name(name.trim())?];
            return Ok(Self { hosts, chroot });
        }
        if let Some((prefix, _)) = text
            .split_once("://")
            .filter(|(start, _)| !start.contains('/'))
        {
            return Err(ConnectStringError::UnknownPrefix(prefix.trim().to_owned()));
        }
        let (servers, chroot) = split_chroot(text)?;
        let hosts = servers
            .split(',')
            .map(str::trim)
            .filter(|server| !server.is_empty())
            .map(parse_server)
            .collect::<Result<Vec<_>, _>>()?;
        if hosts.is_empty() {
            return Err(ConnectStringError::NoServer(text.to_owned()));
        }
        Ok(Self { hosts, chroot })
    }
}

/// Splits the text at its first slash into the servers and the root.
fn split_chroot(text: &str) -> Result<(&str, String), ConnectStringError> {
    let (servers, chroot) = match text.find('/') {
        Some(slash) => text.split_at(slash),
        None => (text, "/"),
    };
    if chroot.contains(',') || chroot.ends_with(char::is_whitespace) {
        return Err(ConnectStringError::AmbiguousChroot(chroot.to_owned()));
    }
    Ok((servers, Path::parse(chroot)?.as_str().to_owned()))
}

fn parse_srv_name(name: &str) -> Result<HostPort, ConnectStringError> {
    if name.is_empty() || name.contains([',', ':', ' ']) {
        return Err(ConnectStringError::BadSrvName(name.to_owned()));
    }
    if !cfg!(feature = "srv") {
        return Err(ConnectStringError::SrvDisabled);
    }
    let host = name.to_owned();
    Ok(HostPort { host, port: 0 })
}

/// Parses `host` or `[address]`, each with an optional `:port`.
fn parse_server(text: &str) -> Result<HostPort, ConnectStringError> {
    let bad = || ConnectStringError::BadServer(text.to_owned());
    let (host, port) = if let Some(rest) = text.strip_prefix('[') {
        let (host, rest) = rest.split_once(']').ok_or_else(bad)?;
        match rest.strip_prefix(':') {
            Some(port) => (host, Some(port)),
            None if rest.is_empty() => (host, None),
            None => return Err(bad()),
        }
    } else {
        match text.split_once(':') {
            Some((_, port)) if port.contains(':') => return Err(bad()),
            Some((host, port)) => (host, Some(port)),
            None => (text, None),
        }
    };
    if host.is_empty() || host.contains(|c: char| c.is_whitespace() || "[]\"'".contains(c)) {
        return Err(bad());
    }

    let port = match port {
        None => DEFAULT_PORT,
        Some(port) => match port.parse() {
            Ok(port) if port != 0 => port,
            _ => return Err(ConnectStringError::BadPort(text.to_owned())),
        },
    };
    Ok(HostPort {
        host: host.to_owned(),
        port,
    })
}

impl fmt::Display for ConnectString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, host) in self.hosts.iter().enumerate() {
            if index > 0 {
                f.write_str(",")?;
            }
            write!(f, "{host}")?;
        }
        if self.chroot != "/" {
            f.write_str(&self.chroot)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connect_string_has_servers_and_a_chroot() {
        let list: ConnectString = "a, b:1,[::1],[fe80::2]:3,/x/y".parse().unwrap();
        assert_eq!(list.to_string(), "a:2181,b:1,[::1]:2181,[fe80::2]:3/x/y");
        assert_eq!("a/".parse::<ConnectString>().unwrap().chroot(), "/");
    }

    #[test]
    fn a_chroot_that_depends_on_the_spelling_of_the_list_is_refused() {
        for text in ["a/shop,b/shop", "a,b/shop ", "a,b/shop,", "a,b/shop\r\n"] {
            let error = text.parse::<ConnectString>().unwrap_err();
            assert!(matches!(error, ConnectStringError::AmbiguousChroot(_)));
        }
        let list: ConnectString = " a, b ,/my shop".parse().unwrap();
        assert_eq!(list.chroot(), "/my shop");
    }

    #[test]
    fn a_prefix_is_named() {
        for prefix in ["zk", "zookeeper"] {
            let parsed = format!("{prefix}://a:2181?backup=b").parse::<ConnectString>();
            assert_eq!(
                parsed,
                Err(ConnectStringError::UnknownPrefix(prefix.into()))
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn a_printed_connect_string_parses_to_the_same_value(
            hosts in r"( ?(\[[:a1\[]{0,3}\]|[ab.\] -]{0,3})(:[0-9]{1,5})? ?,?){1,3}",
            chroot in "(/[ab ,:.é]{0,3}){0,2}",
        ) {
            let text = hosts + &chroot;
            if let Ok(list) = text.parse::<ConnectString>() {
                proptest::prop_assert_eq!(list.to_string().parse(), Ok(list));
            }
        }
    }

    #[test]
    fn a_dns_srv_name_needs_the_feature() {
        let text = "dns-srv://zk.example.com/app";
        let parsed = text.parse::<ConnectString>();
        if cfg!(feature = "srv") {
            let list = parsed.unwrap();
            let host = "zk.example.com".to_owned();
            assert_eq!(list.hosts(), [HostPort { host, port: 0 }]);
            assert_eq!((list.chroot(), &*list.to_string()), ("/app", text));
        } else {
            assert_eq!(parsed, Err(ConnectStringError::SrvDisabled));
        }
    }

    #[test]
    fn dns_srv_takes_one_name_without_a_port() {
        for name in ["", "a,b", "a:2181"] {
            let parsed = format!("dns-srv://{name}/app").parse::<ConnectString>();
            assert_eq!(parsed, Err(ConnectStringError::BadSrvName(name.into())));
        }
    }

    #[test]
    fn invalid_connect_strings_are_rejected() {
        for text in [
            "", ",", "/a", "a:", "a:0", "a:65536", "a:b", "::1", ":1", "[::1", "[::1]x", "a/b/",
            "a//b", "a b", "\"a\"",
        ] {
            assert!(text.parse::<ConnectString>().is_err(), "{text:?}");
        }
    }
}
