//! The keys of a key store, each with its chain of certificates.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::CertificateInfo;
use crate::java::certificate::parse_certificate;
use crate::java::store::StoreEntries;
use crate::java::verify::{is_signed_by, to_seconds};
use crate::provider::{IS_LIMITED_TO_RING, PROVIDER_ADVICE};

const UNSUPPORTED_KEY: &str = "the type of its key is not supported: create a key with RSA of 2048 \
    bits, 3072 bits or 4096 bits, P-256, P-384 or Ed25519";

#[derive(Debug, Default)]
pub(crate) struct OwnKeys(Vec<(Arc<CertifiedKey>, CertificateInfo)>);

impl OwnKeys {
    /// Pairs keys and certificates by their public keys. The error is a text for the operator.
    pub(crate) fn new(entries: StoreEntries, provider: &CryptoProvider) -> Result<Self, String> {
        let (mut pairs, mut problem) = (Vec::new(), "it contains no private key".to_owned());
        for key in entries.keys {
            let Ok(key) = provider.key_provider.load_private_key(key?) else {
                problem = format!("{UNSUPPORTED_KEY}{PROVIDER_ADVICE}");
                // A release might use this key, so a build with fewer features must not ignore it.
                if IS_LIMITED_TO_RING {
                    return Err(problem);
                }
                continue;
            };
            problem = "none of its certificates belongs to its private key".to_owned();
            for der in &entries.certificates {
                let leaf = parse_certificate(der).expect("the store has parsed it");
                if key.public_key().as_deref() == Some(leaf.public_key().raw) {
                    let info = CertificateInfo::of(&leaf).or(Err("a certificate is malformed"))?;
                    let chain = build_chain(der, &entries.certificates);
                    pairs.push((Arc::new(CertifiedKey::new(chain, Arc::clone(&key))), info));
                }
            }
        }
        pairs.sort_by_key(|(_, info)| -info.not_after_s);
        if pairs.is_empty() {
            return Err(problem);
        }
        Ok(Self(pairs))
    }

    /// The chain of each key.
    pub(crate) fn chains(&self) -> impl Iterator<Item = &[CertificateDer<'static>]> {
        self.0.iter().map(|(key, _)| key.cert.as_slice())
    }

    pub(crate) fn has_valid_certificate(&self) -> bool {
        self.0.iter().any(|(_, info)| is_valid_now(info))
    }

    /// The key that is valid longest among those that are valid now and `fit`. If none is valid, it
    /// is an invalid one, so that the peer can name the problem.
    pub(crate) fn choose(&self, fit: impl Fn(&CertifiedKey) -> bool) -> Option<Arc<CertifiedKey>> {
        let fitting = self.0.iter().filter(|(key, _)| fit(key));
        let (key, _) = fitting.min_by_key(|(_, info)| !is_valid_now(info))?;
        Some(Arc::clone(key))
    }
}

fn is_valid_now(info: &CertificateInfo) -> bool {
    (info.not_before_s..=info.not_after_s).contains(&to_seconds(UnixTime::now()))
}

fn build_chain(
    leaf: &CertificateDer<'static>,
    all: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let parse = |der| parse_certificate(der).expect("the store has parsed it");
    let (mut chain, mut last) = (vec![leaf.clone()], parse(leaf));
    while let Some(issuer) = all
        .iter()
        .find(|candidate| !chain.contains(candidate) && is_signed_by(&last, candidate))
    {
        chain.push(issuer.clone());
        last = parse(issuer);
    }
    chain
}

impl ResolvesServerCert for OwnKeys {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.choose(|certified| {
            certified
                .key
                .choose_scheme(hello.signature_schemes())
                .is_some()
        })
    }
}

impl ResolvesClientCert for OwnKeys {
    fn resolve(&self, _: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.choose(|certified| certified.key.choose_scheme(schemes).is_some())
    }

    fn has_certs(&self) -> bool {
        !self.0.is_empty()
    }
}
