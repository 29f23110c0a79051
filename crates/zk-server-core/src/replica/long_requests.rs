//! Requests that can take long: setWatches, and reads with long replies.
//!
//! The server handles such a request in chunks. In between, it serves other clients and applies
//! transactions. Later replies for the same connection wait until the request is answered.
//!
//! A client must have the events of all transactions up to the zxid of a reply before that reply.
//! If its connection breaks, its next setWatches asks only for later events. So there are two kinds
//! of requests:
//!
//! | request | shows | events in between | zxid of the reply |
//! |---|---|---|---|
//! | list of children | the state at the first chunk | follow the reply | of the first chunk |
//! | setWatches | nothing | follow the reply | of the first chunk |
//! | multiRead, getEphemerals | each znode when it is read | leave at once | of the last chunk |
//!
//! A multiRead of usual size is done in one chunk, so it sees a single state of the tree.
//!
//! A read must not see a later write of its own session. So the server finishes a partly served
//! request at once before it applies such a write. Other clients wait meanwhile. To make that rare
//! and short, reads that wait for earlier writes have a *weight*, and the driver delays the next
//! requests of a connection whose reads are heavy.

use alloc::boxed::Box;
use alloc::vec::Vec;

use zk_proto::{Request, Response, SessionId, WatcherEvent, Xid, Zxid};

use super::Replica;
use super::watch_requests::WatchesToRestore;
use crate::replica::reader::ReadAnswer;
use crate::scheduler::long_read::{LongRead, lookup_steps};
use crate::session::ConnSlot;
use crate::{CloseReason, ConnId, CoreConfig, Effect, Limit};

/// Steps of one chunk of a setWatches or a getEphemerals. A step finds one part of a path, or
/// compares one entry of an ACL with the identities of a client. It takes about 0.05 µs.
const CHUNK_STEPS: u64 = 4_000;

/// Steps of one chunk of a multiRead. They are enough for a thousand paths of ten parts.
const MULTI_READ_CHUNK_STEPS: u64 = 16_000;

/// Steps for setting one watch and for freeing one of a closed connection. Together they take about
/// 1 µs, because the tables of watches are rarely in the processor's caches.
const STEPS_PER_WATCH: u64 = 20;

/// The weight at which the waiting reads of a connection are heavy. One long read has this weight.
/// A short list has the weight 1, because it can grow before its turn.
const LONG_READ_WEIGHT: usize = 32;

/// Steps of reads that one input serves without a pause, about 20 ms. A client can let its reads
/// become long after the trial, for example with a setACL in front of them.
const UNPAUSED_STEPS_MAX: u64 = 400_000;

/// A partly served request.
#[derive(Debug)]
pub(crate) struct PausedRequest {
    xid: Xid,
    work: RemainingWork,
    /// The last transaction before the first chunk.
    start_zxid: Zxid,
    /// Events that occurred after the request. They have to follow its reply.
    deferred_events: Vec<(Zxid, WatcherEvent)>,
}

/// The remaining work of a request.
#[derive(Debug)]
pub(crate) enum RemainingWork {
    SetWatches(WatchesToRestore),
    Read(LongRead),
}

impl RemainingWork {
    fn chunk_steps(&self, config: &CoreConfig) -> u64 {
        match self {
            Self::Read(read) if read.is_list_of_children() => config.children_chunk_steps.max(1),
            Self::Read(read) if read.is_multi() => MULTI_READ_CHUNK_STEPS,
            Self::SetWatches(_) | Self::Read(_) => CHUNK_STEPS,
        }
    }

    /// Whether events wait for the reply. These requests set watches, and a client must receive the
    /// reply that confirms a watch before the event that ends it.
    const fn defers_events(&self) -> bool {
        match self {
            Self::SetWatches(_) => true,
            Self::Read(read) => read.is_list_of_children(),
        }
    }
}

impl Replica {
    /// Whether there are partly served requests, so that
    /// [`resume_next_request`](Self::resume_next_request) has work to do.
    pub(crate) fn has_paused_requests(&self) -> bool {
        !self.paused.conns.is_empty()
    }

    pub(crate) fn has_heavy_reads(&self, conn: ConnId) -> bool {
        let slot = self.conns.slot_of(conn);
        slot.is_some_and(|slot| self.conns.get(slot).queue_weight >= LONG_READ_WEIGHT)
    }

    /// Serves the next chunk of the request that has waited longest.
    pub(crate) fn resume_next_request(&mut self) {
        let conn = self.paused.conns.pop_front();
        // The connection may be closed by now.
        if let Some(slot) = conn.and_then(|conn| self.conns.slot_of(conn))
            && let Some(paused_request) = self.conns.get_mut(slot).paused_request.take()
        {
            self.serve_chunk(slot, paused_request);
            self.run_queued_actions(slot);
        }
    }

    /// Begins to serve a request that may take long.
    pub(super) fn begin_long_request(&mut self, slot: ConnSlot, xid: Xid, work: RemainingWork) {
        let paused_request = PausedRequest {
            xid,
            work,
            start_zxid: self.tree.last_zxid(),
            deferred_events: Vec::new(),
        };
        self.serve_chunk(slot, Box::new(paused_request));
    }

