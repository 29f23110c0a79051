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
use futures::future::{try_join, try_join_all};
use zk_client::ops::Pending;
use zk_client::{Children, ErrorKind, Handle, Node, Stat};

use crate::error::{Error, Result, is_applied};
use crate::layout::child_path;
use crate::layout::config::{
    CONFIG_HISTORY, GapRecord, REVISION_PREFIX, is_config_history, is_config_revision,
    parse_revision_name,
};

/// The number of revisions that the history keeps.
const REVISIONS_MAX: usize = 100;

/// How many of a value's writes up to `version` have no revision, if the last of them has `number`.
const fn count_lacking_writes(version: i32, number: i32) -> i32 {
    version.wrapping_sub(number).wrapping_sub(1)
}

/// The number of the next revision in the directory with this Stat. The `cversion` counts creates
/// and deletes, and only the creates use a sequence number.
pub(super) const fn next_number(directory: &Stat) -> i32 {
    directory.cversion.wrapping_add(directory.num_children) / 2
}

/// The number of the newest revision in the directory with this Stat.
pub(super) fn newest_number(directory: &Stat) -> Option<i32> {
    (directory.num_children > 0).then(|| next_number(directory).wrapping_sub(1))
}

/// The sorted numbers of the revisions among these children.
pub(super) fn parse_numbers(names: &[String]) -> Vec<i32> {
    let mut numbers = Vec::from_iter(names.iter().filter_map(|name| parse_revision_name(name)));
    numbers.sort_unstable();
    numbers
}

pub(super) fn revision_name(number: i32) -> String {
    format!("{REVISION_PREFIX}{number:010}")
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
        child_path(self.path, CONFIG_HISTORY)
    }

    /// The path with which a publisher creates the next revision.
    pub(super) fn revision_prefix(self) -> String {
        child_path(&self.directory(), REVISION_PREFIX)
    }

    pub(super) fn revision_path(self, number: i32) -> String {
        child_path(&self.directory(), &revision_name(number))
    }

    pub(super) fn list_children(self) -> Pending<Option<Children>> {
        self.zk.children(self.directory()).optional()
    }

    /// Returns the sorted numbers, or `None` if there is no history.
    async fn list(self) -> Result<Option<Vec<i32>>> {
        let children = self.list_children().await?;
        Ok(children.map(|children| parse_numbers(&children.names)))
    }

    /// Reads a revision. The revision of a large value is empty until a publisher fills it. This
    /// then returns the current value, if the transaction that created the revision also wrote it.
    pub(super) async fn read(self, number: i32) -> Result<Node> {
        let mut node = self.zk.get(self.revision_path(number)).await?;
        if !is_config_revision(&revision_name(number), &node.stat) {
            return Err(self.foreign_revision_error(number));
        }
        if node.data.is_empty() {
            let current = self.zk.get(self.path).await?;
            if current.stat.mzxid != node.stat.czxid {
                // The next publisher has filled the revision meanwhile.
                return Ok(self.zk.get(self.revision_path(number)).await?);
            }
            node.data = current.data;
        }
        Ok(node)
    }

    /// Like [`read`](Self::read), but returns `None` if no revision has this number.
    pub(super) async fn read_if_present(self, number: i32) -> Result<Option<Node>> {
        match self.read(number).await {
            Err(Error::ForeignZnode { .. }) => Ok(None),
            Err(error) if error.kind() == Some(&ErrorKind::NoNode) => Ok(None),
            node => node.map(Some),
        }
    }

    /// Fails if a znode of somebody else has the name of the directory or of the next revision.
    pub(super) fn check_appendable(self, directory: &Node, children: &Children) -> Result<()> {
        if !is_config_history(&directory.data, &directory.stat, &children.names) {
            return Err(Error::ForeignZnode {
                path: self.directory(),
                expected: "the history of a configuration",
            });
        }
        let next = next_number(&children.stat);
        if children.names.contains(&revision_name(next)) {
            return Err(self.foreign_revision_error(next));
        }
        Ok(())
    }

    /// Returns the revisions that the next publication deletes. It begins with the newest ones, so
    /// foreign znodes, which stay, cannot keep it from reaching a revision.
    pub(super) async fn find_expired(self, numbers: &[i32]) -> Result<Vec<i32>> {
        let older = numbers.iter().rev().skip(REVISIONS_MAX - 1);
        let reads = older.take(REVISIONS_MAX).map(|&number| async move {
            let is_revision = match self.zk.exists(self.revision_path(number)).await {
                // A publisher that cannot copy the ACL makes its revisions private.
                Err(error) if error.kind() == ErrorKind::NoAuth => true,
                stat => stat?.is_some_and(|stat| is_config_revision(&revision_name(number), &stat)),
            };
            Ok::<_, Error>(is_revision.then_some(number))
        });
        let expired = try_join_all(Vec::from_iter(reads)).await?;
        Ok(expired.into_iter().flatten().collect())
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
        match self.read_if_present(number).await {
            Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => Ok(None),
            revision => Ok(revision?.map(|revision| revision.data)),
        }
    }

    pub(super) async fn read_directory(self) -> Result<Option<Node>> {
        Ok(self.zk.get(self.directory()).optional().await?)
    }

    /// Fills the newest revision if it is empty.
    pub(super) async fn complete(self) -> Result<()> {
        let numbers = self.list().await?.unwrap_or_default();
        self.fill(numbers.last().copied()).await
    }

    /// Copies the current value into this revision, if the revision was created empty for it.
    pub(super) async fn fill(self, number: Option<i32>) -> Result<()> {
        let Some(number) = number else {
            return Ok(());
        };
        let node = match self.read_if_present(number).await {
            Err(error) if error.kind() == Some(&ErrorKind::NoAuth) => None,
            node => node?,
        };
        if let Some(node) = node
            && node.stat.data_length == 0
            && !node.data.is_empty()
        {
            let set = self.zk.set(self.revision_path(number), node.data);
            let fill = self.zk.txn().op(set.version(node.stat.version));
            is_applied(fill.commit_once_without_results().await)?;
        }
        Ok(())
    }

    fn foreign_revision_error(self, number: i32) -> Error {
        Error::ForeignZnode {
            path: self.revision_path(number),
            expected: "a revision",
        }
    }
}
