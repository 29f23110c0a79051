//! Leader election in which the leader does some work and then gives up the leadership.
//!
//! The candidates wait in the queue of a lock. After its work, the leader deletes its znode and
//! joins the queue at its end, so the leadership rotates. The znodes have the label of a mutex,
//! because Curator's selector is a mutex.

use zk_client::AsHandle;

use super::candidacy::Candidacy;
use super::{ElectionOptions, LeaderGuard};
use crate::error::Result;
use crate::handler::JobError;
use crate::layout::LockKind;
use crate::lock::lock_queue::Participant;

/// Runs some work each time this client becomes the leader.
///
/// ```
/// # use zk_recipes::{election::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// # let shutdown = async {};
/// let options = ElectionOptions::default().cooldown(std::time::Duration::from_secs(60));
/// let selector = LeaderSelector::with_options(&zk, "/election", "host-1", options);
/// selector.run(shutdown, |leader| async move {
///     println!("leading with token {}", leader.token());
///     Ok(()) // The other candidates lead before this one leads again.
/// }).await?;
/// # Ok(()) });
/// ```
///
/// It has the guarantees of a [`LeaderLatch`](crate::LeaderLatch), and the same `run`. Only the
/// names of its znodes differ. [The guide](crate::guide::elections#take-turns) shows how to take
/// turns with it.
///
/// # Znodes
/// ```text
/// <path>/_c_<uuid>-lock-<sequence>    ephemeral; its data is the candidate's id
/// ```
///
/// # Compatibility
/// The election is compatible with Curator's `LeaderSelector` and `InterProcessMutex`. With
/// [`Layout::Kazoo`](crate::Layout::Kazoo), it is compatible with kazoo's `Election` instead.
#[derive(Debug, Clone)]
pub struct LeaderSelector {
    candidacy: Candidacy,
}

impl LeaderSelector {
    /// Returns a candidate with an id. This sends no request. If the path is invalid,
    /// [`run`](Self::run) returns an error.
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
        let candidacy = Candidacy::new(zk.as_handle(), path, id, LockKind::Lock, options);
        Self { candidacy }
    }

    /// Sets the rank of this candidate. See
    /// [`LeaderLatch::set_rank`](crate::LeaderLatch::set_rank).
    pub fn set_rank(&self, rank: Option<u64>) {
        self.candidacy.eligibility.set_rank(rank);
    }

    /// Takes part in the election until the future `shutdown` completes, and runs `handler` each
    /// time that this candidate leads. See [`LeaderLatch::run`](crate::LeaderLatch::run).
    ///
    /// # Errors
    /// As [`LeaderLatch::run`](crate::LeaderLatch::run).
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

    /// Returns all eligible candidates in order, with their ranks. The first one leads if it
    /// [is the holder](Participant::is_holder). This reads the znodes of each candidate.
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.candidacy.participants().await
    }
}
