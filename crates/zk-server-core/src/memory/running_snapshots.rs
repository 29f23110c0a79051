//! Limits the memory that snapshots retain while the tree changes.
//!
//! A snapshot keeps the old versions of pages and znodes. A transfer also keeps all later
//! transactions, until its learner is synchronized.
//!
//! | Snapshot | When the memory is short |
//! |---|---|
//! | local | It paces the writes |
//! | backup | The server abandons it |
//! | transfer | The server abandons it |
//! | transfer to a voter whose last one has failed | It paces the writes, unless it stalls |
//!
//! A snapshot that paces writes gets half of the share at once, and the other half in proportion to
//! its progress. So writes slow down, instead of waiting until their clients time out.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use zk_proto::ServerId;

use crate::{Effect, LearnerStatus, QuorumEffect, QuorumLink, ViewId, ViewProgress};

/// The reader of a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SnapshotPurpose {
    Local,
    Backup,
    Transfer {
        link: QuorumLink,
        /// `None` if the learner is no voter. No quorum needs it, so it slows nobody.
        voter: Option<ServerId>,
    },
}

/// Counters that only grow. A snapshot retains their growth since its beginning.
#[derive(Debug, Clone, Copy)]
pub(super) struct ChangeTotals {
    /// See [`Tree::superseded_bytes`](crate::tree::Tree::superseded_bytes).
    pub(super) superseded_bytes: u64,
    pub(super) appended_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct RunningSnapshots {
    snapshots: Vec<RunningSnapshot>,
    view_count: u64,
    /// The voters whose last transfer has not ended with their synchronization.
    unsynced_voters: BTreeSet<ServerId>,
    /// The two parts of the retained memory.
    old_version_bytes: usize,
    queued_bytes: usize,
    /// Whether writes wait for a snapshot.
    is_awaited: bool,
}

#[derive(Debug)]
struct RunningSnapshot {
    view: ViewId,
    purpose: SnapshotPurpose,
    priority: SnapshotPriority,
    start: ChangeTotals,
    /// The last report of the reader.
    progress: ViewProgress,
    /// Set while writes wait for this snapshot: since when it has not advanced.
    stalled_since: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SnapshotPriority {
    PacesWrites,
    YieldsToWrites,
    /// The reader has not freed the snapshot yet.
    Abandoned,
}

impl RunningSnapshots {
    pub(super) fn add(&mut self, purpose: SnapshotPurpose, start: ChangeTotals) -> ViewId {
        let paces_writes = match purpose {
            SnapshotPurpose::Local => true,
            SnapshotPurpose::Transfer {
                voter: Some(voter), ..
            } => {
                let is_first_attempt = self.unsynced_voters.insert(voter);
                !is_first_attempt
            }
            SnapshotPurpose::Backup | SnapshotPurpose::Transfer { voter: None, .. } => false,
        };
        self.view_count += 1;
        let view = ViewId(self.view_count);
        self.snapshots.push(RunningSnapshot {
            view,
            purpose,
            priority: match paces_writes {
                true => SnapshotPriority::PacesWrites,
                false => SnapshotPriority::YieldsToWrites,
            },
            start,
            progress: ViewProgress::Read { per_mille: 0 },
            stalled_since: None,
        });
        view
    }

    /// Ignores the views of a tree that was replaced.
    pub(super) fn on_progress(&mut self, view: ViewId, progress: ViewProgress) {
        let mut snapshots = self.snapshots.iter_mut();
        if let Some(snapshot) = snapshots.find(|snapshot| snapshot.view == view) {
            snapshot.progress = progress;
            snapshot.stalled_since = None;
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.snapshots.is_empty()
    }

    pub(super) const fn retained_bytes(&self) -> usize {
        self.old_version_bytes.saturating_add(self.queued_bytes)
    }

    /// The retained memory without the transactions that wait for learners.
    pub(super) const fn old_version_bytes(&self) -> usize {
        self.old_version_bytes
    }

    /// Whether the tree must not change.
    pub(super) const fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Whether writes wait for a snapshot that continues. An abandoned one delays them only until
    /// its reader has dropped it.
    pub(super) fn is_pacing(&self) -> bool {
        let paces = |snapshot: &RunningSnapshot| snapshot.priority == SnapshotPriority::PacesWrites;
        self.is_awaited && self.snapshots.iter().any(paces)
    }

    /// Since when writes wait for a local snapshot that does not advance.
    pub(super) fn local_stalled_since(&self) -> Option<Duration> {
        let mut snapshots = self.snapshots.iter();
        let local = snapshots.find(|snapshot| snapshot.purpose == SnapshotPurpose::Local);
        local?.stalled_since
    }

    /// Forgets the snapshots that retain nothing any more.
    pub(super) fn remove_finished(&mut self, learners: &[LearnerStatus]) {
        for learner in learners.iter().filter(|learner| learner.is_synced) {
            self.unsynced_voters.remove(&learner.server);
        }
        let is_syncing = |link| {
            let mut learners = learners.iter();
            learners.any(|learner| learner.link == link && !learner.is_synced)
        };
        self.snapshots.retain(|snapshot| match snapshot.purpose {
            SnapshotPurpose::Transfer { link, .. } if is_syncing(link) => true,
            _ => snapshot.progress != ViewProgress::Dropped,
        });
    }

    /// Decides whether writes wait, and abandons the snapshots for which they must not wait.
    pub(super) fn enforce_limit(
        &mut self,
        totals: ChangeTotals,
        bytes_max: usize,
        stall_max: Duration,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        self.count_retained_bytes(totals);
        let is_short = self.retained_bytes() > bytes_max;
        self.is_awaited = false;
        for snapshot in &mut self.snapshots {
            if !is_short && !snapshot.is_behind_writes(totals, bytes_max) {
                snapshot.stalled_since = None;
                continue;
            }
            self.is_awaited = true;
            let stalled_since = *snapshot.stalled_since.get_or_insert(now);
            let has_stalled = now.saturating_sub(stalled_since) >= stall_max;
            if snapshot.priority == SnapshotPriority::YieldsToWrites || has_stalled {
                effects.extend(snapshot.abandon());
            }
        }
    }

    /// Forgets the snapshots of a tree that is replaced. Storage finishes a local snapshot before
    /// it loads the next tree, but the others would retain the whole old one.
    pub(super) fn on_tree_taken(&mut self, has_room_for_both: bool, effects: &mut Vec<Effect>) {
        let empty = Self {
            view_count: self.view_count,
            ..Self::default()
        };
        for mut snapshot in core::mem::replace(self, empty).snapshots {
            if !has_room_for_both {
                effects.extend(snapshot.abandon());
            }
        }
    }

    /// Snapshots share what they retain, so the oldest one determines each part.
    fn count_retained_bytes(&mut self, totals: ChangeTotals) {
        let mut old_versions = 0;
        let mut queued = 0;
        for snapshot in &self.snapshots {
            old_versions = snapshot.old_version_bytes(totals).max(old_versions);
            queued = snapshot.queued_bytes(totals).max(queued);
        }
        self.old_version_bytes = usize::try_from(old_versions).unwrap_or(usize::MAX);
        self.queued_bytes = usize::try_from(queued).unwrap_or(usize::MAX);
    }
}

impl RunningSnapshot {
    const fn old_version_bytes(&self, totals: ChangeTotals) -> u64 {
        match self.progress {
            ViewProgress::Read { .. } => totals.superseded_bytes - self.start.superseded_bytes,
            ViewProgress::Dropped => 0,
        }
    }

