//! Leader election in which a candidate stays a candidate after it has lost the leadership.
//!
//! An election is a lock: the candidates wait in a [`LockQueue`], and the holder leads. So the end
//! of a leader wakes only its successor.
//!
//! For [`Roles`], a task campaigns again after each term. A leader that has lost its term may still
//! have its session and its znode. The task then waits with that znode, so a short outage does not
//! move the leadership.

use std::convert::Infallible;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::OptionFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, stream};
use sync_wrapper::SyncWrapper;
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;
use tracing::Instrument;
use zk_client::{AsHandle, ErrorKind, IntoData, Outcome};

use super::ElectionOptions;
use super::candidacy::Candidacy;
use crate::error::{Error, LossReason, Result};
use crate::guard::guard;
use crate::guard::lock_metrics::record_lock_times;
use crate::guard::term::Term;
use crate::handler::JobError;
use crate::layout::{LockKind, RecipeKind};
use crate::lock::lock_queue::{LockQueue, LockWaiter, Participant};
use crate::support::attempts::{RetryExt, TaskBackoff, wait_or_try_once};

/// A candidate in a leader election. Each candidate creates an ephemeral sequential znode in a
/// directory, and the candidate with the oldest znode leads. The data of the znode is the
/// candidate's id, which other clients can read.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// # let shutdown = async {};
/// async fn compact(leader: election::LeaderGuard) -> Result<(), JobError> {
///     loop {
///         println!("compacting with token {}", leader.token());
///         tokio::time::sleep(std::time::Duration::from_secs(60)).await;
///     }
/// }
///
/// LeaderLatch::new(&zk, "/election", "host-1").run(shutdown, compact).await?;
/// # Ok(()) });
/// ```
///
/// Most programs need only [`run`](Self::run). [`campaign`](Self::campaign) waits for a single
/// term, and [`roles`](Self::roles) also reports when the candidate does not lead. [The
/// guide](crate::guide::elections) has examples.
///
/// # Guarantees
/// An election is a lock, and has the guarantees of a [`Mutex`](crate::Mutex). There is one leader
/// at a time, and the candidates lead in the order in which they came.
///
/// # Failures
/// If the connection is lost, the leader leads until [`valid_until`](Term::valid_until). If it
/// reconnects later and its session has survived, the three calls differ:
///
/// - `run` campaigns again with a new znode, and so with a new token.
/// - `roles` leads again with the same token.
/// - A guard from `campaign` stays lost.
///
/// If the session expires or somebody deletes the leader's znode, the leadership is lost, and the
/// next candidate leads. `run` and `roles` then campaign again.
///
/// After a release, the next candidate leads within a round trip or two. After a crash, it leads
/// when the servers end the session: after the session timeout, or sooner with a [disconnect
/// timeout](Term#with-a-disconnect-timeout).
///
/// # Znodes
/// ```text
/// <path>/_c_<uuid>-latch-<sequence>    ephemeral; its data is the candidate's id
/// ```
///
/// # Compatibility
/// The election is compatible with Curator's `LeaderLatch`. For Curator's `LeaderSelector`, use
/// [`LeaderSelector`](crate::LeaderSelector). With [`Layout::Kazoo`](crate::Layout::Kazoo), it is
/// compatible with kazoo's `Election` instead.
#[derive(Debug, Clone)]
pub struct LeaderLatch {
    candidacy: Candidacy,
}

/// The role of a candidate in an election.
#[derive(Debug)]
#[non_exhaustive]
pub enum Role {
    /// The candidate does not lead.
    Follower,
    /// The candidate leads until [`Term::lost`] returns.
    Leader(Term),
}

impl LeaderLatch {
    /// Returns a candidate with an id. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>, id: impl Into<String>) -> Self {
        Self::with_options(zk, path, id, ElectionOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        id: impl Into<String>,
        options: ElectionOptions,
    ) -> Self {
        let (path, id) = (path.into(), id.into());
        let candidacy = Candidacy::new(zk.as_handle(), path, id, LockKind::Latch, options);
        Self { candidacy }
    }

