//! Keeps one ephemeral znode alive for as long as its owner wants it. The znode survives lost
//! connections, expired sessions and deletions by other clients, because this module creates it
//! again.
//!
//! ```text
//!              ┌──────── session over, znode deleted ────────┐
//!              ▼                                             │
//!   live session ─► create ─► present ── data changes ─► set ┤
//!        ▲            │                                      └─► left (leave, drop)
//!        │            ▼ exists already
//!        │   of an earlier session of this client: replace it
//!        │   of another client: replace it (newest wins), or wait until it is gone
//!        └────────────┘
//! ```
//!
//! One transaction replaces a znode. Otherwise its owner could create it again in between.
//!
//! Apache's server cannot check that the znode at a path is still the writer's own. So there the
//! late write of a replaced owner can change its successor's znode. The writer may be dead by then,
//! so each owner watches its znode and restores its own data. The exception is an operator's update
//! of a service's instance: the owner adopts that data, and recreates the znode with it.

use bytes::Bytes;
use futures::TryFutureExt;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};
use zk_client::{ErrorKind, Handle, OwnedNode, RetryPolicy, SessionId, SessionRef, Stat, Zxid};
use zk_proto::inheritance::AclRole;
use zk_proto::path::parent_of;

use super::checked_writes::{replace_node, set_node};
use super::own_node_watch::OwnNodeWatch;
use crate::error::{Error, Result};
use crate::guard::held_nodes::delete_owned_node;
use crate::layout::{check_service_instance, is_same_registration};
use crate::support::arguments::check_deletable_path;
use crate::support::attempts::{RetryExt, TaskBackoff, wait_for_event};
use crate::support::parents::ParentRule;
use crate::support::removal::delete_unless_newer;

/// How to treat a znode of another client at the same path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConflictPolicy {
    /// Replace it. If another client then replaces this client's znode, this client gives up. So
    /// the newest client wins.
    Replace,
    /// Like `Replace`, but only if the znode is an instance of a service.
    ReplaceInstance,
    /// Wait until the znode is gone.
    Wait,
}

/// The path of the znode, and how to create it.
#[derive(Debug, Clone)]
pub(crate) struct NodeSpec {
    pub(crate) zk: Handle,
    pub(crate) path: String,
    /// With [`ParentRule::NONE`], the task creates only the znode's directory, as a container.
    pub(crate) parents: ParentRule,
    /// The backoff between two attempts.
    pub(crate) backoff: RetryPolicy,
    /// Whether the znode is a member, or a recipe's own path.
    pub(crate) role: AclRole,
    pub(crate) on_conflict: ConflictPolicy,
}

/// One version of the data that the owner wants in the znode.
#[derive(Debug, Clone, Default)]
struct DataRevision {
    /// Counts the owner's changes.
    number: u64,
    /// The number of the change that has set this data. It is lower after a change was taken back.
    data_number: u64,
    data: Bytes,
}

/// The state that the task publishes to the owner.
#[derive(Debug, Default)]
struct KeepAliveStatus {
    /// The Stat of the znode at its creation, and its session.
    created: Option<(Stat, SessionRef)>,
    /// The number of the revision that the znode has.
    written_revision: u64,
    /// The revision that the last attempt has tried to write, and why a server has rejected it.
    rejection: Option<(u64, Error)>,
    /// Why the task has ended.
    fatal_error: Option<Error>,
}

impl KeepAliveStatus {
    /// Returns the result of writing `revision`, or `None` while the write is pending.
    fn result_of(&self, revision: u64) -> Option<Result<Stat>> {
        if let Some(error) = &self.fatal_error {
            return Some(Err(error.clone()));
        }
        if let Some((stat, session)) = &self.created
            && self.written_revision >= revision
            && session.end().is_none()
        {
            return Some(Ok(*stat));
        }
        match &self.rejection {
            Some((rejected, error)) if *rejected >= revision => Some(Err(error.clone())),
            _ => None,
        }
    }
}

/// A znode that a task keeps alive. Dropping this value deletes the znode in the background.
#[derive(Debug)]
pub(crate) struct KeepAliveNode {
    path: String,
    /// The data that the znode should have.
    desired_data: watch::Sender<DataRevision>,
    status: watch::Receiver<KeepAliveStatus>,
    stop: CancellationToken,
    task: AbortOnDropHandle<Result<Option<(OwnedNode, Zxid)>>>,
}