    /// Serves all reads in front of the session's next write or sync, without a pause. Closes the
    /// connection if that takes too long.
    pub(super) fn finish_reads(&mut self, session: SessionId) {
        if !self.has_paused_requests() {
            return;
        }
        let session = self.sessions.slot_of(session);
        let session = session.map(|session| self.sessions.get(session));
        let writer =
            session.filter(|session| session.submitted_count() != session.answered_count());
        let is_reading = |slot: &ConnSlot| self.conns.get(*slot).paused_request.is_some();
        let Some(slot) = writer.and_then(|session| session.conn).filter(is_reading) else {
            return;
        };
        let id = self.conns.get(slot).id;
        while self.conns.try_get(slot).is_some()
            && let Some(paused_request) = self.conns.get_mut(slot).paused_request.take()
        {
            self.input_cost.read_steps += paused_request.work.chunk_steps(&self.config);
            if self.input_cost.read_steps > UNPAUSED_STEPS_MAX {
                self.close_connection(slot, CloseReason::ReadsDelayWrite);
                break;
            }
            self.serve_chunk(slot, paused_request);
            self.run_queued_actions(slot);
        }
        self.paused.conns.retain(|conn| *conn != id);
    }

    /// The weight of a request that has to wait. The server tries one chunk of a read to find it.
    pub(super) fn estimate_read_weight(&mut self, slot: ConnSlot, request: &Request) -> usize {
        let read = match request {
            Request::SetWatches(_) => return LONG_READ_WEIGHT,
            Request::MultiRead(ops) => {
                LongRead::for_multi_read(ops.clone(), self.config.limits.multi_read_bytes_max)
            }
            Request::GetChildren { .. }
            | Request::GetChildren2 { .. }
            | Request::GetEphemerals { .. } => match self.tree_reader(slot).read(request) {
                Ok(ReadAnswer::Chunked(read)) => read,
                Ok(ReadAnswer::Complete(_)) | Err(_) => return 1,
            },
            _ => return 0,
        };
        let is_short = self
            .run_chunk(slot, &mut RemainingWork::Read(read))
            .is_some();
        if is_short { 1 } else { LONG_READ_WEIGHT }
    }

    /// Does one chunk of a request. After the last one, sends the reply and the events that
    /// waited for it.
    fn serve_chunk(&mut self, slot: ConnSlot, mut paused_request: Box<PausedRequest>) {
        let result = self.run_chunk(slot, &mut paused_request.work);
        let conn = self.conns.get_mut(slot);
        let id = conn.id;
        let Some(result) = result else {
            conn.paused_request = Some(paused_request);
            self.paused.conns.push_back(id);
            return;
        };
        let result = result.map_err(|limit| self.reject_over_limit(slot, limit));
        let zxid = if paused_request.work.defers_events() {
            paused_request.start_zxid
        } else {
            self.tree.last_zxid()
        };
        self.reply(id, paused_request.xid, zxid, result);
        for (zxid, event) in paused_request.deferred_events {
            let conns = [id].into();
            self.effects.push(Effect::Notify { conns, zxid, event });
        }
    }

    /// Does one chunk. Returns the result if it was the last one.
    fn run_chunk(
        &mut self,
        slot: ConnSlot,
        work: &mut RemainingWork,
    ) -> Option<Result<Response, Limit>> {
        let compared_before = self.policy.acl_entries_compared();
        let mut steps = 0;
        let steps_max = work.chunk_steps(&self.config);
        while steps + self.policy.acl_entries_compared() - compared_before < steps_max {
            steps += match work {
                RemainingWork::SetWatches(restoring) => {
                    let Some((watch_kind, path)) = restoring.next() else {
                        return Some(Ok(Response::Empty));
                    };
                    self.restore_watch(slot, &path, watch_kind, restoring.relative_zxid);
                    STEPS_PER_WATCH + lookup_steps(&path)
                }
                RemainingWork::Read(read) => match read.read_next(self.tree_reader(slot)) {
                    Ok(Some(steps)) => steps,
                    Ok(None) => return Some(Ok(read.take_response())),
                    Err(limit) => return Some(Err(limit)),
                },
            };
        }
        None
    }

    /// Sends an event. On a connection with a partly served request, it may wait for the reply.
    pub(super) fn send_event(&mut self, slots: &[ConnSlot], zxid: Zxid, event: WatcherEvent) {
        let mut conns = Vec::with_capacity(slots.len());
        for &slot in slots {
            let conn = self.conns.get_mut(slot);
            match &mut conn.paused_request {
                Some(paused_request) if paused_request.work.defers_events() => {
                    paused_request.deferred_events.push((zxid, event.clone()));
                }
                Some(_) | None => conns.push(conn.id),
            }
        }
        if !conns.is_empty() {
            self.effects.push(Effect::Notify { conns, zxid, event });
        }
    }
}
