//! Keys for TLS on the client port and on the ports between servers.

use zk_tls::ClientAuth;

use crate::config::TlsSettings;
use crate::config::field::ConfigField::{OptionalCount, Switch};
use crate::config::format::ValueFormat::{self, Bool, Names, OneOf, Path, Text};
use crate::config::format::{ANY_INT, SettingValue};
use crate::config::key::KeySource::{Extension, File, Flag, Property};
use crate::config::key::{ConfigKey, KeysWithoutEffect, key};

const CLIENT_AUTH: ValueFormat = OneOf(&["need", "want", "none", ""]);

/// The rows of one store. Its other keys count only if it has a location.
macro_rules! store_keys {
    ($name:expr, $source:expr, $($field:ident).+, $description:expr) => {{
        use crate::config::format::ValueFormat::{OneOf, Secret, Text};
        &[
            key(concat!($name, ".location"), $source, Text).setter(
                None,
                |c, v| c.$($field).+ = (!v.text().is_empty()).then(|| v.text().into()),
                $description,
            ),
            key(concat!($name, ".password"), $source, Secret).setter(
                None,
                |c, v| {
                    let password = v.text();
                    if let Some(store) = &mut c.$($field).+ {
                        password.clone_into(&mut store.password);
                    }
                },
                "The password of that store and of its keys.",
            ),
            key(concat!($name, ".passwordPath"), $source, Text).setter(
                None,
                |c, v| {
                    let path = || (!v.text().is_empty()).then(|| v.text().into());
                    c.$($field).+.iter_mut().for_each(|store| store.password_file = path());
                },
                "A file with that password. It replaces the other setting.",
            ),
            key(concat!($name, ".type"), $source, OneOf(&["", "PEM", "PKCS12", "JKS", "BCFKS"]))
                .combined(None, "The content of the store decides. BCFKS does not load."),
        ]
    }};
}
pub(super) use store_keys;

/// The rows that `ssl.` and `ssl.quorum.` have in common.
macro_rules! rule_keys {
    ($prefix:literal, $port:ident) => {
        &[
            key(concat!($prefix, "keyStore.keyPath"), Extension, Path).setter(
                None,
                |c, v| {
                    let store = &mut c.$port.tls.files.key_store;
                    store
                        .iter_mut()
                        .for_each(|store| store.key_file = Some(v.text().into()));
                },
                "A PEM file with the private key, if the key store has only certificates, as in a \
                 secret of Kubernetes.",
            ),
            key(concat!($prefix, "enabledProtocols"), Property, Names).setter(
                None,
                |c, v| c.$port.tls.files.protocols = v.names(),
                "The allowed versions, of `TLSv1.2` and `TLSv1.3`. It replaces `protocol`.",
            ),
            key(concat!($prefix, "ciphersuites"), Property, Names).setter(
                None,
                |c, v| c.$port.tls.files.cipher_suites = v.names(),
                "The allowed cipher suites, with Java's names. The server uses those with AES-GCM \
                 or ChaCha20, in TLS 1.2 only with ECDHE. It does not start if none is left.",
            ),
            key(concat!($prefix, "clientAuth"), Property, CLIENT_AUTH).setter(
                Some("need"),
                |c, v| c.$port.tls.client_auth = client_auth(v),
                "Whether the side that connects needs a certificate, may show one, or shows none.",
            ),
            key(concat!($prefix, "hostnameVerification"), Property, Bool).field(
                |c| Switch(&mut c.$port.tls.files.verifies_host_name),
                "With `false`, the server checks the CA of a certificate, but none of its names.",
            ),
            key(concat!($prefix, "crl"), Property, Bool).combined(
                Some("false"),
                "With `true`, the server does not start without `crl.location`.",
            ),
            key(concat!($prefix, "crl.location"), Extension, Path).setter(
                None,
                |c, v| c.$port.tls.files.crl_file = Some(v.text().into()),
                "Revocation lists in PEM, or one in DER. If it is set, the server refuses a \
                 certificate unless each CA in its chain has a current list here.",
            ),
            key(concat!($prefix, "ocsp"), Property, Bool).refused(&["false"], REVOCATION_REASON),
            key(concat!($prefix, "context.supplier.class"), Property, Text)
                .refused(&[], CLASS_REASON),
        ]
    };
}

#[rustfmt::skip]
pub(super) const KEYS: &[&[ConfigKey]] = &[
    CLIENT_KEYS,
    store_keys!("ssl.keyStore", Property, client_port.tls.files.key_store,
        "The key and the certificate of the client ports, in PEM, PKCS12 or JKS. The server \
         reloads all stores within seconds after their content has changed."),
    store_keys!("ssl.trustStore", Property, client_port.tls.files.trust_store,
        "The CAs and certificates of clients."),
    store_keys!("ssl.server.trustStore", Property, client_port.tls.accept_trust_store,
        "It replaces `ssl.trustStore`."),
    rule_keys!("ssl.", client_port),
    QUORUM_KEYS,
    store_keys!("ssl.quorum.keyStore", Property, quorum.tls.files.key_store,
        "The key and the certificate for other servers, and for the admin server."),
    store_keys!("ssl.quorum.trustStore", Property, quorum.tls.files.trust_store,
        "The CAs and certificates of other servers, and of clients of the admin server."),
    store_keys!("ssl.quorum.client.keyStore", Property, quorum.tls.dial_key_store,
        "It replaces `ssl.quorum.keyStore` for the connections that this server opens."),
    store_keys!("ssl.quorum.server.trustStore", Property, quorum.tls.accept_trust_store,
        "It replaces `ssl.quorum.trustStore` for the connections that this server accepts."),
    rule_keys!("ssl.quorum.", quorum),
    JAVA_KEYS,
];

