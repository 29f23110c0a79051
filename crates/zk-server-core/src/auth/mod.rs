//! The identities of a client, and its permissions.
//!
//! [`AccessPolicy::authorize`] is the only place where permission is granted: reads, writes,
//! operations of a multi, events and the catch-up of setWatches all call it. The schemes known are
//! `world`, `digest`, `ip`, `sasl`, `x509`, and the identity `super`, which no ACL binds. Requests
//! can also have `auth` and `inherit`.

mod digest;
mod inherited;
mod ip;
mod permission_cache;
mod x509;

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::cell::{Cell, RefCell};
use core::net::{IpAddr, Ipv4Addr};

use zk_proto::{Acl, Auth, Id, Perms};

use crate::scheduler::cost::{BYTES_PER_STEP, ITEM_STEPS};
use crate::tree::SharedAcl;
use crate::{AuthConfig, CoreConfig, Limit};
use permission_cache::PermissionCache;

/// Entries of one ACL, `auth` expanded. A longer one is answered with INVALIDACL.
pub const ACL_ENTRIES_MAX: usize = 1_000;

/// Length of what addauth proves. A longer proof fails.
pub const AUTH_BYTES_MAX: usize = 4 << 10;

/// The number of pairs of an ACL entry and an identity that each check compares. With more pairs,
/// the server caches the permissions that the ACL grants.
const UNCACHED_COMPARISONS_MAX: usize = 32;

/// The identities that a client has proved on its connection.
#[derive(Debug, Clone)]
pub(crate) struct Identities {
    peer: IpAddr,
    ids: Vec<Id>,
    pub(crate) is_super: bool,
    /// The permissions that long ACLs grant to these identities; `None` before the first such ACL.
    permission_cache: RefCell<Option<Box<PermissionCache>>>,
}

impl Identities {
    /// A client of which no more is known than its address.
    pub(crate) fn of_peer(peer: IpAddr) -> Self {
        let peer = peer.to_canonical();
        Self {
            peer,
            ids: [Id::new("ip", ip::format_like_java(peer))].into(),
            is_super: false,
            permission_cache: RefCell::default(),
        }
    }

    /// The identities that a learner reports for its client.
    fn of_ids(ids: Vec<Id>) -> Self {
        let address = ids.iter().find(|id| id.scheme == "ip");
        let peer = address.and_then(|id| id.id.parse().ok());
        Self {
            peer: peer.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)),
            is_super: ids.iter().any(|id| id.scheme == "super"),
            ids,
            permission_cache: RefCell::default(),
        }
    }

    pub(crate) const fn peer(&self) -> IpAddr {
        self.peer
    }

    /// All identities. The first one of this server's own clients is the address.
    pub(crate) fn ids(&self) -> &[Id] {
        &self.ids
    }

    fn add(&mut self, id: Id) {
        self.is_super |= id.scheme == "super";
        self.permission_cache = RefCell::default();
        if !self.ids.contains(&id) {
            self.ids.push(id);
        }
    }

    /// The length of all identities.
    pub(crate) fn total_bytes(&self) -> usize {
        self.ids.iter().map(id_bytes).sum()
    }

    /// The steps for sending the identities to the leader, which a learner does for each write.
    pub(crate) fn forwarding_steps(&self) -> usize {
        self.ids.len() * ITEM_STEPS + self.total_bytes() / BYTES_PER_STEP
    }

    /// The identities as whoAmI returns them.
    pub(crate) fn user_names(&self) -> Vec<Id> {
        self.ids.iter().map(user_name).collect()
    }
}

/// An identity without what would prove it.
pub(crate) fn user_name(id: &Id) -> Id {
    let name = match id.scheme.as_str() {
        "digest" => id.id.split(':').next().unwrap_or_default(),
        "ip" | "sasl" | "x509" => &id.id,
        _ => "",
    };
    Id::new(id.scheme.clone(), name)
}

