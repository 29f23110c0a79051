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

const STAT_BYTES: usize = 60;
/// The CRC-32 of a stat whose bytes are all zero.
const ZERO_STAT_CRC: u32 = 0x0412_8908;

/// The digest of one node. Both `"/"` and `""` name the root.
#[must_use]
pub fn node_digest(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> u32 {
    NodeDigest::of(path, data, stat).value()
}

/// The digest of one node. `None` for a node that does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct NodeDigest(pub(super) Option<u32>);

impl NodeDigest {
    pub(crate) fn of(path: &str, data: Option<&[u8]>, stat: &StatPersisted) -> Self {
        if path.starts_with("/zookeeper/") {
            return Self(None);
        }
        let mut crc = Hasher::new();
        crc.update(if path == "/" { b"" } else { path.as_bytes() });
        crc.update(data.unwrap_or_default());
        crc.update(&encode_stat(stat));
        Self(Some(crc.finalize()))
    }

    /// The digest after a change of only the stat. A CRC is linear, so the bits that differ between
    /// the two stats determine the bits that differ between the two digests.
    pub(crate) fn with_changed_stat(self, before: &StatPersisted, after: &StatPersisted) -> Self {
        Self(self.0.map(|digest| {
            let mut difference = encode_stat(before);
            for (byte, other) in difference.iter_mut().zip(encode_stat(after)) {
                *byte ^= other;
            }
            digest ^ crc32fast::hash(&difference) ^ ZERO_STAT_CRC
        }))
    }

    /// The node's part of the sum that is the tree's digest.
    pub(crate) fn value(self) -> u32 {
        self.0.unwrap_or(0)
    }
}

#[inline]
fn encode_stat(stat: &StatPersisted) -> [u8; STAT_BYTES] {
    let mut bytes = [0; STAT_BYTES];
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
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use zk_proto::Zxid;

    use super::*;

    fn any_stat() -> impl Strategy<Value = StatPersisted> {
        any::<([i64; 6], [i32; 3])>().prop_map(|(longs, ints)| StatPersisted {
            czxid: Zxid(longs[0]),
            mzxid: Zxid(longs[1]),
            pzxid: Zxid(longs[2]),
            ctime: longs[3],
            mtime: longs[4],
            ephemeral_owner: longs[5],
            version: ints[0],
            cversion: ints[1],
            aversion: ints[2],
        })
    }

    proptest! {
        #[test]
        fn a_changed_stat_gives_the_digest_of_the_whole_node(
            path in "/(zookeeper/)?[a-z]{0,40}",
            data: Option<alloc::vec::Vec<u8>>,
            before in any_stat(),
            after in any_stat(),
        ) {
            let digest_with = |stat| NodeDigest::of(&path, data.as_deref(), stat);
            let changed = digest_with(&before).with_changed_stat(&before, &after);
            prop_assert_eq!(changed, digest_with(&after));
        }
    }
}
