//! Agents that start, stop and report their state.
//!
//! ```text
//!  <path>/agents/<id>   ephemeral; the state of an agent
//!  <path>/left/<0-15>   persistent; the exit logs, with lines "<first czxid> <last czxid> <id>"
//! ```
//!
//! An agent that leaves on purpose records that in an [exit log](super::exit_log).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::task::coop::consume_budget;
use tokio::time::{Instant, sleep_until};
use zk_client::{AsHandle, Handle, IntoData};
use zk_proto::inheritance::AclRole;

use super::PersistentNode;
use super::exit_log::{ExitLog, ExitLogLayout};
use crate::cache::{CachedNode, Change, ChildrenCache, Snapshot};
use crate::error::{Error, Result};
use crate::layout::{FLEET_AGENTS, FLEET_EXIT_LOGS, child_path};
use crate::support::arguments::{DURATION_MAX, check_path};
use crate::support::attempts::RetryExt;
use crate::support::clock::now;
use crate::support::options::options;
use crate::support::stream::named_stream;

const EXIT_LOGS: ExitLogLayout = ExitLogLayout {
    directory: FLEET_EXIT_LOGS,
    log_count: 16,
};

options! {
    /// Options of a [`Fleet`].
    FleetOptions {
        /// Sets how long an agent may be missing before it counts as offline. An agent whose
        /// session has expired often returns at once. Default: `0s`.
        grace(Duration): Duration = Duration::ZERO, as "humantime_serde";
    }
}

/// Machines or processes that start, stop and report their state. Unlike a [`Group`](crate::Group),
/// a fleet tells a clean exit from a crash.
/// [The guide](crate::guide::groups#tell-a-crash-from-a-clean-exit) shows how to use it.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let fleet = Fleet::new(&zk, "/fleet");
/// let agent = fleet.join("host-1", "load 0.1");
/// agent.set("load 0.7").await?;
/// let agents = fleet.agents().ready().await?;
/// assert!(agents.iter().map(|agent| agent.data()).eq(["load 0.7"]));
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// Each agent has [the guarantees of a `PersistentNode`](PersistentNode#guarantees). If its session
/// expires or another client deletes its znode, the agent is reported as crashed, unless it returns
/// within the [`grace`](FleetOptions::grace).
///
/// A stream of [`events`](Self::events) reports only the agents that it has seen online. To find
/// the agents that ended while no supervisor was running, compare your own records with
/// [`agents`](Self::agents).
///
/// # Znodes
/// ```text
/// <path>/agents/<id>   ephemeral; the state of an agent
/// <path>/left/<0-15>   persistent; the latest clean exits
/// ```
///
/// # Compatibility
/// Curator and kazoo have no such recipe.
#[derive(Debug, Clone)]
pub struct Fleet {
    zk: Handle,
    path: String,
    options: FleetOptions,
}

impl Fleet {
    /// Returns the fleet at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, FleetOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        options: FleetOptions,
    ) -> Self {
        let path = path.into();
        Self {
            zk: zk.as_handle().for_recipe(&path, AclRole::Directory),
            path,
            options,
        }
    }

    /// Starts an agent. Its id must be unique. If two clients use the same id, the newest client
    /// replaces the other one. If the id is not the name of a znode, every wait returns an error.
    pub fn join(&self, id: &str, state: impl IntoData) -> Agent {
        Agent {
            node: PersistentNode::join(&self.zk, &self.agents_path(), id, state),
            exit_log: self.exit_log(id),
        }
    }

    /// Follows the agents that are online and their states.
    #[must_use]
    pub fn agents(&self) -> ChildrenCache {
        ChildrenCache::of_members(&self.zk, self.agents_path())
    }

    /// Returns the events of the agents as a stream. It begins with the agents that are already
    /// online.
    pub fn events(&self) -> FleetEvents {
        let agents = self.agents();
        let watcher = FleetWatcher {
            fleet: self.clone(),
            agents: agents.clone(),
            snapshot: Snapshot::default(),
            missing_agents: BTreeMap::new(),
            grace_ends: BTreeSet::new(),
            pending_events: VecDeque::new(),
        };
        let events = stream::try_unfold(watcher, |mut watcher| async move {
            Ok(Some((watcher.next().await?, watcher)))
        });
        FleetEvents::new(events, agents)
    }

    fn agents_path(&self) -> String {
        if check_path(&self.path).is_err() {
            // An invalid path stays as it is, so that the error names it.
            return self.path.clone();
        }
        child_path(&self.path, FLEET_AGENTS)
    }

    fn exit_log(&self, id: &str) -> ExitLog {
        ExitLog::new(&self.path, EXIT_LOGS, id)
    }

    /// Reads whether the agent of a deleted znode has left on purpose.
    async fn has_left(&self, agent: &CachedNode) -> Result<bool> {
        let (zk, log) = (self.zk.until_answered(), self.exit_log(agent.name()));
        let exits = log.read_exits(&zk).await?;
        let czxid = agent.stat().czxid.0;
        Ok(exits.iter().any(|czxids| czxids.contains(&czxid)))
    }
}

/// An agent of a [`Fleet`]. If you drop it, it counts as failed. To stop it on purpose, call
/// [`leave`](Self::leave).
///
/// ```
/// # use zk_recipes::{group::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let fleet = Fleet::new(&zk, "/fleet");
/// let agent: Agent = fleet.join("host-1", "starting");
/// agent.set("serving").await?;
/// agent.leave().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "the agent is offline when this is dropped"]
pub struct Agent {
    node: PersistentNode,
    exit_log: ExitLog,
}

