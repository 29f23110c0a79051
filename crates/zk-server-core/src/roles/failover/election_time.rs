//! Lets the times of the failover follow the disks (`docs/adr/0035-times-follow-measurements.md`).
//!
//! An election costs several syncs of a quorum. A member waits about that long before it causes
//! one, because a shorter fault would end first.

use core::time::Duration;

use crate::roles::member::QuorumPeer;
use crate::roles::sync_times::SYNCS_PER_EPOCH_WRITE;

/// The leader and a follower each write two epochs, and each write waits for the one before.
const SYNCS_PER_ELECTION: u32 = 4 * SYNCS_PER_EPOCH_WRITE;

impl QuorumPeer {
    /// The time that the disks would need for an election, according to their completed syncs.
    /// Disks that have been idle for `syncLimit` count as fast again.
    pub(super) fn election_time(&self, now: Duration) -> Duration {
        if self.state.sync_times.age(now) > self.state.settings.sync_timeout() {
            return Duration::ZERO;
        }
        self.election_time_with(self.state.sync_times.median())
    }

    /// How long this server's disk may stall before the other disks are the better choice.
    pub(super) fn disk_stall_max(&self) -> Duration {
        let own_time = self.state.sync_times.median();
        let election_time = self.election_time_with(own_time.max(self.failover.disk_stall()));
        election_time.max(self.state.settings.heartbeat_timeout())
    }

    /// The time of an election by the quorum with the fastest disks, up to `syncLimit`. A voter
    /// without heartbeats counts as fast, so that one slow disk beside it lengthens nothing.
    fn election_time_with(&self, own_time: Duration) -> Duration {
        let sync_time_of = |id| {
            if id == self.state.id {
                return own_time;
            }
            let heartbeat = self.failover.detector.last_heartbeat(id);
            heartbeat.map_or(Duration::ZERO, |heartbeat| heartbeat.sync_time)
        };
        let quorums = self.state.membership.quorums();
        let times = quorums.voters().iter().map(|&id| sync_time_of(id));
        let quorum_time = times
            .filter(|&time| quorums.is_joint_quorum_by(|id| sync_time_of(id) <= time))
            .min()
            .unwrap_or_default();
        let election_time = quorum_time.saturating_mul(SYNCS_PER_ELECTION);
        election_time.min(self.state.settings.sync_timeout())
    }
}