    /// Declares that this is the election of another recipe, whose path is its parent.
    pub(crate) fn for_recipe(mut self, recipe: RecipeKind) -> Self {
        self.candidacy.lock_queue = self.candidacy.lock_queue.for_recipe(recipe);
        self
    }

    /// Takes part in the election until the future `shutdown` completes, and runs `handler` each
    /// time that this candidate leads. Each call is a task with the tracing span `leader`, and has
    /// a higher fencing token. The next candidate leads only after that task has ended.
    ///
    /// | The handler | Then the candidate |
    /// |---|---|
    /// | returns `Ok` | campaigns again behind the others, from 1 s after its term began |
    /// | returns an error, or panics | logs it, and campaigns after a backoff of 50 ms to 10 s |
    /// | returns [`JobError::retry_after`] or [`JobError::snooze`] | campaigns after that delay |
    /// | loses the leadership, or releases its guard | drops the handler, and acts as for `Ok` |
    ///
    /// With a [`cooldown`](ElectionOptions::cooldown), the candidate waits at least that long in
    /// each of these cases. A delay of the handler counts as at least 50 ms.
    ///
    /// After the shutdown has begun, the handler can await [`stopping`](Term::stopping), and gets
    /// its [grace](ElectionOptions::shutdown_grace). This call returns at most 3 s after that,
    /// even without a connection. It waits longer only for a handler that blocks its thread.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] for an invalid path. [`Error::Client`] if the client is closed.
    /// After any other error, this logs a warning and retries.
    ///
    /// # Cancel safety
    /// Dropping the future drops the handler without a grace, and then gives up the leadership.
    pub async fn run<F>(
        &self,
        shutdown: impl Future,
        handler: impl FnMut(LeaderGuard) -> F,
    ) -> Result<()>
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        self.candidacy.run(shutdown, handler).await
    }

    /// Waits until this candidate is the leader.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn campaign(&self) -> Result<LeaderGuard> {
        let lock_queue = &self.candidacy.lock_queue;
        let acquired = record_lock_times("leader", lock_queue.acquire(LockKind::Latch));
        acquired.await.map(LeaderGuard)
    }

    /// Becomes the leader if there are no other candidates. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`] without a connection. Otherwise as
    /// [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn try_campaign(&self) -> Result<Option<LeaderGuard>> {
        let lock_queue = &self.candidacy.lock_queue;
        let acquired = lock_queue.try_acquire(LockKind::Latch).await?;
        Ok(acquired.map(|acquired| LeaderGuard(acquired.start_hold_timer("leader"))))
    }

    /// Waits until this candidate is the leader, but at most for `timeout`. Returns `None` if that
    /// time has passed.
    /// With a timeout of zero, this tries once.
    ///
    /// # Errors
    /// [`Error::NotConnected`] if the time passes and the client has no connection.
    /// Otherwise as [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn campaign_timeout(&self, timeout: Duration) -> Result<Option<LeaderGuard>> {
        wait_or_try_once(
            &self.candidacy.lock_queue.zk,
            timeout,
            self.campaign(),
            self.try_campaign(),
        )
        .await
    }

    /// Takes part in the election until the returned value is dropped. After a lost leadership, the
    /// candidate takes part again. A background task does this, so the candidate keeps its position
    /// even if the caller rarely reads the roles. It can therefore win while the caller is busy,
    /// and nobody does the leader's work until the caller reads the next role.
    ///
    /// If a leader loses its connection but not its session, it keeps its znode. When the servers
    /// confirm the session, the candidate leads again with the same token.
    pub fn roles(&self) -> Roles {
        let (sender, mut status) = watch::channel(CandidateStatus::Follower);
        let release = Arc::new(Notify::new());
        let lock_queue = self.candidacy.lock_queue.clone();
        let released = Arc::clone(&release);
        let runtime = self.candidacy.lock_queue.zk.recipe_runtime();
        let task = runtime.spawn(async move {
            let mut backoff = TaskBackoff::new(&lock_queue.zk, &lock_queue.directory);
            loop {
                let Err(error) = run_candidate(&lock_queue, &sender, &released).await;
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
            term: None,
            has_reported_end: false,
        };
        let changes = stream::unfold(reader, |mut reader| async move {
            let role = reader.next_role().await?;
            Some((role, reader))
        });
        Roles {
            changes: SyncWrapper::new(changes.boxed()),
            current,
            release,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Returns all candidates in order. The first one leads. This reads the znode of each
    /// candidate.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.candidacy.lock_queue.participants().await
    }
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
    lock_queue: &LockQueue,
    status: &watch::Sender<CandidateStatus>,
    release: &Notify,
) -> Result<Infallible> {
    // The znode of the last term, if it may still exist.
    let mut node = None;
    loop {
        let acquiring = async {
            loop {
                let waiter = match node.take() {
                    Some(node) => LockWaiter::new(lock_queue, node),
                    None => lock_queue.enqueue(LockKind::Latch).await?,
                };
                if matches!(*status.borrow(), CandidateStatus::Failed(_)) {
                    status.send_replace(CandidateStatus::Follower);
                }
                if let Some(leading) = waiter.acquire().await? {
                    return Ok(leading);
                }
            }
        };
        let acquiring = acquiring.instrument(lock_queue.tracing_span());
        let leading = record_lock_times("leader", acquiring).await?;

        let _stop = StopTermOnDrop {
            term: leading.term().observe(),
            status,
        };
        // Listen only from now on, so that an earlier call of `Roles::release` does not end this
        // term.
        let released = release.notified();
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
                status.send_replace(CandidateStatus::Follower);
                node = leading.into_reusable_nodes().next();
            }
        }
    }
}

