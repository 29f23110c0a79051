//! Deletions that must not be forgotten. The client tries each one on every connection until the
//! znode is gone, a server rejects the deletion for good, or the session that owns the znode has
//! ended.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use zk_proto::path::{join, parent_of};
use zk_proto::{ErrorCode, ExtendedOp, MultiOp, MultiResult, OpCode, Request, Response, Zxid};

use super::connection::{PendingRequest, RequestOrigin};
use super::{ANY_VERSION, ConnectionPhase, Reply, Session};
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::ops::stat_condition::StatCondition;
use crate::state::SessionEnd;

/// The maximal number of deletions in progress.
const RUNNING_CLEANUPS_MAX: usize = 256;

/// The wait before the next try, if a server could not process a deletion.
const RETRY_WAIT: Duration = Duration::from_secs(1);
/// Each refusal by an ACL adds one such wait, up to this number.
const RETRY_WAITS_MAX: u32 = 30;

/// The znodes to delete. All paths are absolute.
#[derive(Debug, Clone)]
pub(crate) enum CleanupTarget {
    /// The znode at this path, whose name is unique.
    Path(String),
    /// The sequential znodes whose paths start with this unique prefix. The client sends a sync
    /// first, so that the server knows all of them.
    Prefix(String),
    /// The znode at this path, if it still has this czxid. An operator may have deleted it, and
    /// another client may have taken the name. Apache's server cannot check a czxid in a
    /// transaction, so there a replacement between the read and the delete goes unnoticed.
    FixedName { path: String, czxid: Zxid },
}

impl CleanupTarget {
    fn path(&self) -> &str {
        match self {
            Self::Path(path) | Self::Prefix(path) | Self::FixedName { path, .. } => path,
        }
    }

    /// The requests with which each try begins.
    fn first_requests(&self) -> [Option<Request>; 2] {
        match self.clone() {
            Self::Path(path) => [Some(delete_request(path)), None],
            Self::Prefix(prefix) => {
                let path = parent_of(&prefix).to_owned();
                let sync = Request::Sync { path: path.clone() };
                [sync, Request::GetChildren { path, watch: false }].map(Some)
            }
            Self::FixedName { path, .. } => [Some(Request::Exists { path, watch: false }), None],
        }
    }
}

/// One deletion.
#[derive(Debug)]
struct NodeCleanup<T> {
    target: CleanupTarget,
    /// The generation of the session with which the deletion ends.
    generation: Option<u64>,
    waiter: Option<T>,
    /// Number of tries. It identifies replies that belong to an earlier try.
    try_number: u32,
    /// Number of requests of the present try without a reply.
    requests_in_flight: usize,
    /// How often an ACL has refused the deletion.
    refusals: u32,
    /// The prefixes for which the present try searches.
    prefixes: BTreeSet<String>,
    /// The prefixes for the next try. A list from the present try may lack their znodes.
    next_prefixes: BTreeSet<String>,
}

impl<T> NodeCleanup<T> {
    fn new(target: CleanupTarget, generation: Option<u64>, waiter: Option<T>) -> Self {
        let next_prefixes = match &target {
            CleanupTarget::Prefix(prefix) => [prefix.clone()].into(),
            CleanupTarget::Path(_) | CleanupTarget::FixedName { .. } => BTreeSet::new(),
        };
        Self {
            target,
            generation,
            waiter,
            try_number: 0,
            requests_in_flight: 0,
            refusals: 0,
            prefixes: BTreeSet::new(),
            next_prefixes,
        }
    }

    /// The session and the directory, if other deletions can share the search of this one.
    fn search_key(&self) -> Option<(u64, String)> {
        let CleanupTarget::Prefix(prefix) = &self.target else {
            return None;
        };
        let generation = self.generation.filter(|_| self.waiter.is_none())?;
        Some((generation, parent_of(prefix).to_owned()))
    }

