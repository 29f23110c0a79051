//! Reads keys and certificates from the content of a store.
//!
//! The name of a file says nothing: `keytool` writes PKCS12 also into files that end in `.jks`.

mod ber;
mod jks;
mod password;
mod pem;
mod pkcs12;

use std::path::Path;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::java::certificate::parse_certificate;
use crate::java::der::SEQUENCE;
pub(crate) use pem::parse_blocks;

const JKS_MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const JCEKS_MAGIC: [u8; 4] = [0xce; 4];
const WRONG_PASSWORD: &str = "the password is wrong, or the file is corrupt";
const CONVERT_ADVICE: &str = "convert it with: keytool -importkeystore -srckeystore FILE \
    -srcstoretype TYPE -destkeystore new.p12 -deststoretype PKCS12";

/// The entries of a store.
#[derive(Default)]
pub(crate) struct StoreEntries {
    /// A key that cannot be read is an error only in a key store.
    pub(crate) keys: Vec<Result<PrivateKeyDer<'static>, String>>,
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// The certificates that count if this is a trust store.
    pub(crate) trusted: Vec<CertificateDer<'static>>,
}

/// Why a certificate is in a store.
#[derive(Clone, Copy)]
enum CertificateRole {
    Trusted,
    /// It belongs to a key.
    Own,
    /// It is further up in the chain of a key, or has no purpose.
    Other,
}

impl StoreEntries {
    /// The error is a text for the operator.
    pub(crate) fn parse(path: &Path, content: &[u8], password: &str) -> Result<Self, String> {
        let mut entries = Self::default();
        if content.starts_with(&JKS_MAGIC) {
            jks::read(content, password, &mut entries)?;
        } else if content.starts_with(&JCEKS_MAGIC) {
            return Err(format!("JCEKS is not supported; {CONVERT_ADVICE}"));
        } else if parse_certificate(content).is_ok() {
            entries.add_certificate(content, CertificateRole::Trusted)?;
        } else if content.first() == Some(&SEQUENCE) && str::from_utf8(content).is_err() {
            pkcs12::read(content, password, &mut entries)?;
        } else {
            pem::read(path, content, password, &mut entries)?;
        }
        Ok(entries)
    }

    fn add_certificate(&mut self, der: &[u8], role: CertificateRole) -> Result<(), String> {
        let parsed = parse_certificate(der).or(Err("it contains a malformed certificate"))?;
        let is_trusted = match role {
            CertificateRole::Trusted => true,
            // One file with a self-signed key often serves as both stores.
            CertificateRole::Own => parsed.subject().as_raw() == parsed.issuer().as_raw(),
            CertificateRole::Other => false,
        };
        let der = CertificateDer::from(der.to_vec());
        self.trusted.extend(is_trusted.then(|| der.clone()));
        self.certificates.push(der);
        Ok(())
    }
}
