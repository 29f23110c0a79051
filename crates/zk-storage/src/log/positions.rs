//! Positions of transactions in the logs that this process has written. A log can have gigabytes,
//! and a learner mostly lacks only its end.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use zk_proto::Zxid;

/// The least distance between two recorded positions in one log.
const DISTANCE_BYTES_MIN: u64 = 1 << 20;
/// Only this many of the newest positions are kept. They cover at least 8 GiB of logs.
const POSITIONS_MAX: usize = 8192;

/// The start of an entry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogPosition {
    /// The zxid in the name of the log.
    pub(crate) log: Zxid,
    pub(crate) offset: u64,
    /// The transaction in the entry.
    pub(crate) zxid: Zxid,
}

/// Some positions in the present history, oldest first.
#[derive(Debug, Default)]
pub(crate) struct LogPositions(Mutex<VecDeque<LogPosition>>);

impl LogPositions {
    /// Keeps the position of a written entry, if it is far enough from the previous one.
    pub(crate) fn record(&self, position: LogPosition) {
        let mut positions = self.lock();
        let previous = positions.back().filter(|last| last.log == position.log);
        if position.offset >= previous.map_or(0, |last| last.offset) + DISTANCE_BYTES_MIN {
            if positions.len() == POSITIONS_MAX {
                positions.pop_front();
            }
            positions.push_back(position);
        }
    }

    /// The last known position in `log` that is not after the transaction `zxid`.
    pub(crate) fn find(&self, log: Zxid, zxid: Zxid) -> Option<LogPosition> {
        let is_usable = |position: &LogPosition| position.log == log && position.zxid <= zxid;
        self.lock().iter().copied().rfind(is_usable)
    }

    /// Forgets all positions, because the history is truncated or replaced.
    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<LogPosition>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
