//! PEM: keys and certificates in any order, with any text between them.

use std::path::Path;

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer};

use super::password::try_password;
use super::{CertificateRole, StoreEntries};
use crate::pem_blocks::extract_blocks;

const CANNOT_DECRYPT: &str = "the password of the key is wrong, or its cipher is not supported; \
    convert it with: openssl pkcs8 -topk8 -v2 aes-256-cbc -in FILE";

pub(super) fn read(
    path: &Path,
    content: &[u8],
    password: &str,
    into: &mut StoreEntries,
) -> Result<(), String> {
    let blocks = parse_blocks(path, content)?;
    if blocks.is_empty() {
        return Err("it is not in PEM, PKCS12 or JKS, or all its blocks were skipped".to_owned());
    }
    for block in blocks {
        let der = block.contents().to_vec();
        let key: Option<PrivateKeyDer<'_>> = match block.tag() {
            "CERTIFICATE" | "X509 CERTIFICATE" => {
                into.add_certificate(&der, CertificateRole::Trusted)?;
                continue;
            }
            _ if block.headers().get("DEK-Info").is_some() => None,
            "ENCRYPTED PRIVATE KEY" => {
                try_password(password, |password| password.decrypt_key(&der)).ok()
            }
            "PRIVATE KEY" => Some(PrivatePkcs8KeyDer::from(der).into()),
            "RSA PRIVATE KEY" => Some(PrivatePkcs1KeyDer::from(der).into()),
            "EC PRIVATE KEY" => Some(PrivateSec1KeyDer::from(der).into()),
            _ => continue,
        };
        into.keys.push(key.ok_or_else(|| CANNOT_DECRYPT.to_owned()));
    }
    Ok(())
}

pub(crate) fn parse_blocks(path: &Path, content: &[u8]) -> Result<Vec<pem::Pem>, String> {
    // The parser's error may quote a part of a key.
    let blocks = pem::parse_many(extract_blocks(path, content)?);
    blocks.map_err(|_| "it contains a malformed PEM block".to_owned())
}
