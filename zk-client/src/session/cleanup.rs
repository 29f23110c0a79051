//! Deletions that must not be forgotten. The client tries each one on every connection until the
//! znode is gone, a server rejects the deletion for good, or the session that owns the znode has
//! ended.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

use zk_proto::path::{join, parent_of};
use zk_proto::{ErrorCode, OpCode, Request, Response, SessionId, Stat, Zxid};

use super::connection::{PendingRequest, RequestOrigin};
use super::{ANY_VERSION, ConnectionPhase, CreateAttempt, Reply, Session};
use crate::error::{Error, ErrorKind, Outcome, Result};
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
    /// The znode at this path.
    Path(String),
    /// The znode that this create has made.
    CreatedBy(CreateAttempt),
    /// The ephemeral znode of this session at this path, if one of these transactions created it.
    Ephemeral {
        path: String,
        czxids: RangeInclusive<Zxid>,
        /// The length of its first data.
        data_bytes: usize,
    },
    /// All children of `parent` whose names start with `prefix`. The client sends a sync first, so
    /// that the server knows all of them.
    Prefix { parent: String, prefix: String },
}

impl CleanupTarget {
    /// All znodes whose paths start with `path`.
    pub(crate) fn from_path_prefix(path: &str) -> Self {
        let (_, prefix) = path.rsplit_once('/').unwrap_or(("", path));
        Self::Prefix {
            parent: parent_of(path).to_owned(),
            prefix: prefix.to_owned(),
        }
    }

    /// Whether this can be the ephemeral znode with this Stat.
    pub(super) fn matches(&self, stat: &Stat) -> bool {
        matches!(self, Self::Ephemeral { czxids, data_bytes, .. } if czxids.contains(&stat.czxid)
            && (stat.version != 0 || usize::try_from(stat.data_length) == Ok(*data_bytes)))
    }

    /// Whether the czxid of the znode is known.
    fn has_known_czxid(&self) -> bool {
        matches!(self, Self::Ephemeral { czxids, .. } if czxids.start() == czxids.end())
    }

    fn path(&self) -> &str {
        match self {
            Self::Path(path) | Self::Ephemeral { path, .. } | Self::Prefix { parent: path, .. } => {
                path
            }
            Self::CreatedBy(attempt) => attempt.path(),
        }
    }
}

#[derive(Debug)]
struct NodeCleanup<T> {
    target: CleanupTarget,
    /// The generation of the session with which the deletion ends.
    generation: Option<u64>,
    waiter: Option<T>,
    /// Number of tries. It identifies replies that belong to an earlier try.
    try_number: u32,
    /// Number of deletes without a reply.
    deletes_in_flight: usize,
    /// How often an ACL has refused the deletion.
    refusals: u32,
}

/// A request that belongs to a deletion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CleanupRequestId {
    id: u64,
    try_number: u32,
    op: CleanupOp,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CleanupOp {
    Sync,
    ListChildren,
    CheckOwner,
    Delete,
}

#[derive(Debug)]
pub(super) struct CleanupQueue<T> {
    by_id: BTreeMap<u64, NodeCleanup<T>>,
    /// Deletions that wait until fewer than [`RUNNING_CLEANUPS_MAX`] are in progress, in order.
    ready_ids: VecDeque<u64>,
    /// Deletions that wait before their next try, and the end of the wait.
    delayed_retries: VecDeque<(Duration, u64)>,
    running_count: usize,
    next_id: u64,
}

impl<T> Default for CleanupQueue<T> {
    fn default() -> Self {
        Self {
            by_id: BTreeMap::new(),
            ready_ids: VecDeque::new(),
            delayed_retries: VecDeque::new(),
            running_count: 0,
            next_id: 0,
        }
    }
}

