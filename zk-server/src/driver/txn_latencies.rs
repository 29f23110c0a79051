//! Measures how long transactions take until this server has applied them. `mntr` reports the
//! times.
//!
//! Each time starts at the leader's timestamp in the transaction, as in Apache's server
//! (`Request.logLatency`, 3.9.5). So if the servers' clocks differ, the times are wrong by that
//! difference. If a timestamp is in the future, the time is 0.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;

use zk_proto::quorum::ServerState;
use zk_proto::{ServerId, Zxid};
use zk_server_core::InputTime;

use crate::stats::ServerStats;

/// Maximum number of batches whose time a leader remembers. There is at most one for each
/// millisecond. An ACK of an older transaction is not timed.
const PROPOSED_BATCHES_MAX: usize = 16_384;

/// Logged transactions that are not on disk or not applied yet. A transaction can be applied before
/// it is on this server's disk, because the disks of a quorum may be faster.
#[derive(Default)]
pub(super) struct TxnLatencies {
    unflushed: VecDeque<LoggedBatch>,
    unapplied: VecDeque<LoggedBatch>,
    /// The last proposals of this leader. A slow follower acknowledges them after their commit.
    proposed: VecDeque<LoggedBatch>,
    /// The key of this server in `ack_latency`.
    own_metric_key: String,
}

/// Transactions that one iteration logged.
#[derive(Clone, Copy)]
pub(super) struct LoggedBatch {
    pub(super) last_zxid: Zxid,
    pub(super) txns: u64,
    /// The timestamp of the last transaction, in ms since the Unix epoch.
    pub(super) time_ms: i64,
}

impl LoggedBatch {
    fn age_ms(&self, now: InputTime) -> u64 {
        u64::try_from(now.wall_ms.saturating_sub(self.time_ms)).unwrap_or(0)
    }
}

impl TxnLatencies {
    /// `id` is `None` for a standalone server.
    pub(super) fn new(id: Option<ServerId>) -> Self {
        Self {
            own_metric_key: id.map(|id| id.0.to_string()).unwrap_or_default(),
            ..Self::default()
        }
    }

    /// Adds transactions that the server has logged. `role` is `None` for a standalone server.
    pub(super) fn add(
        &mut self,
        batch: LoggedBatch,
        role: Option<ServerState>,
        now: InputTime,
        stats: &ServerStats,
    ) {
        if role == Some(ServerState::Following) {
            let proposal_latency = &stats.quorum.proposal_latency;
            proposal_latency.add_many(batch.age_ms(now), batch.txns);
        }
        if role == Some(ServerState::Leading) {
            self.add_proposed(batch);
        }
        self.unflushed.push_back(batch);
        self.unapplied.push_back(batch);
    }

    fn add_proposed(&mut self, mut batch: LoggedBatch) {
        if let Some(earlier) = self
            .proposed
            .pop_back_if(|earlier| earlier.time_ms == batch.time_ms)
        {
            batch.txns += earlier.txns;
        } else if self.proposed.len() >= PROPOSED_BATCHES_MAX {
            self.proposed.pop_front();
        }
        self.proposed.push_back(batch);
    }

    /// The age of a transaction. `None` unless it is one of the last proposals of this leader.
    pub(super) fn proposal_age_ms(&self, zxid: Zxid, now: InputTime) -> Option<u64> {
        let position = self
            .proposed
            .partition_point(|batch| batch.last_zxid < zxid);
        let batch = self.proposed.get(position)?;
        (batch.last_zxid.0.abs_diff(zxid.0) < batch.txns).then(|| batch.age_ms(now))
    }

    /// Records that all transactions up to `zxid` are on disk.
    pub(super) fn on_flushed(
        &mut self,
        zxid: Zxid,
        role: Option<ServerState>,
        now: InputTime,
        stats: &ServerStats,
    ) {
        if let Some(age_ms) = self.proposal_age_ms(zxid, now) {
            stats
                .quorum
                .ack_latency
                .add_many(&self.own_metric_key, age_ms, 1);
        }
        let sends_acks = matches!(role, Some(ServerState::Leading | ServerState::Following));
        while let Some(batch) = self.unflushed.pop_front_if(|batch| batch.last_zxid <= zxid) {
            if sends_acks {
                let logging = &stats.quorum.ack_creation_latency;
                logging.add_many(batch.age_ms(now), batch.txns);
            }
        }
    }

    /// Records that all transactions up to `zxid` are applied.
    pub(super) fn on_applied(
        &mut self,
        zxid: Zxid,
        role: Option<ServerState>,
        now: InputTime,
        stats: &ServerStats,
    ) {
        if role == Some(ServerState::Looking) {
            // The next leader decides whether these transactions are committed.
            self.unflushed.clear();
            self.unapplied.clear();
        }
        if role != Some(ServerState::Leading) {
            self.proposed = VecDeque::new();
        }
        let quorum = &stats.quorum;
        while let Some(batch) = self.unapplied.pop_front_if(|batch| batch.last_zxid <= zxid) {
            let age_ms = batch.age_ms(now);
            stats.log.propagation_latency.add_many(age_ms, batch.txns);
            match role {
                Some(ServerState::Leading) => {
                    quorum.commits.fetch_add(batch.txns, Relaxed);
                    quorum.quorum_ack_latency.add_many(age_ms, batch.txns);
                }
                Some(ServerState::Following | ServerState::Observing) => {
                    quorum
                        .commit_propagation_latency
                        .add_many(age_ms, batch.txns);
                }
                Some(ServerState::Looking) | None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_flush_after_the_commit_is_timed() {
        let stats = ServerStats::default();
        let role = Some(ServerState::Leading);
        let at = |wall_ms| InputTime {
            monotonic: Duration::ZERO,
            wall_ms,
        };
        let batch = LoggedBatch {
            last_zxid: Zxid(3),
            txns: 3,
            time_ms: 10,
        };
        let mut txn_latencies = TxnLatencies::default();
        txn_latencies.add(batch, role, at(10), &stats);
        txn_latencies.on_applied(Zxid(3), role, at(12), &stats);
        txn_latencies.on_flushed(Zxid(3), role, at(17), &stats);
        let logging = stats.quorum.ack_creation_latency.totals();
        assert_eq!((logging.count, logging.max()), (3, 7));
    }

    #[test]
    fn an_ack_after_the_commit_has_the_age_of_its_proposal() {
        let (stats, role) = (ServerStats::default(), Some(ServerState::Leading));
        let now = InputTime {
            monotonic: Duration::ZERO,
            wall_ms: 30,
        };
        let mut txn_latencies = TxnLatencies::default();
        for (last_zxid, time_ms) in [(12, 10), (14, 10), (16, 25)] {
            let (last_zxid, txns) = (Zxid(last_zxid), 2);
            txn_latencies.add(
                LoggedBatch {
                    last_zxid,
                    txns,
                    time_ms,
                },
                role,
                now,
                &stats,
            );
        }
        txn_latencies.on_applied(Zxid(16), role, now, &stats);
        let ages = [10, 11, 14, 15, 17].map(|zxid| txn_latencies.proposal_age_ms(Zxid(zxid), now));
        assert_eq!(ages, [None, Some(20), Some(20), Some(5), None]);
    }
}