/// Why a proof or an ACL is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuthError {
    /// The proof proves nothing, or the ACL grants nothing that the server understands.
    Invalid,
    Limit(Limit),
}

/// The result of a client's check that it has reached the right ensemble.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EnsembleCheck {
    Skipped,
    Passed,
    Failed,
}

/// The rules of one server.
#[derive(Debug)]
pub(crate) struct AccessPolicy {
    config: AuthConfig,
    skip_acl: bool,
    identities_max: usize,
    /// Entries of long ACLs that were compared with identities so far.
    acl_entries_compared: Cell<usize>,
    identity_bytes_max: usize,
    acl_bytes_max: usize,
    auth_acl_bytes_max: usize,
}

impl AccessPolicy {
    pub(crate) fn new(config: &CoreConfig) -> Self {
        Self {
            config: config.auth.clone(),
            skip_acl: config.skip_acl,
            identities_max: config.limits.identities_per_connection_max,
            acl_entries_compared: Cell::new(0),
            identity_bytes_max: config.limits.identity_bytes_max,
            acl_bytes_max: config.limits.acl_bytes_max,
            auth_acl_bytes_max: config.limits.auth_acl_bytes_max,
        }
    }

    /// How much work the long ACLs were so far: the number of their entries that were compared.
    pub(crate) const fn acl_entries_compared(&self) -> usize {
        self.acl_entries_compared.get()
    }

    /// The identities of a new connection: its address, and the subject of its certificate.
    pub(crate) fn identities_of(&self, peer: IpAddr, subject: Option<String>) -> Identities {
        let mut who = Identities::of_peer(peer);
        if let Some(subject) = subject {
            self.add_proved(&mut who, Id::new("x509", subject));
        }
        who
    }

    /// Adds an identity that TLS or SASL has proved.
    pub(crate) fn add_proved(&self, who: &mut Identities, id: Id) {
        if self.config.super_users.contains(&id) {
            who.add(Id::new("super", ""));
        }
        who.add(id);
    }

    /// Returns `None` for another scheme than `ensemble`, or if that scheme is off.
    pub(crate) fn check_ensemble_name(&self, auth: &Auth) -> Option<EnsembleCheck> {
        let names = &self.config.ensemble_names;
        (auth.scheme == "ensemble" && self.config.ensemble_enabled).then(|| {
            if auth.auth.is_empty() || names.is_empty() {
                EnsembleCheck::Skipped
            } else if names.iter().any(|name| auth.auth == name.as_bytes()) {
                EnsembleCheck::Passed
            } else {
                EnsembleCheck::Failed
            }
        })
    }

    /// The identities of a client as a learner forwards them. The super user is one of them only if
    /// this server has one as well: otherwise an attacker on the quorum port would get around every
    /// ACL by naming it.
    pub(crate) fn forwarded_identities(&self, mut ids: Vec<Id>) -> Identities {
        if self.config.super_digest.is_none() && self.config.super_users.is_empty() {
            ids.retain(|id| id.scheme != "super");
        }
        Identities::of_ids(ids)
    }

    /// Whether requests of `who` are served at all (`AuthenticationHelper`).
    pub(crate) fn has_required_auth(&self, who: &Identities) -> bool {
        let schemes = &self.config.enforced_schemes;
        schemes.is_empty() || who.ids.iter().any(|id| schemes.contains(&id.scheme))
    }

    /// Whether `acl` gives `who` at least one of `perms`. An empty list, which only old logs and
    /// snapshots hold, binds nobody (`ZooKeeperServer.checkACL`).
    pub(crate) fn authorize(&self, who: &Identities, acl: &SharedAcl, perms: Perms) -> bool {
        if self.ignores_acls(who) || acl.is_empty() {
            return true;
        }
        if acl.len() * who.ids.len() > UNCACHED_COMPARISONS_MAX {
            return self.cached_permissions(who, acl).intersects(perms);
        }
        acl.iter()
            .any(|entry| entry.perms.intersects(perms) && self.matches_identity(&entry.id, who))
    }

