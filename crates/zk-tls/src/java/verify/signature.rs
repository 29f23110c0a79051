//! Signatures, checked with the algorithms of rustls' provider.

use std::sync::LazyLock;

use rustls::CertificateError;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::prelude::X509Certificate;
use x509_parser::public_key::PublicKey;

use super::other_problem;
use crate::java::der::{SEQUENCE, encode_value, split_value};
use crate::provider::{PROVIDER_ADVICE, built_in_or_installed_provider};

const BIT_STRING: u8 = 0x03;
const RSA_BITS_MIN: usize = 2048;

pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
    let provider = built_in_or_installed_provider().expect("TlsContext::load has found a provider");
    provider.signature_verification_algorithms
});

pub(super) fn check_certificate(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    if certificate.signature_algorithm != certificate.signature {
        return Err(CertificateError::BadEncoding);
    }
    check_signed_value(certificate.as_raw(), issuer)
}

/// Checks a certificate or a revocation list: a sequence of content, algorithm and signature.
pub(super) fn check_signed_value(
    der: &[u8],
    signer: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    let split = || {
        let (parts, _) = split_value(der)?;
        let (_, rest) = split_value(parts)?;
        let content = parts.get(..parts.len() - rest.len())?;
        let (algorithm, rest) = split_value(rest)?;
        let (bits, _) = split_value(rest)?;
        // The signature does not cover these tags and lengths, and the parser accepts variants.
        let tail = [(SEQUENCE, algorithm), (BIT_STRING, bits)]
            .map(|(tag, value)| encode_value(tag, value));
        let is_exact = der == encode_value(SEQUENCE, &[content, &tail.concat()].concat());
        is_exact.then_some((content, algorithm, bits.strip_prefix(&[0])?))
    };
    let (content, algorithm, signature) = split().ok_or(CertificateError::BadEncoding)?;
    let candidates = ALGORITHMS.all.iter().copied();
    let candidates = candidates.filter(|candidate| *candidate.signature_alg_id() == *algorithm);
    check_signature(candidates, signer, content, signature)
}

/// Checks a signature with the candidate that fits the key of `signer`.
pub(super) fn check_signature(
    mut candidates: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    signer: &X509Certificate<'_>,
    message: &[u8],
    signature: &[u8],
) -> Result<(), CertificateError> {
    let key = signer.public_key();
    let key_type = split_value(key.raw).and_then(|(parts, _)| split_value(parts));
    let (key_type, _) = key_type.ok_or(CertificateError::BadEncoding)?;
    let is_short = matches!(key.parsed(), Ok(PublicKey::RSA(key)) if key.key_size() < RSA_BITS_MIN);
    let algorithm =
        candidates.find(|candidate| *candidate.public_key_alg_id() == *key_type && !is_short);
    let algorithm = algorithm.ok_or_else(|| {
        let problem = "uses an unsupported algorithm, such as SHA-1, an RSA-PSS key or RSA-1024";
        other_problem(&format!("{problem}{PROVIDER_ADVICE}"))
    })?;
    let verified = algorithm.verify_signature(&key.subject_public_key.data, message, signature);
    verified.or(Err(CertificateError::BadSignature))
}
