//! Verifies a backup file without building its tree.
//!
//! The checks are those of [`Backup::read_file`](super::Backup::read_file), so a verified file can
//! be restored. One is stricter: the znodes must be in pre-order, as all servers write them. Then
//! the parent of each znode is on the path of the znode before, and only siblings can be
//! duplicates.
//!
//! The memory holds the ids of the sessions and of the distinct ACLs, one path, and the hashes of
//! the children of the znodes on that path. If these hashes exceed their limit, one pass over the
//! file compares only those in a range, and further passes compare the others.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::RangeInclusive;
use std::path::Path;

use zk_proto::{EphemeralOwner, SessionId, SnapshotNode, TxnDigest, Zxid};
use zk_server_core::tree::{RecoveryError, node_digest};
use zk_storage::{FileSystem, SinkError, SnapshotPart, SnapshotTrailer};

use super::BackupError;
use super::loader::{read_parts, rejected_file};

/// This many hashes take 32 MiB.
const NAME_HASHES_MAX: usize = 4 << 20;
const OPEN_ACL_ID: i64 = -1;

/// The facts about a backup that an operator needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The last transaction in the backup.
    pub zxid: Zxid,
    /// The number of znodes, without the ephemerals of sessions that are not open.
    pub znodes: usize,
    /// See [`Backup::is_inconsistent`](super::Backup::is_inconsistent).
    pub is_inconsistent: bool,
}

/// One pass over a file.
struct FileCheck {
    sessions: BTreeSet<SessionId>,
    acl_ids: BTreeSet<i64>,
    /// The path of the last znode.
    path: String,
    /// The last znode and its ancestors, beginning with the root.
    ancestors: Vec<OpenZnode>,
    names: NameHashing,
    /// The number of hashes in `ancestors`.
    hash_count: usize,
    znodes: usize,
    tree_digest: u64,
    lacks_acl: bool,
}

/// A znode whose children may follow.
struct OpenZnode {
    /// The length of its path, which is the beginning of [`FileCheck::path`].
    path_bytes: usize,
    /// Whether loading the backup deletes the znode, because its session is not open.
    is_orphaned: bool,
    child_hashes: Vec<u64>,
}

/// The hashes that a pass compares. The key is random, so two names that collide by chance do not
/// collide in the next run.
struct NameHashing {
    key: RandomState,
    range: RangeInclusive<u64>,
    count_max: usize,
}

impl BackupSummary {
    /// Verifies a snapshot file, in memory that does not grow with the number of znodes. If a
    /// znode has more than four million children, this reads the file several times.
    ///
    /// # Errors
    /// [`BackupError::File`].
    pub fn verify_file(fs: &dyn FileSystem, path: &Path) -> Result<Self, BackupError> {
        Self::verify_in_passes(fs, path, NAME_HASHES_MAX)
    }

    fn verify_in_passes(
        fs: &dyn FileSystem,
        path: &Path,
        hashes_max: usize,
    ) -> Result<Self, BackupError> {
        let mut names = NameHashing::new(hashes_max);
        loop {
            let mut check = FileCheck::new(names);
            let end = read_parts(fs, path, |part| check.add_part(&part))?;
            let summary = check.finish(end.zxid, end.trailer);
            let summary = summary.map_err(|source| rejected_file(path, end.offset, source))?;
            match check.names.into_next_pass() {
                Some(next) => names = next,
                None => return Ok(summary),
            }
        }
    }
}

impl FileCheck {
    fn new(names: NameHashing) -> Self {
        Self {
            sessions: BTreeSet::new(),
            acl_ids: BTreeSet::from([OPEN_ACL_ID]),
            path: String::new(),
            ancestors: Vec::new(),
            names,
            hash_count: 0,
            znodes: 0,
            tree_digest: 0,
            lacks_acl: false,
        }
    }

    fn add_part(&mut self, part: &SnapshotPart<'_>) -> Result<(), SinkError> {
        match part {
            SnapshotPart::Session(session) => _ = self.sessions.insert(session.id),
            SnapshotPart::Acl(id, _) => _ = self.acl_ids.insert(*id),
            SnapshotPart::Node(node) => self.add_node(node)?,
        }
        Ok(())
    }

