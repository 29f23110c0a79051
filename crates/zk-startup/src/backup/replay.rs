//! Rebuilds a requested state, and refuses one that the files do not prove.

use std::path::Path;

use zk_proto::Zxid;
use zk_storage::{FileSystem, RecoverError, StoredHistory, StoredHistoryError, TxnLink};

use super::later_changes::find_later_changes;
use super::loader::{BackupLoader, LoadedState};
use super::{Backup, BackupError, ReplayEnd};

/// The logs of a history, on top of a backup file or of one of the history's snapshots.
pub(super) struct ReplaySource<'a> {
    pub(super) fs: &'a dyn FileSystem,
    pub(super) file: Option<&'a Path>,
    pub(super) history: &'a StoredHistory,
}

impl ReplaySource<'_> {
    pub(super) fn rebuild(&self, end: ReplayEnd) -> Result<Backup, BackupError> {
        let zxid = match end {
            ReplayEnd::EndOfLogs => None,
            ReplayEnd::Zxid(zxid) => Some(zxid),
            ReplayEnd::Between { last, next } => {
                self.check_no_gap(last, next)?;
                Some(last)
            }
        };
        let loaded = self.load(zxid, zxid)?;
        let last = loaded.state.last_zxid;
        if let Some((zxid, next)) = zxid.zip(loaded.skipped_to) {
            drop(loaded);
            return self.rebuild_without_txn(zxid, last, next);
        }
        if self.file.is_some() {
            self.check_continues_file(&loaded, end)?;
        }
        Ok(Backup {
            later_changes: find_later_changes(&loaded.state, self.history)?,
            state: loaded.state,
        })
    }

    /// Handles a requested zxid that lies between the logged transactions `last` and `next`. Only
    /// zxid 0 of an epoch names a state there.
    fn rebuild_without_txn(
        &self,
        zxid: Zxid,
        last: Zxid,
        next: Zxid,
    ) -> Result<Backup, BackupError> {
        if zxid.counter() == 0 && zxid.next() == next {
            self.rebuild(ReplayEnd::Between { last, next })
        } else if self.history.gap_evidence()?.link(last, next).may_be_gap() {
            Err(BackupError::EndInGap { last, next })
        } else {
            Err(BackupError::NoSuchTxn { last, next })
        }
    }

    /// A replay from the history's own snapshots begins after each gap. One from a file does not.
    fn check_continues_file(
        &self,
        loaded: &LoadedState,
        end: ReplayEnd,
    ) -> Result<(), BackupError> {
        if end == ReplayEnd::EndOfLogs && loaded.state.last_txn.is_none() {
            return Err(BackupError::NoLaterTxns(loaded.state.last_zxid));
        }
        let evidence = self.history.gap_evidence()?;
        for &(last, next) in &loaded.jumps {
            if evidence.link(last, next) == TxnLink::Broken {
                return Err(BackupError::GapInLogs { last, next });
            }
        }
        Ok(())
    }

    /// Checks that the ensemble had the state after `last` until the transaction `next`.
    fn check_no_gap(&self, last: Zxid, next: Zxid) -> Result<(), BackupError> {
        let has_gap = match self.history.gap_evidence()?.link(last, next) {
            TxnLink::Proven => false,
            TxnLink::Likely => self.does_digest_match(last, next)? == Some(false),
            TxnLink::Doubtful => self.does_digest_match(last, next)? != Some(true),
            TxnLink::Broken => true,
        };
        if has_gap {
            return Err(BackupError::EndInGap { last, next });
        }
        Ok(())
    }

    /// Whether `next` gives its digest when it is applied to the state after `last`. `None` if it
    /// has no digest, or if an earlier digest differs already.
    fn does_digest_match(&self, last: Zxid, next: Zxid) -> Result<Option<bool>, BackupError> {
        match self.load(Some(last), Some(next)) {
            Ok(loaded) => Ok(match loaded.state.digest_mismatch_at() {
                None => loaded.has_last_digest.then_some(true),
                Some(zxid) => (zxid == next).then_some(false),
            }),
            Err(BackupError::Directories(StoredHistoryError::Recover(
                RecoverError::Gap { next: zxid, .. } | RecoverError::TxnRejected { zxid, .. },
            ))) if zxid == next => Ok(Some(false)),
            Err(error) => Err(error),
        }
    }

    /// Replays the logs up to `end`, from a snapshot that has no change after `snapshot_max`.
    fn load(
        &self,
        snapshot_max: Option<Zxid>,
        end: Option<Zxid>,
    ) -> Result<LoadedState, BackupError> {
        let snapshot_max = snapshot_max.unwrap_or(Zxid(i64::MAX));
        let mut loader = BackupLoader::new(snapshot_max, end);
        let replayed = match self.file {
            Some(path) => {
                let base = loader.read_file(self.fs, path)?;
                self.history.read_logs(base, &mut loader)
            }
            None => self.history.read(snapshot_max, &mut loader),
        };
        loader.finish(replayed)
    }
}