    /// The deletes that follow from a reply.
    fn next_requests(&self, response: Response, lacks_extensions: bool) -> Vec<Request> {
        let has_prefix = |path: &String| {
            let nearest = self.prefixes.range::<String, _>(..=path).next_back();
            nearest.is_some_and(|prefix| path.starts_with(prefix))
        };
        match (&self.target, response) {
            (CleanupTarget::Prefix(prefix), Response::Children(names)) => names
                .iter()
                .map(|name| join(parent_of(prefix), name))
                .filter(has_prefix)
                .map(delete_request)
                .collect(),
            (CleanupTarget::FixedName { path, czxid }, Response::Stat(stat))
                if stat.czxid == *czxid =>
            {
                vec![match lacks_extensions {
                    true => delete_request(path.clone()),
                    false => checked_delete_request(path, *czxid),
                }]
            }
            _ => Vec::new(),
        }
    }
}

/// A request that belongs to a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CleanupRequestId {
    id: u64,
    try_number: u32,
}

/// The deletions of a client.
#[derive(Debug)]
pub(super) struct CleanupQueue<T> {
    by_id: BTreeMap<u64, NodeCleanup<T>>,
    /// Deletions that wait until fewer than [`RUNNING_CLEANUPS_MAX`] are in progress, in order.
    ready_ids: VecDeque<u64>,
    /// Deletions that wait before their next try, and the end of the wait.
    delayed_retries: VecDeque<(Duration, u64)>,
    /// The deletion that searches a directory, by its [key](NodeCleanup::search_key).
    searches: BTreeMap<(u64, String), u64>,
    running_count: usize,
    next_id: u64,
}

impl<T> Default for CleanupQueue<T> {
    fn default() -> Self {
        Self {
            by_id: BTreeMap::new(),
            ready_ids: VecDeque::new(),
            delayed_retries: VecDeque::new(),
            searches: BTreeMap::new(),
            running_count: 0,
            next_id: 0,
        }
    }
}

impl<T> CleanupQueue<T> {
    pub(super) fn len(&self) -> usize {
        let count_prefixes =
            |cleanup: &NodeCleanup<T>| cleanup.prefixes.len() + cleanup.next_prefixes.len();
        self.by_id
            .values()
            .map(|cleanup| count_prefixes(cleanup).max(1))
            .sum()
    }

    /// Adds a deletion, or lets it share the next search in its directory.
    fn push(&mut self, cleanup: NodeCleanup<T>) {
        if let Some(key) = cleanup.search_key() {
            let search = self
                .searches
                .get(&key)
                .and_then(|id| self.by_id.get_mut(id));
            if let Some(search) = search.filter(|search| search.refusals == 0) {
                search.next_prefixes.extend(cleanup.next_prefixes);
                return;
            }
            self.searches.insert(key, self.next_id);
        }
        self.by_id.insert(self.next_id, cleanup);
        self.ready_ids.push_back(self.next_id);
        self.next_id += 1;
    }

    /// Whether a closing client should wait for a deletion.
    pub(super) fn has_unrefused(&self) -> bool {
        self.by_id.values().any(|cleanup| cleanup.refusals == 0)
    }

    pub(super) fn retry_at(&self) -> Option<Duration> {
        self.delayed_retries.front().map(|(at, _)| *at)
    }
}

impl<T> Session<T> {
    /// Deletes a znode, and tries again after a lost connection. With a `generation`, this stops
    /// when that session ends. The token gets its result when the znode is gone or cannot be
    /// deleted.
    pub(crate) fn enqueue_cleanup(
        &mut self,
        now: Duration,
        target: CleanupTarget,
        generation: Option<u64>,
        waiter: Option<T>,
    ) {
        let refusal = if self.is_stopped() {
            Some(ErrorKind::Closed)
        } else if self.has_session_ended(generation) {
            Some(ErrorKind::SessionEnded(self.last_session_end))
        } else {
            None
        };
        let cleanup = NodeCleanup::new(target, generation, waiter);
        if let Some(kind) = refusal {
            return self.finish_cleanup(cleanup, Err(kind));
        }
        self.cleanups.push(cleanup);
        self.start_cleanups(now);
    }

