//! A value that a background task keeps up to date, and the waits of its readers.
//!
//! The task publishes the value and its status together through a watch channel. Readers get only
//! the newest state, so they never delay the task. They also check the connection themselves,
//! because the task learns of a lost connection a moment later.

use std::sync::Arc;

use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use zk_client::{Handle, State};

use crate::error::{Error, Result};

/// The data that the task publishes.
#[derive(Debug, Clone, Default)]
pub(crate) struct CopyState<T> {
    pub(crate) value: T,
    /// Grows with each change that readers should see.
    pub(crate) version: u64,
    pub(crate) status: CopyStatus,
}

/// Whether readers can use the value.
#[derive(Debug, Clone, Default)]
pub(crate) enum CopyStatus {
    /// The task waits for a server.
    #[default]
    Loading,
    /// The value is up to date as long as this client is connected.
    Synced {
        zk: Handle,
        /// Whether the value lacks znodes that the client may not read or has refused.
        is_partial: bool,
    },
    /// The value is stale, but readers should start with it.
    Fallback,
    /// The last attempt has failed, and the task will retry.
    Failed(Error),
    /// No attempt can succeed any more.
    Ended(Error),
}

impl CopyStatus {
    pub(crate) fn is_stale(&self) -> bool {
        let Self::Synced { zk, is_partial } = self else {
            return true;
        };
        *is_partial || zk.state() != State::Connected
    }
}

/// A reader of the value. Clones share the task, which ends when the last clone is dropped.
#[derive(Debug, Clone)]
pub(crate) struct LocalCopy<T> {
    pub(crate) states: watch::Receiver<CopyState<T>>,
    /// The last version that [`next_version`](Self::next_version) has returned to this clone.
    seen_version: u64,
    _task: Arc<AbortOnDropHandle<()>>,
}

impl<T: Clone + Default + Send + Sync + 'static> LocalCopy<T> {
    /// Starts the task, which returns the reason for its end.
    pub(crate) fn spawn<F: Future<Output = Error> + Send + 'static>(
        zk: &Handle,
        task: impl FnOnce(watch::Sender<CopyState<T>>) -> F,
    ) -> Self {
        let (sender, states) = watch::channel(CopyState::default());
        let task = task(sender.clone());
        let task = zk.recipe_runtime().spawn(async move {
            let error = task.await;
            sender.send_modify(|state| state.status = CopyStatus::Ended(error));
        });
        Self {
            states,
            seen_version: 0,
            _task: Arc::new(AbortOnDropHandle::new(task)),
        }
    }

    pub(crate) fn current(&self) -> T {
        self.states.borrow().value.clone()
    }

    /// Whether the value may be outdated or incomplete.
    pub(crate) fn is_stale(&self) -> bool {
        self.has_stopped() || self.states.borrow().status.is_stale()
    }

    /// Waits until the value is usable and `select` accepts it.
    pub(crate) async fn wait_for<U>(&self, select: impl Fn(&T) -> Option<U>) -> Result<U> {
        let mut states = self.states.clone();
        loop {
            let has_stopped = self.has_stopped();
            let state = states.borrow_and_update().clone();
            let is_usable = match state.status {
                CopyStatus::Failed(error) if !has_stopped => return Err(error),
                CopyStatus::Ended(error) => return Err(error),
                _ if has_stopped => return Err(Error::Stopped),
                CopyStatus::Synced { zk, .. } => zk.is_connected(),
                status => matches!(status, CopyStatus::Fallback),
            };
            if is_usable && let Some(selected) = select(&state.value) {
                return Ok(selected);
            }
            // The next round reports the end of the task.
            let _has_stopped = states.changed().await;
        }
    }

    /// Waits for a version that this clone has not seen. Fails only after the task has ended.
    pub(crate) async fn next_version(&mut self) -> Result<T> {
        let is_unseen = |state: &CopyState<T>| state.version > self.seen_version;
        if let Ok(state) = self.states.wait_for(is_unseen).await {
            self.seen_version = state.version;
            return Ok(state.value.clone());
        }
        match &self.states.borrow().status {
            CopyStatus::Ended(error) => Err(error.clone()),
            _ => Err(Error::Stopped),
        }
    }

    /// Returns the current and later versions. The stream ends after an error.
    pub(crate) fn versions(&self) -> impl futures::Stream<Item = Result<T>> + use<T> {
        futures::stream::try_unfold(self.unseen(), |mut copy| async move {
            let version = copy.next_version().await?;
            Ok(Some((version, copy)))
        })
    }

    /// Returns a clone that has seen no version.
    pub(crate) fn unseen(&self) -> Self {
        Self {
            seen_version: 0,
            ..self.clone()
        }
    }

    pub(crate) const fn seen_version(&self) -> u64 {
        self.seen_version
    }

    /// Whether the task has returned, or has ended with its runtime.
    fn has_stopped(&self) -> bool {
        self.states.has_changed().is_err()
    }
}