impl KeepAliveNode {
    /// If the caller's `check` of its arguments has failed, every wait returns that error.
    pub(crate) fn start(spec: NodeSpec, data: Bytes, check: Result<()>) -> Self {
        let path = spec.path.clone();
        let runtime = spec.zk.recipe_runtime().clone();
        let stop = CancellationToken::new();
        let (sender, status) = watch::channel(KeepAliveStatus::default());
        let (desired_data, receiver) = watch::channel(DataRevision {
            data,
            ..DataRevision::default()
        });
        let mut task = KeepAliveTask {
            spec,
            desired_data: receiver,
            attempted: DataRevision::default(),
            accepted: None,
            status: sender,
            stop: stop.clone(),
            node: None,
            first_czxid: None,
            written_zxid: Zxid::ZERO,
            own_sessions: Vec::new(),
        };

        let task = AbortOnDropHandle::new(runtime.spawn(async move {
            let Err(error) = task.run(check).await else {
                return Ok(task.node.zip(task.first_czxid));
            };
            if error.is_closed() {
                // A drop would delete the znode from a session that is being detached.
                let _kept = task.node.take().map(OwnedNode::keep);
            } else {
                warn!(path = task.spec.path, %error, "the znode is no longer kept alive");
            }
            task.status
                .send_modify(|status| status.fatal_error = Some(error.clone()));
            Err(error)
        }));

        Self {
            path,
            desired_data,
            status,
            stop,
            task,
        }
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn is_present(&self) -> bool {
        !self.task.is_finished() && matches!(self.status.borrow().result_of(0), Some(Ok(_)))
    }

    /// Waits until the znode exists or a server has rejected it.
    pub(crate) async fn wait_until_created(&self) -> Result<Stat> {
        self.wait_for_revision(0).await
    }

    /// Replaces the data, which the task then writes. Returns the number of this change, and the
    /// revision that it replaces.
    fn replace_data(&self, data: Bytes) -> (u64, DataRevision) {
        let mut old = DataRevision::default();
        self.desired_data.send_modify(|desired| {
            let number = desired.number + 1;
            let new = DataRevision {
                number,
                data_number: number,
                data,
            };
            old = std::mem::replace(desired, new);
        });
        (old.number + 1, old)
    }

    /// Replaces the data in the background, unless it is the same.
    pub(crate) fn request_data(&self, data: Bytes) {
        let has_changed = self.desired_data.borrow().data != data;
        if has_changed {
            self.replace_data(data);
        }
    }

    /// Replaces the data and waits until a server has written or rejected it.
    pub(crate) async fn set_data(&self, data: Bytes) -> Result<()> {
        let (number, old) = self.replace_data(data);
        let Err(error) = self.wait_for_revision(number).await else {
            return Ok(());
        };
        if !matches!(error.kind(), Some(ErrorKind::RequestTooLong { .. })) {
            // The task may still write the data in a later attempt.
            return Err(Error::after_write(error));
        }

        // No retry can write data of this length, so go back to the old data.
        self.desired_data.send_modify(|desired| {
            if desired.number == number {
                *desired = DataRevision {
                    number: number + 1,
                    ..old
                };
            }
        });
        Err(error)
    }

    /// Ends the task. Returns the znode, if it exists, and the czxid of the task's first znode.
    pub(crate) async fn stop(self) -> Result<Option<(OwnedNode, Zxid)>> {
        self.stop.cancel();
        match self.task.await.unwrap_or(Err(Error::Stopped)) {
            Err(error) if error.session_end().is_some() => Ok(None),
            node => node,
        }
    }

    /// Deletes the znode and waits until it is gone or its session has ended.
    pub(crate) async fn delete_node(self) -> Result<()> {
        match self.stop().await? {
            Some((node, _)) => delete_owned_node(node).await,
            None => Ok(()),
        }
    }

    /// Waits until the task stops keeping the znode alive, and returns the reason.
    pub(crate) async fn wait_for_failure(&self) -> Error {
        let never_written = self.wait_for_revision(u64::MAX).await;
        never_written.err().unwrap_or(Error::Stopped)
    }

    /// Waits until a server has written or rejected this revision or a later one.
    async fn wait_for_revision(&self, revision: u64) -> Result<Stat> {
        let mut status = self.status.clone();
        while status.has_changed().is_ok() {
            if let Some(result) = status.borrow_and_update().result_of(revision) {
                return result;
            }
            let _closed = status.changed().await;
        }

        let fatal_error = status.borrow().fatal_error.clone();
        Err(fatal_error.unwrap_or(Error::Stopped))
    }
}

/// What another client has done to the znode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ForeignWrite {
    /// It has updated the owner's registration, and the owner keeps that data.
    Adopted,
    /// It has written other data, which the owner must replace.
    Overwritten,
    Deleted,
}

