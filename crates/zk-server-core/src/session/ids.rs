//! The ids of sessions that begin on this server.
//!
//! Apache's servers compute the password of a session from its id, and in an ensemble with them
//! this server does the same ([`SessionPasswords`](crate::SessionPasswords)). A client that could
//! guess the id of another session could therefore end it. So this server draws random ids, where
//! Apache's server counts up.

use core::hash::Hasher as _;

use siphasher::sip::SipHasher24;
use zk_proto::{PASSWORD_BYTES, SessionId};

use super::passwords::hashed_id;

/// The random bits of an id whose password follows from it.
const RANDOM_BITS_MASK: u64 = (1 << 55) - 1;

/// Generates session ids.
#[derive(Debug)]
pub(crate) struct SessionIdGenerator {
    /// The server's number in the top byte, as in the ids of Apache's servers
    /// (`SessionTrackerImpl.initializeNextSessionId`, 3.9.5). So the servers of an ensemble never
    /// generate the same id.
    server_id: u8,
    /// The hasher has a secret key, so that a client cannot compute other ids from its own ones.
    hasher: SipHasher24,
    counter: u64,
}

impl SessionIdGenerator {
    /// Creates a generator. The ids depend on the key, which must be secret, and on the time. So
    /// two starts with the same key generate different ids.
    pub(crate) fn new(server_id: u8, key: &[u8; 16], wall_ms: i64) -> Self {
        let mut hasher = SipHasher24::new_with_key(key);
        hasher.write(&wall_ms.to_le_bytes());
        Self {
            server_id,
            hasher,
            counter: 0,
        }
    }

    /// Generates an id that no session has.
    pub(crate) fn next_id(&mut self, is_taken: impl Fn(SessionId) -> bool) -> SessionId {
        loop {
            let bits = u64::from(self.server_id) << 56 | self.random_bits() & RANDOM_BITS_MASK;
            let id = SessionId(bits.cast_signed());
            if is_session_id(id) && !is_taken(id) {
                return id;
            }
        }
    }

    /// Generates a random password, and its id.
    pub(crate) fn next_id_with_password(
        &mut self,
        is_taken: impl Fn(SessionId) -> bool,
    ) -> (SessionId, [u8; PASSWORD_BYTES]) {
        loop {
            let bits = u128::from(self.random_bits()) << 64 | u128::from(self.random_bits());
            let id = hashed_id(self.server_id, &bits.to_be_bytes());
            if !is_taken(id) {
                return (id, bits.to_be_bytes());
            }
        }
    }

    fn random_bits(&mut self) -> u64 {
        self.counter += 1;
        let mut hasher = self.hasher;
        hasher.write(&self.counter.to_le_bytes());
        hasher.finish()
    }
}

/// Whether this is a valid session id. In the owner field of a znode, zero means no session, and
/// the lowest number means a container.
fn is_session_id(id: SessionId) -> bool {
    id.0 != 0 && id.0 != i64::MIN
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use alloc::vec::Vec;

    const SECRET_KEY: [u8; 16] = *b"a secret of ours";

    fn generate_ids(mut ids: SessionIdGenerator, count: usize) -> Vec<SessionId> {
        (0..count).map(|_| ids.next_id(|_| false)).collect()
    }

    #[test]
    fn ids_hold_the_number_of_the_server() {
        for server_id in [0, 1, 0x80, 0xfe] {
            for id in generate_ids(SessionIdGenerator::new(server_id, &SECRET_KEY, 0), 100) {
                assert_eq!(id.0.to_be_bytes()[0], server_id);
            }
        }
    }

    #[test]
    fn an_id_does_not_reveal_the_next_one() {
        let ids = generate_ids(SessionIdGenerator::new(1, &SECRET_KEY, 0), 1_000);
        for pair in ids.windows(2) {
            let distance = pair[0].0.abs_diff(pair[1].0);
            assert!(distance > 1 << 32, "{pair:?}");
        }
    }

    #[test]
    fn another_key_or_time_gives_other_ids() {
        let mut all = BTreeSet::new();
        for (key, wall_ms) in [(SECRET_KEY, 1), (SECRET_KEY, 2), ([0; 16], 1)] {
            all.extend(generate_ids(SessionIdGenerator::new(1, &key, wall_ms), 100));
        }
        assert_eq!(all.len(), 300);
    }

    #[test]
    fn an_id_that_is_in_use_is_skipped() {
        let ids = || SessionIdGenerator::new(1, &SECRET_KEY, 0);
        let both = generate_ids(ids(), 2);
        assert_eq!(ids().next_id(|id| id == both[0]), both[1]);
    }

    #[test]
    fn zero_and_the_container_owner_are_no_sessions() {
        assert!(!is_session_id(SessionId(0)) && !is_session_id(SessionId(i64::MIN)));
        assert!(is_session_id(SessionId(-1)));
    }
}