    /// Whether `who` has all permissions under every ACL.
    pub(crate) const fn ignores_acls(&self, who: &Identities) -> bool {
        self.skip_acl || who.is_super
    }

    /// All permissions that a long ACL grants to a client.
    fn cached_permissions(&self, who: &Identities, acl: &SharedAcl) -> Perms {
        let mut remembered = who.permission_cache.borrow_mut();
        let remembered = remembered.get_or_insert_default();
        if let Some(perms) = remembered.get(acl) {
            return perms;
        }
        self.acl_entries_compared
            .set(self.acl_entries_compared.get() + acl.len());
        let digests = who.ids.iter().filter(|id| id.scheme == "digest");
        let mut digests: Vec<_> = digests.map(|id| id.id.as_str()).collect();
        digests.sort_unstable();
        let is_met = |entry: &&Acl| match entry.id.scheme.as_str() {
            "digest" => self.config.digest_enabled && digests.binary_search(&&*entry.id.id).is_ok(),
            _ => self.matches_identity(&entry.id, who),
        };
        let granted = acl.iter().filter(is_met).map(|entry| entry.perms);
        let granted = granted.fold(Perms(0), |all, perms| all | perms);
        remembered.insert(acl, granted);
        granted
    }

    fn matches_identity(&self, id: &Id, who: &Identities) -> bool {
        match id.scheme.as_str() {
            "world" => id.id == "anyone",
            "digest" => self.config.digest_enabled && who.ids.contains(id),
            "ip" => ip::matches(who.peer, &id.id),
            "x509" => self.config.x509_enabled && who.ids.contains(id),
            "sasl" if self.config.sasl_enabled => {
                let is_for_all = self.config.any_sasl_user.as_ref() == Some(&id.id);
                let mut own = who.ids.iter().filter(|own| own.scheme == "sasl");
                own.any(|own| is_for_all || own.id == id.id || own.id == "super")
            }
            _ => false,
        }
    }

    /// The ACL that a request means: without duplicates, `auth` replaced by what the client proved
    /// (`PrepRequestProcessor.fixupACL`). An `auth` entry has only 16 bytes, but becomes one
    /// entry for each identity. So the limits are checked before each entry is added.
    ///
    /// # Errors
    /// [`AuthError::Invalid`] for an empty list, an id that its scheme does not know, or `auth` of
    /// a client that proved nothing.
    pub(crate) fn resolve_acl(
        &self,
        who: &Identities,
        acl: Vec<Acl>,
    ) -> Result<Vec<Acl>, AuthError> {
        if let [entry] = acl.as_slice()
            && entry.id.scheme == "world"
        {
            return if entry.id.id == "anyone" {
                Ok(acl)
            } else {
                Err(AuthError::Invalid)
            };
        }
        let mut seen = BTreeSet::new();
        let (mut fixed, mut bytes) = (Vec::new(), 0);
        let mut add = |perms, id: &Id| {
            bytes += PERMS_BYTES + id_bytes(id);
            if fixed.len() == ACL_ENTRIES_MAX {
                return Err(AuthError::Limit(Limit::AclEntries));
            }
            if bytes > self.acl_bytes_max {
                return Err(AuthError::Limit(Limit::AclBytes));
            }
            fixed.push(Acl::new(perms, id.clone()));
            Ok(())
        };
        let mut auth_bytes = 0;
        for entry in acl.iter().filter(|entry| seen.insert(*entry)) {
            if entry.id.scheme == "auth" {
                let is_proven = |id: &&Id| match id.scheme.as_str() {
                    "sasl" => self.config.sasl_enabled,
                    "x509" => self.config.x509_enabled,
                    scheme => scheme == "digest",
                };
                let mut proven = who.ids.iter().filter(is_proven).peekable();
                proven.peek().ok_or(AuthError::Invalid)?;
                for id in proven {
                    auth_bytes += PERMS_BYTES + id_bytes(id);
                    if auth_bytes > self.auth_acl_bytes_max {
                        return Err(AuthError::Limit(Limit::AuthAclBytes));
                    }
                    add(entry.perms, id)?;
                }
            } else if self.is_valid_id(&entry.id) {
                add(entry.perms, &entry.id)?;
            } else {
                return Err(AuthError::Invalid);
            }
        }
        if fixed.is_empty() {
            Err(AuthError::Invalid)
        } else {
            Ok(fixed)
        }
    }

