//! Pauses a queue for all its workers. A queue is paused while its child `paused` exists.
//!
//! A worker checks for a pause after each claim. A watch event arrives before any reply that
//! shows a later transaction. So the check needs no request, and still no job begins whose claim
//! is younger than the pause.
//!
//! The znode is empty, so an operator can pause a queue whose bytes have filled a quota or the
//! tree. Clients look for it in the list of the queue's children, so its own ACL does not matter.

use futures::FutureExt;
use tracing::info;
use zk_client::{Handle, Outcome, WatchItem, WatchStream};

use super::store::JobStore;
use crate::error::{Error, Result, is_applied};
use crate::layout::{JOB_QUEUE_PAUSE, child_path};
use crate::support::attempts::{RetryExt, wait_for_event};
use crate::support::creation::{create_once, read_presence};

impl JobStore {
    pub(super) async fn pause(&self) -> Result<()> {
        self.check()?;
        let zk = self.zk.retrying();
        zk.sync(&self.path).await?;
        while !create_once(&zk, &child_path(&self.path, JOB_QUEUE_PAUSE)).await? {
            zk.ensure(&self.path).await?;
        }
        Ok(())
    }

    pub(super) async fn resume(&self) -> Result<()> {
        self.check()?;
        let zk = self.zk.retrying();
        let path = child_path(&self.path, JOB_QUEUE_PAUSE);
        match zk.txn().delete(&path).commit_once_without_results().await {
            // A second delete could end a later pause.
            Err(error) if error.outcome() == Outcome::Unknown => {
                match read_presence(&zk, &path).await {
                    Some(false) => Ok(()),
                    Some(true) | None => Err(error.into()),
                }
            }
            deleted => is_applied(deleted).map(drop),
        }
    }
}

/// Whether a queue with these children is paused.
pub(super) fn has_pause(names: &[String]) -> bool {
    names.iter().any(|name| name == JOB_QUEUE_PAUSE)
}

/// A worker's view of whether its queue is paused. All methods are cancel safe.
pub(super) struct PauseWatch {
    zk: Handle,
    path: String,
    events: WatchStream,
    is_paused: bool,
    /// Whether an event has arrived since the last list.
    is_outdated: bool,
}

impl PauseWatch {
    pub(super) async fn start(store: &JobStore) -> Result<Self> {
        let zk = store.zk.until_answered();
        Ok(Self {
            events: zk.watch(&store.path).children().await?,
            zk,
            path: store.path.clone(),
            is_paused: false,
            is_outdated: true,
        })
    }

    /// Returns the state after all events that have already arrived.
    pub(super) async fn read_is_paused(&mut self) -> Result<bool> {
        loop {
            while let Some(event) = self.events.next().now_or_never() {
                self.on_event(event)?;
            }
            if !self.is_outdated {
                return Ok(self.is_paused);
            }
            let children = self.zk.children(&*self.path).optional().await?;
            self.set_paused(children.is_some_and(|children| has_pause(&children.names)));
            self.is_outdated = false;
        }
    }

    pub(super) async fn wait_for_pause(&mut self) -> Result<()> {
        self.wait_for_state(true).await
    }

    pub(super) async fn wait_for_resume(&mut self) -> Result<()> {
        self.wait_for_state(false).await
    }

    async fn wait_for_state(&mut self, is_paused: bool) -> Result<()> {
        while self.read_is_paused().await? != is_paused {
            match wait_for_event(self.events.next()).await {
                Some(event) => self.on_event(event)?,
                // A changed ACL may have hidden the events.
                None => self.is_outdated = true,
            }
        }
        Ok(())
    }

    fn on_event(&mut self, event: Option<WatchItem>) -> Result<()> {
        self.is_outdated = true;
        event.ok_or(Error::Stopped)??;
        Ok(())
    }

    fn set_paused(&mut self, is_paused: bool) {
        let path = &self.path;
        match (self.is_paused, is_paused) {
            (false, true) => info!(
                path,
                "the queue is paused; no job begins until it is resumed"
            ),
            (true, false) => info!(path, "the queue is resumed"),
            _ => {}
        }
        self.is_paused = is_paused;
    }
}
