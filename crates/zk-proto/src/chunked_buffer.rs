//! A buffer that consists of several chunks, so that large values are shared instead of copied.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::{Buf as _, Bytes, BytesMut};

use crate::{Writer, write_frame};

/// Values of at least this length are shared. Copying a shorter one is cheaper.
const SHARED_BYTES_MIN: usize = 4 << 10;

/// Beyond this length, the buffer grows by chunks of this size. A growing chunk must be copied, and
/// up to half of its memory stays unused.
const CHUNK_BYTES: usize = 32 << 10;

/// An output buffer that consists of chunks. A large value becomes a chunk of its own and shares
/// the memory of the original. All bytes between two large values are one chunk.
#[derive(Debug, Default)]
pub struct ChunkedBuffer {
    closed_chunks: VecDeque<Bytes>,
    /// The last chunk, to which bytes can be appended.
    open_chunk: BytesMut,
    len: usize,
}

impl ChunkedBuffer {
    /// Number of bytes.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no bytes.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The chunks, in order. No chunk is empty.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let whole = self.closed_chunks.iter().map(|chunk| &**chunk);
        whole.chain((!self.open_chunk.is_empty()).then_some(&*self.open_chunk))
    }

    /// Reserves memory for values that will be copied.
    pub fn reserve(&mut self, bytes: usize) {
        self.open_chunk.reserve(bytes);
    }

    /// Appends a frame and copies everything that `content` writes. For large content, use
    /// [`append_frame`](Self::append_frame).
    pub fn write_frame(&mut self, content: impl FnOnce(&mut BytesMut)) {
        let before = self.open_chunk.len();
        write_frame(&mut self.open_chunk, content);
        self.len += self.open_chunk.len() - before;
    }

    /// Appends a frame with this content, without copying it.
    pub fn append_frame(&mut self, mut content: Self) {
        self.put_length(content.len);
        self.close_chunk();
        self.len += content.len;
        self.closed_chunks.append(&mut content.closed_chunks);
        self.open_chunk = content.open_chunk;
    }

    /// Removes bytes at the start.
    ///
    /// # Panics
    /// If the buffer has fewer bytes.
    #[inline]
    pub fn advance(&mut self, mut bytes: usize) {
        self.len -= bytes;
        while let Some(first) = self.closed_chunks.front_mut() {
            if bytes < first.len() {
                return first.advance(bytes);
            }
            bytes -= first.len();
            self.closed_chunks.pop_front();
        }
        self.open_chunk.advance(bytes);
        if self.open_chunk.is_empty() {
            self.open_chunk.clear();
        }
    }

    /// Returns the chunks.
    #[must_use]
    pub fn into_chunks(mut self) -> Vec<Bytes> {
        self.close_chunk();
        self.closed_chunks.into()
    }

    #[cold]
    fn begin_chunk(&mut self, bytes_min: usize) {
        self.close_chunk();
        self.open_chunk = BytesMut::with_capacity(CHUNK_BYTES.max(bytes_min));
    }

    fn close_chunk(&mut self) {
        if !self.open_chunk.is_empty() {
            self.closed_chunks
                .push_back(self.open_chunk.split().freeze());
        }
    }
}

impl Writer for ChunkedBuffer {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.len += bytes.len();
        let room = self.open_chunk.capacity() - self.open_chunk.len();
        if bytes.len() > room && self.len > CHUNK_BYTES {
            self.begin_chunk(bytes.len());
        }
        self.open_chunk.extend_from_slice(bytes);
    }

    fn put_shared(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_BYTES_MIN {
            return self.put(bytes);
        }
        self.close_chunk();
        self.len += bytes.len();
        self.closed_chunks.push_back(bytes.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::split_frame;
    use alloc::vec;

    #[test]
    fn a_long_buffer_fills_chunks_of_a_fixed_size() {
        let mut chunks = ChunkedBuffer::default();
        (0..10_000).for_each(|_| chunks.put(&[7; 54]));
        assert_eq!(chunks.open_chunk.capacity(), CHUNK_BYTES);
        let chunks = chunks.into_chunks();
        let is_full = |chunk: &Bytes| chunk.len() == CHUNK_BYTES / 54 * 54;
        assert!(chunks[1..chunks.len() - 1].iter().all(is_full));
    }

    #[test]
    fn large_values_are_shared_and_the_order_is_kept() {
        let large = Bytes::from(vec![7; SHARED_BYTES_MIN]);
        let mut chunks = ChunkedBuffer::default();
        chunks.put(b"abc");
        chunks.put_shared(&large);
        chunks.put_shared(&Bytes::from_static(b"de"));
        chunks.put(b"f");
        let seen: Vec<_> = chunks.iter().collect();
        assert_eq!(seen, [&b"abc"[..], &large[..], b"def"]);
        assert_eq!(seen[1].as_ptr(), large.as_ptr());
        assert_eq!(chunks.len(), 6 + SHARED_BYTES_MIN);

        let mut frames = ChunkedBuffer::default();
        frames.write_frame(|out| out.put(b"small"));
        let mut content = ChunkedBuffer::default();
        content.put_shared(&large);
        content.put(b"!");
        frames.append_frame(content);
        frames.write_frame(|out| out.put(b"last"));
        let bytes = frames.iter().collect::<Vec<_>>().concat();
        assert_eq!(bytes.len(), frames.len());
        let mut wire = BytesMut::from(&bytes[..]);
        for length in [5, SHARED_BYTES_MIN + 1, 4] {
            let frame = split_frame(&mut wire, usize::MAX).unwrap().unwrap();
            assert_eq!(frame.len(), length);
        }

        chunks.advance(2);
        chunks.advance(SHARED_BYTES_MIN);
        assert_eq!(chunks.iter().collect::<Vec<_>>(), [&b"\x07"[..], b"def"]);
        chunks.advance(3);
        assert_eq!(
            (chunks.len(), chunks.iter().collect()),
            (1, vec![&b"f"[..]])
        );
        chunks.advance(1);
        assert!(chunks.is_empty() && chunks.into_chunks().is_empty());
    }
}