    /// Starts waiting deletions, up to the limit.
    pub(super) fn start_cleanups(&mut self, now: Duration) {
        while matches!(self.phase, ConnectionPhase::Established(_))
            && self.cleanups.running_count < RUNNING_CLEANUPS_MAX
        {
            let Some(id) = self.cleanups.ready_ids.pop_front() else {
                return;
            };
            let Some(cleanup) = self.cleanups.by_id.get_mut(&id) else {
                continue;
            };
            cleanup.try_number += 1;
            cleanup.prefixes.append(&mut cleanup.next_prefixes);
            let request_id = CleanupRequestId {
                id,
                try_number: cleanup.try_number,
            };
            let requests = cleanup.target.first_requests();
            cleanup.requests_in_flight = requests.iter().flatten().count();
            self.cleanups.running_count += 1;
            self.send_cleanup_requests(now, request_id, requests.into_iter().flatten());
        }
    }

    /// Processes the reply to a request of a deletion, and sends the next requests.
    pub(super) fn on_cleanup_reply(
        &mut self,
        now: Duration,
        request_id: CleanupRequestId,
        result: Result<Response, ErrorCode>,
    ) {
        let lacks_extensions = self.lacks_extensions();
        let Some(cleanup) = self.cleanups.by_id.get_mut(&request_id.id) else {
            return;
        };
        if cleanup.try_number != request_id.try_number {
            return;
        }
        let requests = match result.and_then(reject_failed_multi) {
            Ok(response) => cleanup.next_requests(response, lacks_extensions),
            // Only the check of a czxid has a version.
            Err(ErrorCode::NO_NODE | ErrorCode::BAD_VERSION) => Vec::new(),
            Err(code) => return self.on_cleanup_refused(now, request_id.id, code),
        };
        cleanup.requests_in_flight -= 1;
        cleanup.requests_in_flight += requests.len();
        if cleanup.requests_in_flight == 0 {
            self.remove_cleanup(now, request_id.id, Ok(()));
        } else {
            self.send_cleanup_requests(now, request_id, requests);
        }
    }

    fn on_cleanup_refused(&mut self, now: Duration, id: u64, code: ErrorCode) {
        let Some(cleanup) = self.cleanups.by_id.get_mut(&id) else {
            return;
        };
        match ErrorKind::from_code(code) {
            // A deletion that is not bound to the session continues in the next one.
            ErrorKind::SessionEnded(end) => self.end_session(now, end),
            kind if kind.is_transient() => self.delay_cleanup(now, id),
            // An operator may repair the ACL. Until then, the znode can block other clients.
            kind @ ErrorKind::NoAuth if cleanup.generation.is_some() => {
                cleanup.refusals += 1;
                let path = cleanup.target.path().to_owned();
                tracing::warn!(target: "zk_client", path, "an ACL forbids a delete; trying again");
                if let Some(token) = cleanup.waiter.take() {
                    let error = Error::new(OpCode::DELETE, Some(path), kind, Outcome::Unknown);
                    self.push_result(token, Err(error));
                }
                self.delay_cleanup(now, id);
            }
            kind => self.remove_cleanup(now, id, Err(kind)),
        }
    }

    fn send_cleanup_requests(
        &mut self,
        now: Duration,
        request_id: CleanupRequestId,
        requests: impl IntoIterator<Item = Request>,
    ) {
        for request in requests {
            let origin = RequestOrigin::Cleanup(request_id);
            self.send(now, PendingRequest::internal(origin, request));
        }
    }

    fn delay_cleanup(&mut self, now: Duration, id: u64) {
        if let Some(cleanup) = self.cleanups.by_id.get_mut(&id) {
            // The next round ignores the remaining replies of this one.
            cleanup.try_number += 1;
            let at = now + RETRY_WAIT * cleanup.refusals.clamp(1, RETRY_WAITS_MAX);
            let retries = &mut self.cleanups.delayed_retries;
            let index = retries.partition_point(|(other_at, _)| *other_at <= at);
            retries.insert(index, (at, id));
            self.cleanups.running_count -= 1;
        }
        self.start_cleanups(now);
    }

