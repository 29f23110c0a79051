//! PKCS12 (RFC 7292).

use p12_keystore::Pkcs12Archive;
use p12_keystore::error::Error;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};

use super::{CONVERT_ADVICE, CertificateRole, StoreEntries, WRONG_PASSWORD};
use crate::der::{SEQUENCE, encode_value};

const OCTET_STRING: u8 = 0x04;
const EXPLICIT_0: u8 = 0xa0;
const VERSION_3: &[u8] = b"\x02\x01\x03";
const DATA_OID: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07\x01";
const SHROUDED_KEY_BAG_OID: &[u8] = b"\x06\x0b\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x0a\x01\x02";

pub(super) fn read(content: &[u8], password: &str, into: &mut StoreEntries) -> Result<(), String> {
    let archive = Pkcs12Archive::from_pkcs12(content, password).map_err(|error| match error {
        Error::MacError(_) | Error::UnpadError | Error::Pkcs5Error(_) => WRONG_PASSWORD.to_owned(),
        other => format!("it is not in a supported form of PKCS12 ({other}); {CONVERT_ADVICE}"),
    })?;
    let keys = archive.keys.iter();
    into.keys
        .extend(keys.map(|bag| Ok(to_key(bag.key.as_der()))));
    for bag in &archive.certs {
        let role = match (bag.trusted, &bag.local_key_id) {
            (true, _) => CertificateRole::Trusted,
            (false, Some(_)) => CertificateRole::Own,
            (false, None) => CertificateRole::Other,
        };
        into.add_certificate(bag.cert.as_der(), role)?;
    }
    Ok(())
}

/// Decrypts an `EncryptedPrivateKeyInfo`. Only the reader of PKCS12 knows all ciphers that Java
/// does, so this wraps the key into a file that contains nothing else.
pub(super) fn decrypt_key(info: &[u8], password: &str) -> Option<PrivateKeyDer<'static>> {
    let tagged = |oid: &[u8], value: &[u8]| {
        encode_value(SEQUENCE, &[oid, &encode_value(EXPLICIT_0, value)].concat())
    };
    let list_as_data = |item: &[u8]| {
        let list = encode_value(SEQUENCE, item);
        tagged(DATA_OID, &encode_value(OCTET_STRING, &list))
    };
    let content = list_as_data(&list_as_data(&tagged(SHROUDED_KEY_BAG_OID, info)));
    let file = encode_value(SEQUENCE, &[VERSION_3, &content].concat());
    let archive = Pkcs12Archive::from_pkcs12(&file, password).ok()?;
    Some(to_key(archive.keys.first()?.key.as_der()))
}

fn to_key(pkcs8: &[u8]) -> PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(pkcs8.to_vec()).into()
}
