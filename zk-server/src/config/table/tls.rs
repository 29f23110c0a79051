//! Keys for TLS on the client port and on the quorum and election ports.

use crate::config::format::ANY_INT;
use crate::config::format::ValueFormat::{Bool, OneOf, Path, Secret, Text};
use crate::config::key::KeySource::{File, Property};
use crate::config::key::{ConfigKey, KeysWithoutEffect, key};

pub(super) const KEYS: &[ConfigKey] = &[
    key("sslQuorum", File, Bool).refused(&["false"], NO_QUORUM_TLS_REASON),
    key("portUnification", File, Bool).refused(&["false"], NO_QUORUM_TLS_REASON),
];

#[rustfmt::skip]
pub(super) const WITHOUT_EFFECT: &[KeysWithoutEffect] = &[
    (NO_QUORUM_TLS_REASON, &[
        ("sslQuorumReloadCertFiles", File, Bool, &["false"]),
        ("ssl.quorum.protocol", Property, Text, &[]),
        ("ssl.quorum.enabledProtocols", Property, Text, &[]),
        ("ssl.quorum.ciphersuites", Property, Text, &[]),
        ("ssl.quorum.keyStore.location", Property, Path, &[]),
        ("ssl.quorum.keyStore.password", Property, Secret, &[]),
        ("ssl.quorum.keyStore.passwordPath", Property, Path, &[]),
        ("ssl.quorum.keyStore.type", Property, Text, &[]),
        ("ssl.quorum.trustStore.location", Property, Path, &[]),
        ("ssl.quorum.trustStore.password", Property, Secret, &[]),
        ("ssl.quorum.trustStore.passwordPath", Property, Path, &[]),
        ("ssl.quorum.trustStore.type", Property, Text, &[]),
        ("ssl.quorum.context.supplier.class", Property, Text, &[]),
        ("ssl.quorum.hostnameVerification", Property, Bool, &[]),
        ("ssl.quorum.clientHostnameVerification", Property, Bool, &[]),
        ("ssl.quorum.allowReverseDnsLookup", Property, Bool, &[]),
        ("ssl.quorum.crl", Property, Bool, &[]),
        ("ssl.quorum.ocsp", Property, Bool, &[]),
        ("ssl.quorum.clientAuth", Property, OneOf(&["need", "want", "none"]), &[]),
        ("ssl.quorum.handshakeDetectionTimeoutMillis", Property, ANY_INT, &[]),
    ]),
    ("the client port has no TLS", &[
        ("client.certReload", Property, Bool, &["false"]),
        ("fips-mode", Property, Bool, &[]),
        ("ssl.authProvider", Property, Text, &[]),
        ("ssl.sslProvider", Property, Text, &[]),
        ("ssl.protocol", Property, Text, &[]),
        ("ssl.enabledProtocols", Property, Text, &[]),
        ("ssl.ciphersuites", Property, Text, &[]),
        ("ssl.keyStore.location", Property, Path, &[]),
        ("ssl.keyStore.password", Property, Secret, &[]),
        ("ssl.keyStore.passwordPath", Property, Path, &[]),
        ("ssl.keyStore.type", Property, Text, &[]),
        ("ssl.trustStore.location", Property, Path, &[]),
        ("ssl.trustStore.password", Property, Secret, &[]),
        ("ssl.trustStore.passwordPath", Property, Path, &[]),
        ("ssl.trustStore.type", Property, Text, &[]),
        ("ssl.context.supplier.class", Property, Text, &[]),
        ("ssl.hostnameVerification", Property, Bool, &[]),
        ("ssl.clientHostnameVerification", Property, Bool, &[]),
        ("ssl.allowReverseDnsLookup", Property, Bool, &[]),
        ("ssl.crl", Property, Bool, &[]),
        ("ssl.ocsp", Property, Bool, &[]),
        ("ssl.clientAuth", Property, OneOf(&["need", "want", "none"]), &[]),
        ("ssl.handshakeDetectionTimeoutMillis", Property, ANY_INT, &[]),
    ]),
];

const NO_QUORUM_TLS_REASON: &str = "the quorum and election ports have no TLS";