    fn remove_cleanup(&mut self, now: Duration, id: u64, result: Result<(), ErrorKind>) {
        if let Some(cleanup) = self.cleanups.by_id.remove(&id) {
            self.cleanups.running_count -= 1;
            if let Some(key) = cleanup.search_key() {
                self.cleanups.searches.remove(&key);
            }
            for prefix in &cleanup.next_prefixes {
                let target = CleanupTarget::Prefix(prefix.clone());
                self.cleanups
                    .push(NodeCleanup::new(target, cleanup.generation, None));
            }
            self.finish_cleanup(cleanup, result);
        }
        self.start_cleanups(now);
    }

    /// Returns the result to the caller. Without a caller, logs a failure.
    fn finish_cleanup(&mut self, cleanup: NodeCleanup<T>, result: Result<(), ErrorKind>) {
        let path = cleanup.target.path();
        match (cleanup.waiter, result) {
            (Some(token), Ok(())) => {
                let reply = Reply {
                    response: Response::Empty,
                    xid: zk_proto::Xid(0),
                    zxid: self.seen_history.last_zxid,
                };
                self.push_result(token, Ok(reply));
            }
            (Some(token), Err(kind)) => {
                let path = Some(path.to_owned());
                let error = Error::new(OpCode::DELETE, path, kind, Outcome::Unknown);
                self.push_result(token, Err(error));
            }
            // The servers delete the ephemeral znodes of a session that has ended.
            (None, Ok(()) | Err(ErrorKind::SessionEnded(_) | ErrorKind::Closed)) => {}
            (None, Err(kind)) => {
                tracing::warn!(target: "zk_client", path, %kind, "cannot delete a leftover znode");
            }
        }
    }

    /// Makes all deletions start again on the next connection.
    pub(super) fn interrupt_cleanups(&mut self) {
        self.cleanups.running_count = 0;
        self.cleanups.delayed_retries.clear();
        self.cleanups.ready_ids = self.cleanups.by_id.keys().copied().collect();
    }

    pub(super) fn retry_cleanups(&mut self, now: Duration) {
        while let Some((at, id)) = self.cleanups.delayed_retries.front().copied()
            && at <= now
        {
            self.cleanups.delayed_retries.pop_front();
            self.cleanups.ready_ids.push_back(id);
        }
        self.start_cleanups(now);
    }

    /// Ends the deletions that belong to one session, or all deletions.
    pub(super) fn end_cleanups(&mut self, generation: Option<u64>, end: SessionEnd) {
        let ended =
            |cleanup: &NodeCleanup<T>| generation.is_none() || cleanup.generation == generation;
        let (gone, kept) = std::mem::take(&mut self.cleanups.by_id)
            .into_iter()
            .partition::<BTreeMap<_, _>, _>(|(_, cleanup)| ended(cleanup));
        self.cleanups.searches.retain(|_, id| kept.contains_key(id));
        self.cleanups.by_id = kept;
        for cleanup in gone.into_values() {
            let kind = match generation {
                Some(_) => ErrorKind::SessionEnded(end),
                None => ErrorKind::Closed,
            };
            self.finish_cleanup(cleanup, Err(kind));
        }
    }
}

/// Returns the error of the operation that has failed, if the reply is that of a failed multi.
fn reject_failed_multi(response: Response) -> Result<Response, ErrorCode> {
    if let Response::Multi(results) = &response {
        for result in results {
            if let MultiResult::Error(code) = *result
                && code != ErrorCode::OK
            {
                return Err(code);
            }
        }
    }
    Ok(response)
}

fn checked_delete_request(path: &str, czxid: Zxid) -> Request {
    let check = ExtendedOp::CheckStat {
        path: path.to_owned(),
        version: ANY_VERSION,
        stat: StatCondition::Czxid(czxid).to_stat(),
    };
    let delete = MultiOp::Delete {
        path: path.to_owned(),
        version: ANY_VERSION,
    };
    Request::Multi(vec![check.into(), delete])
}

fn delete_request(path: String) -> Request {
    Request::Delete {
        path,
        version: ANY_VERSION,
    }
}
