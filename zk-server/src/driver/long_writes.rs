//! Limits the long writes that the core works on at the same time.
//!
//! All writes have one order. A short write therefore waits for every long write that the core has
//! received before it. So the loop holds long writes back until the earlier ones are answered, and
//! short writes of other clients pass them.

use zk_core::ConnId;
use zk_proto::Xid;

/// The loop passes another long write to the core only while the unanswered ones have fewer steps.
/// They take about a millisecond.
const STEPS_MAX: usize = 512;

/// The long writes of this server's clients that the core has received and not answered. There are
/// only a few, because each has many steps.
#[derive(Debug, Default)]
pub(super) struct LongWrites(Vec<LongWrite>);

#[derive(Debug)]
struct LongWrite {
    conn: ConnId,
    xid: Xid,
    steps: usize,
}

impl LongWrites {
    /// Whether the core may receive another long write.
    pub(super) fn has_room(&self) -> bool {
        self.0.iter().map(|write| write.steps).sum::<usize>() < STEPS_MAX
    }

    pub(super) fn add(&mut self, conn: ConnId, xid: Xid, steps: usize) {
        self.0.push(LongWrite { conn, xid, steps });
    }

    pub(super) fn on_reply(&mut self, conn: ConnId, xid: Xid) {
        (self.0).retain(|write| (write.conn, write.xid) != (conn, xid));
    }

    /// Forgets the writes of a connection that gets no more replies.
    pub(super) fn on_closed(&mut self, conn: ConnId) {
        self.0.retain(|write| write.conn != conn);
    }
}
