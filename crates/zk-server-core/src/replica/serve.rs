//! Serves the work of a connection that has already begun: a paused request, events, and reads
//! behind the session's writes.
//!
//! A list, a page, a multiRead and a setWatches can take long, so they pause when the connection's
//! slice ends. The reply has the zxid at which the request began, and later events follow the
//! reply. With a later zxid, a client that loses its connection after the reply would never receive
//! them.
//!
//! A read must not see a later write of its own session, but a write may pass a few reads on its
//! way to the disk. The core then serves these reads ahead of schedule, before it applies the
//! write. Their replies wait behind the connection's events.

use alloc::boxed::Box;

use zk_proto::{ErrorCode, ReplyHeader, Response, SessionId, Xid, Zxid};

use super::Replica;
use super::long_read::LongRead;
use super::page::PageRead;
use super::queue::{DeferredRequest, RequestAction};
use super::watch_requests::ResentWatches;
use crate::scheduler::{FORCED_STEPS_MAX, WaitReason};
use crate::session::ConnSlot;
use crate::util::retained_bytes::RetainedBytes;
use crate::{CloseReason, Effect};

/// A partly served request.
#[derive(Debug)]
pub(crate) struct PausedRequest {
    xid: Xid,
    /// The last transaction before the request began.
    zxid: Zxid,
    work: RemainingWork,
    /// The size of the reply so far.
    pub(super) bytes: RetainedBytes,
}

/// The remaining work of a request.
#[derive(Debug)]
pub(super) enum RemainingWork {
    SetWatches(ResentWatches),
    Read(LongRead),
    Page(Box<PageRead>),
}

impl PausedRequest {
    const fn is_set_watches(&self) -> bool {
        matches!(self.work, RemainingWork::SetWatches(_))
    }
}

