//! Gives each voter its own times for snapshots, so that a quorum always has its disks and
//! CPUs free for the log.
//!
//! ```text
//! time   ├─ slot of rank 0 ─┼─ slot of rank 1 ─┼─ slot of rank 2 ─┼─ slot of rank 0 ─ …
//! begin  ├────┤             ├────┤             ├────┤             ├────┤
//! ```
//!
//! The slots follow from the membership, the size of the tree, and the time in the last
//! transaction. All voters have the same values, so they need no packets, no stored state and no
//! synchronized clocks.

use zk_proto::ServerId;
use zk_proto::quorum::EnsembleConfig;

/// A slot suffices for a server that writes and verifies a snapshot at this rate.
const SNAPSHOT_BYTES_PER_MS: u64 = 100_000;
/// A snapshot begins in the first of this many parts of a slot.
const SLOT_PARTS: u64 = 4;

/// The position of a voter among several, in the order of their ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoterRank {
    pub(super) position: u64,
    pub(super) voters: u64,
}

impl VoterRank {
    /// Returns `None` for an observer and for an only voter, which need no slots.
    pub(crate) fn of(id: ServerId, members: &EnsembleConfig) -> Option<Self> {
        let position = members.participants().position(|(voter, _)| voter == id)? as u64;
        let voters = members.participants().count() as u64;
        (voters > 1).then_some(Self { position, voters })
    }

    /// Whether this voter may begin a snapshot of this length at this time, after it has waited
    /// for `waited_ms`.
    pub(super) const fn may_begin(self, snapshot_bytes: u64, time_ms: u64, waited_ms: u64) -> bool {
        // With a power of two, the slots stay where they are while the tree changes a little.
        let slot_ms = (snapshot_bytes / SNAPSHOT_BYTES_PER_MS).next_power_of_two();
        let is_own_slot = time_ms / slot_ms % self.voters == self.position;
        // Rare writes can miss every slot of this voter.
        let has_missed_slot = waited_ms > slot_ms * self.voters;
        is_own_slot && time_ms % slot_ms <= slot_ms / SLOT_PARTS || has_missed_slot
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_voters_have_a_rank_and_gaps_between_ids_do_not_count() {
        let entries = [
            ("server.2", "a:1:2"),
            ("server.3", "b:1:2:observer"),
            ("server.5", "c:1:2"),
            ("server.8", "d:1:2"),
        ];
        let members = EnsembleConfig::from_entries(entries).unwrap();
        let ranks = [2, 3, 5, 8].map(|id| VoterRank::of(ServerId(id), &members));
        let ranks = ranks.map(|rank| rank.map(|rank| (rank.position, rank.voters)));
        assert_eq!(ranks, [Some((0, 3)), None, Some((1, 3)), Some((2, 3))]);
    }
}
