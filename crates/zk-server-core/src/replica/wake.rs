//! Passes the connections that have work to the scheduler.

use super::Replica;
use super::connections::ClientConnection;
use crate::ConnId;
use crate::scheduler::Scheduler;
use crate::session::ConnSlot;

impl Replica {
    /// Wakes the connections whose wake-up time has passed.
    pub(crate) fn wake_due_connections(&mut self) {
        while let Some(conn) = self.scheduler.take_due_connection() {
            self.wake_by_id(conn, 0);
        }
        if self.scheduler.remove_finished_writes() {
            self.wake_txn_waiters();
        }
    }

    pub(crate) fn wake_txn_waiters(&mut self) {
        for (conn, position) in self.scheduler.take_txn_waiters() {
            self.wake_by_id(conn, position);
        }
    }

    /// Takes the connection whose slice is next.
    pub(crate) fn next_connection(&mut self) -> Option<ConnSlot> {
        self.scheduler.next_connection(|id, slot| {
            let conn = self.conns.try_get_mut(slot).filter(|conn| conn.id == id)?;
            Some(conn.share.dequeue())
        })
    }

    pub(crate) fn wake(&mut self, slot: ConnSlot) {
        self.conns.get_mut(slot).wake(&mut self.scheduler, slot, 0);
    }

    fn wake_by_id(&mut self, conn: ConnId, delay: usize) {
        if let Some(slot) = self.conns.slot_of(conn) {
            let conn = self.conns.get_mut(slot);
            conn.wake(&mut self.scheduler, slot, delay);
        }
    }
}

impl ClientConnection {
    /// Competes for a slice. `delay` puts this connection behind those that wake later.
    #[inline(always)] // A call for each watcher costs an event 1 % more instructions.
    pub(super) fn wake(&mut self, scheduler: &mut Scheduler, slot: ConnSlot, delay: usize) {
        if !self.queue.awaits_written && self.queue.has_work() {
            scheduler.enqueue(&mut self.share, self.id, slot, delay);
        }
    }

    /// Charges the client for work that it has caused.
    pub(crate) fn charge(&mut self, scheduler: &mut Scheduler, steps: usize) {
        scheduler.charge(&mut self.share, steps);
        self.queue.count_load(steps, scheduler.now());
    }
}