/// The roles of a candidate. As a stream, it begins with the current role and continues with every
/// change. Several quick changes may appear as one. The stream reports the errors of
/// [`LeaderLatch::campaign`], and the candidate then retries after a backoff. The stream ends when
/// the client is closed.
///
/// The candidate takes part until you drop this value. Dropping it also ends the work in
/// [`Term::run`].
#[must_use = "a candidate takes part until this is dropped"]
pub struct Roles {
    changes: SyncWrapper<BoxStream<'static, Result<Role>>>,
    current: watch::Receiver<CandidateStatus>,
    release: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

impl Roles {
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
    /// As [`LeaderLatch::campaign`]. The error stays until the candidate takes part again.
    pub fn current(&self) -> Result<Role> {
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
        self.release.notify_waiters();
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

guard! {
    /// The leadership in an election. Its [`Term`](crate::Term) contains the fencing token and
    /// reports a loss. In a handler of [`run`](LeaderLatch::run), dropping it has no effect.
    ///
    /// ```
    /// # use zk_recipes::{election::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let latch = LeaderLatch::new(&zk, "/election", "host-1");
    /// let leader: LeaderGuard = latch.campaign().await?;
    /// println!("leading with token {}", leader.token());
    /// leader.release().await?;
    /// # Ok(()) });
    /// ```
    LeaderGuard()
}

impl LeaderGuard {
    /// Publishes a value that replaces the candidate's id. Other clients can read it with
    /// [`LeaderView`](crate::LeaderView).
    ///
    /// # Errors
    /// [`Error::Lost`] if the leadership is lost. [`Error::Client`] if a server refuses the write.
    pub async fn proclaim(&self, value: impl IntoData + Send) -> Result<()> {
        let zk = self.0.session().until_answered();
        let write = async { zk.set(self.path(), value).await };
        match self.run(write).await? {
            Err(error) if error.kind() == ErrorKind::NoNode => {
                let lost = self.rejected_write_loss();
                match error.outcome() {
                    Outcome::NotApplied => Err(lost.into()),
                    Outcome::Unknown => Err(Error::after_write(lost)),
                }
            }
            written => Ok(written.map(drop)?),
        }
    }
}
