//! Finds the transaction after which a history had the state of a given time.
//!
//! Each leader writes the times with its own clock. If they go backwards across the requested time,
//! that time has occurred more than once, and only the operator knows which one is meant.

use std::ops::ControlFlow;

use zk_proto::Zxid;
use zk_storage::{RestorePoint, StoredHistory};

use super::{BackupError, ReplayEnd};

/// A transaction that has waited for a long one can have a time that is up to this much earlier.
const WAIT_MS_MAX: u64 = 1_000;
/// An error names at most this many zxids to choose from.
const CANDIDATES_MAX: usize = 10;

/// Returns the end of the replay that gives the state at `time_ms`, in ms since 1970. This reads
/// all logs of `own` and of its replaced copies.
///
/// # Errors
/// [`BackupError::AmbiguousTime`], an error for a time outside the logs, or [`BackupError::Io`].
pub fn find_time(own: &StoredHistory, time_ms: i64) -> Result<ReplayEnd, BackupError> {
    let mut search = TimeSearch::new(time_ms);
    for history in own.replaced_copies()?.iter().chain([own]) {
        if let Some(point) = history.snapshot_txn()? {
            search.on_txn(point);
        }
        history.visit_txns(Zxid::ZERO, |record| {
            search.on_txn(record.header.into());
            ControlFlow::Continue(())
        })?;
    }
    search.finish()
}

#[derive(Debug, Default)]
struct TimeSearch {
    time_ms: i64,
    previous: Option<RestorePoint>,
    /// The last transaction before `first_later`.
    last: Option<Zxid>,
    /// The first transaction with a time after the requested one.
    first_later: Option<Zxid>,
    latest_ms: i64,
    /// The transactions after which the times pass the requested one.
    candidates: Vec<Zxid>,
    is_ambiguous: bool,
}

impl TimeSearch {
    fn new(time_ms: i64) -> Self {
        Self {
            time_ms,
            latest_ms: i64::MIN,
            ..Self::default()
        }
    }

    fn on_txn(&mut self, point: RestorePoint) {
        // A copy can end with the transaction with which the next history begins.
        if self
            .previous
            .is_some_and(|previous| point.zxid <= previous.zxid)
        {
            return;
        }
        self.latest_ms = self.latest_ms.max(point.time_ms);
        if point.time_ms > self.time_ms {
            self.add_previous_as_candidate();
            self.first_later.get_or_insert(point.zxid);
        } else if let Some(later) = self.first_later {
            let has_waited = point.zxid.epoch() == later.epoch()
                && self.latest_ms.abs_diff(point.time_ms) < WAIT_MS_MAX;
            self.is_ambiguous |= !has_waited;
        } else {
            self.last = Some(point.zxid);
        }
        self.previous = Some(point);
    }

    fn add_previous_as_candidate(&mut self) {
        let candidate = self.previous.filter(|point| point.time_ms <= self.time_ms);
        if self.candidates.len() < CANDIDATES_MAX {
            self.candidates.extend(candidate.map(|point| point.zxid));
        }
    }

    fn finish(mut self) -> Result<ReplayEnd, BackupError> {
        if self.is_ambiguous {
            self.add_previous_as_candidate();
            return Err(BackupError::AmbiguousTime(self.candidates));
        }
        let last = self.last.ok_or(BackupError::EndTooEarly)?;
        let next = self.first_later.ok_or(BackupError::EndTooLate(last))?;
        Ok(if next == last.next() {
            ReplayEnd::Zxid(last)
        } else {
            ReplayEnd::Between { last, next }
        })
    }
}
