//! Java's own format (`JavaKeyStore` and `KeyProtector`, JDK 17).
//!
//! ```text
//! file         int magic, int version 2, int count, entries, SHA-1(password, PHRASE, all before)
//! entry        int tag, text alias, long time, then for tag 1 a key, for tag 2 a certificate
//! key          bytes EncryptedPrivateKeyInfo, int count, certificates
//! certificate  text "X.509", bytes DER
//! ```
//!
//! A text has a length of 2 bytes, and bytes have one of 4. The password is in UTF-16.

use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use sha1::{Digest as _, Sha1};

use super::{CertificateRole, StoreEntries, WRONG_PASSWORD};
use crate::java::der::split_value;

const PHRASE: &[u8] = b"Mighty Aphrodite";
const HASH_BYTES: usize = 20;
const KEY_TAG: usize = 1;
const MALFORMED: &str = "the JKS file is malformed";
const OWN_PASSWORD: &str = "a key has another password than the store; make them equal with: \
    keytool -keypasswd -keystore FILE -alias ALIAS";

pub(super) fn read(content: &[u8], password: &str, into: &mut StoreEntries) -> Result<(), String> {
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let (body, checksum) = content.split_last_chunk::<HASH_BYTES>().ok_or(MALFORMED)?;
    if hash(&[&password, PHRASE, body]) != *checksum {
        return Err(WRONG_PASSWORD.to_owned());
    }
    let mut input = JksReader(body);
    input.take(8)?;
    for _ in 0..input.number(4)? {
        let tag = input.number(4)?;
        let _alias = input.field(2)?;
        let _time = input.take(8)?;
        if tag != KEY_TAG {
            into.add_certificate(input.certificate()?, CertificateRole::Trusted)?;
            continue;
        }
        let key = decrypt_key(input.field(4)?, &password);
        into.keys.push(key.ok_or_else(|| OWN_PASSWORD.to_owned()));
        let mut role = CertificateRole::Own;
        for _ in 0..input.number(4)? {
            into.add_certificate(input.certificate()?, role)?;
            role = CertificateRole::Other;
        }
    }
    Ok(())
}

/// The data is a salt, the key XOR a chain of hashes, and a hash of the key.
fn decrypt_key(info: &[u8], password: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let (_algorithm, rest) = split_value(split_value(info)?.0)?;
    let (salt, rest) = split_value(rest)?.0.split_first_chunk::<HASH_BYTES>()?;
    let (encrypted, checksum) = rest.split_last_chunk::<HASH_BYTES>()?;
    let hashes = std::iter::successors(Some(*salt), |last| Some(hash(&[password, last])));
    let pairs = encrypted.iter().zip(hashes.skip(1).flatten());
    let key: Vec<u8> = pairs.map(|(byte, mask)| byte ^ mask).collect();
    (hash(&[password, &key]) == *checksum).then(|| PrivatePkcs8KeyDer::from(key).into())
}

fn hash(parts: &[&[u8]]) -> [u8; HASH_BYTES] {
    Sha1::digest(parts.concat()).into()
}

struct JksReader<'a>(&'a [u8]);

impl<'a> JksReader<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], &'static str> {
        self.0.split_off(..bytes).ok_or(MALFORMED)
    }

    fn number(&mut self, bytes: usize) -> Result<usize, &'static str> {
        let digits = self.take(bytes)?.iter();
        Ok(digits.fold(0, |number, &digit| number << 8 | usize::from(digit)))
    }

    fn field(&mut self, length_bytes: usize) -> Result<&'a [u8], &'static str> {
        let length = self.number(length_bytes)?;
        self.take(length)
    }

    fn certificate(&mut self) -> Result<&'a [u8], &'static str> {
        let _type = self.field(2)?;
        self.field(4)
    }
}
