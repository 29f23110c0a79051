//! The roles of a candidate, as a stream.
//!
//! A task campaigns again after each term. A leader that has lost its term may still have its
//! session and its znode. The task then waits with that znode, so a short outage does not move the
//! leadership.

use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::OptionFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use sync_wrapper::SyncWrapper;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;

use super::candidacy::Candidacy;
use crate::error::{Error, LossReason, Result};
use crate::guard::term::Term;
use crate::support::attempts::TaskBackoff;

/// The role of a candidate in an election.
#[derive(Debug)]
#[non_exhaustive]
pub enum Role {
    /// The candidate does not lead.
    Follower,
    /// The candidate leads until [`Term::lost`] returns.
    Leader(Term),
}

/// The role that the task publishes.
#[derive(Debug)]
enum CandidateStatus {
    Follower,
    Leader {
        term: Term,
        /// Keeps the session open if the runtime ends before the [`Roles`] are dropped.
        _lease: zk_client::Lease,
    },
    Failed(Error),
}

/// The signals from the caller to the task.
#[derive(Debug, Default)]
struct CallerSignals {
    release: Notify,
    /// Notified each time that the caller reads its role.
    read: Notify,
}

/// Reports a loss if the runtime drops the task of a leader whose [`Roles`] still exist. The term
/// would otherwise end as released, which does not wake [`Term::lost`].
struct StopTermOnDrop<'a> {
    term: Term,
    status: &'a watch::Sender<CandidateStatus>,
}

impl Drop for StopTermOnDrop<'_> {
    fn drop(&mut self) {
        if !self.status.is_closed() {
            self.term.end(LossReason::Stopped);
        }
    }
}

impl CandidateStatus {
    fn role(&self) -> Result<Role> {
        match self {
            Self::Leader { term, .. } if term.is_held() => Ok(Role::Leader(term.observe())),
            Self::Leader { .. } | Self::Follower => Ok(Role::Follower),
            Self::Failed(error) => Err(error.clone()),
        }
    }
}

/// Reads the roles that the task publishes. It watches the end of a term itself, because the thread
/// of the task can be blocked.
struct RoleReader {
    status: watch::Receiver<CandidateStatus>,
    signals: Arc<CallerSignals>,
    /// The term of the last returned role.
    term: Option<Term>,
    /// Whether the reader has returned [`Role::Follower`] before the task has published it.
    has_reported_end: bool,
}

impl RoleReader {
    async fn next_role(&mut self) -> Option<Result<Role>> {
        let term = self.term.take();
        loop {
            tokio::select! {
                biased;
                changed = self.status.changed() => changed.ok()?,
                Some(_) = OptionFuture::from(term.as_ref().map(Term::ended)) => {
                    self.has_reported_end = true;
                    return Some(Ok(Role::Follower));
                }
            }
            let role = self.status.borrow_and_update().role();
            self.signals.read.notify_waiters();
            let has_reported_end = std::mem::take(&mut self.has_reported_end);
            match &role {
                Ok(Role::Follower) if has_reported_end => continue,
                Ok(Role::Leader(term)) => self.term = Some(term.observe()),
                Ok(Role::Follower) | Err(_) => {}
            }
            return Some(role);
        }
    }
}

