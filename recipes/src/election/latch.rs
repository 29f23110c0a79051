//! Leader election in which a candidate stays a candidate after it has lost the leadership.
//!
//! An election is a lock: the candidates wait in a [`LockQueue`], and the holder leads. So the end
//! of a leader wakes only its successor.

use std::time::Duration;

use zk_client::{AsHandle, ErrorKind, IntoData, Outcome};

use super::campaign::ElectionCampaign;
use super::candidacy::Candidacy;
use super::{ElectionOptions, Roles};
use crate::error::{Error, Result};
use crate::guard::guard;
use crate::handler::JobError;
use crate::layout::{LockKind, RecipeKind};
use crate::lock::lock_queue::Participant;
use crate::support::attempts::{RetryExt, wait_or_try_once, while_connected};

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
/// at a time. The candidates lead in the order in which they came, unless [ranks](Self::set_rank)
/// or a [handover](crate::LeaderView::hand_over) decide otherwise.
///
/// # Failures
/// If the connection is lost, the leader leads until
/// [`valid_until`](crate::Term::valid_until). If it reconnects later and its session has survived,
/// the three calls differ:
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
/// timeout](crate::Term#with-a-disconnect-timeout).
///
/// # Znodes
/// ```text
/// <path>/_c_<uuid>-latch-<sequence>    ephemeral; its data is the candidate's id
/// <parent>/.zk-election-<name>/...     ephemeral; only with ranks, and during a handover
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
        self.candidacy.has_handovers = false;
        self
    }

    /// Sets the rank of this candidate and of its clones, such as a priority or its position in a
    /// log. `None` makes it ineligible, so it leaves the queue until it has a rank again. The
    /// client publishes the rank in the background, while the candidate waits or leads.
    ///
    /// When the leadership is free, the candidate with the highest published rank gets it. Among
    /// equal ranks, the first in the queue wins. The candidates before it queue again. A rank never
    /// removes a leader, and neither does `None`.
    ///
    /// A candidate that has never had a rank leads in its turn, as do those of Curator and kazoo.
    /// So call this before you campaign. If the best candidate has died, the others wait until its
    /// session has ended.
    ///
    /// # Cost
    /// A rank costs a znode beside the election, so the client must be able to create children of
    /// the election's parent. The candidates must be able to read and write each other's znodes.
    /// Each change costs one write, and changes during a write share the next one. When the
    /// leadership is free, the first candidate reads all candidates and ranks.
    pub fn set_rank(&self, rank: Option<u64>) {
        self.candidacy.eligibility.set_rank(rank);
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
    /// | misses its [watchdog](crate::Term::watchdog) | drops it, and acts as for an error |
    ///
    /// With a [`cooldown`](ElectionOptions::cooldown), the candidate waits at least that long in
    /// each of these cases. A delay of the handler counts as at least 50 ms.
    ///
    /// In a shutdown or a handover, the handler can await [`stopping`](crate::Term::stopping), and
    /// gets its [grace](ElectionOptions::shutdown_grace). In a shutdown, this call returns at most
    /// 3 s after that, even without a connection. It waits longer only for a handler that blocks
    /// its thread.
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
        self.candidacy.win(None, || {}).await.map(LeaderGuard)
    }

    /// Becomes the leader if it is eligible and no candidate comes first. Otherwise returns `None`.
    ///
    /// # Errors
    /// [`Error::NotConnected`] without a connection. Otherwise as
    /// [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn try_campaign(&self) -> Result<Option<LeaderGuard>> {
        let attempt = Box::pin(ElectionCampaign::new(self.candidacy.clone()).try_win());
        let acquired = while_connected(&self.candidacy.lock_queue.zk, attempt).await?;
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
    /// confirm the session, the candidate leads again with the same token. After the loss of a term
    /// with a [watchdog](crate::Term::watchdog), it leaves the queue until you read its role.
    pub fn roles(&self) -> Roles {
        Roles::start(self.candidacy.clone())
    }

    /// Returns all eligible candidates in order, with their ranks. The first one leads if it
    /// [is the holder](Participant::is_holder). This reads the znodes of each candidate.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.candidacy.participants().await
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
