//! Limits the long writes that the core works on at the same time.
//!
//! All writes have one order. A short write therefore waits for every long write that the core has
//! received before it. So the loop holds long writes back until the earlier ones are answered, and
//! short writes of other clients pass them.

use std::time::Duration;

use zk_core::ConnId;
use zk_proto::Xid;

/// The loop passes another long write to the core only while the unanswered ones have fewer steps.
const STEPS_MAX: usize = 512;
/// A write counts for at most this time for each step, which is several times the core's work on
/// it. After that time the write waits for a disk, and further writes can share the next sync.
const COUNTS_PER_STEP: Duration = Duration::from_micros(8);
/// No write counts for longer. A client that disconnects gets no reply, so only the time ends its
/// write here. Without this limit, one request could hold back all long writes for seconds.
const COUNTS_MAX: Duration = Duration::from_millis(100);

/// The long writes of this server's clients that the core has received and not answered. There are
/// only a few, because each has many steps.
#[derive(Debug, Default)]
pub(super) struct LongWrites(Vec<LongWrite>);

#[derive(Debug)]
struct LongWrite {
    conn: ConnId,
    xid: Xid,
    steps: usize,
    counts_until: Duration,
}

impl LongWrites {
    /// Whether the core may receive another long write.
    pub(super) fn has_room(&self) -> bool {
        self.0.iter().map(|write| write.steps).sum::<usize>() < STEPS_MAX
    }

    pub(super) fn add(&mut self, now: Duration, conn: ConnId, xid: Xid, steps: usize) {
        let counts_for = COUNTS_PER_STEP * u32::try_from(steps).unwrap_or(u32::MAX);
        self.0.push(LongWrite {
            conn,
            xid,
            steps,
            counts_until: now + counts_for.min(COUNTS_MAX),
        });
    }

    /// A reply ends only the oldest write with its xid, because a client can repeat an xid.
    pub(super) fn on_reply(&mut self, conn: ConnId, xid: Xid) {
        let is_answered = |write: &LongWrite| (write.conn, write.xid) == (conn, xid);
        if let Some(place) = self.0.iter().position(is_answered) {
            self.0.remove(place);
        }
    }

    /// When the next write stops counting, even without a reply.
    pub(super) fn next_deadline(&self) -> Option<Duration> {
        self.0.iter().map(|write| write.counts_until).min()
    }

    pub(super) fn on_time(&mut self, now: Duration) {
        self.0.retain(|write| now < write.counts_until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_ends_only_one_of_the_writes_with_the_same_xid() {
        let mut writes = LongWrites::default();
        for steps in [1, STEPS_MAX] {
            writes.add(Duration::ZERO, ConnId(1), Xid(1), steps);
        }
        writes.on_reply(ConnId(1), Xid(1));
        assert!(!writes.has_room());
        writes.on_reply(ConnId(1), Xid(1));
        assert!(writes.has_room());
    }

    #[test]
    fn a_huge_write_without_a_reply_holds_others_back_only_briefly() {
        let mut writes = LongWrites::default();
        writes.add(Duration::ZERO, ConnId(1), Xid(1), 1_000_000);
        assert!(!writes.has_room());
        writes.on_time(COUNTS_MAX);
        assert!(writes.has_room());
    }
}