    fn add_node(&mut self, node: &SnapshotNode<'_>) -> Result<(), SinkError> {
        let is_orphaned = if self.ancestors.is_empty() {
            if !node.path.is_empty() {
                let path = Some(node.path.to_owned());
                return Err(RecoveryError::NoRoot { path }.into());
            }
            false
        } else {
            self.add_to_parent(node.path)?.is_orphaned || self.has_closed_owner(node)
        };
        node.path.clone_into(&mut self.path);
        self.ancestors.push(OpenZnode {
            path_bytes: node.path.len(),
            is_orphaned,
            child_hashes: Vec::new(),
        });
        let digest = node_digest(node.path, node.data, &node.stat);
        self.tree_digest = self.tree_digest.wrapping_add(digest.into());
        if !is_orphaned {
            self.znodes += 1;
            self.lacks_acl |= !self.acl_ids.contains(&node.acl);
        }
        while self.hash_count >= self.names.count_max {
            self.halve_hash_range()?;
        }
        Ok(())
    }

    /// Closes the znodes below the parent of `path`, and returns the parent.
    fn add_to_parent(&mut self, path: &str) -> Result<&OpenZnode, SinkError> {
        let misplaced = || format!("snapshot has {path:?} outside the subtree of its parent");
        let split = path.rsplit_once('/').filter(|(_, name)| !name.is_empty());
        let (parent_path, name) = split.ok_or_else(misplaced)?;
        self.close_znodes_from(parent_path.len() + 1)?;
        let hash = self.names.key.hash_one((parent_path.len(), name));
        let parent = self.ancestors.last_mut();
        let parent = parent.filter(|open| self.path.get(..open.path_bytes) == Some(parent_path));
        let parent = parent.ok_or_else(misplaced)?;
        if self.names.range.contains(&hash) {
            parent.child_hashes.push(hash);
            self.hash_count += 1;
        }
        Ok(parent)
    }

    fn has_closed_owner(&self, node: &SnapshotNode<'_>) -> bool {
        let owner = EphemeralOwner::from_raw(node.stat.ephemeral_owner, true);
        matches!(owner, EphemeralOwner::Session(session) if !self.sessions.contains(&session))
    }

    /// Closes the open znodes whose paths have at least this length.
    fn close_znodes_from(&mut self, path_bytes: usize) -> Result<(), SinkError> {
        while let Some(mut closed) = self.ancestors.pop_if(|open| open.path_bytes >= path_bytes) {
            self.hash_count -= closed.child_hashes.len();
            closed.check_duplicates(&self.path)?;
        }
        Ok(())
    }

    /// Leaves the upper half of the range to later passes.
    fn halve_hash_range(&mut self) -> Result<(), SinkError> {
        let start = *self.names.range.start();
        self.names.range = start..=start.midpoint(*self.names.range.end());
        self.hash_count = 0;
        for open in &mut self.ancestors {
            // No range would be small enough for many copies of one name.
            open.check_duplicates(&self.path)?;
            open.child_hashes
                .retain(|hash| self.names.range.contains(hash));
            open.child_hashes.shrink_to_fit();
            self.hash_count += open.child_hashes.len();
        }
        Ok(())
    }

    fn finish(&mut self, zxid: Zxid, trailer: SnapshotTrailer) -> Result<BackupSummary, SinkError> {
        if self.ancestors.is_empty() {
            return Err(RecoveryError::NoRoot { path: None }.into());
        }
        self.close_znodes_from(0)?;
        let has_other_digest = trailer.digest.is_some_and(|(_, digest)| {
            digest.version == TxnDigest::VERSION && digest.tree_digest != self.tree_digest
        });
        Ok(BackupSummary {
            zxid,
            znodes: self.znodes,
            is_inconsistent: has_other_digest || self.lacks_acl,
        })
    }
}

impl OpenZnode {
    fn check_duplicates(&mut self, last_path: &str) -> Result<(), SinkError> {
        self.child_hashes.sort_unstable();
        if self.child_hashes.is_sorted_by(|left, right| left < right) {
            return Ok(());
        }
        let path = last_path.get(..self.path_bytes).unwrap_or_default();
        Err(format!("snapshot has a znode twice in \"{path}/\"").into())
    }
}

impl NameHashing {
    fn new(count_max: usize) -> Self {
        Self {
            key: RandomState::new(),
            range: 0..=u64::MAX,
            count_max,
        }
    }

    /// The next range has the same width. Returns `None` after the last range.
    fn into_next_pass(self) -> Option<Self> {
        let start = self.range.end().checked_add(1)?;
        let end = start.saturating_add(self.range.end() - self.range.start());
        Some(Self {
            range: start..=end,
            ..self
        })
    }
}

#[cfg(test)]
mod tests;