const CLIENT_KEYS: &[ConfigKey] = &[
    key("client.portUnification", Property, Bool).field(
        |c| Switch(&mut c.client_port.accepts_tls),
        "Whether `clientPort` also accepts TLS.",
    ),
    key("ssl.protocol", Property, PROTOCOL).setter(
        None,
        |c, v| restrict_protocol(&mut c.client_port.tls, v, "TLS"),
        "The only version of the client ports. `TLS` or no value allows both.",
    ),
    key("ssl.clientHostnameVerification", Property, Bool).field(
        |c| Switch(&mut c.client_port.tls.verifies_client_host),
        "Whether the certificate of a client must name the client's IP address.",
    ),
    key("netty.server.outstandingHandshake.limit", Property, ANY_INT).field(
        |c| OptionalCount(&mut c.client_port.handshakes_max),
        "Most TLS handshakes of clients in progress. At the limit, the address with most \
         handshakes loses its idlest one. 0 or less leaves only the limits for connections and \
         memory.",
    ),
    key("ssl.authProvider", Property, Text).refused(&["x509"], CLASS_REASON),
    key("fips-mode", Property, Bool).combined(
        Some("false"),
        "With `true`, the server does not start with DIGEST-MD5. It has no other effect: the \
         server is not validated for FIPS 140.",
    ),
];

const QUORUM_KEYS: &[ConfigKey] = &[
    key("sslQuorum", File, Bool).field(
        |c| Switch(&mut c.quorum.dials_tls),
        "Whether the server connects to other servers with TLS. Without `portUnification`, its \
         quorum, election and observer ports then accept only TLS.",
    ),
    key("portUnification", File, Bool).field(
        |c| Switch(&mut c.quorum.accepts_tls_and_plain),
        "Whether those ports accept connections with and without TLS. It is for the change to TLS, \
         and allows unauthenticated access.",
    ),
    key("ssl.quorum.protocol", Property, PROTOCOL).setter(
        None,
        |c, v| restrict_protocol(&mut c.quorum.tls, v, "TLSv1.3"),
        "The highest version between servers.",
    ),
    key("ssl.quorum.clientHostnameVerification", Property, Bool).field(
        |c| Switch(&mut c.quorum.tls.verifies_client_host),
        "Whether the certificate of a connecting server must name the host of a `server.N` line.",
    ),
];

/// Java's own settings that would protect Apache's server.
const JAVA_KEYS: &[ConfigKey] = &[
    key("com.sun.net.ssl.checkRevocation", Flag, Bool).refused(&["false"], REVOCATION_REASON),
    key("jdk.tls.server.protocols", Flag, Text).refused(&[], JAVA_REASON),
    key("jdk.tls.client.protocols", Flag, Text).refused(&[], JAVA_REASON),
    key("jdk.tls.server.cipherSuites", Flag, Text).refused(&[], JAVA_REASON),
    key("jdk.tls.client.cipherSuites", Flag, Text).refused(&[], JAVA_REASON),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    ("the server always reloads its stores", &[
        ("client.certReload", Property, Bool, &["true"]),
        ("sslQuorumReloadCertFiles", File, Bool, &["true"]),
    ]),
    ("the server never uses DNS to check a certificate", &[
        ("ssl.allowReverseDnsLookup", Property, Bool, &["false"]),
        ("ssl.quorum.allowReverseDnsLookup", Property, Bool, &["false"]),
    ]),
    ("the first byte of a connection decides whether it has TLS", &[
        ("ssl.handshakeDetectionTimeoutMillis", Property, ANY_INT, &[]),
        ("ssl.quorum.handshakeDetectionTimeoutMillis", Property, ANY_INT, &[]),
    ]),
    ("Java ignores it too, because it is a security property: use the keys enabledProtocols and \
      ciphersuites of ssl and ssl.quorum", &[("jdk.tls.disabledAlgorithms", Flag, Text, &[])]),
    ("the server has one implementation of TLS", &[("ssl.sslProvider", Property, Text, &[])]),
    ("only clients read it", &[("ssl.client.keyStore.", Property, Text, &[])]),
];

const PROTOCOL: ValueFormat = OneOf(&["TLS", "TLSv1.2", "TLSv1.3"]);
const CLASS_REASON: &str = "Java classes cannot be loaded: use a key store and a trust store";
const REVOCATION_REASON: &str = "use a file of revocation lists, in ssl.crl.location or \
                                 ssl.quorum.crl.location";
const JAVA_REASON: &str = "use the keys enabledProtocols and ciphersuites of ssl and ssl.quorum";

/// Allows only the version in `value`, unless that is `TLS` or `allowing_both`.
fn restrict_protocol(tls: &mut TlsSettings, value: &SettingValue, allowing_both: &str) {
    if !["TLS", allowing_both].contains(&value.text()) {
        tls.files.protocols = vec![value.text().to_owned()];
    }
}

fn client_auth(value: &SettingValue) -> ClientAuth {
    match value.text() {
        "none" => ClientAuth::None,
        "want" => ClientAuth::Want,
        _ => ClientAuth::Need,
    }
}
