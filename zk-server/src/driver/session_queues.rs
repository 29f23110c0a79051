//! Measures how requests wait in the core behind the writes of their session (`CommitProcessor`,
//! 3.9.5).
//!
//! The core answers the requests of a connection in order, so each reply belongs to the oldest
//! unanswered request. All times are those of whole iterations. This module reads no clock.

use std::collections::VecDeque;
use std::mem::take;

use zk_proto::{ReplyHeader, Response};
use zk_server_core::IncomingRequest;

use crate::stats::{Distribution, KeyedValueBatch, LatencyClass, NamespaceRead, ServerStats};

/// The unanswered requests of one connection.
#[derive(Default)]
pub(super) struct SessionQueue {
    requests: VecDeque<QueuedRequest>,
    /// The reads that this iteration has answered after a write. `None` before the first write.
    reads_after_write: Option<u32>,
    is_active: bool,
}

impl SessionQueue {
    /// Notes a request or a reply. Returns whether it is the first one in this iteration.
    pub(super) const fn activate(&mut self) -> bool {
        !std::mem::replace(&mut self.is_active, true)
    }
}

struct QueuedRequest {
    queued_at_ms: u64,
    latency_class: LatencyClass,
    read: Option<NamespaceRead>,
}

/// The stats of all connections in the current iteration.
#[derive(Default)]
pub(super) struct SessionQueues {
    /// The beginning of the iteration, in ms since the server's start.
    pub(super) now_ms: u64,
    /// The connections with unanswered requests.
    sessions_waiting: u64,
    sessions_drained: u64,
    reads_after_writes: u64,
    read_times: EqualValueBatch,
    write_times: EqualValueBatch,
    read_bytes: KeyedValueBatch,
}

impl SessionQueues {
    /// Adds requests that the core receives now.
    pub(super) fn on_requests(&mut self, queue: &mut SessionQueue, requests: &[IncomingRequest]) {
        self.sessions_waiting += u64::from(queue.requests.is_empty() && !requests.is_empty());
        queue
            .requests
            .extend(requests.iter().map(|incoming| QueuedRequest {
                queued_at_ms: self.now_ms,
                latency_class: LatencyClass::of(incoming.header.op),
                read: incoming.request.as_ref().ok().and_then(NamespaceRead::of),
            }));
    }

    /// Removes the request that the core has answered, and returns its kind.
    pub(super) fn on_reply(
        &mut self,
        queue: &mut SessionQueue,
        header: &ReplyHeader,
        response: &Response,
        stats: &ServerStats,
    ) -> LatencyClass {
        let Some(request) = queue.requests.pop_front() else {
            return LatencyClass::Untimed;
        };
        self.sessions_waiting -= u64::from(queue.requests.is_empty());
        let waited_ms = self.now_ms.saturating_sub(request.queued_at_ms);
        match request.latency_class {
            LatencyClass::Read => {
                self.read_times
                    .add(&stats.session_queues.read_time, waited_ms);
                if let Some(reads) = &mut queue.reads_after_write {
                    *reads += 1;
                }
            }
            LatencyClass::Update => {
                self.write_times
                    .add(&stats.session_queues.write_time, waited_ms);
                queue.reads_after_write.get_or_insert(0);
            }
            LatencyClass::Untimed => {}
        }
        if let Some(read) = request.read.filter(|_| header.err.is_ok()) {
            read.record_read_bytes(response, &mut self.read_bytes, &stats.read_per_namespace);
        }
        request.latency_class
    }

    /// Removes a connection that has ended.
    pub(super) fn on_closed(&mut self, queue: &SessionQueue) {
        self.sessions_waiting -= u64::from(!queue.requests.is_empty());
    }