    const fn queued_bytes(&self, totals: ChangeTotals) -> u64 {
        match self.purpose {
            SnapshotPurpose::Transfer { .. } => totals.appended_bytes - self.start.appended_bytes,
            SnapshotPurpose::Local | SnapshotPurpose::Backup => 0,
        }
    }

    /// Whether the writes have used more of the share than the progress has released.
    fn is_behind_writes(&self, totals: ChangeTotals, bytes_max: usize) -> bool {
        let half = bytes_max as u64 / 2;
        let released = match self.progress {
            ViewProgress::Read { per_mille } => {
                half + half.saturating_mul(per_mille.into()) / 1_000
            }
            ViewProgress::Dropped => 2 * half,
        };
        self.priority == SnapshotPriority::PacesWrites
            && self.old_version_bytes(totals) + self.queued_bytes(totals) > released
    }

    /// Returns the effect that ends the snapshot. A local snapshot always continues.
    fn abandon(&mut self) -> Option<Effect> {
        let effect = match self.purpose {
            _ if self.priority == SnapshotPriority::Abandoned => return None,
            SnapshotPurpose::Local => return None,
            SnapshotPurpose::Backup => Effect::AbandonBackup,
            SnapshotPurpose::Transfer { link, .. } => {
                Effect::Quorum(QuorumEffect::AbandonTransfer(link))
            }
        };
        self.priority = SnapshotPriority::Abandoned;
        Some(effect)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINK: QuorumLink = QuorumLink(1);
    const VOTER: ServerId = ServerId(2);

    /// Lets a transfer exceed its share without progress. Returns after how many seconds it ends.
    fn overload_transfer(snapshots: &mut RunningSnapshots, voter: Option<ServerId>) -> Option<u64> {
        let totals = |appended_bytes| ChangeTotals {
            superseded_bytes: 0,
            appended_bytes,
        };
        let purpose = SnapshotPurpose::Transfer { link: LINK, voter };
        let mut effects = Vec::new();
        let stall_max = Duration::from_secs(2);
        let view = snapshots.add(purpose, totals(0));
        snapshots.enforce_limit(totals(50), 100, stall_max, Duration::ZERO, &mut effects);
        assert!(effects.is_empty() && !snapshots.is_awaited());
        let seconds = (0..10).find(|&second| {
            let now = Duration::from_secs(second);
            snapshots.enforce_limit(totals(101), 100, stall_max, now, &mut effects);
            assert!(snapshots.is_awaited() && snapshots.local_stalled_since().is_none());
            assert_eq!(snapshots.is_pacing(), effects.is_empty());
            !effects.is_empty()
        });
        snapshots.on_progress(view, ViewProgress::Dropped);
        snapshots.remove_finished(&[]);
        seconds
    }

    #[test]
    fn writes_wait_only_for_the_repeated_transfer_to_a_voter() {
        let mut snapshots = RunningSnapshots::default();
        for (voter, seconds) in [(None, 0), (None, 0), (Some(VOTER), 0), (Some(VOTER), 2)] {
            assert_eq!(overload_transfer(&mut snapshots, voter), Some(seconds));
        }
        snapshots.remove_finished(&[LearnerStatus {
            server: VOTER,
            link: LINK,
            is_observer: false,
            is_synced: true,
        }]);
        assert_eq!(overload_transfer(&mut snapshots, Some(VOTER)), Some(0));
    }
}
