//! The table of all configuration keys, by area.
//!
//! A key that is not in the table is unknown. Outside the table, only the resolver, `effective.rs`
//! and `membership_files.rs` know keys by name. The server applies the rows in order, so a row may
//! depend on the rows above it.

mod admin;
mod auth;
mod client;
mod ensemble;
mod general;
mod jvm;
mod limits;
mod metrics;
mod storage;
mod tls;
mod tree;

pub(super) use auth::{ENSEMBLE_PROVIDER, IGNORED_AUTH_KEY, SASL_PROVIDER, X509_PROVIDER};
pub(super) use metrics::PROMETHEUS_PROVIDER_CLASS;

use super::key::{ConfigKey, KeyHandling, KeysWithoutEffect, PROPERTY_PREFIX, key};
use std::sync::LazyLock;

/// All areas, each with its heading in `docs/operators/configuration.md` and its rows.
#[rustfmt::skip]
pub(super) static KEY_GROUPS: LazyLock<[(&str, Vec<ConfigKey>); 11]> = LazyLock::new(|| [
    ("Directories and time", rows(general::KEYS, &[])),
    ("Client port", rows(client::KEYS, &[])),
    ("Limits", rows(limits::KEYS, limits::WITHOUT_EFFECT)),
    ("Txn log and snapshots", rows(storage::KEYS, storage::WITHOUT_EFFECT)),
    ("Data tree", rows(tree::KEYS, tree::WITHOUT_EFFECT)),
    ("Authentication and authorization", rows(auth::KEYS, auth::WITHOUT_EFFECT)),
    ("TLS", rows(&tls::KEYS.concat(), tls::WITHOUT_EFFECT)),
    ("Admin server and audit", rows(admin::KEYS, admin::WITHOUT_EFFECT)),
    ("Metrics", rows(&metrics::KEYS.concat(), metrics::WITHOUT_EFFECT)),
    ("Ensemble", rows(ensemble::KEYS, ensemble::WITHOUT_EFFECT)),
    ("Threads, caches and the JVM", rows(&[], jvm::WITHOUT_EFFECT)),
]);

fn rows(keys: &[ConfigKey], without_effect: &[KeysWithoutEffect]) -> Vec<ConfigKey> {
    let mut rows = keys.to_vec();
    for &(reason, keys) in without_effect {
        for &(name, source, format, accepted) in keys {
            let mut row = key(name, source, format).described(None, reason);
            row.status = KeyHandling::NoEffect(accepted);
            rows.push(row);
        }
    }
    rows
}

/// All rows, in the order in which the server applies them.
pub(super) fn keys() -> impl Iterator<Item = &'static ConfigKey> {
    KEY_GROUPS.iter().flat_map(|(_, keys)| keys)
}

/// Whether ignoring the key could admit more callers, or let them do more.
pub(super) fn is_protection(key: &ConfigKey) -> bool {
    const PARTS: [&str; 8] = [
        "quorum.auth.",
        "ssl",
        "secureClientPort",
        "PortAddress",
        "MemberAddresses",
        "httpHost",
        "httpsPort",
        "whitelist",
    ];
    const HARMLESS: [&str; 2] = [
        "admin.idleTimeout",
        "DigestAuthenticationProvider.superDigest",
    ];
    let mut rows = auth::KEYS.iter().chain(admin::KEYS);
    is_tls_key(key)
        || rows.any(|row| row.name == key.name && !HARMLESS.contains(&row.name))
        || PARTS.iter().any(|part| key.name.contains(part))
}

pub(super) fn is_tls_key(key: &ConfigKey) -> bool {
    tls::KEYS
        .iter()
        .copied()
        .flatten()
        .any(|row| row.name == key.name)
}

/// Finds the row of `name`. Also returns whether `name` has the prefix of system properties.
pub(super) fn find(name: &str) -> Option<(&'static ConfigKey, bool)> {
    let find = |name: &str| {
        let exact = keys().find(|key| !key.is_prefix() && key.matches(name));
        exact.or_else(|| keys().find(|key| key.is_prefix() && key.matches(name)))
    };
    match name.strip_prefix(PROPERTY_PREFIX).and_then(find) {
        Some(key) => Some((key, true)),
        None => find(name).map(|key| (key, false)),
    }
}

/// Finds a key whose name has the same letters and digits. Case and all other characters do not
/// matter.
pub(super) fn find_similar(name: &str) -> Option<&'static str> {
    fn normalized_chars(name: &str) -> impl Iterator<Item = char> {
        let significant = |c: &char| c.is_alphanumeric();
        name.chars()
            .filter(significant)
            .map(|c| c.to_ascii_lowercase())
    }
    let name = name.strip_prefix(PROPERTY_PREFIX).unwrap_or(name);
    keys()
        .map(|key| key.name)
        .find(|known| normalized_chars(known).eq(normalized_chars(name)))
}
