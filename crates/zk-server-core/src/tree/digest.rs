//! The digest of the tree (`DigestCalculator`, 3.9.5, digest version 2).
//!
//! ```text
//! digest of a node = CRC-32(path, data, stat), 0 below /zookeeper/
//! stat             = long czxid, mzxid, pzxid, ctime, mtime,
//!                    int version, cversion, aversion, long ephemeralOwner
//! digest of a tree = sum of its nodes' digests, modulo 2⁶⁴
//! ```
//!
//! The path of the root counts as empty, and so does null data. Nodes below `/zookeeper/` do not
//! count, because each server updates the quota statistics itself.

use crc32fast::Hasher;
use zk_proto::{StatPersisted, Writer as _};

/// The digest of one node. Both `"/"` and `""` name the root.
#[must_use]
pub fn node_digest(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    ContentDigest::of(path, data).with_stat(stat)
}

/// The part of a node's digest that depends on its path and data. `None` for a node that does not
/// count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct ContentDigest(pub(super) Option<u32>);

impl ContentDigest {
    /// The digest of the path and the data of a node.
    pub(crate) fn of(path: &str, data: Option<&[u8]>) -> Self {
        Self(is_in_digest(path).then(|| content_crc(path, data)))
    }

    /// The digest of the node with this stat.
    pub(crate) fn with_stat(self, stat: &StatPersisted) -> u32 {
        self.0.map_or(0, |crc| finish_node_digest(crc, stat))
    }
}

/// Whether the node at `path` is part of the digest.
pub(super) fn is_in_digest(path: &str) -> bool {
    !path.starts_with("/zookeeper/")
}

/// The part of a node's digest that its stat does not change.
pub(super) fn content_crc(path: &str, data: Option<&[u8]>) -> u32 {
    let mut crc = Hasher::new();
    crc.update(if path == "/" { b"" } else { path.as_bytes() });
    crc.update(data.unwrap_or_default());
    crc.finalize()
}

/// A node's digest from its [`content_crc`].
pub(super) fn finish_node_digest(content_crc: u32, stat: &StatPersisted) -> u32 {
    let mut bytes = [0; 60];
    let mut out = &mut bytes[..];
    out.put_long(stat.czxid.0);
    out.put_long(stat.mzxid.0);
    out.put_long(stat.pzxid.0);
    out.put_long(stat.ctime);
    out.put_long(stat.mtime);
    out.put_int(stat.version);
    out.put_int(stat.cversion);
    out.put_int(stat.aversion);
    out.put_long(stat.ephemeral_owner);
    let mut crc = Hasher::new_with_initial(content_crc);
    crc.update(&bytes);
    crc.finalize()
}
