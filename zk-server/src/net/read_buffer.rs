//! Grows a read buffer without spare capacity.
//!
//! A message shares the memory of the buffer from which it was split, but the limits count only its
//! length. `BytesMut::reserve` doubles the capacity, so a message could keep twice as much.

use bytes::BytesMut;

/// Makes room for `additional` bytes. If that needs an allocation, it has no further room.
pub(crate) fn reserve_exact(buffer: &mut BytesMut, additional: usize) {
    if !buffer.try_reclaim(additional) {
        let mut larger = BytesMut::with_capacity(buffer.len() + additional);
        larger.extend_from_slice(buffer);
        *buffer = larger;
    }
}
