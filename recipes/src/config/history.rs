//! The values that stores have published: one sequential znode for each revision.
//!
//! A write of the value can lack a revision: any client can write the znode or empty it, and a
//! publisher may lack the permissions. A reader that goes back past such a write would get a value
//! that no running client uses. The version of the value counts all writes, and the sequence number
//! counts those with a revision. So their difference grows with each write that the history lacks:
//!
//! ```text
//!  write       publish  publish  direct  publish  publish
//!  version     1        2        3       4        5
//!  revision    0        1                2        3
//!                                        └─ records {"lacking_writes":1,"first_revision":2}
//! ```
//!
//! A publisher that finds a new difference stores it as a [`GapRecord`] in the history's directory.
//! A reader trusts the revisions since that record only if the difference is still the recorded
//! one. So a publisher that does not write the record can only prevent a fallback.

use bytes::Bytes;
use futures::future::try_join;
use serde::{Deserialize, Serialize};
use zk_client::{ErrorKind, Handle, Node, Stat};

use super::HISTORY_NODE;
use crate::error::{Result, is_applied};
use crate::layout::child_path;

const REVISION_PREFIX: &str = "v-";

/// Where the history last lacked a write. The default stands for a history without a gap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct GapRecord {
    /// How many writes of the value have no revision.
    lacking_writes: i32,
    /// Each value since this revision has a revision.
    first_revision: i32,
}

impl GapRecord {
    /// Reads the directory's data. Returns `None` for foreign data.
    fn decode(data: &[u8]) -> Option<Self> {
        match data {
            [] => Some(Self::default()),
            _ => serde_json::from_slice(data).ok(),
        }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        serde_json::to_vec(&self).expect("two numbers are valid JSON")
    }
}

/// How many of a value's writes up to `version` have no revision, if the last of them has `number`.
const fn count_lacking_writes(version: i32, number: i32) -> i32 {
    version.wrapping_sub(number).wrapping_sub(1)
}

/// The number of the next revision in the directory with this Stat. The `cversion` counts creates
/// and deletes, and only the creates use a sequence number.
const fn next_number(directory: &Stat) -> i32 {
    directory.cversion.wrapping_add(directory.num_children) / 2
}

/// The number of the newest revision in the directory with this Stat.
pub(super) fn newest_number(directory: &Stat) -> Option<i32> {
    (directory.num_children > 0).then(|| next_number(directory).wrapping_sub(1))
}

/// The revisions before the current value, beginning with the newest one.
#[derive(Debug, Default)]
pub(super) struct EarlierRevisions {
    pub(super) numbers: Vec<i32>,
    /// How many of them lead up to the current value without a gap.
    pub(super) gapless_count: usize,
}

/// The history of the configuration at `path`.
#[derive(Debug, Clone, Copy)]
pub(super) struct RevisionHistory<'a> {
    pub(super) zk: &'a Handle,
    pub(super) path: &'a str,
}