impl Agent {
    /// Reports a new state and waits until it is written.
    ///
    /// # Errors
    /// As [`PersistentNode::ready`].
    ///
    /// # Cancel safety
    /// If you drop the future, the agent still writes the state.
    pub async fn set(&self, state: impl IntoData) -> Result<()> {
        self.node.set(state).await
    }

    /// Waits until the agent is online.
    ///
    /// # Errors
    /// As [`set`](Self::set).
    pub async fn ready(&self) -> Result<()> {
        self.node.ready().await.map(drop)
    }

    /// Waits until the agent has ended, as [`PersistentNode::ended`] does.
    pub async fn ended(&self) -> Error {
        self.node.ended().await
    }

    /// Stops the agent on purpose. If its session ends first or a quota is full, this returns and
    /// the agent counts as failed.
    ///
    /// # Errors
    /// As [`PersistentNode::leave`]. [`Error::ForeignZnode`] if the exit log has other data. The
    /// agent is then offline, and counts as failed.
    ///
    /// # Cancel safety
    /// If you drop the future, the agent is offline and may count as failed.
    pub async fn leave(self) -> Result<()> {
        self.exit_log.leave(self.node.0).await
    }
}

/// An event of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum FleetEvent {
    /// The agent has started or was already online.
    #[non_exhaustive]
    Online {
        /// The id of the agent.
        id: String,
        /// The state of the agent.
        state: Bytes,
    },
    /// The agent has reported a new state, or it has returned within the [grace
    /// period](FleetOptions::grace).
    #[non_exhaustive]
    Updated {
        /// The id of the agent.
        id: String,
        /// The state of the agent.
        state: Bytes,
    },
    /// The agent is offline.
    #[non_exhaustive]
    Offline {
        /// The id of the agent.
        id: String,
        /// The last state of the agent.
        state: Bytes,
        /// Whether the agent has stopped on purpose. The fleet remembers the last several thousand
        /// clean exits (256 KiB). If a reader is further behind than that, it sees a clean exit as
        /// a crash.
        has_left: bool,
    },
}

named_stream! {
    /// The events of the agents of a [`Fleet`]. Several quick changes may appear as one. The stream
    /// ends after an error.
    FleetEvents => Result<FleetEvent>, ChildrenCache
}

impl FleetEvents {
    /// Whether events may be late. See [`ChildrenCache::is_stale`].
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.1.is_stale()
    }
}

/// The state of [`FleetEvents`].
struct FleetWatcher {
    fleet: Fleet,
    agents: ChildrenCache,
    /// The version of the cache whose changes have become events.
    snapshot: Snapshot,
    /// The agents whose znodes are gone, with the end of the grace period and the event for it.
    missing_agents: BTreeMap<String, (Instant, FleetEvent)>,
    /// The ids of the missing agents, ordered by the end of their grace periods.
    grace_ends: BTreeSet<(Instant, String)>,
    pending_events: VecDeque<FleetEvent>,
}

impl FleetWatcher {
    async fn next(&mut self) -> Result<FleetEvent> {
        loop {
            consume_budget().await;
            if let Some(event) = self.pending_events.pop_front() {
                return Ok(event);
            }

            let deadline = self.grace_ends.first().map(|(end, _)| *end);
            tokio::select! {
                biased;
                changed = self.agents.changed() => changed?,
                () = sleep_until(deadline.unwrap_or_else(now)), if deadline.is_some() => {}
            }
            let older = std::mem::replace(&mut self.snapshot, self.agents.current());
            let mut changes = self.snapshot.changes_since(&older);
            while let Some(change) = changes.next().await {
                self.on_change(change).await?;
            }
            self.end_grace_periods().await;
        }
    }

    /// Reports the missing agents whose grace period is over.
    async fn end_grace_periods(&mut self) {
        while let Some((end, id)) = self.grace_ends.first().cloned()
            && end <= now()
        {
            let offline = self.remove_missing_agent(&id);
            self.pending_events.extend(offline);
            consume_budget().await;
        }
    }

    async fn on_change(&mut self, change: Change) -> Result<()> {
        match change {
            Change::Created(node) => {
                let id = node.name().to_owned();
                let state = node.data().clone();
                let withheld_offline = self.remove_missing_agent(&id);
                let event = match withheld_offline {
                    Some(_) => FleetEvent::Updated { id, state },
                    None => FleetEvent::Online { id, state },
                };
                self.pending_events.push_back(event);
            }
            Change::Changed { new, .. } => self.pending_events.push_back(FleetEvent::Updated {
                id: new.name().to_owned(),
                state: new.data().clone(),
            }),
            Change::Deleted(node) => self.on_deleted(&node).await?,
            Change::Synced { .. } => {}
        }
        Ok(())
    }

    /// Reports an agent as offline, or begins its grace period.
    async fn on_deleted(&mut self, node: &CachedNode) -> Result<()> {
        let id = node.name().to_owned();
        let has_left = self.fleet.has_left(node).await?;
        let event = FleetEvent::Offline {
            id: id.clone(),
            state: node.data().clone(),
            has_left,
        };

        let grace = self.fleet.options.grace.min(DURATION_MAX);
        if has_left || grace.is_zero() {
            self.pending_events.push_back(event);
        } else {
            let end = now() + grace;
            self.grace_ends.insert((end, id.clone()));
            self.missing_agents.insert(id, (end, event));
        }
        Ok(())
    }

    /// Ends the grace period of an agent, if it has one. Returns the event that was withheld.
    fn remove_missing_agent(&mut self, id: &str) -> Option<FleetEvent> {
        let (id, (end, event)) = self.missing_agents.remove_entry(id)?;
        self.grace_ends.remove(&(end, id));
        Some(event)
    }
}
