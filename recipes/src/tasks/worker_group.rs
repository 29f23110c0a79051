//! The members that share work.
//!
//! Each member keeps an ephemeral znode, and a copy of the znodes of all members. Each one divides
//! the work on its own from that copy, so the group needs no leader.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use zk_client::{Handle, RetryPolicy};
use zk_proto::inheritance::AclRole;

use super::declines::{DeclineSender, Declines, WAITING_DECLINES_MAX, publish_declines};
use super::member_record::{ItemsDigest, MemberRecord};
use crate::cache::znode_cache::{CacheOptions, CacheScope, ZnodeCache};
use crate::error::Result;
use crate::group::keep_alive::{ConflictPolicy, KeepAliveNode, NodeSpec};
use crate::layout::{Layout, child_path, is_worker_node};
use crate::lock::options::LockOptions;
use crate::support::arguments::{check_duration, check_name};
use crate::support::environment::rng;

/// One member and its copy of the list of members.
#[derive(Debug, Clone)]
pub(super) struct WorkerGroup {
    id: String,
    has_kazoo_layout: bool,
    member_node: Arc<KeepAliveNode>,
    members: ZnodeCache,
    /// Passes the names of failing work to the task that publishes them.
    failed_work: mpsc::Sender<String>,
    _publisher: Arc<AbortOnDropHandle<()>>,
}

impl WorkerGroup {
    pub(super) fn join(
        zk: &Handle,
        directory: String,
        id: &str,
        items: Option<ItemsDigest>,
        lock: &LockOptions,
        settle: Duration,
    ) -> Result<Self> {
        check_name("id", id)?;
        if !settle.is_zero() {
            check_duration("settle", settle)?;
        }

        let has_kazoo_layout = lock.effective_layout() == Layout::Kazoo;
        let name = if has_kazoo_layout {
            format!("{:032x}-{id}", rng().random::<u128>())
        } else {
            id.to_owned()
        };
        let spec = NodeSpec {
            zk: lock.apply_acl(zk),
            path: child_path(&directory, &name),
            parents: lock.parent_rule(2),
            backoff: RetryPolicy::default(),
            role: AclRole::Member,
            on_conflict: ConflictPolicy::Replace,
        };
        let record = MemberRecord {
            data: lock.data.clone(),
            items,
            ..MemberRecord::default()
        };
        let data = if has_kazoo_layout {
            record.data.clone()
        } else {
            record.encode()
        };
        let member_node = Arc::new(KeepAliveNode::start(spec, data, Ok(())));
        let members =
            ZnodeCache::start(zk, directory, CacheScope::Children, CacheOptions::default());

        let (failed_work, receiver) = mpsc::channel(WAITING_DECLINES_MAX);
        let publisher =
            publish_declines(receiver, Arc::clone(&member_node), members.clone(), record);
        Ok(Self {
            id: id.to_owned(),
            has_kazoo_layout,
            member_node,
            members,
            failed_work,
            _publisher: Arc::new(AbortOnDropHandle::new(zk.recipe_runtime().spawn(publisher))),
        })
    }

    /// Returns the declines of all members.
    pub(super) async fn declines(&self) -> Declines {
        Declines::from_members(&self.members.snapshot()).await
    }

    /// Returns the name and the items of a member whose items differ from `own`.
    pub(super) fn find_other_items(&self, own: ItemsDigest) -> Option<(String, ItemsDigest)> {
        let snapshot = self.members.snapshot();
        snapshot.iter().find_map(|member| {
            let items = MemberRecord::decode(member.data()).items?;
            (items != own).then(|| (member.name().to_owned(), items))
        })
    }

    /// Returns `None` in kazoo's layout. Its members ignore declines, so declined work could be
    /// left without a worker.
    pub(super) fn decline_sender(&self, work: &str, declines: &Declines) -> Option<DeclineSender> {
        if self.has_kazoo_layout {
            return None;
        }
        Some(DeclineSender::new(work, declines, self.failed_work.clone()))
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    pub(super) fn is_stale(&self) -> bool {
        self.members.is_stale() || !self.member_node.is_present()
    }

    /// Waits until the members change. Fails if this client is no longer a member.
    pub(super) async fn changed(&mut self) -> Result<()> {
        tokio::select! {
            biased;
            end = self.member_node.wait_for_failure() => Err(end),
            changed = self.members.changed() => changed,
        }
    }

    /// Returns the ids of all members in order. Returns `None` while this member's own znode is
    /// missing. After an expired session, the znode is created again.
    pub(super) fn members(&self) -> Option<Vec<String>> {
        let snapshot = self.members.snapshot();
        let ids = snapshot
            .iter()
            .filter(|node| {
                is_worker_node(node.name(), node.data(), node.stat(), self.has_kazoo_layout)
            })
            .map(|node| member_id(node.name(), self.has_kazoo_layout).to_owned());
        let mut ids = ids.collect::<Vec<_>>();
        ids.sort_unstable();
        ids.contains(&self.id).then_some(ids)
    }
}

/// The id in the name of a member's znode.
pub(super) fn member_id(name: &str, has_kazoo_layout: bool) -> &str {
    match name.split_once('-') {
        Some((_, id)) if has_kazoo_layout => id,
        _ => name,
    }
}