    /// Records the stats of a connection that had requests or replies in this iteration.
    pub(super) fn record_connection_stats(
        &mut self,
        queue: &mut SessionQueue,
        stats: &ServerStats,
    ) {
        queue.is_active = false;
        if let Some(reads) = queue.reads_after_write.take() {
            stats
                .session_queues
                .reads_after_write_per_session
                .add(reads.into());
            self.sessions_drained += 1;
            self.reads_after_writes += u64::from(reads);
        }
        if queue.requests.is_empty() {
            // An idle session keeps no memory.
            queue.requests = VecDeque::new();
        } else {
            stats.session_queues.length.add(queue.requests.len() as u64);
        }
    }

    /// Records the stats of the iteration, after those of its connections.
    pub(super) fn record_iteration_stats(&mut self, stats: &ServerStats) {
        let queues = &stats.session_queues;
        self.read_times.finish(&queues.read_time);
        self.write_times.finish(&queues.write_time);
        self.read_bytes.finish(&stats.read_per_namespace);
        if self.sessions_drained > 0 {
            queues.sessions_waiting.add(self.sessions_waiting);
            queues
                .sessions_drained
                .add(take(&mut self.sessions_drained));
            queues
                .reads_after_write_per_iteration
                .add(take(&mut self.reads_after_writes));
        }
    }
}

/// Collects equal values, so that they update a [`Distribution`] only once.
#[derive(Default)]
struct EqualValueBatch {
    value: u64,
    count: u64,
}

impl EqualValueBatch {
    fn add(&mut self, to: &Distribution, value: u64) {
        if self.value != value {
            self.finish(to);
            self.value = value;
        }
        self.count += 1;
    }

    fn finish(&mut self, to: &Distribution) {
        if self.count > 0 {
            to.add_many(self.value, take(&mut self.count));
        }
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::{ErrorCode, Request, RequestHeader, Xid, Zxid};

    use super::*;

    fn incoming_request(request: Request) -> IncomingRequest {
        let (xid, op) = (Xid(1), request.op());
        IncomingRequest {
            prepared: None,
            header: RequestHeader { xid, op },
            request: Ok(request),
        }
    }

    #[test]
    fn reads_behind_a_write_wait_until_the_write_is_answered() {
        let (stats, mut queues) = (ServerStats::default(), SessionQueues::default());
        let (mut queue, mut other) = (SessionQueue::default(), SessionQueue::default());
        let write = || Request::Multi(Vec::new());
        let read = |path: &str| Request::Exists {
            path: path.to_owned(),
            watch: false,
        };
        queues.now_ms = 10;
        let requests = [write(), read("/a"), read("/missing")].map(incoming_request);
        queues.on_requests(&mut queue, &requests);
        queues.on_requests(&mut other, &[incoming_request(write())]);
        queues.record_connection_stats(&mut queue, &stats);
        queues.record_iteration_stats(&stats);

        queues.now_ms = 17;
        for err in [ErrorCode::OK, ErrorCode::OK, ErrorCode::NO_AUTH] {
            let (xid, zxid) = (Xid(1), Zxid(1));
            let header = ReplyHeader { xid, zxid, err };
            queues.on_reply(&mut queue, &header, &Response::Empty, &stats);
        }
        queues.record_connection_stats(&mut queue, &stats);
        queues.record_iteration_stats(&stats);

        let seen = |of: &Distribution| (of.totals().count, of.totals().sum);
        assert_eq!(seen(&stats.session_queues.length), (1, 3));
        assert_eq!(seen(&stats.session_queues.write_time), (1, 7));
        assert_eq!(seen(&stats.session_queues.read_time), (2, 14));
        assert_eq!(
            seen(&stats.session_queues.reads_after_write_per_session),
            (1, 2)
        );
        assert_eq!(
            seen(&stats.session_queues.reads_after_write_per_iteration),
            (1, 2)
        );
        assert_eq!(seen(&stats.session_queues.sessions_drained), (1, 1));
        assert_eq!(seen(&stats.session_queues.sessions_waiting), (1, 1));
        assert!(stats.read_per_namespace.all().keys().eq(["a"]));
        assert_eq!(queue.requests.capacity(), 0);
        queues.on_closed(&other);
        assert_eq!(queues.sessions_waiting, 0);
    }
}
