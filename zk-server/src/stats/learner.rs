//! Statistics of the links to learners, for the command `observers` and the metrics by server id
//! (`LearnerHandler`, 3.9.5).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::AddAssign;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use zk_proto::quorum::FromLearner;
use zk_proto::{DecodeError, Reader, ServerId, Zxid};
use zk_server_core::QuorumLink;

use super::keyed::OVERFLOW_KEY;
use super::{ServerStats, to_millis};
use crate::clock::{ServerClock, wall_ms};
use crate::mutex::lock;

/// The statistics of all open links to learners.
#[derive(Debug, Default)]
pub(crate) struct LearnerStatsRegistry(Mutex<BTreeMap<QuorumLink, Weak<LearnerStats>>>);

impl LearnerStatsRegistry {
    /// The stats of a link. `None` if the link has closed.
    pub(crate) fn traffic(&self, link: QuorumLink) -> Option<LearnerTraffic> {
        let learner = self.lock().get(&link)?.upgrade()?;
        Some(*learner.lock())
    }

    /// Resets the counters of a link, unless it has closed.
    pub(crate) fn reset(&self, link: QuorumLink) {
        let Some(learner) = self.lock().get(&link).and_then(Weak::upgrade) else {
            return;
        };
        let mut traffic = learner.lock();
        traffic.packets_received = 0;
        traffic.requests = 0;
        traffic.sent = PacketCounts::default();
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<QuorumLink, Weak<LearnerStats>>> {
        lock(&self.0)
    }
}

/// Counts the packets of one link. The loop and the task of the link share it.
#[derive(Debug)]
pub(crate) struct LearnerStats {
    /// The key of this learner in the metrics.
    metric_key: String,
    stats: Arc<ServerStats>,
    clock: ServerClock,
    traffic: Mutex<LearnerTraffic>,
}

/// The state of one link at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LearnerTraffic {
    pub(crate) peer: SocketAddr,
    /// The time at which the learner connected, in ms since the Unix epoch.
    pub(crate) established_ms: i64,
    pub(crate) packets_received: u64,
    /// Received packets that are requests of clients.
    pub(crate) requests: u64,
    /// Packets that are written to the socket.
    pub(crate) sent: PacketCounts,
    /// Packets that the task of the link writes now.
    being_written: PacketCounts,
    /// Packets that wait for the task of the link.
    waiting: PacketCounts,
}

impl LearnerTraffic {
    /// The packets that are not completely written yet.
    pub(crate) fn queued_packets(&self) -> PacketCounts {
        let mut queued = self.being_written;
        queued += self.waiting;
        queued
    }
}

/// A series of packets for a learner.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PacketCounts {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    /// The last zxid above zero in a packet.
    pub(crate) last_zxid: Option<Zxid>,
    /// The time at which the loop posted the first packet, in ms since the server's start.
    posted_ms: Option<u64>,
}

impl PacketCounts {
    /// Counts encoded packets of a leader. These packets have no identities.
    fn add(&mut self, packets: &Bytes) -> Result<(), DecodeError> {
        self.bytes += packets.len() as u64;
        let mut reader = Reader::new(packets);
        while reader.remaining() > 0 {
            let (_kind, zxid) = (reader.i32()?, Zxid(reader.i64()?));
            let (_data, _identities) = (reader.slice()?, reader.i32()?);
            self.count += 1;
            if zxid > Zxid::ZERO {
                self.last_zxid = Some(zxid);
            }
        }
        Ok(())
    }
}

impl AddAssign for PacketCounts {
    fn add_assign(&mut self, later: Self) {
        self.count += later.count;
        self.bytes += later.bytes;
        self.last_zxid = later.last_zxid.or(self.last_zxid);
        self.posted_ms = self.posted_ms.or(later.posted_ms);
    }
}

