//! The files that the server may delete, and the order in which it gives them up.

use std::num::NonZeroUsize;
use std::path::Path;

use zk_proto::Zxid;

use super::volumes::{VolumeBytes, Volumes};
use crate::directories::DataDirectories;
use crate::purge::ObsoleteFiles;
use crate::{IoError, SetAsideCopy, names};

/// More snapshots than this would make each listing of the directories slow.
const SPARE_SNAPSHOTS_MAX: usize = 2_000;

#[derive(Debug)]
pub(super) struct SpareFiles {
    /// The unprotected set-aside copies, newest first.
    copies: Vec<SetAsideCopy>,
    /// `None` if no snapshot or log may be deleted.
    history: Option<ObsoleteFiles>,
}

impl SpareFiles {
    /// `verified_zxid` is the newest snapshot that was read completely. Without it, or without a
    /// number of `retained` snapshots, only copies are spare.
    pub(super) fn find(
        dirs: &DataDirectories,
        retained: Option<NonZeroUsize>,
        verified_zxid: Option<Zxid>,
    ) -> Result<Self, IoError> {
        let mut copies = dirs.set_aside_store().list()?;
        let mut history = None;
        if dirs.exists(&dirs.snap_dir.join(names::INTENT_FILE))? {
            // The unfinished change works on the history and on the newest copy.
            copies.pop();
        } else if let Some((retained, zxid)) = retained.zip(verified_zxid) {
            let fs = &*dirs.fs;
            let obsolete = ObsoleteFiles::find(fs, &dirs.snap_dir, &dirs.log_dir, zxid, retained);
            history = Some(obsolete?);
        }
        copies.retain(|copy| !copy.kind.is_protected());
        copies.reverse();
        Ok(Self { copies, history })
    }

    pub(super) fn files(&self) -> impl Iterator<Item = (&Path, u64)> {
        let history = self.history.iter().flat_map(ObsoleteFiles::iter);
        let history = history.map(|file| (&*file.path, file.bytes));
        self.copies.iter().flat_map(files_of).chain(history)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.files().next().is_none()
    }

    /// Takes the most valuable files that fit into `budget` out of this list. Copies come first,
    /// because they may have writes that no other file has. The newest history follows.
    pub(super) fn exclude_those_within(
        &mut self,
        dirs: &DataDirectories,
        volumes: &Volumes,
        mut budget: VolumeBytes,
    ) {
        let mut excess = Vec::new();
        for copy in self.copies.drain(..) {
            match budget.checked_sub(volumes.sum(files_of(&copy))) {
                Some(rest) => budget = rest,
                None => excess.push(copy),
            }
        }
        self.copies = excess;

        let Some(history) = &mut self.history else {
            return;
        };
        let mut oldest_kept = None;
        for (zxid, files) in history.snapshots_with_own_files().take(SPARE_SNAPSHOTS_MAX) {
            let bytes = volumes.sum(files.map(|file| (&*file.path, file.bytes)));
            let Some(rest) = budget.checked_sub(bytes) else {
                break;
            };
            budget = rest;
            oldest_kept = Some(zxid);
        }
        if let Some(zxid) = oldest_kept {
            history.exclude_from(&*dirs.fs, zxid);
        }
    }

    /// Deletes the copies, and purges the snapshots and logs.
    pub(super) fn remove(&self, dirs: &DataDirectories) -> Result<(), IoError> {
        for copy in &self.copies {
            dirs.set_aside_store().evict(copy)?;
        }
        let Some(history) = &self.history else {
            return Ok(());
        };
        // Another thread may have given the verified snapshot its name a moment ago.
        dirs.sync_dir(&dirs.snap_dir)?;
        history.remove_with(&*dirs.fs, |path| dirs.remove_file_lazily(path))
    }
}

fn files_of(copy: &SetAsideCopy) -> impl Iterator<Item = (&Path, u64)> {
    copy.files.iter().map(|(path, bytes)| (&**path, *bytes))
}