/// The task that creates the znode and writes its data.
struct KeepAliveTask {
    spec: NodeSpec,
    desired_data: watch::Receiver<DataRevision>,
    /// The revision of the last write.
    attempted: DataRevision,
    /// The revision of the last successful write, with the data of a later update by an operator.
    accepted: Option<DataRevision>,
    status: watch::Sender<KeepAliveStatus>,
    /// Interrupts the task while it waits, but never during a write, because the owner must learn
    /// whether there is a znode to delete.
    stop: CancellationToken,
    node: Option<OwnedNode>,
    /// The czxid of the first znode that this task has created.
    first_czxid: Option<Zxid>,
    /// The zxid of this task's last write. Any other mzxid shows a write of another client.
    written_zxid: Zxid,
    /// The sessions in which this task may have left a znode.
    own_sessions: Vec<SessionId>,
}

impl KeepAliveTask {
    /// Keeps the znode until the owner stops the task. Fails if no later attempt can succeed.
    async fn run(&mut self, check: Result<()>) -> Result<()> {
        check?;
        check_deletable_path(&self.spec.path)?;

        let zk = self.spec.zk.until_answered();
        let stop = self.stop.clone();
        let mut backoff = TaskBackoff::new(&zk.with_retry(self.spec.backoff), &self.spec.path);
        while let Some(session) = stop.run_until_cancelled(zk.live_session()).await {
            let session = session?;
            if let Some(node) = &self.node
                && node.session().id() != session.id()
            {
                self.node = None;
            }

            let result = match self.node.as_ref().map(|node| node.stat().czxid) {
                Some(czxid) => self.write_data_updates(&session, czxid).await,
                None => self.create(&session).await,
            };
            let error = match result {
                Ok(()) => continue,
                Err(_) if session.end().is_some() => continue,
                Err(error @ Error::Replaced { .. }) => return Err(error),
                Err(error) => error,
            };

            let revision = self.attempted.number;
            self.status
                .send_modify(|status| status.rejection = Some((revision, error.clone())));
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                Ok(()) = self.desired_data.changed() => {}
                waited = backoff.wait_after(error) => waited?,
            }
        }
        Ok(())
    }

    /// Makes one attempt to create the znode.
    async fn create(&mut self, session: &SessionRef) -> Result<()> {
        let data = self.begin_write();
        let create = session.create(&self.spec.path, data);
        let create = create.ephemeral().role(self.spec.role);
        let create = self.spec.parents.apply(create).owned();
        let created = match create.clone().await {
            Err(error) if error.kind() == ErrorKind::NodeExists => {
                let resolved = self
                    .stop
                    .run_until_cancelled(self.resolve_conflict(session, error));
                let Some(czxid) = resolved.await.unwrap_or(Ok(None))? else {
                    return Ok(());
                };
                replace_node(session, &self.spec.path, czxid, create).await
            }
            created => created.map(Some),
        };
        let node = match created {
            Ok(Some(node)) => node,
            Ok(None) => return Ok(()),
            Err(error)
                if error.kind() == ErrorKind::NoNode && self.spec.parents == ParentRule::NONE =>
            {
                return create_container(session, parent_of(&self.spec.path)).await;
            }
            Err(error) => {
                self.own_sessions.push(session.id());
                self.own_sessions.dedup();
                return Err(error.into());
            }
        };

        self.own_sessions = vec![session.id()];
        self.first_czxid.get_or_insert(node.stat().czxid);
        self.written_zxid = node.stat().czxid;
        self.node = Some(node);
        self.accepted = Some(self.attempted.clone());
        self.publish_status();
        Ok(())
    }

    /// Handles another znode at the same path. Returns its czxid if this task may replace it, and
    /// `None` if the path may be free again.
    async fn resolve_conflict(
        &self,
        session: &SessionRef,
        error: zk_client::Error,
    ) -> Result<Option<Zxid>> {
        let path = self.spec.path.clone();
        let (Some(stat), watch) = session.exists(&path).watched().await? else {
            return Ok(None);
        };

        if self.spec.on_conflict == ConflictPolicy::ReplaceInstance
            && let Some(node) = session.get(&path).optional().await?
        {
            check_service_instance(&path, &node.data)?;
        }

        let owner = SessionId(stat.ephemeral_owner);
        let is_first = self.first_czxid.is_none();
        let is_own = self.own_sessions.contains(&owner) || (is_first && owner == session.id());
        if is_own {
            return Ok(Some(stat.czxid));
        }

        match self.spec.on_conflict {
            ConflictPolicy::Wait => {
                info!(path, %owner, "waiting until the znode of another client is gone");
                self.publish_status();
                wait_for_event(watch).await;
                return Ok(None);
            }
            _ if !is_first => return Err(Error::Replaced { path }),
            // Never delete a persistent znode: no owner would recreate it.
            _ if owner.0 == 0 => return Err(error.into()),
            _ => info!(path, %owner, "replacing another client's znode"),
        }
        Ok(Some(stat.czxid))
    }

    /// Writes the owner's data to the znode until the znode is gone or the owner leaves.
    async fn write_data_updates(&mut self, session: &SessionRef, czxid: Zxid) -> Result<()> {
        let path = self.spec.path.clone();
        let mut desired_data = self.desired_data.clone();
        let stop = self.stop.clone();
        let mut watch = OwnNodeWatch::start(session, &path);
        loop {
            let written = self.status.borrow().written_revision;
            let changed = desired_data.wait_for(|desired| desired.number > written);
            tokio::select! {
                biased;
                exists = self.wait_for_foreign_write(session, czxid, &mut watch) => {
                    if !exists? {
                        break;
                    }
                }
                () = stop.cancelled() => return Ok(()),
                Ok(()) = changed.map_ok(drop) => {}
            }

            let data = self.begin_write();
            match set_node(session, &path, czxid, data).await {
                Ok(None) => break,
                Ok(Some(stat)) if stat.czxid == czxid => {
                    self.written_zxid = stat.mzxid;
                    watch.mark_checked();
                    self.accepted = Some(self.attempted.clone());
                    self.publish_status();
                }
                Ok(Some(stat)) => {
                    // This write has changed the znode of a successor. If that is a Curator client,
                    // it does not restore its data, but it does recreate a deleted znode. So delete
                    // the znode.
                    if stat.ephemeral_owner != 0 {
                        delete_unless_newer(session, &path, stat.czxid).await?;
                    }
                    return Err(Error::Replaced { path: path.clone() });
                }
                Err(error) => {
                    let found = session.exists(&path).await;
                    if found == Ok(None) {
                        break;
                    }
                    return Err(error);
                }
            }
        }

        self.node = None;
        self.own_sessions.clear();
        self.publish_status();
        Ok(())
    }

    /// Waits until the znode is deleted or has foreign data. Returns whether it still exists.
    async fn wait_for_foreign_write(
        &mut self,
        session: &SessionRef,
        czxid: Zxid,
        watch: &mut OwnNodeWatch,
    ) -> Result<bool> {
        loop {
            watch.wait_for_change(self.written_zxid).await?;
            let stat = session.exists(&self.spec.path).await?;
            let Some(stat) = stat.filter(|stat| stat.czxid == czxid) else {
                return Ok(false);
            };
            if stat.mzxid != self.written_zxid {
                let mut write = self.read_foreign_write(session, czxid).await?;
                if write == ForeignWrite::Overwritten {
                    // The backoff limits the load if another process rewrites its data too.
                    session.retry().back_off().await;
                    write = self.read_foreign_write(session, czxid).await?;
                }
                if write != ForeignWrite::Adopted {
                    return Ok(write == ForeignWrite::Overwritten);
                }
            }
            watch.mark_checked();
        }
    }

    /// Reads what another client has written, and adopts an update of the owner's registration.
    async fn read_foreign_write(
        &mut self,
        session: &SessionRef,
        czxid: Zxid,
    ) -> Result<ForeignWrite> {
        let node = session.get(&self.spec.path).optional().await?;
        let Some(node) = node.filter(|node| node.stat.czxid == czxid) else {
            return Ok(ForeignWrite::Deleted);
        };
        match &mut self.accepted {
            Some(accepted) if is_same_registration(&node.data, &accepted.data) => {
                accepted.data = node.data;
                Ok(ForeignWrite::Adopted)
            }
            _ => Ok(ForeignWrite::Overwritten),
        }
    }

    /// Chooses the revision for the next write, and returns its data.
    fn begin_write(&mut self) -> Bytes {
        let desired = self.desired_data.borrow_and_update().clone();
        let is_rejected = match self.status.borrow().rejection {
            Some((rejected, _)) => rejected == desired.number,
            None => false,
        };
        self.attempted = match &self.accepted {
            // The servers have rejected the newest data. Recreate the znode with the last accepted
            // data, so that it does not stay missing.
            Some(accepted) if is_rejected && self.node.is_none() => accepted.clone(),
            // The owner has set no other data, so an operator's update stays.
            Some(accepted) if accepted.data_number == desired.data_number => DataRevision {
                data: accepted.data.clone(),
                ..desired
            },
            _ => desired,
        };
        self.attempted.data.clone()
    }

    fn publish_status(&self) {
        let node = self.node.as_ref();
        self.status.send_replace(KeepAliveStatus {
            created: node.map(|node| (*node.stat(), node.session().clone())),
            written_revision: self.attempted.number,
            ..KeepAliveStatus::default()
        });
    }
}

/// Fails if the parent is missing.
async fn create_container(zk: &Handle, path: &str) -> Result<()> {
    match zk.create(path, "").container().await {
        Err(error) if error.kind() != ErrorKind::NodeExists => Err(error.into()),
        _ => Ok(()),
    }
}
