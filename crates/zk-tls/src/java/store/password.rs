//! Decrypts and verifies the parts of a store with its password.
//!
//! Current tools encrypt with PBES2 (RFC 8018), which the crate `pkcs5` implements. The MAC of
//! PKCS12, and the ciphers of Java 8 and OpenSSL 1, derive their keys as in RFC 7292, appendix B.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, KeyInit, KeyIvInit as _};
use hmac::digest::Digest;
use hmac::digest::block_api::BlockSizeUser;
use hmac::{Mac as _, SimpleHmac};
use pkcs5::der::Decode as _;
use pkcs5::pbes2;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use sha1::Sha1;
use sha2::{Sha224, Sha256, Sha384, Sha512, Sha512_224, Sha512_256};

use super::ber::to_der;
use crate::java::der::{DerError, DerReader, OCTET_STRING, SEQUENCE};

const PBES2: &str = "1.2.840.113549.1.5.13";
const SHA1_WITH_3DES: &str = "1.2.840.113549.1.12.1.3";
const SHA1_WITH_RC2_128: &str = "1.2.840.113549.1.12.1.5";
const SHA1_WITH_RC2_40: &str = "1.2.840.113549.1.12.1.6";

/// Limits for deriving one key. A corrupt file could otherwise take hours, or all memory.
const ITERATIONS_MAX: u32 = 1_000_000;
/// The product of the parameters N, r and p. Each block has 128 bytes.
const SCRYPT_BLOCKS_MAX: u64 = 1 << 21;

/// Why a protected store or key cannot be read.
pub(super) enum StoreError {
    WrongPassword,
    /// The text names the part that this crate cannot read.
    Unsupported(String),
}

impl From<DerError> for StoreError {
    fn from(_: DerError) -> Self {
        Self::Unsupported("malformed DER".to_owned())
    }
}

/// A password in the encodings of both standards.
pub(super) struct StorePassword<'a> {
    utf8: &'a str,
    /// Big-endian, with a terminating zero.
    utf16: Vec<u8>,
}

/// Calls `read` with the password. Some tools encode the empty password without its terminating
/// zero, so this tries both forms, as Java does.
pub(super) fn try_password<T>(
    utf8: &str,
    read: impl Fn(&StorePassword<'_>) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let units = utf8.encode_utf16().chain([0]);
    let utf16 = units.flat_map(u16::to_be_bytes).collect();
    match read(&StorePassword { utf8, utf16 }) {
        Err(StoreError::WrongPassword) if utf8.is_empty() => {
            let utf16 = Vec::new();
            read(&StorePassword { utf8, utf16 })
        }
        result => result,
    }
}

impl StorePassword<'_> {
    /// Checks `body` against `{ algorithm, bytes(MAC) }, bytes(salt), iterations`.
    pub(super) fn verify_mac(&self, mut mac: DerReader<'_>, body: &[u8]) -> Result<(), StoreError> {
        let mut digest = mac.enter(SEQUENCE)?;
        let algorithm = digest.enter(SEQUENCE)?.read_oid()?;
        let expected = digest.read(OCTET_STRING)?;
        let keys = KeyDerivation::read(mac, &self.utf16)?;
        match algorithm.as_str() {
            "1.3.14.3.2.26" => keys.verify_mac::<Sha1>(body, expected),
            "2.16.840.1.101.3.4.2.1" => keys.verify_mac::<Sha256>(body, expected),
            "2.16.840.1.101.3.4.2.2" => keys.verify_mac::<Sha384>(body, expected),
            "2.16.840.1.101.3.4.2.3" => keys.verify_mac::<Sha512>(body, expected),
            "2.16.840.1.101.3.4.2.4" => keys.verify_mac::<Sha224>(body, expected),
            "2.16.840.1.101.3.4.2.5" => keys.verify_mac::<Sha512_224>(body, expected),
            "2.16.840.1.101.3.4.2.6" => keys.verify_mac::<Sha512_256>(body, expected),
            other => Err(StoreError::Unsupported(format!("MAC {other}"))),
        }
    }

    /// Decrypts an `EncryptedPrivateKeyInfo`: `{ algorithm, bytes(encrypted key) }`.
    pub(super) fn decrypt_key(&self, der: &[u8]) -> Result<PrivateKeyDer<'static>, StoreError> {
        let mut info = DerReader(der).enter(SEQUENCE)?;
        let algorithm = info.enter(SEQUENCE)?;
        let key = self.decrypt(algorithm, info.read(OCTET_STRING)?)?;
        Ok(PrivatePkcs8KeyDer::from(key).into())
    }

    /// Decrypts a sequence into DER. `algorithm` has the type of the cipher, and its parameters.
    pub(super) fn decrypt(
        &self,
        mut algorithm: DerReader<'_>,
        encrypted: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        let cipher = algorithm.read_oid()?;
        let plain_text = match cipher.as_str() {
            PBES2 => self.decrypt_pbes2(algorithm.0, encrypted)?,
            SHA1_WITH_3DES => {
                let keys = KeyDerivation::read(algorithm.enter(SEQUENCE)?, &self.utf16)?;
                keys.decrypt::<des::TdesEde3>(24, encrypted)?
            }
            SHA1_WITH_RC2_128 => {
                let keys = KeyDerivation::read(algorithm.enter(SEQUENCE)?, &self.utf16)?;
                keys.decrypt::<rc2::Rc2>(16, encrypted)?
            }
            SHA1_WITH_RC2_40 => {
                let keys = KeyDerivation::read(algorithm.enter(SEQUENCE)?, &self.utf16)?;
                keys.decrypt::<rc2::Rc2>(5, encrypted)?
            }
            other => return Err(StoreError::Unsupported(format!("cipher {other}"))),
        };

        // One in 256 wrong passwords gives a valid padding.
        let der = to_der(&plain_text).ok();
        der.filter(|der| der.first() == Some(&SEQUENCE))
            .ok_or(StoreError::WrongPassword)
    }

    fn decrypt_pbes2(&self, parameters: &[u8], encrypted: &[u8]) -> Result<Vec<u8>, StoreError> {
        let parameters = pbes2::Parameters::from_der(parameters)
            .map_err(|error| StoreError::Unsupported(error.to_string()))?;
        if let Some(pbkdf2) = parameters.kdf.pbkdf2() {
            check_iterations(pbkdf2.iteration_count)?;
        }
        if let Some(scrypt) = parameters.kdf.scrypt() {
            check_scrypt(
                scrypt.cost_parameter,
                scrypt.block_size,
                scrypt.parallelization,
            )?;
        }
        parameters
            .decrypt(self.utf8, encrypted)
            .map_err(|_| StoreError::WrongPassword)
    }
}