impl LearnerStats {
    /// Begins to count the packets of a link. `member` is `None` if the learner is not a member of
    /// the ensemble. All such learners share one key, because anybody can claim any id.
    pub(crate) fn register(
        stats: &Arc<ServerStats>,
        clock: ServerClock,
        link: QuorumLink,
        peer: SocketAddr,
        member: Option<ServerId>,
    ) -> Arc<Self> {
        let learner = Arc::new(Self {
            metric_key: member.map_or_else(|| OVERFLOW_KEY.to_owned(), |id| id.0.to_string()),
            stats: Arc::clone(stats),
            clock,
            traffic: Mutex::new(LearnerTraffic {
                peer,
                established_ms: wall_ms(),
                packets_received: 0,
                requests: 0,
                sent: PacketCounts::default(),
                being_written: PacketCounts::default(),
                waiting: PacketCounts::default(),
            }),
        });
        let mut links = stats.quorum.learner_links.lock();
        links.retain(|_, learner| learner.strong_count() > 0);
        links.insert(link, Arc::downgrade(&learner));
        learner
    }

    /// Counts packets from the learner.
    pub(crate) fn on_received(&self, packets: &[FromLearner]) {
        let is_request = |packet: &&_| matches!(packet, FromLearner::Request { .. });
        let requests = packets.iter().filter(is_request).count();
        let mut traffic = self.lock();
        traffic.packets_received += packets.len() as u64;
        traffic.requests += requests as u64;
    }

    /// Records the age of a transaction that the learner has acknowledged.
    pub(crate) fn on_acked(&self, age_ms: u64) {
        self.stats
            .quorum
            .ack_latency
            .add_many(&self.metric_key, age_ms, 1);
    }

    /// Counts packets that the loop adds to the queue.
    pub(crate) fn on_packets_queued<'a>(&self, encoded: impl Iterator<Item = &'a Bytes>) {
        let mut waiting = PacketCounts {
            posted_ms: Some(to_millis(self.clock.elapsed())),
            ..PacketCounts::default()
        };
        for packets in encoded {
            // The core has encoded the packets, so an error could only make the count too low.
            _ = waiting.add(packets);
        }
        let queued = {
            let mut traffic = self.lock();
            traffic.waiting += waiting;
            traffic.queued_packets().count
        };
        self.stats
            .quorum
            .learner_queue_size
            .add_many(&self.metric_key, queued, 1);
    }

    /// Records that the task of the link has taken all posted packets.
    pub(crate) fn on_write_started(&self) {
        let mut traffic = self.lock();
        let waiting = std::mem::take(&mut traffic.waiting);
        traffic.being_written += waiting;
    }

    /// Records that all taken packets are written.
    pub(crate) fn on_written(&self) {
        let written = {
            let mut traffic = self.lock();
            let written = std::mem::take(&mut traffic.being_written);
            traffic.sent += written;
            written
        };
        if let Some(posted_ms) = written.posted_ms {
            let queued_ms = to_millis(self.clock.elapsed()).saturating_sub(posted_ms);
            self.stats
                .quorum
                .learner_queue_time
                .add_many(&self.metric_key, queued_ms, 1);
        }
    }

    fn lock(&self) -> MutexGuard<'_, LearnerTraffic> {
        lock(&self.traffic)
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::Record as _;
    use zk_proto::quorum::FromLeader;

    use super::*;

    #[test]
    fn packets_are_queued_until_they_are_written() {
        let (stats, link) = (Arc::new(ServerStats::default()), QuorumLink(1));
        let peer = ([127, 0, 0, 1], 5).into();
        let learner = LearnerStats::register(&stats, ServerClock::start(), link, peer, None);
        let inform = FromLeader::Inform {
            zxid: Zxid(7),
            record: Bytes::from_static(b"record"),
        };
        let two = Bytes::from([inform.to_bytes(), FromLeader::Sync.to_bytes()].concat());
        let traffic = || stats.quorum.learner_links.traffic(link);
        let counts = || {
            traffic().map(|traffic| {
                (
                    traffic.queued_packets().count,
                    traffic.sent.count,
                    traffic.sent.last_zxid,
                )
            })
        };
        learner.on_packets_queued([&two].into_iter());
        learner.on_write_started();
        learner.on_packets_queued([&two, &two].into_iter());
        assert_eq!(counts(), Some((6, 0, None)));
        learner.on_written();
        assert_eq!(counts(), Some((4, 2, Some(Zxid(7)))));
        assert_eq!(
            traffic().unwrap().queued_packets().bytes,
            2 * two.len() as u64
        );
        let sizes = stats.quorum.learner_queue_size.all();
        assert_eq!(sizes.get(OVERFLOW_KEY).unwrap().totals().max(), 6);
        drop(learner);
        assert_eq!(counts(), None);
    }
}
