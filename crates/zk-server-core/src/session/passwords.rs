//! The passwords with which clients resume their sessions (ADR 1).
//!
//! No server stores a password. Either the password follows from the id, or the password is random
//! and the id is its hash:
//!
//! ```text
//! bits 63–56 server   55 zero      54–0 random              the password follows from the id
//! bits 63–56 server   55–54 ones   53–0 hash of password    the password is random
//! ```
//!
//! In the ids of Apache's servers, bits 55 and 54 are ones only after 26 years of uptime.

use core::fmt;

use sha2::{Digest as _, Sha256};
use zk_proto::{PASSWORD_BYTES, SessionId, session_password};

const HASHED_ID_MARK: u64 = 0b11 << 54;
const HASH_MASK: u64 = (1 << 54) - 1;
/// Repeated hashing raises the work for finding the password of an id to 2^62 hashes.
const HASH_ROUNDS: usize = 256;

/// How a server chooses the passwords of sessions.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct SessionPasswords(PasswordKind);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum PasswordKind {
    #[default]
    Random,
    ApacheForAll,
    Keyed([u8; 32]),
}

impl SessionPasswords {
    /// The default. New sessions get random passwords if each member is known to be this server.
    /// Otherwise they get Apache's, because Apache's server would refuse a random one.
    pub const RANDOM: Self = Self(PasswordKind::Random);

    /// All sessions get the passwords of Apache's servers, a session with a random one when its
    /// client reconnects. They have no secret, so anybody who knows the id of a session can take
    /// it over or end it. Clients can see ids as the owners of ephemerals.
    pub const APACHE_FOR_ALL: Self = Self(PasswordKind::ApacheForAll);

    /// Passwords that depend on a secret, which all members must share. Apache's servers refuse
    /// these passwords.
    #[must_use]
    pub fn with_secret(secret: &[u8]) -> Self {
        Self(PasswordKind::Keyed(Sha256::digest(secret).into()))
    }

    /// The password that follows from an id.
    #[must_use]
    pub fn password_of(&self, session: SessionId) -> [u8; PASSWORD_BYTES] {
        let PasswordKind::Keyed(key) = &self.0 else {
            return session_password(session);
        };
        // Key and id have fixed lengths, and the password is only half of the hash. So a length
        // extension attack is not possible.
        let hash = Sha256::new()
            .chain_update(key)
            .chain_update(session.0.to_be_bytes())
            .finalize();
        *hash
            .first_chunk()
            .expect("a hash is longer than a password")
    }

    /// Checks the password of a client that resumes its session. Returns its next password.
    pub(crate) fn check(&self, session: SessionId, given: &[u8]) -> Option<[u8; PASSWORD_BYTES]> {
        let given = <[u8; PASSWORD_BYTES]>::try_from(given).ok()?;
        let is_hashed = session.0.cast_unsigned() & HASHED_ID_MARK == HASHED_ID_MARK;
        let is_preimage = is_hashed && hashed_id(session.0.to_be_bytes()[0], &given) == session;
        if is_hashed && self.0 == PasswordKind::Random {
            return is_preimage.then_some(given);
        }
        // One comparison of integers takes the same time for every password.
        let derived = self.password_of(session);
        let is_derived = u128::from_le_bytes(derived) ^ u128::from_le_bytes(given) == 0;
        (is_preimage || is_derived).then_some(derived)
    }
}

/// The id of the session that has a random password.
pub(super) fn hashed_id(server_id: u8, password: &[u8; PASSWORD_BYTES]) -> SessionId {
    let first = Sha256::new()
        .chain_update([server_id])
        .chain_update(password);
    let hash = (1..HASH_ROUNDS).fold(first.finalize(), |hash, _| Sha256::digest(hash));
    let hash = u64::from_be_bytes(*hash.first_chunk().expect("a hash is longer than an id"));
    SessionId((u64::from(server_id) << 56 | HASHED_ID_MARK | hash & HASH_MASK).cast_signed())
}

impl fmt::Debug for SessionPasswords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            PasswordKind::Random => "SessionPasswords(random)",
            PasswordKind::ApacheForAll => "SessionPasswords(Apache for all)",
            PasswordKind::Keyed(_) => "SessionPasswords(secret)",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_random_password_becomes_apaches_only_on_request() {
        let random = [7; PASSWORD_BYTES];
        let id = hashed_id(200, &random);
        let apache = session_password(id);
        let passwords = SessionPasswords::default();
        assert_eq!(passwords.check(id, &random), Some(random));
        assert_eq!(passwords.check(id, &apache), None);
        let back = SessionPasswords::APACHE_FOR_ALL;
        assert_eq!(back.check(id, &random), Some(apache));
        assert_eq!(back.check(id, &apache), Some(apache));
        assert_eq!(back.check(id, &[8; PASSWORD_BYTES]), None);
    }

    #[test]
    fn a_session_that_began_with_apaches_password_keeps_it() {
        let id = SessionId(0x0100_0000_0000_0001);
        let passwords = SessionPasswords::default();
        let apache = session_password(id);
        assert_eq!(passwords.check(id, &apache), Some(apache));
        assert_eq!(passwords.check(id, &[8; PASSWORD_BYTES]), None);
    }

    #[test]
    fn a_secret_changes_every_password() {
        let id = SessionId(0x0100_0000_0000_0001);
        let passwords = [
            SessionPasswords::APACHE_FOR_ALL,
            SessionPasswords::with_secret(b"one"),
            SessionPasswords::with_secret(b"two"),
        ];
        assert_eq!(passwords[0].password_of(id), session_password(id));
        assert_eq!(passwords[1], SessionPasswords::with_secret(b"one"));
        for (index, left) in passwords.iter().enumerate() {
            for right in &passwords[index + 1..] {
                assert_ne!(
                    left.password_of(id),
                    right.password_of(id),
                    "{left:?} {right:?}"
                );
            }
        }
        assert_ne!(
            passwords[1].password_of(id),
            passwords[1].password_of(SessionId(1))
        );
    }
}
