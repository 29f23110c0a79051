//! A hash on which all instances of a fleet agree.

use serde::{Deserialize, Serialize};

/// FNV-1a with the finalizer of `MurmurHash3`. All versions of this crate must compute the same
/// hash. The hashers of the standard library can change with each release of Rust.
pub(crate) fn stable_hash(bytes: impl IntoIterator<Item = u8>) -> u64 {
    StableHasher::new(bytes).finish()
}

/// The state of a [`stable_hash`] after its first bytes. Another client can continue from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StableHasher(u64);

impl StableHasher {
    pub(crate) fn new(bytes: impl IntoIterator<Item = u8>) -> Self {
        Self(0xcbf2_9ce4_8422_2325).with_bytes(bytes)
    }

    pub(crate) fn with_bytes(self, bytes: impl IntoIterator<Item = u8>) -> Self {
        let mix = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
        Self(bytes.into_iter().fold(self.0, mix))
    }

    pub(crate) const fn finish(self) -> u64 {
        let hash = (self.0 ^ (self.0 >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        let hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        hash ^ (hash >> 33)
    }
}
