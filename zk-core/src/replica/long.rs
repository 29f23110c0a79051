//! Requests that can take long: setWatches, and reads with long replies.
//!
//! The server handles such a request in portions. In between, it serves other clients and applies
//! transactions. Later replies for the same connection wait until the request is answered.
//!
//! A client must have the events of all transactions up to the zxid of a reply before that reply.
//! If its connection breaks, its next setWatches asks only for later events. So there are two kinds
//! of requests:
//!
//! | request | shows | events in between | zxid of the reply |
//! |---|---|---|---|
//! | list of children | the state at the first portion | follow the reply | of the first portion |
//! | setWatches | nothing | follow the reply | of the first portion |
//! | multiRead, getEphemerals | each znode when it is read | leave at once | of the last portion |
//!
//! A multiRead of usual size is done in one portion, so it sees a single state of the tree.

use alloc::boxed::Box;
use alloc::vec::Vec;

use zk_proto::{ErrorCode, Response, WatcherEvent, Xid, Zxid};

use super::Replica;
use super::watching::Restoring;
use crate::Effect;
use crate::connections::{AnswerZxid, Turn, Waiting};
use crate::long_read::{LongRead, steps_of};

/// Steps of one portion. A step finds one part of a path, or compares one entry of an ACL with the
/// identities of a client. It takes about 0.05 µs.
const STEPS: u64 = 4_000;

/// Steps of one portion of a multiRead. They are enough for a thousand paths of ten parts.
const MULTI_READ_STEPS: u64 = 16_000;

/// Steps for setting one watch and for freeing one of a closed connection. Together they take about
/// 1 µs, because the tables of watches are rarely in the processor's caches.
const STEPS_PER_WATCH: u64 = 20;

/// A partly served request.
#[derive(Debug)]
pub(crate) struct UnderWay {
    xid: Xid,
    work: Work,
    /// The last transaction before the first portion.
    began: Zxid,
    /// Events that occurred after the request. They have to follow its reply.
    events: Vec<(Zxid, WatcherEvent)>,
}

/// The remaining work of a request.
#[derive(Debug)]
pub(crate) enum Work {
    SetWatches(Restoring),
    Read(LongRead),
}

impl Work {
    /// Whether events wait for the reply. These requests set watches, and a client must receive the
    /// reply that confirms a watch before the event that ends it.
    const fn holds_events(&self) -> bool {
        match self {
            Self::SetWatches(_) => true,
            Self::Read(read) => read.is_list_of_children(),
        }
    }
}

impl Replica {
    /// Whether there are partly served requests, so that [`go_on`](Self::go_on) has work to do.
    pub(crate) fn has_unfinished(&self) -> bool {
        !self.unfinished.is_empty()
    }

    /// Serves the next portion of the request that has waited longest.
    pub(crate) fn go_on(&mut self) {
        let conn = self.unfinished.pop_front();
        // The connection may be closed by now.
        if let Some(slot) = conn.and_then(|conn| self.conns.slot_of(conn))
            && let Some(under_way) = self.conns.get_mut(slot).under_way.take()
        {
            self.serve_portion(slot, under_way);
            self.take_turns(slot);
        }
    }

    /// Begins to serve a request that may take long.
    pub(super) fn begin(&mut self, slot: u32, xid: Xid, work: Work) {
        let under_way = UnderWay {
            xid,
            work,
            began: self.tree.last_zxid(),
            events: Vec::new(),
        };
        self.serve_portion(slot, Box::new(under_way));
    }

    /// Does one portion of a request. After the last one, sends the reply and the events that
    /// waited for it.
    fn serve_portion(&mut self, slot: u32, mut under_way: Box<UnderWay>) {
        let result = self.portion(slot, &mut under_way.work);
        let conn = self.conns.get_mut(slot);
        let id = conn.id;
        let Some(result) = result else {
            conn.under_way = Some(under_way);
            self.unfinished.push_back(id);
            return;
        };
        let zxid = if under_way.work.holds_events() {
            under_way.began
        } else {
            self.tree.last_zxid()
        };
        self.reply(id, under_way.xid, zxid, result);
        for (zxid, event) in under_way.events {
            let conns = [id].into();
            self.effects.push(Effect::Notify { conns, zxid, event });
        }
    }

    /// Does one portion. Returns the result if it was the last one.
    fn portion(&mut self, slot: u32, work: &mut Work) -> Option<Result<Response, ErrorCode>> {
        let compared_before = self.policy.compared();
        let mut steps = 0;
        let steps_max = match work {
            Work::Read(read) if read.is_multi() => MULTI_READ_STEPS,
            Work::SetWatches(_) | Work::Read(_) => STEPS,
        };
        while steps + self.policy.compared() - compared_before < steps_max {
            steps += match work {
                Work::SetWatches(restoring) => {
                    let Some((restored, path)) = restoring.next() else {
                        return Some(Ok(Response::Empty));
                    };
                    self.restore(slot, &path, restored, restoring.since);
                    STEPS_PER_WATCH + steps_of(&path)
                }
                Work::Read(read) => match read.step(self.reader(slot)) {
                    Ok(Some(steps)) => steps,
                    Ok(None) => return Some(Ok(read.take_response())),
                    Err(limit) => return Some(Err(self.over(slot, limit))),
                },
            };
        }
        None
    }

    /// Sends an event. On a connection with a partly served request, it may wait for the reply.
    pub(super) fn notify(&mut self, slots: &[u32], zxid: Zxid, event: WatcherEvent) {
        let mut conns = Vec::with_capacity(slots.len());
        for &slot in slots {
            let conn = self.conns.get_mut(slot);
            match &mut conn.under_way {
                Some(under_way) if under_way.work.holds_events() => {
                    under_way.events.push((zxid, event.clone()));
                }
                Some(_) | None => conns.push(conn.id),
            }
        }
        if !conns.is_empty() {
            self.effects.push(Effect::Notify { conns, zxid, event });
        }
    }

    /// Answers the write or sync that was answered last. On a connection with a partly served
    /// request the answer has to wait, but in front of all later requests.
    pub(super) fn reply_in_turn(
        &mut self,
        slot: u32,
        xid: Xid,
        zxid: Zxid,
        result: Result<Response, ErrorCode>,
    ) {
        let conn = self.conns.get_mut(slot);
        if conn.under_way.is_none() {
            let id = conn.id;
            return self.reply(id, xid, zxid, result);
        }
        let session = conn
            .attached
            .expect("a connection with answers has a session");
        let turn = self.sessions.get(session).answered();
        let place = conn.waiting.partition_point(|other| other.turn < turn);
        let what = Turn::Answer {
            // An earlier answer may already have shown a newer transaction to the client.
            zxid: AnswerZxid::Newest,
            result,
            close: None,
        };
        conn.waiting.insert(place, Waiting { turn, xid, what });
    }

    /// Answers all waiting requests of a connection whose session has ended. Those without a result
    /// fail with SESSIONEXPIRED.
    pub(super) fn give_up_unfinished(&mut self, slot: u32) {
        let conn = self.conns.get_mut(slot);
        let Some(under_way) = conn.under_way.take() else {
            return;
        };
        let (id, waiting) = (conn.id, core::mem::take(&mut conn.waiting));
        let zxid = self.tree.last_zxid();
        let over = || Err(ErrorCode::SESSION_EXPIRED);
        self.reply(id, under_way.xid, zxid, over());
        for Waiting { xid, what, .. } in waiting {
            let result = match what {
                Turn::Answer { result, .. } => result,
                Turn::Serve(_) | Turn::End => over(),
            };
            self.reply(id, xid, zxid, result);
        }
    }
}
