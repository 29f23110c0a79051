//! The steps that remove the newest transactions from the files.

use zk_proto::{DecodeError, Reader, Record, Writer, Zxid};

use super::{ChangeIntent, remove_files, unlisted_file_error};
use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::fs::writable::open_writable;
use crate::log::flushed_mark::{FlushedMark, MarkFile};
use crate::{IoOp, RecoverError, names};

/// Stands for "no log".
const NO_LOG_ZXID: Zxid = Zxid(-1);

/// The end of the history after a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Truncation {
    /// The last transaction to keep.
    pub(crate) target: Zxid,
    /// Snapshots up to this zxid are kept.
    pub(crate) snapshot: Zxid,
    /// The newest log to keep.
    pub(crate) log: Option<LastKeptLog>,
}

/// The newest log after a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LastKeptLog {
    /// The zxid in its name.
    pub(crate) zxid: Zxid,
    /// Offset at which the log is cut, and its newest transaction after the cut. `None` if the log
    /// keeps its length.
    pub(crate) truncate_at: Option<(u64, Zxid)>,
}

impl Truncation {
    /// Removes the newest files first, so that a crash leaves a history without a gap.
    pub(super) fn apply(
        self,
        dirs: &DataDirectories,
        intent: &ChangeIntent,
    ) -> Result<(), RecoverError> {
        let last_log = self.log.map_or(NO_LOG_ZXID, |log| log.zxid);
        let mut snapshots = names::list_snapshots(&*dirs.fs, &dirs.snap_dir)?;
        snapshots.retain(|snapshot| snapshot.zxid > self.snapshot);
        let mut logs = names::list_logs(&*dirs.fs, &dirs.log_dir)?;
        logs.retain(|log| log.zxid > last_log);
        intent.check_listed(dirs, &snapshots, &logs)?;

        remove_files(dirs, &dirs.snap_dir, snapshots.iter().rev())?;
        remove_files(dirs, &dirs.log_dir, logs.iter().rev())?;
        let mut mark = FlushedMark::of_snapshot(self.snapshot);
        if let Some((offset, zxid)) = self.log.and_then(|log| log.truncate_at) {
            truncate_log(dirs, last_log, offset)?;
            mark = FlushedMark {
                log: last_log,
                offset,
                zxid,
            };
        }
        let (mut mark_file, _) = MarkFile::open(&*dirs.fs, &dirs.log_dir)?;
        mark_file.milestones.truncate(self.target);
        Ok(mark_file.write_final_mark(mark)?)
    }
}

/// Layout: long target, long snapshot, long log or −1, long offset of the cut or 0, long last
/// transaction before the cut.
impl Record for Truncation {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let target = Zxid(reader.i64()?);
        let snapshot = Zxid(reader.i64()?);
        let log = Zxid(reader.i64()?);
        let offset = reader.i64()?.cast_unsigned();
        let last = Zxid(reader.i64()?);
        let log = (log != NO_LOG_ZXID).then_some(LastKeptLog {
            zxid: log,
            truncate_at: (offset != 0).then_some((offset, last)),
        });
        Ok(Self {
            target,
            snapshot,
            log,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        let cut = self.log.and_then(|log| log.truncate_at);
        let (offset, last) = cut.unwrap_or((0, Zxid::ZERO));
        out.put_long(self.target.0);
        out.put_long(self.snapshot.0);
        out.put_long(self.log.map_or(NO_LOG_ZXID, |log| log.zxid).0);
        out.put_long(offset.cast_signed());
        out.put_long(last.0);
    }
}

fn truncate_log(dirs: &DataDirectories, log: Zxid, offset: u64) -> Result<(), RecoverError> {
    let path = dirs.log_dir.join(names::log_name(log));
    let file = open_writable(&*dirs.fs, &path)?;
    if file.len().context(IoOp::Length, &path)? < offset {
        return Err(unlisted_file_error(dirs, &path));
    }
    file.set_len(offset).context(IoOp::SetLength, &path)?;
    file.sync_data().context(IoOp::Sync, &path)?;
    Ok(())
}
