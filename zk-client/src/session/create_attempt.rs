//! Undoing a create. A caller can lose interest in a create before its result is known, and the
//! znode must then be deleted. The session must not delete a znode that another create has made at
//! the same path:
//!
//! ```text
//!   the create          protected (unique) name       any other name
//!   ──────────────────  ────────────────────────────  ──────────────────────────────────────────
//!   made a znode        delete the znode              delete the znode if it still has this czxid
//!   was rejected
//!   or never sent       nothing                       nothing
//!   lost its reply      delete all children that      delete the ephemeral znode of this session
//!                       have the name                 at the path, unless an earlier or later
//!                                                     create made it or another caller claimed it
//! ```
//!
//! A znode that began with data of another length is never this create's. So a create without data
//! leaves the claims of a take alone.
//!
//! If several creates of one path lose their replies, one of them may have made the znode. The
//! first caller that finds and claims the znode owns it. One race remains without a protected name:
//! another client can replace the znode between the check of its czxid and the delete.

use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

use zk_proto::{Request, Stat, Zxid};

use super::{CleanupTarget, OpenSession, Session};
use crate::error::Outcome;

/// A create that may have to be undone. The request and the caller share it. When the create has
/// ended, the session stores here how to undo it.
#[derive(Debug, Clone)]
pub(crate) struct CreateAttempt(Arc<CreateAttemptState>);

#[derive(Debug)]
struct CreateAttemptState {
    path: String,
    is_protected: bool,
    data_bytes: usize,
    /// How to undo the create. Not set while the create is in progress, and `None` if there is
    /// nothing to undo.
    undo_target: OnceLock<Option<CleanupTarget>>,
    /// The transaction of the znode that the caller has found after the reply was lost.
    claimed_czxid: OnceLock<Zxid>,
    /// The deletion that is waiting for the create to end.
    cleanup_id: OnceLock<u64>,
}

impl CreateAttempt {
    /// Creates an attempt for this path. Call this before the create is sent. A protected name is
    /// unique.
    pub(crate) fn new(path: impl Into<String>, is_protected: bool, data_bytes: usize) -> Self {
        Self(Arc::new(CreateAttemptState {
            path: path.into(),
            is_protected,
            data_bytes,
            undo_target: OnceLock::new(),
            claimed_czxid: OnceLock::new(),
            cleanup_id: OnceLock::new(),
        }))
    }

    pub(super) fn path(&self) -> &str {
        &self.0.path
    }

    /// How to undo a create whose znode is known.
    fn target_for_created_node(&self, path: &str, czxid: Zxid) -> CleanupTarget {
        let path = path.to_owned();
        if self.0.is_protected {
            CleanupTarget::Path(path)
        } else {
            self.ephemeral_target(path, czxid..=czxid)
        }
    }

    /// How to undo a create that has lost its reply. `answered` is the newest transaction before
    /// which the client has received all replies, so the znode must be newer.
    fn target_after_lost_reply(&self, answered: Zxid) -> CleanupTarget {
        let newer = Zxid(answered.0 + 1)..=Zxid(i64::MAX);
        if self.0.is_protected {
            CleanupTarget::from_path_prefix(self.path())
        } else {
            self.ephemeral_target(self.path().to_owned(), newer)
        }
    }

    /// Whether the create may have made the ephemeral znode with this Stat.
    fn may_have_created(&self, stat: &Stat) -> bool {
        let undo_target = self.0.undo_target.get().and_then(Option::as_ref);
        undo_target.is_some_and(|undo_target| undo_target.matches(stat))
    }

    fn ephemeral_target(&self, path: String, czxids: RangeInclusive<Zxid>) -> CleanupTarget {
        CleanupTarget::Ephemeral {
            path,
            czxids,
            data_bytes: self.0.data_bytes,
        }
    }
}

impl<T> Session<T> {
    /// Makes a deletion undo the create. If the create is still in progress, the deletion waits for
    /// its end.
    pub(super) fn undo_create(&mut self, cleanup_id: u64, attempt: &CreateAttempt) {
        if let Some(czxid) = attempt.0.claimed_czxid.get() {
            let undo_target = attempt.target_for_created_node(attempt.path(), *czxid);
            return self.set_cleanup_target(cleanup_id, Some(undo_target));
        }
        match attempt.0.undo_target.get() {
            Some(undo_target) => self.set_cleanup_target(cleanup_id, undo_target.clone()),
            None if self.is_create_pending(attempt) => {
                attempt.0.cleanup_id.get_or_init(|| cleanup_id);
            }
            None => self.set_cleanup_target(cleanup_id, None),
        }
    }

    /// Assigns an ephemeral znode to a create that has lost its reply. Returns `false` if this
    /// create cannot have made the znode, if another create has claimed it, or if a deletion is
    /// looking for it.
    pub(crate) fn claim_ephemeral(&mut self, attempt: &CreateAttempt, stat: &Stat) -> bool {
        let is_own = |open: &OpenSession| open.id.0 == stat.ephemeral_owner;
        self.open_session.as_ref().is_some_and(is_own)
            && attempt.may_have_created(stat)
            && !self.has_pending_cleanup(attempt.path(), stat)
            && (self.open_session.as_mut())
                .is_some_and(|open| open.claimed_czxids.insert(stat.czxid))
            && attempt.0.claimed_czxid.set(stat.czxid).is_ok()
    }

    /// Whether the create is queued or has no reply yet.
    fn is_create_pending(&self, attempt: &CreateAttempt) -> bool {
        self.unanswered_requests()
            .filter_map(|entry| entry.attempt.as_ref())
            .any(|known| Arc::ptr_eq(&known.0, &attempt.0))
    }

    /// Records that a create has made a znode.
    pub(super) fn on_created(
        &mut self,
        attempt: Option<&CreateAttempt>,
        request: &Request,
        path: &str,
        czxid: Zxid,
    ) {
        if let Some(attempt) = attempt {
            self.finish_create_attempt(attempt, Some(attempt.target_for_created_node(path, czxid)));
        }
        // The znode of an earlier create at this path must be gone. This does not apply to
        // sequential znodes, because their names are never reused.
        if request.path() == Some(path) {
            self.exclude_from_cleanups(path, czxid);
        }
    }

    /// Records that a create was rejected or has lost its reply.
    pub(super) fn on_create_failed(&mut self, attempt: &CreateAttempt, outcome: Outcome) {
        let undo_target = match outcome {
            Outcome::NotApplied => None,
            Outcome::Unknown => {
                Some(attempt.target_after_lost_reply(self.seen_history.notified_zxid))
            }
        };
        self.finish_create_attempt(attempt, undo_target);
    }

    /// Stores how to undo the create, and starts the deletion that waits for it.
    fn finish_create_attempt(
        &mut self,
        attempt: &CreateAttempt,
        undo_target: Option<CleanupTarget>,
    ) {
        let undo_target = attempt.0.undo_target.get_or_init(|| undo_target);
        if let Some(cleanup_id) = attempt.0.cleanup_id.get() {
            self.set_cleanup_target(*cleanup_id, undo_target.clone());
        }
    }
}
