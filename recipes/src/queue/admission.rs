//! The local puts that wait for room in a queue with a limit.
//!
//! One of them counts the items, and admits as many as fit. The next count begins when all of these
//! have committed, so no two local puts use the same room.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{OwnedMutexGuard, oneshot};

/// The right to count the items and to use their room. The puts of one batch share it.
pub(super) type RoomLock = OwnedMutexGuard<()>;

#[derive(Debug, Default)]
pub(super) struct WaitingPuts {
    pub(super) room: Arc<tokio::sync::Mutex<()>>,
    line: Mutex<PutLine>,
}

#[derive(Debug, Default)]
struct PutLine {
    by_ticket: BTreeMap<u64, WaitingPut>,
    next_ticket: u64,
}

#[derive(Debug)]
struct WaitingPut {
    items: usize,
    admission: oneshot::Sender<Arc<RoomLock>>,
}

/// The position of a put among the waiting ones. Dropping it withdraws the put.
pub(super) struct PutTicket<'a> {
    puts: &'a WaitingPuts,
    pub(super) number: u64,
}

impl WaitingPuts {
    /// Adds a put of this many items. It must keep the lock that it receives until it has
    /// committed.
    pub(super) fn enqueue(
        &self,
        items: usize,
    ) -> (PutTicket<'_>, oneshot::Receiver<Arc<RoomLock>>) {
        let (admission, admitted) = oneshot::channel();
        let mut line = self.line();
        let number = line.next_ticket;
        line.next_ticket += 1;
        line.by_ticket
            .insert(number, WaitingPut { items, admission });
        (PutTicket { puts: self, number }, admitted)
    }

    pub(super) fn is_waiting(&self, ticket: u64) -> bool {
        self.line().by_ticket.contains_key(&ticket)
    }

    /// Admits the put with this ticket, and then the oldest ones, until one does not fit into the
    /// room for `free_items`.
    pub(super) fn admit(&self, ticket: u64, mut free_items: usize, lock: RoomLock) {
        let lock = Arc::new(lock);
        let waiting = &mut self.line().by_ticket;
        let mut next = Some(ticket);
        while let Some(ticket) = next
            && waiting
                .get(&ticket)
                .is_some_and(|put| put.items <= free_items)
            && let Some(put) = waiting.remove(&ticket)
        {
            // A put that was cancelled needs no room.
            if put.admission.send(Arc::clone(&lock)).is_ok() {
                free_items -= put.items;
            }
            next = waiting.keys().next().copied();
        }
    }

    fn line(&self) -> MutexGuard<'_, PutLine> {
        self.line.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PutTicket<'_> {
    /// Returns `false` if the put was admitted first.
    pub(super) fn withdraw(&self) -> bool {
        self.puts.line().by_ticket.remove(&self.number).is_some()
    }
}

impl Drop for PutTicket<'_> {
    fn drop(&mut self) {
        self.withdraw();
    }
}
