//! The id with which `publish_if` detects that another client has written.
//!
//! The id is the zxid of the last write to the value or to the staged value. The number of a
//! revision in the history would not work, because direct writes create none, and neither do
//! publishers that may not use the history. The version of the znode would not work either, because
//! it restarts at zero after a deletion.

use std::fmt;
use std::str::FromStr;

use zk_client::{Node, Stat};

use crate::cache::znode_cache::Snapshot;
use crate::error::{Error, Result};
use crate::layout::child_path;
use crate::layout::config::{CONFIG_STAGED, is_staged_value};
use crate::support::arguments::invalid_argument;

/// Identifies the revision that an editor has read, for
/// [`ConfigStore::publish_if`](crate::ConfigStore::publish_if).
///
/// Each write of the value or of a rollout changes the id, also a write that the history lacks.
/// So the id is not a [number of the history](super::Revision::number). Its text, such as `0x1a`,
/// fits a form or an `ETag`. A configuration that nobody has written has the id `0x0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RevisionId(i64);

impl RevisionId {
    pub(super) fn from_stats(value: Option<&Stat>, staged: Option<&Stat>) -> Self {
        // A client creates the znode without data before it publishes the first value.
        let value = value.filter(|stat| stat.version != 0 || stat.data_length != 0);
        let zxids = value.into_iter().chain(staged).map(|stat| stat.mzxid.0);
        Self(zxids.max().unwrap_or(0))
    }

    /// Like [`from_stats`](Self::from_stats), for a znode that may be no staged value.
    pub(super) fn from_nodes(value: Option<&Stat>, staged: Option<&Node>) -> Self {
        let staged = staged.filter(|node| is_staged_value(&node.data, &node.stat));
        Self::from_stats(value, staged.map(|node| &node.stat))
    }

    /// The id of the configuration at `path` in a copy of its znodes.
    pub(super) fn from_snapshot(snapshot: &Snapshot, path: &str) -> Self {
        let staged = snapshot.get(&child_path(path, CONFIG_STAGED));
        let staged = staged.filter(|node| is_staged_value(node.data(), node.stat()));
        let [value, staged] = [snapshot.get(path), staged].map(|node| node.map(|node| node.stat()));
        Self::from_stats(value, staged)
    }
}

impl fmt::Display for RevisionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

impl FromStr for RevisionId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let digits = text.strip_prefix("0x");
        let zxid = digits.and_then(|digits| i64::from_str_radix(digits, 16).ok());
        let expected = "an id such as 0x1a, and not a number of the history";
        zxid.map(Self)
            .ok_or_else(|| invalid_argument("revision", text, expected))
    }
}
