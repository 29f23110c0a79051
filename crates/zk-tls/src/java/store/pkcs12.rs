//! PKCS12 (RFC 7292). Braces are sequences, `[0]` is a tag, and `bytes` is an octet string.
//!
//! ```text
//! file         { version 3, { DATA, [0] bytes({ safe... }) }, optional MAC of these bytes }
//! safe         { DATA, [0] bytes(bags) }
//!              { ENCRYPTED_DATA, [0] { version, { DATA, algorithm, [0] encrypted bags } } }
//! bags         { { type, [0] key or certificate, optional set of attributes }... }
//! certificate  { X509_CERTIFICATE, [0] bytes(DER) }
//! attribute    { type, set of values }
//! ```

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use super::ber::to_der;
use super::password::{StoreError, StorePassword, try_password};
use super::{CONVERT_ADVICE, CertificateRole, StoreEntries, WRONG_PASSWORD};
use crate::java::der::{DerReader, EXPLICIT_0, IMPLICIT_0, OCTET_STRING, SEQUENCE, SET};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const X509_CERTIFICATE: &str = "1.2.840.113549.1.9.22.1";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
const JAVA_TRUSTED_USAGE: &str = "2.16.840.1.113894.746875.1.1";
const ANY_USAGE: &str = "2.5.29.37.0";

/// An entry of a file.
enum Bag {
    Key(PrivateKeyDer<'static>),
    Certificate(Vec<u8>, CertificateRole),
}

pub(super) fn read(content: &[u8], password: &str, into: &mut StoreEntries) -> Result<(), String> {
    let bags = try_password(password, |password| read_file(content, password));
    let bags = bags.map_err(|error| match error {
        StoreError::WrongPassword => WRONG_PASSWORD.to_owned(),
        StoreError::Unsupported(part) => {
            format!("it is not in a supported form of PKCS12 ({part}); {CONVERT_ADVICE}")
        }
    })?;

    for bag in bags {
        match bag {
            Bag::Key(key) => into.keys.push(Ok(key)),
            Bag::Certificate(der, role) => into.add_certificate(&der, role)?,
        }
    }
    Ok(())
}

fn read_file(content: &[u8], password: &StorePassword<'_>) -> Result<Vec<Bag>, StoreError> {
    let content = to_der(content)?;
    let mut file = DerReader(&content).enter(SEQUENCE)?;
    let version = file.read_u32()?;
    if version != 3 {
        return Err(StoreError::Unsupported(format!("version {version}")));
    }
    let body = read_typed_bytes(file.enter(SEQUENCE)?, DATA)?;
    if !file.is_empty() {
        password.verify_mac(file.enter(SEQUENCE)?, body)?;
    }

    let mut entries = Vec::new();
    let body = to_der(body)?;
    let mut safes = DerReader(&body).enter(SEQUENCE)?;
    while !safes.is_empty() {
        let plain_text = open_safe(safes.enter(SEQUENCE)?, password)?;
        let mut bags = DerReader(&plain_text).enter(SEQUENCE)?;
        while !bags.is_empty() {
            let entry = read_bag(bags.enter(SEQUENCE)?, password)?;
            entries.extend(entry);
        }
    }
    Ok(entries)
}

/// Returns the encoded bags of a safe.
fn open_safe(mut safe: DerReader<'_>, password: &StorePassword<'_>) -> Result<Vec<u8>, StoreError> {
    let safe_type = safe.read_oid()?;
    let mut value = safe.enter(EXPLICIT_0)?;
    match safe_type.as_str() {
        DATA => Ok(to_der(value.read(OCTET_STRING)?)?),
        ENCRYPTED_DATA => {
            let mut envelope = value.enter(SEQUENCE)?;
            let _version = envelope.read_u32()?;
            let mut content = envelope.enter(SEQUENCE)?;
            let _type = content.read_oid()?;
            let algorithm = content.enter(SEQUENCE)?;
            password.decrypt(algorithm, &read_encrypted_bytes(content)?)
        }
        other => Err(StoreError::Unsupported(format!("content {other}"))),
    }
}

/// Reads `[0] encrypted bags`. In BER, they can consist of pieces.
fn read_encrypted_bytes(mut content: DerReader<'_>) -> Result<Vec<u8>, StoreError> {
    let Ok(mut pieces) = content.enter(EXPLICIT_0) else {
        return Ok(content.read(IMPLICIT_0)?.to_vec());
    };
    let mut bytes = Vec::new();
    while !pieces.is_empty() {
        bytes.extend(pieces.read(OCTET_STRING)?);
    }
    Ok(bytes)
}

/// Returns `None` for an entry that TLS does not need, such as a secret key.
fn read_bag(
    mut bag: DerReader<'_>,
    password: &StorePassword<'_>,
) -> Result<Option<Bag>, StoreError> {
    let bag_type = bag.read_oid()?;
    let value = bag.read(EXPLICIT_0)?;
    let entry = match bag_type.as_str() {
        KEY_BAG => Bag::Key(PrivatePkcs8KeyDer::from(value.to_vec()).into()),
        ENCRYPTED_KEY_BAG => Bag::Key(password.decrypt_key(value)?),
        CERTIFICATE_BAG => {
            let der = read_typed_bytes(DerReader(value).enter(SEQUENCE)?, X509_CERTIFICATE)?;
            Bag::Certificate(der.to_vec(), read_role(bag)?)
        }
        _ => return Ok(None),
    };
    Ok(Some(entry))
}

/// Reads the optional attributes at the end of a certificate's bag.
fn read_role(mut bag: DerReader<'_>) -> Result<CertificateRole, StoreError> {
    let mut role = CertificateRole::Other;
    if bag.is_empty() {
        return Ok(role);
    }

    let mut attributes = bag.enter(SET)?;
    while !attributes.is_empty() {
        let mut attribute = attributes.enter(SEQUENCE)?;
        let attribute_type = attribute.read_oid()?;
        if attribute_type == LOCAL_KEY_ID {
            role = CertificateRole::Own;
        } else if attribute_type == JAVA_TRUSTED_USAGE {
            let usage = attribute.enter(SET)?.read_oid();
            if usage.is_ok_and(|usage| usage == ANY_USAGE) {
                return Ok(CertificateRole::Trusted);
            }
        }
    }
    Ok(role)
}

/// Reads `type, [0] bytes`.
fn read_typed_bytes<'a>(mut value: DerReader<'a>, expected: &str) -> Result<&'a [u8], StoreError> {
    let found = value.read_oid()?;
    if found != expected {
        return Err(StoreError::Unsupported(format!("content {found}")));
    }
    Ok(value.enter(EXPLICIT_0)?.read(OCTET_STRING)?)
}
