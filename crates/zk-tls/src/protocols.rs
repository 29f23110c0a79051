//! The versions and cipher suites that the settings allow.

use rustls::crypto::CryptoProvider;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use crate::{TlsConfig, TlsError};

/// Keeps the cipher suites that the settings list, for the versions that they list. Java has more
/// of both, so unknown names are only an error if nothing is left.
pub(crate) fn select_cipher_suites(
    mut provider: CryptoProvider,
    config: &TlsConfig,
) -> Result<CryptoProvider, TlsError> {
    let allows =
        |list: &[String], name: &str| list.is_empty() || list.iter().any(|listed| listed == name);
    let all: Vec<_> = provider.cipher_suites.iter().map(java_name).collect();
    provider.cipher_suites.retain(|suite| {
        let is_tls13 = suite.tls13().is_some();
        let version = if is_tls13 { "TLSv1.3" } else { "TLSv1.2" };
        allows(&config.protocols, version) && allows(&config.cipher_suites, &java_name(suite))
    });
    if provider.cipher_suites.is_empty() {
        return Err(TlsError::Settings(format!(
            "the protocols {:?} and the cipher suites {:?} allow no connection: list TLSv1.2 or \
             TLSv1.3, and for it one of {}",
            config.protocols,
            config.cipher_suites,
            all.join(", ")
        )));
    }
    Ok(provider)
}

/// The versions for which the provider has a cipher suite.
pub(crate) fn versions_of(provider: &CryptoProvider) -> Vec<&'static SupportedProtocolVersion> {
    let suites = &provider.cipher_suites;
    let has_suite = |version: &&_| suites.iter().any(|suite| suite.version() == *version);
    [&TLS13, &TLS12].into_iter().filter(has_suite).collect()
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}
