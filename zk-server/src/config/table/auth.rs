//! Keys for authentication and authorization.

use crate::config::field::ConfigField::{Algorithm, List, Switch};
use crate::config::format::ANY_INT;
use crate::config::format::ValueFormat::{
    Bool, DigestAlgorithm, LongSecret, Names, Path, Secret, SuperDigest, Text, YesNo,
};
use crate::config::key::KeySource::{Extension, Flag, Property};
use crate::config::key::{ConfigKey, KeysWithoutEffect, key};

use zk_server_core::SessionPasswords;

pub(super) const KEYS: &[ConfigKey] = &[
    key("skipACL", Property, YesNo).field(
        |c| Switch(&mut c.core.skip_acl),
        "Whether the server ignores all ACLs. With `yes`, every client can read and write all \
         data.",
    ),
    key("DigestAuthenticationProvider.enabled", Property, Bool).field(
        |c| Switch(&mut c.core.auth.digest_enabled),
        "Whether clients can log in with the `digest` scheme.",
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
        "The schemes that `enforce.auth.enabled` accepts: `ip` or `digest`.",
    ),
    key("enforce.auth.enabled", Property, Bool).setter(
        Some("false"),
        |c, v| {
            if !v.bool() {
                c.core.auth.enforced_schemes.clear();
            }
        },
        "Whether clients must log in with one of `enforce.auth.schemes` before other requests. \
         The server closes the session of a client that does not, with \
         SESSIONCLOSEDREQUIRESASLAUTH.",
    ),
    key("sessionPasswords.secret", Extension, LongSecret).setter(
        None,
        |c, v| c.core.session_passwords = SessionPasswords::with_secret(v.text().as_bytes()),
        "A secret from which the passwords of sessions are made. All members need the same one, \
         and none may be Apache's server. Without it the passwords are Apache's, which follow \
         from the session's id: a client that sees an ephemeral znode can end the session that \
         owns it.",
    ),
    key("authProvider.", Property, Text).refused(
        &[
            "org.apache.zookeeper.server.auth.DigestAuthenticationProvider",
            "org.apache.zookeeper.server.auth.IPAuthenticationProvider",
        ],
        "Java classes cannot be loaded: the schemes are world, auth, digest and ip",
    ),
    key("java.security.auth.login.config", Flag, Path).refused(&[], NO_SASL_REASON),
    key("sessionRequireClientSASLAuth", Property, Bool).refused(&["false"], NO_SASL_REASON),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("the server that makes the transaction checks the ACL, once", &[
        ("enableEagerACLCheck", Property, Bool, &["false"]),
    ]),
    (NO_SASL_REASON, &[
        ("allowSaslFailedClients", Property, Bool, &["false"]),
        ("superUser", Property, Text, &[]),
        ("superUser.", Property, Text, &[]),
        ("letAnySaslUserDoX", Property, Text, &[]),
        ("SASLAuthenticationProvider.superPassword", Property, Secret, &[]),
        ("sasl.serverconfig", Property, Text, &[]),
        ("kerberos.removeHostFromPrincipal", Property, Bool, &[]),
        ("kerberos.removeRealmFromPrincipal", Property, Bool, &[]),
        ("kerberos.canonicalizeHostNames", Property, Bool, &["false"]),
        ("kerberos.minReLoginTimeMs", Property, ANY_INT, &[]),
        ("requireKerberosConfig", Property, Bool, &["false"]),
        ("security.auth_to_local", Property, Text, &[]),
        ("kinit", Property, Text, &[]),
    ]),
    ("only the ensemble scheme of an authProvider reads it", &[
        ("ensembleAuthName", Property, Text, &[]),
    ]),
    ("the client port has no TLS", &[
        ("X509AuthenticationProvider.superUser", Property, Text, &[]),
        ("X509AuthenticationProvider.", Property, Text, &[]),
    ]),
];

const NO_SASL_REASON: &str = "there is no SASL authentication";
