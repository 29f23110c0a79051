//! Blocks of memory that hold many encodings one after the other. This saves an allocation for each
//! encoding.

use bytes::{Bytes, BytesMut};

/// Size of a block. A longer encoding gets an allocation of its own.
const BLOCK_BYTES: usize = 64 << 10;
/// A new block is begun if the current one has less room than this.
const FREE_BYTES_MIN: usize = 4 << 10;

/// The current block. Each encoding is a part of its block. The memory of a block is freed when all
/// its encodings are dropped.
#[derive(Debug, Default)]
pub(crate) struct EncodeBuffer(BytesMut);

impl EncodeBuffer {
    /// Returns the bytes that `encode` writes.
    pub(crate) fn encode(&mut self, encode: impl FnOnce(&mut BytesMut)) -> Bytes {
        if self.0.capacity() < FREE_BYTES_MIN {
            self.0.reserve(BLOCK_BYTES);
        }
        encode(&mut self.0);
        if self.0.len() > BLOCK_BYTES {
            // The block has grown by doubling, so up to half of it is unused.
            return Bytes::copy_from_slice(&core::mem::take(&mut self.0));
        }
        self.0.split().freeze()
    }
}