impl Replica {
    /// Does the next piece of the connection's work, except for requests that have not begun.
    /// Returns `false` if there is none.
    ///
    /// # Errors
    /// [`WaitReason::Txns`] if the work needs the rest of a partly applied transaction.
    pub(crate) fn resume_begun_work(&mut self, slot: ConnSlot) -> Result<bool, WaitReason> {
        let queue = &self.conns.get(slot).queue;
        if let Some(paused) = &queue.paused_request {
            if paused.is_set_watches() && self.is_applying_long_txn() {
                return Err(WaitReason::Txns);
            }
            let paused = self.conns.get_mut(slot).queue.paused_request.take();
            let PausedRequest {
                xid, zxid, work, ..
            } = *paused.expect("it was there a moment ago");
            self.serve_chunk(slot, xid, zxid, work);
        } else if let Some(output) = queue.outputs.peek() {
            if self.is_applying_long_txn() && output.zxid() > self.visible_zxid() {
                return Err(WaitReason::Txns);
            }
            self.send_next_output(slot);
        } else if let Some(due) = self.due_request(slot) {
            if matches!(&due.action, RequestAction::Serve(request) if !self.can_serve(request)) {
                return Err(WaitReason::Txns);
            }
            self.serve_due_request(slot);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// The connection's next request, if it has waited for writes that are answered now.
    fn due_request(&self, slot: ConnSlot) -> Option<&DeferredRequest> {
        let conn = self.conns.get(slot);
        let next = conn.queue.behind_writes.front()?;
        let answered = self.sessions.get(conn.session_slot?).answered_count();
        (next.after_answers <= answered).then_some(next)
    }

    fn serve_due_request(&mut self, slot: ConnSlot) {
        let due = self.conns.get_mut(slot).queue.behind_writes.pop_front();
        let due = due.expect("the caller has seen a request");
        self.run_action(slot, due.xid, due.action);
    }

    /// Serves all reads in front of the session's next write or sync, ahead of schedule. Closes the
    /// connection if that takes too long.
    pub(super) fn finish_reads(&mut self, session: SessionId) {
        let session = self.sessions.slot_of(session);
        let session = session.map(|session| self.sessions.get(session));
        let writer = session.filter(|session| session.has_unanswered());
        let Some(slot) = writer.and_then(|session| session.conn) else {
            return;
        };
        while let Some(conn) = self.conns.try_get(slot)
            && (conn.queue.paused_request.is_some() || self.due_request(slot).is_some())
        {
            if conn.queue.forced_steps > FORCED_STEPS_MAX {
                let (conn, reason) = (conn.id, CloseReason::ReadsDelayWrite);
                self.effects.push(Effect::Close { conn, reason });
                return self.remove_connection(slot);
            }
            let start = self.steps_done();
            if conn.queue.paused_request.is_some() {
                self.resume_begun_work(slot)
                    .expect("no transaction is partly applied");
            } else {
                self.serve_due_request(slot);
            }
            let steps = self.steps_done() - start;
            if let Some(conn) = self.conns.try_get_mut(slot) {
                conn.queue.forced_steps += steps;
                conn.charge(&mut self.scheduler, steps);
            }
        }
    }

    /// Sends the waiting events and answers of a connection that closes, as far as the turn can
    /// afford that.
    pub(super) fn flush_outputs(&mut self, slot: ConnSlot) {
        let end = self.scheduler.txn_steps_end() + FORCED_STEPS_MAX;
        while let queue = &self.conns.get(slot).queue
            && queue.paused_request.is_none()
            && queue
                .outputs
                .peek()
                .is_some_and(|output| output.zxid() <= self.visible_zxid())
            && self.steps_done() < end
        {
            self.send_next_output(slot);
        }
    }

    /// Does one chunk of a request that began at `zxid`. Sends the reply after the last one.
    pub(super) fn serve_chunk(
        &mut self,
        slot: ConnSlot,
        xid: Xid,
        zxid: Zxid,
        mut work: RemainingWork,
    ) {
        let end = self.steps_done() + self.scheduler.chunk_steps();
        while self.steps_done() < end {
            let result = match &mut work {
                RemainingWork::SetWatches(watches) => {
                    (!self.register_next_watch(slot, watches)).then_some(Ok(Response::Empty))
                }
                RemainingWork::Read(read) => {
                    let (steps, result) = read.read_next(self.tree_reader(slot));
                    self.steps += steps;
                    result.unwrap_or_else(|limit| Some(Err(self.reject_over_limit(slot, limit))))
                }
                RemainingWork::Page(read) => {
                    let (steps, page) = read.read_next(self.tree_reader(slot));
                    self.steps += steps;
                    page.map(|page| Ok(Response::Page(Box::new(page))))
                }
            };
            if let Some(result) = result {
                let (header, response) = split_result(xid, zxid, result);
                return match self.conns.get(slot).queue.outputs.peek() {
                    Some(event) if event.zxid() > zxid => self.send_reply(slot, header, response),
                    _ => self.send_answer(slot, header, response),
                };
            }
        }
        let bytes = match &mut work {
            RemainingWork::SetWatches(_) => 0,
            RemainingWork::Read(read) => read.pause(&self.tree),
            RemainingWork::Page(read) => read.pause(&self.tree),
        };
        let bytes = self.retained_bytes.track(bytes);
        self.conns.get_mut(slot).queue.paused_request = Some(Box::new(PausedRequest {
            xid,
            zxid,
            work,
            bytes,
        }));
    }

    /// Answers a request after the events so far.
    pub(super) fn reply(
        &mut self,
        slot: ConnSlot,
        xid: Xid,
        zxid: Zxid,
        result: Result<Response, ErrorCode>,
    ) {
        let (header, response) = split_result(xid, zxid, result);
        self.send_answer(slot, header, response);
    }

    pub(super) fn send_reply(&mut self, slot: ConnSlot, header: ReplyHeader, response: Response) {
        let (conn, bytes) = (self.conns.get(slot).id, response.size_bytes());
        self.effects.push(Effect::Reply {
            conn,
            header,
            response,
        });
        self.count_sent_bytes(slot, bytes);
    }

    pub(super) fn count_sent_bytes(&mut self, slot: ConnSlot, bytes: usize) {
        let conn = self.conns.get_mut(slot);
        let queue = &mut conn.queue;
        queue.uncharged_bytes += bytes;
        queue.unwritten_bytes += bytes;
        if queue.unwritten_bytes >= self.scheduler.unwritten_bytes_max() && !queue.awaits_written {
            (queue.unwritten_bytes, queue.awaits_written) = (0, true);
            self.effects.push(Effect::AwaitWritten(conn.id));
        }
    }
}

fn split_result(
    xid: Xid,
    zxid: Zxid,
    result: Result<Response, ErrorCode>,
) -> (ReplyHeader, Response) {
    let (err, response) = match result {
        Ok(response) => (ErrorCode::OK, response),
        Err(code) => (code, Response::Empty),
    };
    (ReplyHeader { xid, zxid, err }, response)
}