impl RevisionHistory<'_> {
    pub(super) fn directory(self) -> String {
        child_path(self.path, HISTORY_NODE)
    }

    /// The path with which a publisher creates the next revision.
    pub(super) fn revision_prefix(self) -> String {
        child_path(&self.directory(), REVISION_PREFIX)
    }

    pub(super) fn revision_path(self, number: i32) -> String {
        format!("{}{number:010}", self.revision_prefix())
    }

    /// Returns the sorted numbers, or `None` if there is no history.
    pub(super) async fn list(self) -> Result<Option<Vec<i32>>> {
        let children = self.zk.children(self.directory()).optional().await?;
        Ok(children.map(|children| self.parse_numbers(&children.names)))
    }

    /// Reads a revision. The revision of a large value is empty until a publisher fills it. This
    /// then returns the current value, if the transaction that created the revision also wrote it.
    pub(super) async fn read(self, number: i32) -> zk_client::Result<Node> {
        let mut node = self.zk.get(self.revision_path(number)).await?;
        if node.data.is_empty() {
            let current = self.zk.get(self.path).await?;
            if current.stat.mzxid != node.stat.czxid {
                // The next publisher has filled the revision meanwhile.
                return self.zk.get(self.revision_path(number)).await;
            }
            node.data = current.data;
        }
        Ok(node)
    }

    /// Lists the revisions before the value that has this Stat.
    pub(super) async fn list_earlier(self, value: &Stat) -> Result<EarlierRevisions> {
        let (numbers, directory) = try_join(self.list(), self.read_directory()).await?;
        let (Some(mut numbers), Some(directory)) = (numbers, directory) else {
            return Ok(EarlierRevisions::default());
        };
        numbers.reverse();
        let Some(&newest) = numbers.first() else {
            return Ok(EarlierRevisions::default());
        };
        let Some(newest_stat) = self.zk.exists(self.revision_path(newest)).await? else {
            return Ok(EarlierRevisions::default());
        };

        // The current value may be a direct write, which is not between it and the revisions.
        let is_direct = newest_stat.czxid != value.mzxid;
        let version = value.version.wrapping_sub(is_direct.into());
        let record = GapRecord::decode(&directory.data).filter(|record| {
            record.lacking_writes == count_lacking_writes(version, newest)
                && newest_stat.czxid <= value.mzxid
        });
        let first_revision = record.map_or(i32::MAX, |record| record.first_revision);
        let consecutive = (first_revision..=newest).rev();
        let mut gapless_count = consecutive
            .zip(&numbers)
            .take_while(|(expected, number)| expected == *number)
            .count();
        if !is_direct {
            numbers.remove(0);
            gapless_count = gapless_count.saturating_sub(1);
        }
        Ok(EarlierRevisions {
            numbers,
            gapless_count,
        })
    }

    /// Returns the record that the next publication must write, if any. `value` is the Stat of the
    /// value that it replaces.
    pub(super) async fn find_gap(
        self,
        value: &Stat,
        directory: &Node,
        newest: Option<i32>,
    ) -> Result<Option<GapRecord>> {
        let next = next_number(&directory.stat);
        let lacking_writes = count_lacking_writes(value.version.wrapping_add(1), next);
        // Foreign data stays. Readers then trust no revision.
        let Some(old) = GapRecord::decode(&directory.data) else {
            return Ok(None);
        };
        let first_revision = match newest {
            _ if old.lacking_writes == lacking_writes => return Ok(None),
            // A withdrawal writes the same value again, which is no gap.
            Some(newest)
                if old.lacking_writes.wrapping_add(1) == lacking_writes
                    && self.has_current_value(newest).await? =>
            {
                old.first_revision
            }
            _ => next,
        };
        Ok(Some(GapRecord {
            lacking_writes,
            first_revision,
        }))
    }

    async fn has_current_value(self, number: i32) -> Result<bool> {
        let current = async { Ok(self.zk.get(self.path).optional().await?) };
        let (revision, current) = try_join(self.read_if_readable(number), current).await?;
        Ok(revision.is_some_and(|data| current.is_some_and(|current| current.data == data)))
    }

    /// Returns `None` if the revision is missing, or if the client may not read it.
    pub(super) async fn read_if_readable(self, number: i32) -> Result<Option<Bytes>> {
        match self.read(number).await {
            Ok(revision) => Ok(Some(revision.data)),
            Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NoAuth) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    pub(super) async fn read_directory(self) -> Result<Option<Node>> {
        Ok(self.zk.get(self.directory()).optional().await?)
    }

    /// Fills the newest revision if it is empty. Returns the numbers of all revisions.
    pub(super) async fn complete(self) -> Result<Option<Vec<i32>>> {
        let revisions = self.list().await?;
        if let Some(&newest) = revisions.iter().flatten().next_back() {
            match self.read(newest).await {
                Ok(node) if node.stat.data_length == 0 => {
                    let fill = self.zk.txn().set(self.revision_path(newest), node.data);
                    is_applied(fill.commit_once_without_results().await)?;
                }
                Err(error) if !matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NoAuth) => {
                    return Err(error.into());
                }
                _ => {}
            }
        }
        Ok(revisions)
    }

    fn parse_numbers(self, names: &[String]) -> Vec<i32> {
        let numbers = names.iter().filter_map(|name| self.parse_number(name));
        let mut numbers: Vec<_> = numbers.collect();
        numbers.sort_unstable();
        numbers
    }

    /// Parses the name of a revision. Returns `None` for any other znode, such as `v-7`.
    fn parse_number(self, name: &str) -> Option<i32> {
        let number = name.strip_prefix(REVISION_PREFIX)?.parse().ok()?;
        self.revision_path(number).ends_with(name).then_some(number)
    }
}
