//! The last write of a store. A wait and a revert must not act on the write of another client.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use zk_client::{Stat, Zxid};

use super::publication::ConfigNodes;

/// A write, and the instances that were reporting before it.
#[derive(Clone)]
pub(super) struct OwnWrite {
    pub(super) kind: WriteKind,
    /// The names of the reports' znodes.
    pub(super) roster: Vec<String>,
}

#[derive(Clone)]
pub(super) enum WriteKind {
    Published {
        czxid: Zxid,
        /// The version that the write has given the value.
        version: i32,
        min_ready: Duration,
        /// The data that a revert restores. A revert itself has none.
        previous: Option<Bytes>,
    },
    /// The data of the staged znode.
    Staged(Bytes),
    Withdrawn,
}

impl OwnWrite {
    pub(super) const fn is_revertible(&self) -> bool {
        matches!(self.kind, WriteKind::Staged(_)) || self.previous_value().is_some()
    }

    pub(super) const fn previous_value(&self) -> Option<&Bytes> {
        match &self.kind {
            WriteKind::Published { previous, .. } => previous.as_ref(),
            WriteKind::Staged(_) | WriteKind::Withdrawn => None,
        }
    }

    /// Whether nobody has written the configuration since.
    pub(super) fn is_newest(&self, nodes: &ConfigNodes) -> bool {
        let staged = nodes.staged_value();
        match &self.kind {
            WriteKind::Published { czxid, version, .. } => {
                let is_own = |stat: Stat| stat.czxid == *czxid && stat.version == *version;
                staged.is_none() && nodes.value.as_ref().is_some_and(|node| is_own(node.stat))
            }
            WriteKind::Staged(data) => staged.is_some_and(|node| node.data == data),
            WriteKind::Withdrawn => staged.is_none(),
        }
    }
}

/// The value may be a secret.
impl fmt::Debug for OwnWrite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OwnWrite")
    }
}