/// The inputs from which PKCS12 derives keys.
struct KeyDerivation<'a> {
    password: &'a [u8],
    salt: &'a [u8],
    iterations: u32,
}

/// The byte that makes the keys of one password differ.
#[derive(Clone, Copy)]
enum KeyPurpose {
    Cipher = 1,
    InitialVector = 2,
    Mac = 3,
}

impl<'a> KeyDerivation<'a> {
    /// Reads `bytes(salt), optional iterations`.
    fn read(mut input: DerReader<'a>, password: &'a [u8]) -> Result<Self, StoreError> {
        let salt = input.read(OCTET_STRING)?;
        let iterations = if input.is_empty() {
            1
        } else {
            input.read_u32()?
        };
        check_iterations(iterations)?;
        Ok(Self {
            password,
            salt,
            iterations,
        })
    }

    fn verify_mac<D: Digest + BlockSizeUser>(
        &self,
        body: &[u8],
        expected: &[u8],
    ) -> Result<(), StoreError> {
        let key = self.derive::<D>(KeyPurpose::Mac, <D as Digest>::output_size());
        let mut mac = SimpleHmac::<D>::new_from_slice(&key).expect("HMAC takes every key");
        mac.update(body);
        mac.verify_slice(expected)
            .map_err(|_| StoreError::WrongPassword)
    }

    fn decrypt<C: BlockCipherDecrypt + KeyInit>(
        &self,
        key_bytes: usize,
        encrypted: &[u8],
    ) -> Result<Vec<u8>, StoreError> {
        let key = self.derive::<Sha1>(KeyPurpose::Cipher, key_bytes);
        let initial_vector = self.derive::<Sha1>(KeyPurpose::InitialVector, C::block_size());
        cbc::Decryptor::<C>::new_from_slices(&key, &initial_vector)
            .expect("the lengths fit the cipher")
            .decrypt_padded_vec::<Pkcs7>(encrypted)
            .map_err(|_| StoreError::WrongPassword)
    }

    /// RFC 7292, appendix B.2.
    fn derive<D: Digest + BlockSizeUser>(&self, purpose: KeyPurpose, key_bytes: usize) -> Vec<u8> {
        let block_bytes = D::block_size();
        let prefix = vec![purpose as u8; block_bytes];
        let mut input = fill_blocks(self.salt, block_bytes);
        input.extend(fill_blocks(self.password, block_bytes));

        let mut key = Vec::new();
        while key.len() < key_bytes {
            let mut hash = D::new_with_prefix(&prefix).chain_update(&input).finalize();
            for _ in 1..self.iterations {
                hash = D::digest(&hash);
            }
            key.extend_from_slice(&hash);

            let addend = fill_blocks(&hash, block_bytes);
            for block in input.chunks_mut(block_bytes) {
                add_and_increment(block, &addend);
            }
        }
        key.truncate(key_bytes);
        key
    }
}

fn check_iterations(count: u32) -> Result<(), StoreError> {
    if count > ITERATIONS_MAX {
        let text = format!("{count} iterations, expected at most {ITERATIONS_MAX}");
        return Err(StoreError::Unsupported(text));
    }
    Ok(())
}

/// The crate `pkcs5` panics if the cost is zero.
fn check_scrypt(cost: u64, block_size: u16, parallelism: u16) -> Result<(), StoreError> {
    let blocks = cost.saturating_mul(u64::from(block_size) * u64::from(parallelism));
    if !(1..=SCRYPT_BLOCKS_MAX).contains(&blocks) {
        let text = format!("scrypt with {blocks} blocks, expected 1 to {SCRYPT_BLOCKS_MAX}");
        return Err(StoreError::Unsupported(text));
    }
    Ok(())
}

/// Repeats `bytes` up to the end of their last block.
fn fill_blocks(bytes: &[u8], block_bytes: usize) -> Vec<u8> {
    let length = bytes.len().next_multiple_of(block_bytes);
    bytes.iter().copied().cycle().take(length).collect()
}

/// Adds `addend + 1` to a big-endian number of the same length, and drops the overflow.
fn add_and_increment(number: &mut [u8], addend: &[u8]) {
    let mut carry = 1;
    for (digit, added) in number.iter_mut().zip(addend).rev() {
        let sum = u16::from(*digit) + u16::from(*added) + carry;
        let [high, low] = sum.to_be_bytes();
        *digit = low;
        carry = u16::from(high);
    }
}

#[cfg(test)]
mod tests {
    use super::check_scrypt;

    #[test]
    fn scrypt_is_refused_without_a_cost_or_with_too_high_a_cost() {
        assert!(check_scrypt(1 << 14, 8, 1).is_ok());
        assert!(check_scrypt(0, 8, 1).is_err());
        assert!(check_scrypt(1 << 20, 8, 16).is_err());
    }
}