    fn is_valid_id(&self, id: &Id) -> bool {
        match id.scheme.as_str() {
            "world" => id.id == "anyone",
            "digest" => self.config.digest_enabled && digest::is_valid(&id.id),
            "ip" => ip::is_valid(&id.id),
            "sasl" => self.config.sasl_enabled && is_valid_sasl_id(&id.id),
            "x509" => self.config.x509_enabled && x509::is_valid(&id.id),
            _ => false,
        }
    }

    /// Adds the identity that a proof proves.
    pub(crate) fn authenticate(&self, who: &mut Identities, auth: &Auth) -> Result<(), AuthError> {
        if who.ids.len() >= self.identities_max {
            return Err(AuthError::Limit(Limit::Identities));
        }
        if auth.auth.len() > AUTH_BYTES_MAX {
            return Err(AuthError::Limit(Limit::AuthTextBytes));
        }
        match auth.scheme.as_str() {
            "ip" => Ok(()),
            "x509" if who.ids.iter().any(|id| id.scheme == "x509") => Ok(()),
            "digest" if self.config.digest_enabled => {
                let id = self.config.digest_algorithm.identity(&auth.auth);
                let is_super = self.config.super_digest.as_ref() == Some(&id);
                let id = Id::new("digest", id);
                if who.total_bytes() + id_bytes(&id) > self.identity_bytes_max
                    && !who.ids.contains(&id)
                {
                    return Err(AuthError::Limit(Limit::IdentityBytes));
                }
                if is_super {
                    who.add(Id::new("super", ""));
                }
                who.add(id);
                Ok(())
            }
            _ => Err(AuthError::Invalid),
        }
    }

    /// The ACL as getACL shows it: password hashes are for administrators.
    pub(crate) fn masked_acl(&self, who: &Identities, acl: &SharedAcl) -> Vec<Acl> {
        let mut shown = acl.to_vec();
        if !self.authorize(who, acl, Perms::ADMIN) {
            for entry in &mut shown {
                if entry.id.scheme == "digest" {
                    digest::mask_hash(&mut entry.id.id);
                }
            }
        }
        shown
    }
}

/// Any name without `@`, or `name[/host]@REALM` (`KerberosName`).
fn is_valid_sasl_id(id: &str) -> bool {
    id.split_once('@')
        .is_none_or(|(owner, realm)| owner.matches('/').count() <= 1 && !realm.contains(['/', '@']))
}

/// Length of the permissions before each id of an encoded ACL.
const PERMS_BYTES: usize = 4;

