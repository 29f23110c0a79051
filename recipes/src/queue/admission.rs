//! The local puts that wait for room in a queue with a limit.
//!
//! One of them counts the items, and admits as many as fit. The next count begins when all of these
//! have committed, so no two local puts use the same room.
//!
//! Other producers can count the same room. So only the put that has counted commits without a
//! condition, and a producer exceeds the limit by at most that call. The transaction of each
//! further put makes the server check that the room is still free. If that fails, or the server
//! cannot check it, the put waits again, for a count of its own.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{OwnedMutexGuard, oneshot};

/// The right to count the items and to use their room. The puts of one batch share it.
pub(super) type RoomLock = OwnedMutexGuard<()>;

/// The result of counting the items.
#[derive(Debug, Clone, Copy)]
pub(super) struct RoomCount {
    /// How many more items fit.
    pub(super) free_items: usize,
    /// All children of the directory of the items, and of that of the delayed jobs.
    pub(super) ready_children: usize,
    pub(super) delayed_children: usize,
}

/// A put must keep this value until it has committed.
#[derive(Debug)]
pub(super) struct Admission {
    _lock: Arc<RoomLock>,
    /// The count of another put, which the server must confirm.
    pub(super) shared_count: Option<RoomCount>,
}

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
    may_share_count: bool,
    admission: oneshot::Sender<Admission>,
}

/// The position of a put among the waiting ones. Dropping it withdraws the put.
pub(super) struct PutTicket<'a> {
    puts: &'a WaitingPuts,
    pub(super) number: u64,
}

impl WaitingPuts {
    /// Adds a put of this many items.
    pub(super) fn enqueue(
        &self,
        items: usize,
        may_share_count: bool,
    ) -> (PutTicket<'_>, oneshot::Receiver<Admission>) {
        let (admission, admitted) = oneshot::channel();
        let mut line = self.line();
        let number = line.next_ticket;
        line.next_ticket += 1;
        let put = WaitingPut {
            items,
            may_share_count,
            admission,
        };
        line.by_ticket.insert(number, put);
        (PutTicket { puts: self, number }, admitted)
    }

    pub(super) fn is_waiting(&self, ticket: u64) -> bool {
        self.line().by_ticket.contains_key(&ticket)
    }

    /// Admits the put with this ticket, and then the oldest ones, until one does not fit or needs a
    /// count of its own.
    pub(super) fn admit(&self, counting_ticket: u64, count: RoomCount, lock: RoomLock) {
        let lock = Arc::new(lock);
        let waiting = &mut self.line().by_ticket;
        let mut free_items = count.free_items;
        let mut next = Some(counting_ticket);
        while let Some(ticket) = next
            && let Some(put) = waiting.get(&ticket)
            && put.items <= free_items
            && (put.may_share_count || ticket == counting_ticket)
            && let Some(put) = waiting.remove(&ticket)
        {
            let admission = Admission {
                _lock: Arc::clone(&lock),
                shared_count: (ticket != counting_ticket).then_some(count),
            };
            // A put that was cancelled needs no room.
            if put.admission.send(admission).is_ok() {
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
