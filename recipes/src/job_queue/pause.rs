//! Pauses a queue for all its workers. A queue is paused while its child `paused` exists.
//!
//! A worker checks for a pause after each claim. A watch event arrives before any reply that
//! shows a later transaction. So the check needs no request, and still no job begins whose claim
//! is younger than the pause.
//!
//! The znode is empty, so an operator can pause a queue whose bytes have filled a quota or the
//! tree. A znode with that name and with data, children or an owner belongs to somebody else, and
//! pauses nothing. A znode that the client may not read counts as a pause, but is never deleted.

use futures::FutureExt;
use tracing::info;
use zk_client::{ErrorKind, Handle, Outcome, WatchItem, WatchStream};

use super::store::JobStore;
use crate::error::{Error, Result, is_applied};
use crate::layout::{JOB_QUEUE_PAUSE, child_path, is_job_pause};
use crate::queue::item_node::{ExpectedNode, commit_if_present};
use crate::support::attempts::{RetryExt, wait_for_event};
use crate::support::creation::{create_once, read_presence};
use crate::support::stale_reads::read_after_sync;

impl JobStore {
    pub(super) async fn pause(&self) -> Result<()> {
        self.check()?;
        let zk = self.zk.retrying();
        zk.sync(&self.path).await?;
        let path = child_path(&self.path, JOB_QUEUE_PAUSE);
        while !create_once(&zk, &path).await? {
            zk.ensure(&self.path).await?;
        }
        match read_pause(&zk, &self.path).await {
            Ok(PauseState::Foreign) => Err(foreign_pause_error(path)),
            Ok(PauseState::Paused | PauseState::Absent) => Ok(()),
            // The call may have created the pause.
            Err(error) => Err(error.with_outcome(Outcome::Unknown).into()),
        }
    }

    pub(super) async fn resume(&self) -> Result<()> {
        self.check()?;
        let zk = self.zk.retrying();
        let path = child_path(&self.path, JOB_QUEUE_PAUSE);
        let read = || zk.exists(&path).into_future();
        let Some(stat) = read_after_sync(&zk, &path, read).await? else {
            return Ok(());
        };
        if !is_job_pause(&stat) {
            return Err(foreign_pause_error(path));
        }
        let (zk, path) = (&zk, &*path);
        let txn = zk.txn().op(zk.delete(path).version(stat.version));
        let expected = [ExpectedNode::new(zk, path, stat.czxid)];
        match commit_if_present(zk, txn, &expected).await {
            // A second delete could end a later pause.
            Err(error) if error.outcome() == Outcome::Unknown => {
                match read_presence(zk, path).await {
                    Some(false) => Ok(()),
                    Some(true) | None => Err(error),
                }
            }
            Err(Error::Client(error)) => is_applied::<()>(Err(error)).map(drop),
            deleted => deleted.map(drop),
        }
    }
}

const fn foreign_pause_error(path: String) -> Error {
    let expected = "the pause of a job queue";
    Error::ForeignZnode { path, expected }
}

/// What has the name of the pause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PauseState {
    Absent,
    Paused,
    /// A znode of somebody else.
    Foreign,
}

/// The state of a queue with these children. This sends a request only if one has the name.
pub(super) async fn find_pause(zk: &Handle, queue: &str, names: &[String]) -> Result<PauseState> {
    if !names.iter().any(|name| name == JOB_QUEUE_PAUSE) {
        return Ok(PauseState::Absent);
    }
    Ok(read_pause(zk, queue).await?)
}

async fn read_pause(zk: &Handle, queue: &str) -> zk_client::Result<PauseState> {
    match zk.exists(child_path(queue, JOB_QUEUE_PAUSE)).await {
        Ok(None) => Ok(PauseState::Absent),
        Ok(Some(stat)) if is_job_pause(&stat) => Ok(PauseState::Paused),
        Ok(Some(_)) => Ok(PauseState::Foreign),
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(PauseState::Paused),
        Err(error) => Err(error),
    }
}

/// A worker's view of whether its queue is paused. All methods are cancel safe.
pub(super) struct PauseWatch {
    zk: Handle,
    path: String,
    events: WatchStream,
    state: PauseState,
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
            state: PauseState::Absent,
            is_outdated: true,
        })
    }

    /// Returns the state after all events that have already arrived.
    pub(super) async fn read_is_paused(&mut self) -> Result<bool> {
        // No event shows that a foreign znode has become empty, and so is a pause.
        self.is_outdated |= self.state == PauseState::Foreign;
        loop {
            while let Some(event) = self.events.next().now_or_never() {
                self.on_event(event)?;
            }
            if !self.is_outdated {
                return Ok(self.state == PauseState::Paused);
            }
            let children = self.zk.children(&*self.path).optional().await?;
            let names = children.map_or_else(Vec::new, |children| children.names);
            let state = find_pause(&self.zk, &self.path, &names).await?;
            self.set_state(state);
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

    fn set_state(&mut self, state: PauseState) {
        let path = &self.path;
        match (
            self.state == PauseState::Paused,
            state == PauseState::Paused,
        ) {
            (false, true) => info!(
                path,
                "the queue is paused; no job begins until it is resumed"
            ),
            (true, false) => info!(path, "the queue is resumed"),
            _ => {}
        }
        self.state = state;
    }
}