/// Campaigns, leads and campaigns again, until a request fails.
async fn run_candidate(
    candidacy: &Candidacy,
    status: &watch::Sender<CandidateStatus>,
    signals: &CallerSignals,
) -> Result<Infallible> {
    // The znode of the last term, if it may still exist.
    let mut node = None;
    loop {
        let sender = status.clone();
        let clear_failure = move || {
            if matches!(*sender.borrow(), CandidateStatus::Failed(_)) {
                sender.send_replace(CandidateStatus::Follower);
            }
        };
        let leading = candidacy.win(node.take(), clear_failure).await?;

        let _stop = StopTermOnDrop {
            term: leading.term().observe(),
            status,
        };
        // Listen only from now on, so that an earlier call of `Roles::release` does not end this
        // term.
        let released = signals.release.notified();
        status.send_replace(CandidateStatus::Leader {
            term: leading.term().observe(),
            _lease: leading.session().lease(),
        });
        tokio::select! {
            // If a release and a loss come together, the release wins, so the znode is not reused.
            biased;
            () = released => {
                status.send_replace(CandidateStatus::Follower);
                leading.release().await?;
            }
            _ = leading.term().lost() => {
                let read = signals.read.notified();
                status.send_replace(CandidateStatus::Follower);
                // The caller may hang, also if the term has ended before the watchdog's deadline.
                let needs_sign_of_life = leading.term().has_watchdog();
                node = leading.into_reusable_nodes().next();
                if needs_sign_of_life {
                    node = None;
                    read.await;
                }
            }
        }
    }
}

/// The roles of a candidate. As a stream, it begins with the current role and continues with every
/// change. Several quick changes may appear as one. The stream reports the errors of
/// [`campaign`](crate::LeaderLatch::campaign), and the candidate then retries after a backoff. The
/// stream ends when the client is closed.
///
/// The candidate takes part until you drop this value. Dropping it also ends the work in
/// [`Term::run`].
#[must_use = "a candidate takes part until this is dropped"]
pub struct Roles {
    changes: SyncWrapper<BoxStream<'static, Result<Role>>>,
    current: watch::Receiver<CandidateStatus>,
    signals: Arc<CallerSignals>,
    _task: AbortOnDropHandle<()>,
}

impl Roles {
    pub(super) fn start(candidacy: Candidacy) -> Self {
        let (sender, mut status) = watch::channel(CandidateStatus::Follower);
        let signals = Arc::<CallerSignals>::default();
        let task_signals = Arc::clone(&signals);
        let runtime = candidacy.lock_queue.zk.recipe_runtime().clone();
        let task = runtime.spawn(async move {
            let lock_queue = &candidacy.lock_queue;
            let mut backoff = TaskBackoff::new(&lock_queue.zk, &lock_queue.directory);
            loop {
                let Err(error) = run_candidate(&candidacy, &sender, &task_signals).await;
                sender.send_replace(CandidateStatus::Failed(error.clone()));
                let waited = backoff.wait_after(error).await;
                if waited.is_err() {
                    return;
                }
            }
        });

        let current = status.clone();
        status.mark_changed();
        let reader = RoleReader {
            status,
            signals: Arc::clone(&signals),
            term: None,
            has_reported_end: false,
        };
        let changes = stream::unfold(reader, |mut reader| async move {
            let role = reader.next_role().await?;
            Some((role, reader))
        });
        Self {
            changes: SyncWrapper::new(changes.boxed()),
            current,
            signals,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Waits for the next role. Returns `None` after the end of the stream.
    ///
    /// # Cancel safety
    /// If you drop the future, the next call returns the role.
    pub async fn next(&mut self) -> Option<Result<Role>> {
        self.changes.get_mut().next().await
    }

    /// The current role.
    ///
    /// # Errors
    /// As [`campaign`](crate::LeaderLatch::campaign). The error stays until the candidate takes
    /// part again.
    pub fn current(&self) -> Result<Role> {
        self.signals.read.notify_waiters();
        let role = self.current.borrow().role()?;
        let has_task_ended = self.current.has_changed().is_err();
        if has_task_ended {
            return Err(Error::Stopped);
        }
        Ok(role)
    }

    /// Gives up the leadership in the background. The candidate then queues behind the other
    /// candidates. If the candidate does not lead, this has no effect.
    pub fn release(&self) {
        self.signals.release.notify_waiters();
    }
}

impl Stream for Roles {
    type Item = Result<Role>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.changes.get_mut().poll_next_unpin(context)
    }
}

impl fmt::Debug for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Roles")
            .field(&*self.current.borrow())
            .finish()
    }
}