/// Length of an encoded id: two strings behind their lengths.
const fn id_bytes(id: &Id) -> usize {
    8 + id.scheme.len() + id.id.len()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DigestAlgorithm;
    use alloc::{format, vec};
    use bytes::Bytes;

    fn default_policy() -> AccessPolicy {
        let super_digest = DigestAlgorithm::Sha1.identity(b"root:secret");
        policy_with(AuthConfig {
            super_digest: Some(super_digest),
            ..AuthConfig::default()
        })
    }

    fn policy_with(auth: AuthConfig) -> AccessPolicy {
        let mut config = CoreConfig {
            auth,
            ..CoreConfig::default()
        };
        config.limits.identities_per_connection_max = 8;
        AccessPolicy::new(&config)
    }

    fn anonymous_client() -> Identities {
        Identities::of_peer("10.1.2.3".parse().unwrap())
    }

    fn auth_request(scheme: &str, auth: &str) -> Auth {
        Auth {
            kind: 0,
            scheme: scheme.into(),
            auth: Bytes::copy_from_slice(auth.as_bytes()),
        }
    }

    fn authenticate(who: &mut Identities, auth: &str) -> Result<(), AuthError> {
        default_policy().authenticate(who, &auth_request("digest", auth))
    }

    fn acl_entry(perms: Perms, scheme: &str, id: &str) -> Acl {
        Acl::new(perms, Id::new(scheme, id))
    }

    fn shared_acl(entries: &[Acl]) -> SharedAcl {
        entries.into()
    }

    #[test]
    fn the_digest_identity_is_that_of_apache() {
        let mut who = anonymous_client();
        authenticate(&mut who, "super:test").unwrap();
        assert_eq!(
            who.ids[1],
            Id::new("digest", "super:D/InIHSb7yEEbrWz8b9l71RjZJU=")
        );
    }

    #[test]
    fn no_permission_is_granted_that_no_entry_gives() {
        let acl = shared_acl(&[acl_entry(Perms::READ, "world", "anyone")]);
        assert!(default_policy().authorize(&anonymous_client(), &acl, Perms::READ));
        assert!(!default_policy().authorize(&anonymous_client(), &acl, Perms::WRITE));
        for (scheme, id) in [("world", "someone"), ("sasl", "x"), ("auth", ""), ("", "")] {
            let acl = shared_acl(&[acl_entry(Perms::ALL, scheme, id)]);
            assert!(!default_policy().authorize(&anonymous_client(), &acl, Perms::READ));
        }
    }

    #[test]
    fn the_super_user_is_bound_by_no_acl() {
        let acl = shared_acl(&[acl_entry(Perms::READ, "digest", "x:y")]);
        let mut who = anonymous_client();
        authenticate(&mut who, "root:wrong").unwrap();
        assert!(!default_policy().authorize(&who, &acl, Perms::ADMIN));
        authenticate(&mut who, "root:secret").unwrap();
        assert!(default_policy().authorize(&who, &acl, Perms::ADMIN));
    }

    #[test]
    fn a_learner_cannot_name_a_super_user_that_does_not_exist() {
        let acl = shared_acl(&[acl_entry(Perms::READ, "digest", "x:y")]);
        let ids = || vec![Id::new("ip", "10.1.2.3"), Id::new("super", "")];
        let who = default_policy().forwarded_identities(ids());
        assert!(default_policy().authorize(&who, &acl, Perms::READ));
        let without = policy_with(AuthConfig::default());
        let who = without.forwarded_identities(ids());
        assert!(!without.authorize(&who, &acl, Perms::READ));
    }

    #[test]
    fn forwarded_identities_grant_access_if_their_scheme_is_on() {
        let policy = policy_with(AuthConfig {
            sasl_enabled: true,
            x509_enabled: true,
            ..AuthConfig::default()
        });
        for scheme in ["sasl", "x509"] {
            let ids = vec![Id::new("ip", "10.1.2.3"), Id::new(scheme, "CN=alice")];
            let alice = policy.forwarded_identities(ids);
            let own = [acl_entry(Perms::ALL, scheme, "CN=alice")];
            let auth = policy.resolve_acl(&alice, vec![acl_entry(Perms::ALL, "auth", "")]);
            assert_eq!(auth.as_deref(), Ok(&own[..]));
            let named = policy.resolve_acl(&alice, own.to_vec());
            assert_eq!(named.as_deref(), Ok(&own[..]));
            assert!(default_policy().resolve_acl(&alice, own.to_vec()).is_err());
            let own = shared_acl(&own);
            assert!(policy.authorize(&alice, &own, Perms::WRITE));
            assert!(!default_policy().authorize(&alice, &own, Perms::WRITE));
            let bob = shared_acl(&[acl_entry(Perms::ALL, scheme, "CN=bob")]);
            assert!(!policy.authorize(&alice, &bob, Perms::WRITE));
            assert!(!policy.authorize(&anonymous_client(), &own, Perms::WRITE));
        }
    }

    #[test]
    fn auth_becomes_every_digest_identity_and_never_the_address() {
        let mut who = anonymous_client();
        let acl = vec![acl_entry(Perms::ALL, "auth", "")];
        let resolved = default_policy().resolve_acl(&who, acl.clone());
        assert_eq!(resolved, Err(AuthError::Invalid));
        authenticate(&mut who, "a:1").unwrap();
        authenticate(&mut who, "b:2").unwrap();
        let fixed = default_policy().resolve_acl(&who, acl).unwrap();
        let users: Vec<_> = fixed.iter().map(|entry| &entry.id.id[..2]).collect();
        assert_eq!(users, ["a:", "b:"]);
    }

    #[test]
    fn duplicates_are_removed() {
        let once = acl_entry(Perms::READ, "world", "anyone");
        let twice = vec![
            once.clone(),
            acl_entry(Perms::ALL, "ip", "::1"),
            once.clone(),
        ];
        let fixed = default_policy()
            .resolve_acl(&anonymous_client(), twice)
            .unwrap();
        assert_eq!(fixed, [once, acl_entry(Perms::ALL, "ip", "::1")]);
    }

    #[test]
    fn empty_invalid_and_oversized_acls_are_refused() {
        for acl in [
            vec![],
            vec![acl_entry(Perms::ALL, "world", "someone")],
            vec![acl_entry(Perms::ALL, "digest", "no colon")],
            vec![acl_entry(Perms::ALL, "digest", "a:b:c")],
            vec![acl_entry(Perms::ALL, "ip", "10.0.0.256")],
            vec![acl_entry(Perms::ALL, "sasl", "x")],
            vec![acl_entry(Perms::ALL, "super", "")],
            vec![Acl::open(), acl_entry(Perms::ALL, "", "")],
        ] {
            let resolved = default_policy().resolve_acl(&anonymous_client(), acl);
            assert_eq!(resolved, Err(AuthError::Invalid));
        }
        let long = (0..2_000).map(|perms| acl_entry(Perms(perms), "world", "anyone"));
        let resolved = default_policy().resolve_acl(&anonymous_client(), long.collect());
        assert_eq!(resolved, Err(AuthError::Limit(Limit::AclEntries)));
    }

    #[test]
    fn digests_are_shown_to_administrators_alone() {
        let acl = shared_acl(&[
            acl_entry(Perms::READ, "digest", "a:hash"),
            acl_entry(Perms::ADMIN, "ip", "10.1.2.4"),
        ]);
        let masked = default_policy().masked_acl(&anonymous_client(), &acl);
        assert_eq!(masked[0].id.id, "a:x");
        assert_eq!(masked[1], acl[1]);
        let admin = Identities::of_peer("10.1.2.4".parse().unwrap());
        assert_eq!(default_policy().masked_acl(&admin, &acl), acl[..]);
    }

    #[test]
    fn identities_are_bounded() {
        let mut who = anonymous_client();
        let long = "u".repeat(AUTH_BYTES_MAX + 1);
        let refused = |limit| Err(AuthError::Limit(limit));
        assert_eq!(authenticate(&mut who, &long), refused(Limit::AuthTextBytes));
        for user in 0..7 {
            authenticate(&mut who, &format!("u{user}:p")).unwrap();
        }
        assert_eq!(authenticate(&mut who, "u8:p"), refused(Limit::Identities));
    }

    #[test]
    fn identities_are_limited_in_bytes_together() {
        let mut who = anonymous_client();
        let user = |name: &str| format!("{}:p", name.repeat(4_000));
        authenticate(&mut who, &user("a")).unwrap();
        authenticate(&mut who, &user("b")).unwrap();
        authenticate(&mut who, &user("b")).expect("it is there already");
        let refused = Err(AuthError::Limit(Limit::IdentityBytes));
        assert_eq!(authenticate(&mut who, &user("c")), refused);
        assert!(who.total_bytes() <= CoreConfig::default().limits.identity_bytes_max);
    }

    #[test]
    fn the_entries_that_replace_auth_are_limited_in_bytes() {
        let mut who = anonymous_client();
        for user in ["a", "b"] {
            authenticate(&mut who, &format!("{}:p", user.repeat(80))).unwrap();
        }
        let auth = |entries| {
            (1..=entries)
                .map(|perms| acl_entry(Perms(perms), "auth", ""))
                .collect()
        };
        let resolved = default_policy().resolve_acl(&who, auth(4));
        assert_eq!(resolved.unwrap().len(), 8);
        let resolved = default_policy().resolve_acl(&who, auth(5));
        assert_eq!(resolved, Err(AuthError::Limit(Limit::AuthAclBytes)));
    }

    #[test]
    fn who_am_i_hides_the_hash() {
        let mut who = anonymous_client();
        authenticate(&mut who, "root:secret").unwrap();
        assert_eq!(
            who.user_names(),
            [
                Id::new("ip", "10.1.2.3"),
                Id::new("super", ""),
                Id::new("digest", "root")
            ]
        );
    }

    #[test]
    fn a_scheme_that_is_off_proves_and_grants_nothing() {
        let policy = policy_with(AuthConfig {
            digest_enabled: false,
            ..AuthConfig::default()
        });
        let mut who = anonymous_client();
        let refused = Err(AuthError::Invalid);
        assert_eq!(
            policy.authenticate(&mut who, &auth_request("digest", "a:1")),
            refused
        );
        who.add(Id::new("digest", "a:h"));
        let acl = vec![acl_entry(Perms::ALL, "digest", "a:h")];
        assert!(!policy.authorize(&who, &shared_acl(&acl), Perms::READ));
        assert!(policy.resolve_acl(&who, acl).is_err());
    }

    #[test]
    fn a_long_acl_is_compared_with_the_same_identities_once() {
        let policy = default_policy();
        let mut who = anonymous_client();
        authenticate(&mut who, "u:p").unwrap();
        let id = who.ids[1].id.clone();
        let users = (0..999).map(|user| acl_entry(Perms::ALL, "digest", &format!("{user}:")));
        let mut acl: Vec<_> = users.collect();
        acl.push(acl_entry(Perms::READ, "digest", &id));
        let acl = shared_acl(&acl);
        for _ in 0..10 {
            assert!(policy.authorize(&who, &acl, Perms::READ));
            assert!(!policy.authorize(&who, &acl, Perms::WRITE));
        }
        assert_eq!(policy.acl_entries_compared(), 1_000);
        authenticate(&mut who, "root:secret").unwrap();
        assert!(policy.authorize(&who, &acl, Perms::WRITE));
    }

    /// A client has the same permissions, however long the ACL is.
    #[test]
    fn long_and_short_acls_grant_the_same() {
        let policy = default_policy();
        let mut who = anonymous_client();
        for user in ["u:1", "v:2"] {
            authenticate(&mut who, user).unwrap();
        }
        let own = who.ids[2].id.clone();
        let nobody = acl_entry(Perms::ALL, "digest", "nobody:");
        for one in [
            acl_entry(Perms::READ, "world", "anyone"),
            acl_entry(Perms::READ | Perms::ADMIN, "digest", &own),
            acl_entry(Perms::WRITE, "ip", "10.1.0.0/16"),
            acl_entry(Perms::ALL, "ip", "10.2.0.0/16"),
            acl_entry(Perms::ALL, "sasl", "u"),
        ] {
            let mut long = vec![nobody.clone(); 100];
            long.push(one.clone());
            let (short, long) = (shared_acl(&[one]), shared_acl(&long));
            for perms in [Perms::READ, Perms::WRITE, Perms::ADMIN, Perms::ALL] {
                let granted = policy.authorize(&who, &short, perms);
                assert_eq!(policy.authorize(&who, &long, perms), granted, "{short:?}");
            }
        }
    }
}
