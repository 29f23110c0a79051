//! Chooses the crypto provider.
//!
//! `rustls::ClientConfig::builder` derives a provider from the cargo features of rustls, and panics
//! if there are none or two. So a library that enables a provider breaks applications with the
//! other one. Only our binaries enable one, through the features `ring` and `aws-lc`.

use rustls::crypto::CryptoProvider;

use crate::TlsError;

const NO_PROVIDER: &str = "TLS needs a crypto provider: add rustls with the feature ring or \
    aws_lc_rs, and first call for example \
    rustls::crypto::aws_lc_rs::default_provider().install_default()";

/// The provider that the application has installed.
pub(crate) fn installed_provider() -> Result<CryptoProvider, TlsError> {
    match CryptoProvider::get_default() {
        Some(provider) => Ok(CryptoProvider::clone(provider)),
        None => Err(TlsError::Settings(NO_PROVIDER.to_owned())),
    }
}

/// The built-in provider with the most algorithms, or else the installed one.
#[cfg(feature = "java")]
pub(crate) fn built_in_or_installed_provider() -> Result<CryptoProvider, TlsError> {
    let built_in: &[fn() -> CryptoProvider] = &[
        #[cfg(feature = "aws-lc")]
        rustls::crypto::aws_lc_rs::default_provider,
        #[cfg(feature = "ring")]
        #[expect(deprecated, reason = "ring builds fastest, and releases use aws-lc")]
        rustls::crypto::ring::default_provider,
    ];
    match built_in.first() {
        Some(create_provider) => Ok(create_provider()),
        None => installed_provider(),
    }
}

/// Whether this is a build of our binaries that supports fewer keys than a release.
pub(crate) const IS_LIMITED_TO_RING: bool = cfg!(all(feature = "ring", not(feature = "aws-lc")));

/// Ends each error whose cause can be a key or a signature that the provider does not support.
pub(crate) const PROVIDER_ADVICE: &str = if cfg!(feature = "aws-lc") {
    ""
} else if IS_LIMITED_TO_RING {
    " (some keys, such as P-521 or keytool's EC keys, need a build with the cargo feature aws-lc)"
} else {
    " (some keys, such as P-521 or keytool's EC keys, need the crypto provider aws-lc)"
};
