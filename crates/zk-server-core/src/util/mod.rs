//! Data structures and algorithms that know nothing about ZooKeeper.

pub(crate) mod encode_buffer;
pub(crate) mod hash;
pub(crate) mod random;
pub(crate) mod retained_bytes;
pub(crate) mod slab;
