//! Measures how long the syncs of this server's disk take.

use core::time::Duration;

/// The write of an epoch syncs a file and its directory.
pub(super) const SYNCS_PER_EPOCH_WRITE: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct SyncTimes {
    /// When the disk began its present write, or completed its last one.
    began_at: Duration,
    /// The last completed syncs, the newest first.
    recent: [Duration; 3],
}

impl SyncTimes {
    pub(super) const fn on_write_begun(&mut self, now: Duration) {
        self.began_at = now;
    }

    /// Records a write with `sync_count` syncs. If another write waits, it begins now.
    pub(super) fn on_write_completed(&mut self, now: Duration, sync_count: u32) {
        let time = now.saturating_sub(self.began_at) / sync_count;
        for _ in 0..sync_count {
            let [newest, second, _] = self.recent;
            self.recent = [time, newest, second];
        }
        self.began_at = now;
    }

    /// How long no write has begun or ended.
    pub(super) const fn age(&self, now: Duration) -> Duration {
        now.saturating_sub(self.began_at)
    }

    /// The median of the last syncs, so that a single stall does not count.
    pub(super) fn median(&self) -> Duration {
        let mut times = self.recent;
        times.sort_unstable();
        let [_, median, _] = times;
        median
    }
}