impl<T> CleanupQueue<T> {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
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
        let over = if self.is_stopped() {
            Some(ErrorKind::Closed)
        } else if generation
            .is_some_and(|generation| self.open_session.is_none() || generation != self.generation)
        {
            Some(ErrorKind::SessionEnded(self.last_session_end))
        } else {
            None
        };
        let cleanup = NodeCleanup {
            target,
            generation,
            waiter,
            try_number: 0,
            deletes_in_flight: 0,
            refusals: 0,
        };
        if let Some(kind) = over {
            return self.finish_cleanup(cleanup, Err(kind));
        }
        let id = self.cleanups.next_id;
        self.cleanups.next_id += 1;
        let attempt = match &cleanup.target {
            CleanupTarget::CreatedBy(attempt) => Some(attempt.clone()),
            _ => None,
        };
        self.cleanups.by_id.insert(id, cleanup);
        match attempt {
            Some(attempt) => self.undo_create(id, &attempt),
            None => self.cleanups.ready_ids.push_back(id),
        }
        self.start_cleanups(now);
    }

    /// Tells a deletion which znode to delete, after the create has ended. With `None`, there is
    /// nothing to delete, and the deletion is done.
    pub(super) fn set_cleanup_target(&mut self, id: u64, target: Option<CleanupTarget>) {
        if let Some(target) = target {
            if let Some(cleanup) = self.cleanups.by_id.get_mut(&id) {
                cleanup.target = target;
                self.cleanups.ready_ids.push_back(id);
            }
        } else if let Some(cleanup) = self.cleanups.by_id.remove(&id) {
            self.finish_cleanup(cleanup, Ok(()));
        }
    }

    /// Excludes the znode with this czxid, and all newer ones, from deletions that look for an
    /// older znode at this path.
    pub(super) fn exclude_from_cleanups(&mut self, path: &str, czxid: Zxid) {
        for cleanup in self.cleanups.by_id.values_mut() {
            if let CleanupTarget::Ephemeral {
                path: of, czxids, ..
            } = &mut cleanup.target
                && of == path
                && *czxids.end() > czxid
            {
                *czxids = *czxids.start()..=Zxid(czxid.0 - 1);
            }
        }
    }

    /// Whether a deletion is looking for the ephemeral znode with this Stat.
    pub(super) fn has_pending_cleanup(&self, path: &str, stat: &Stat) -> bool {
        let mut all = self.cleanups.by_id.values();
        all.any(|cleanup| cleanup.target.path() == path && cleanup.target.matches(stat))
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
            let step = |op| CleanupRequestId {
                id,
                try_number: cleanup.try_number,
                op,
            };
            let requests = match cleanup.target.clone() {
                CleanupTarget::Path(path) => {
                    cleanup.deletes_in_flight = 1;
                    vec![(step(CleanupOp::Delete), delete_request(path))]
                }
                // This deletion becomes ready when its create has ended.
                CleanupTarget::CreatedBy(_) => continue,
                CleanupTarget::Ephemeral { path, .. } => {
                    let watch = false;
                    vec![(step(CleanupOp::CheckOwner), Request::Exists { path, watch })]
                }
                CleanupTarget::Prefix { parent: path, .. } => {
                    let sync = Request::Sync { path: path.clone() };
                    let watch = false;
                    let list = Request::GetChildren { path, watch };
                    vec![
                        (step(CleanupOp::Sync), sync),
                        (step(CleanupOp::ListChildren), list),
                    ]
                }
            };
            self.cleanups.running_count += 1;
            for (step, request) in requests {
                self.send(
                    now,
                    PendingRequest::internal(RequestOrigin::Cleanup(step), request),
                );
            }
        }
    }

    /// Processes the reply to a request of a deletion, and sends the next requests.
    pub(super) fn on_cleanup_reply(
        &mut self,
        now: Duration,
        step: CleanupRequestId,
        result: std::result::Result<Response, ErrorCode>,
    ) {
        let open = self.open_session.as_ref();
        let own_session = open.map_or(SessionId(0), |open| open.id);
        let is_claimed = |czxid| open.is_some_and(|open| open.claimed_czxids.contains(&czxid));
        let Some(cleanup) = self.cleanups.by_id.get_mut(&step.id) else {
            return;
        };
        if cleanup.try_number != step.try_number {
            return;
        }
        let mut deletes = Vec::new();
        match (step.op, result) {
            (CleanupOp::Sync, Ok(_)) => return,
            (CleanupOp::ListChildren, Ok(Response::Children(names))) => {
                if let CleanupTarget::Prefix { parent, prefix } = &cleanup.target {
                    let found = names
                        .iter()
                        .filter(|name| name.starts_with(prefix.as_str()));
                    deletes.extend(found.map(|name| join(parent, name)));
                }
                cleanup.deletes_in_flight = deletes.len();
            }
            (CleanupOp::CheckOwner, Ok(Response::Stat(stat)))
                if stat.ephemeral_owner == own_session.0
                    && cleanup.target.matches(&stat)
                    // Only a deletion of exactly this znode may delete a claimed one.
                    && (cleanup.target.has_known_czxid() || !is_claimed(stat.czxid)) =>
            {
                deletes.push(cleanup.target.path().to_owned());
                cleanup.deletes_in_flight = 1;
            }
            (CleanupOp::Delete, Ok(_) | Err(ErrorCode::NO_NODE)) => cleanup.deletes_in_flight -= 1,
            (CleanupOp::ListChildren | CleanupOp::CheckOwner, Ok(_) | Err(ErrorCode::NO_NODE)) => {
                cleanup.deletes_in_flight = 0
            }
            // A deletion that is not bound to the session continues in the next one.
            (_, Err(ErrorCode::SESSION_EXPIRED)) => {
                return self.end_session(now, SessionEnd::Expired);
            }
            (_, Err(code)) if ErrorKind::from_code(code).is_transient() => {
                return self.delay_cleanup(now, step.id);
            }
            // An operator may repair the ACL. Until then, the znode can block other clients.
            (_, Err(ErrorCode::NO_AUTH)) if cleanup.generation.is_some() => {
                cleanup.refusals += 1;
                let (waiter, path) = (cleanup.waiter.take(), cleanup.target.path().to_owned());
                tracing::warn!(target: "zk_client", path, "an ACL forbids a delete; trying again");
                if let Some(token) = waiter {
                    let error = Error::new(
                        OpCode::DELETE,
                        Some(path),
                        ErrorKind::NoAuth,
                        Outcome::Unknown,
                    );
                    self.push_result(token, Err(error));
                }
                return self.delay_cleanup(now, step.id);
            }
            (_, Err(code)) => {
                return self.remove_cleanup(now, step.id, Err(ErrorKind::from_code(code)));
            }
        }
        if cleanup.deletes_in_flight == 0 {
            return self.remove_cleanup(now, step.id, Ok(()));
        }
        let op = CleanupOp::Delete;
        for path in deletes {
            let origin = RequestOrigin::Cleanup(CleanupRequestId { op, ..step });
            self.send(now, PendingRequest::internal(origin, delete_request(path)));
        }
    }

    fn delay_cleanup(&mut self, now: Duration, id: u64) {
        if let Some(cleanup) = self.cleanups.by_id.get_mut(&id) {
            // The next round ignores the remaining replies of this one.
            cleanup.try_number += 1;
            let at = now + RETRY_WAIT * cleanup.refusals.clamp(1, RETRY_WAITS_MAX);
            let retries = &mut self.cleanups.delayed_retries;
            retries.insert(retries.partition_point(|retry| retry.0 <= at), (at, id));
            self.cleanups.running_count -= 1;
        }
        self.start_cleanups(now);
    }

    fn remove_cleanup(
        &mut self,
        now: Duration,
        id: u64,
        result: std::result::Result<(), ErrorKind>,
    ) {
        if let Some(cleanup) = self.cleanups.by_id.remove(&id) {
            self.cleanups.running_count -= 1;
            self.finish_cleanup(cleanup, result);
        }
        self.start_cleanups(now);
    }

    /// Returns the result to the caller. Without a caller, logs a failure.
    fn finish_cleanup(
        &mut self,
        cleanup: NodeCleanup<T>,
        result: std::result::Result<(), ErrorKind>,
    ) {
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
                let result: Result<Reply> = Err(error);
                self.push_result(token, result);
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
        let all = self.cleanups.by_id.iter();
        let ready_ids =
            all.filter(|(_, cleanup)| !matches!(cleanup.target, CleanupTarget::CreatedBy(_)));
        self.cleanups.ready_ids = ready_ids.map(|(id, _)| *id).collect();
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

fn delete_request(path: String) -> Request {
    Request::Delete {
        path,
        version: ANY_VERSION,
    }
}
