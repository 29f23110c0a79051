//! Leader election in which the leader does some work and then gives up the leadership.

use std::ops::ControlFlow;
use std::time::Duration;

use zk_client::Handle;

use crate::core::contest::{Contest, Participant};
use crate::core::lock_options::LockOptions;
use crate::core::meter::timed;
use crate::core::term::Term;
use crate::error::Result;
use crate::layout::LockKind;

/// Runs some work each time this client becomes the leader.
///
/// It is compatible with Curator's `LeaderSelector` and `InterProcessMutex`. With
/// [`Layout::Kazoo`](crate::layout::Layout::Kazoo), it is compatible with kazoo's `Election`
/// instead.
///
/// ```no_run
/// # async fn doc(zk: zk_client::Client) -> zk_recipes::Result<()> {
/// use std::ops::ControlFlow;
/// use zk_recipes::LeaderSelector;
/// let selector = LeaderSelector::new(&zk, "/election", "host-1");
/// selector.run(async |term| {
///     println!("leading with token {}", term.token());
///     ControlFlow::Break(()) // or Continue, to lead again after the others
/// }).await
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct LeaderSelector {
    contest: Contest,
    pause: Duration,
}

impl LeaderSelector {
    /// Returns a candidate with an id. This sends no request. If the path is invalid,
    /// [`run`](Self::run) returns an error.
    #[must_use]
    pub fn new(zk: &Handle, path: impl Into<String>, id: impl Into<String>) -> Self {
        Self::with(zk, path, LockOptions::default().data(id))
    }

    /// Returns a candidate with options. Its id is [`LockOptions::data`].
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # fn doc(zk: zk_client::Client) {
    /// let options = LockOptions::default().data("host-1").loss(LossPolicy::OnSuspend);
    /// let selector = LeaderSelector::with(&zk, "/election", options);
    /// # }
    /// ```
    #[must_use]
    pub fn with(zk: &Handle, path: impl Into<String>, options: LockOptions) -> Self {
        Self {
            contest: Contest::new(zk, path, options),
            pause: Duration::ZERO,
        }
    }

    /// Sets a pause between two terms of this client. During the pause, the client is not a
    /// candidate.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # use std::time::Duration;
    /// # fn doc(zk: zk_client::Client) {
    /// let selector = LeaderSelector::new(&zk, "/election", "host-1");
    /// let selector = selector.pause(Duration::from_secs(5));
    /// # }
    /// ```
    #[must_use]
    pub const fn pause(mut self, pause: Duration) -> Self {
        self.pause = pause;
        self
    }

    /// Waits until this client is the leader, then calls `lead`. This repeats until `lead` returns
    /// [`ControlFlow::Break`]. If the leadership is lost, the work is dropped at its current await,
    /// and this client becomes a candidate again.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(selector: LeaderSelector) -> Result<()> {
    /// let once = selector.run(|term| async move { std::ops::ControlFlow::Break(term.token()) });
    /// println!("has led with token {}", once.await?);
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    ///
    /// # Cancel safety
    /// If you drop the future, the work is also dropped, and the client gives up the leadership.
    pub async fn run<T, F: Future<Output = ControlFlow<T>>>(
        &self,
        mut lead: impl FnMut(Term) -> F,
    ) -> Result<T> {
        loop {
            let leading = timed("leader", self.contest.win(LockKind::Lock)).await?;
            let term = leading.term();
            let led = term.run(lead(term.observe())).await;
            leading.release().await?;
            if let Ok(ControlFlow::Break(result)) = led {
                return Ok(result);
            }
            tokio::time::sleep(self.pause).await;
        }
    }

    /// Returns all candidates in order. The first one leads. This reads the znode of each
    /// candidate.
    ///
    /// ```no_run
    /// # use zk_recipes::*;
    /// # async fn doc(selector: LeaderSelector) -> Result<()> {
    /// println!("{} candidates", selector.participants().await?.len());
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn participants(&self) -> Result<Vec<Participant>> {
        self.contest.participants().await
    }
}
