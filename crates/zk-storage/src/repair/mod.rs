//! The start of a member that can copy the data from other voters, if its own files are corrupt.
//!
//! ```text
//! recover ── the same corruption, repeatedly ──> empty and incomplete, in memory only
//!    ── a leader accepts this member ──> install the empty tree, as incomplete ──> recover
//! ```
//!
//! Without a leader, the files stay in place. So an operator can still correct a mistake that looks
//! like corruption on all members, such as a missing mount.
//!
//! After a crash, the next start finds the same corruption, or completes the installation. So a
//! member never has less data than before without the file `incomplete`.

mod diagnosis;
mod pending;

use std::sync::Arc;

use zk_proto::Zxid;
use zk_proto::quorum::HistoryStage;

use crate::directories::DataDirectories;
use crate::log::flushed_mark::MarkFile;
use crate::replication::history_files;
use crate::{
    EpochFiles, RecoverError, RecoveredFrom, RecoveredStorage, RecoveryReport, RecoverySink,
    Storage, intent,
};
pub(crate) use pending::PendingRepair;

/// A file counts as corrupt if this many attempts to read it fail in the same way. A temporary
/// failure of shared storage would otherwise make all members give up intact data at once.
const READ_ATTEMPTS: usize = 3;
/// The same for an error of the device. A disk on which every fifth call fails repeats one error
/// three times too often.
const DEVICE_ERROR_ATTEMPTS: usize = 8;

/// See [`Storage::recover_or_quarantine`].
pub(crate) fn recover_or_quarantine(
    dirs: &Arc<DataDirectories>,
    into: &mut impl RecoverySink,
) -> Result<RecoveredStorage, RecoverError> {
    let corruption = match recover_member(dirs, into) {
        Err(error) if diagnosis::is_corruption(dirs, &error)? => error,
        result => return result,
    };
    let attempts = match corruption {
        RecoverError::Io(_) => DEVICE_ERROR_ATTEMPTS,
        _ => READ_ATTEMPTS,
    };
    for _ in 1..attempts {
        tracing::warn!(error = %corruption, "cannot read the data; trying again");
        match recover_member(dirs, into) {
            Err(error) if error.to_string() == corruption.to_string() => {}
            result => return result,
        }
    }
    tracing::error!(
        error = %corruption,
        "the data is corrupt; this server keeps its files and does not vote until it can copy the \
         data from a leader"
    );
    into.begin();
    dirs.recovery_files.reset(None);
    *dirs.pending_repair() = Some(PendingRepair::plan(dirs, &corruption));
    let report = RecoveryReport {
        from: RecoveredFrom::Empty,
        snapshot_txn: None,
        last_zxid: Zxid::ZERO,
        committed_zxid: Zxid::ZERO,
        quarantine: None,
        txns: 0,
        log_bytes: 0,
        skipped_snapshots: Vec::new(),
        torn_tail: None,
    };
    Ok(RecoveredStorage::new(
        Arc::clone(dirs),
        MarkFile::unopened(),
        report,
    ))
}

/// Recovers the history, and checks every other file that a member needs.
fn recover_member(
    dirs: &Arc<DataDirectories>,
    into: &mut impl RecoverySink,
) -> Result<RecoveredStorage, RecoverError> {
    intent::complete_interrupted_change(dirs)?;
    diagnosis::check_member_files(dirs)?;
    let mut recovered = Storage::from_dirs(Arc::clone(dirs)).recover(into)?;
    let last_zxid = recovered.report.last_zxid;
    // Missing epoch files alone prove nothing, because an operator can remove them.
    let stage = history_files::read_status(dirs)?.stage();
    let has_one_author = last_zxid.epoch() == 0 || stage == Some(HistoryStage::Unreplicated);
    if has_one_author && !recovered.epochs.exist()? {
        // A standalone server or a restore wrote this history, so all of it is committed.
        recovered.report.committed_zxid = recovered.log.persist_committed(last_zxid)?;
    }
    EpochFiles::new(Arc::clone(dirs), last_zxid).load()?;
    Ok(recovered)
}
