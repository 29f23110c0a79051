//! Keys for authentication and authorization.

use crate::config::field::ConfigField::{Algorithm, List, Switch};
use crate::config::format::ANY_INT;
use crate::config::format::ValueFormat::{
    Bool, DigestAlgorithm, LongSecret, Names, Path, Secret, SuperDigest, Text, YesNo,
};
use crate::config::key::KeySource::{Extension, Flag, Property};
use crate::config::key::{ConfigKey, KeysWithoutEffect, key};

use zk_proto::Id;
use zk_server_core::SessionPasswords;

pub(crate) const SASL_PROVIDER: &str =
    "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";
pub(crate) const X509_PROVIDER: &str =
    "org.apache.zookeeper.server.auth.X509AuthenticationProvider";
pub(crate) const ENSEMBLE_PROVIDER: &str =
    "org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider";

pub(super) const KEYS: &[ConfigKey] = &[
    key("skipACL", Property, YesNo { default: false }).field(
        |c| Switch(&mut c.core.skip_acl),
        "Whether the server ignores all ACLs. With `yes`, every client can read and write all \
         data.",
    ),
    key("DigestAuthenticationProvider.enabled", Property, Bool).field(
        |c| Switch(&mut c.core.auth.digest_enabled),
        "Whether clients can authenticate with the `digest` scheme.",
    ),
    key(
        "DigestAuthenticationProvider.digestAlg",
        Property,
        DigestAlgorithm,
    )
    .field(
        |c| Algorithm(&mut c.core.auth.digest_algorithm),
        "The hash function for `digest` identities. ACLs that were created with another function \
         no longer match.",
    ),
    key(
        "DigestAuthenticationProvider.superDigest",
        Property,
        SuperDigest,
    )
    .setter(
        None,
        |c, v| c.core.auth.super_digest = Some(v.text().to_owned()),
        "The `digest` identity of the super user, who passes every ACL check: \
         `super:base64(hash(super:password))`. Not set, there is no super user, also not among the \
         clients of other members. Set it on all members.",
    ),
    key("enforce.auth.schemes", Property, Names).field(
        |c| List(&mut c.core.auth.enforced_schemes),
        "The schemes that `enforce.auth.enabled` accepts: `ip`, `digest`, `sasl` or `x509`.",
    ),
    key("enforce.auth.enabled", Property, Bool).setter(
        Some("false"),
        |c, v| {
            if !v.bool() {
                c.core.auth.enforced_schemes.clear();
            }
        },
        "Whether clients must authenticate with one of `enforce.auth.schemes` before other \
         requests. The server closes the session of a client that does not, with \
         SESSIONCLOSEDREQUIRESASLAUTH.",
    ),
    key("sessionPasswords.apacheCompatible", Extension, Bool).setter(
        Some("false"),
        |c, v| {
            if v.bool() {
                c.core.session_passwords = SessionPasswords::APACHE_FOR_ALL;
            }
        },
        "If all members are this server, sessions get random passwords, which Apache's server \
         refuses. With `true`, each session gets Apache's password when its client connects. A \
         client that sees an ephemeral znode can then end the session that owns it. Set it only \
         while you may go back to Apache's server.",
    ),
    key("sessionPasswords.secret", Extension, LongSecret).setter(
        None,
        |c, v| c.core.session_passwords = SessionPasswords::with_secret(v.text().as_bytes()),
        "A secret from which the passwords of sessions are made, in place of random ones. They do \
         not depend on whether each member has connected. All members need the same secret, and \
         none may be Apache's server. Sessions end when you set, change or remove it.",
    ),
    key("authProvider.", Property, Text).refused(
        &[
            "org.apache.zookeeper.server.auth.DigestAuthenticationProvider",
            "org.apache.zookeeper.server.auth.IPAuthenticationProvider",
            SASL_PROVIDER,
            X509_PROVIDER,
            ENSEMBLE_PROVIDER,
        ],
        "Java classes cannot be loaded: the schemes are world, auth, digest, ip, sasl, x509 and \
         ensemble",
    ),
    key("ensembleAuthName", Property, Names).field(
        |c| List(&mut c.core.auth.ensemble_names),
        "The names of this ensemble. With `EnsembleAuthenticationProvider`, the server disconnects \
         a client that expects another name.",
    ),
    key("X509AuthenticationProvider.superUser", Property, Text).setter(
        None,
        |c, v| {
            let user = (!v.text().is_empty()).then(|| Id::new("x509", v.text()));
            c.core.auth.super_users.extend(user);
        },
        "The subject of the super user's certificate, such as `CN=admin,O=Acme`.",
    ),
    key("java.security.auth.login.config", Flag, Path).combined(
        None,
        "The JAAS file. If its section for clients has a `Krb5LoginModule`, they authenticate with \
         Kerberos, and otherwise with DIGEST-MD5.",
    ),
    key("sasl.serverconfig", Property, Text).combined(Some("Server"), "The section for clients."),
    key("sessionRequireClientSASLAuth", Property, Bool).combined(
        Some("false"),
        "Whether clients must authenticate with SASL. It replaces the keys `enforce.auth`.",
    ),
    key("allowSaslFailedClients", Property, Bool).field(
        |c| Switch(&mut c.core.auth.allows_failed_sasl),
        "Whether a client stays connected after a failed SASL login, without that identity.",
    ),
    key("superUser", Property, Text).setter(
        None,
        |c, v| c.core.auth.super_users.push(Id::new("sasl", v.text())),
        "The id of a super user in the scheme `sasl`.",
    ),
    key("superUser.", Property, Text).combined(None, "The id of a further one."),
    key("SASLAuthenticationProvider.superPassword", Property, Secret).combined(
        None,
        "It replaces the password of `user_super` in the JAAS file. That user matches every `sasl` \
         entry of an ACL.",
    ),
    key("letAnySaslUserDoX", Property, Text).setter(
        None,
        |c, v| c.core.auth.any_sasl_user = Some(v.text().to_owned()),
        "An id that stands for all SASL users in an ACL.",
    ),
    key("security.auth_to_local", Property, Text).combined(
        Some("DEFAULT"),
        "The rules that give the short name of a Kerberos principal. If none applies, the id is \
         the whole principal.",
    ),
    key("kerberos.removeHostFromPrincipal", Property, Bool).field(
        |c| Switch(&mut c.sasl.name_rules.removes_host),
        "Whether the id lacks the `/host` after the short name.",
    ),
    key("kerberos.removeRealmFromPrincipal", Property, Bool).field(
        |c| Switch(&mut c.sasl.name_rules.removes_realm),
        "Whether the id lacks the `@REALM`.",
    ),
    key("java.security.krb5.conf", Flag, Path).setter(
        None,
        |c, v| c.sasl.krb5_conf = Some(v.text().into()),
        "The configuration of Kerberos, instead of `/etc/krb5.conf`.",
    ),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("the server that makes the transaction checks the ACL, once", &[
        ("enableEagerACLCheck", Property, Bool, &["false"]),
    ]),
    ("Apache's server ignores it too, and admits anonymous clients: set \
      sessionRequireClientSASLAuth=true", &[
        (IGNORED_AUTH_KEY, Property, Text, &[]),
    ]),
    ("write it into a krb5.conf, and name that in java.security.krb5.conf", &[
        ("java.security.krb5.realm", Flag, Text, &[]),
        ("java.security.krb5.kdc", Flag, Text, &[]),
    ]),
    ("the system's Kerberos library renews tickets and follows krb5.conf", &[
        ("jaasLoginRenew", Property, Text, &[]),
        ("kerberos.canonicalizeHostNames", Property, Bool, &["false"]),
        ("kerberos.minReLoginTimeMs", Property, ANY_INT, &[]),
        ("requireKerberosConfig", Property, Bool, &["false"]),
        ("kinit", Property, Text, &[]),
    ]),
    ("an id in the scheme x509 is always the subject of the certificate", &[
        ("X509AuthenticationProvider.", Property, Text, &[]),
    ]),
];

/// Many guides recommend this key, although no server has it.
pub(in crate::config) const IGNORED_AUTH_KEY: &str = "requireClientAuthScheme";
