//! Snapshots. Each file is named `snapshot.HEX` after its newest transaction.

mod body;
pub(crate) mod compression;
mod install;
mod reader;
mod rescue;
mod send;
mod writer;

pub use install::SnapshotInstall;
pub(crate) use reader::looks_finished;
pub use reader::{SnapshotPart, SnapshotReadError, read_snapshot};
pub use rescue::StateToRescue;
pub use send::{encode_snapshot_file, send_snapshot};
pub use writer::{SnapshotFile, SnapshotSource, SnapshotStore};

use zk_proto::{Record, TxnDigest, Writer, Zxid};

use crate::fs::stream::extend_checksum;

/// The data after the body of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SnapshotTrailer {
    /// The digest of the tree after a given transaction. This is the snapshot's own transaction, or
    /// a later one if the server applied transactions while it wrote the snapshot.
    pub digest: Option<(Zxid, TxnDigest)>,
    /// The newest transaction that the server had applied when it finished the snapshot. Apache's
    /// servers write this since 3.9.
    pub last_zxid: Option<Zxid>,
}

impl SnapshotTrailer {
    /// The bytes after the body, with their seals. `checksum` covers the header and the body.
    ///
    /// They always contain a digest, because Apache's server would otherwise read the zxid as a
    /// digest. Zero means that there is none, as in Apache's server.
    fn encode(self, checksum: u32) -> Vec<u8> {
        let append_seal = |tail: &mut Vec<u8>| {
            tail.put_long(i64::from(extend_checksum(checksum, tail)));
            tail.put_string(TERMINATOR_PATH);
        };
        let none = TxnDigest {
            version: TxnDigest::VERSION,
            tree_digest: 0,
        };
        let (digest_zxid, digest) = self.digest.unwrap_or((Zxid::ZERO, none));
        let mut tail = Vec::new();
        append_seal(&mut tail);
        tail.put_long(digest_zxid.0);
        digest.encode(&mut tail);
        append_seal(&mut tail);
        if let Some(last_zxid) = self.last_zxid {
            tail.put_long(last_zxid.0);
            append_seal(&mut tail);
        }
        tail
    }
}

/// This path ends the list of znodes and every seal.
const TERMINATOR_PATH: &str = "/";
/// A seal contains a long with the Adler-32 of everything before, and the string "/".
const CHECKSUM_SEAL_BYTES: usize = 13;
/// Long zxid, int digest version, long digest.
const DIGEST_BYTES: usize = 20;
/// Long zxid.
const ZXID_BYTES: usize = 8;
