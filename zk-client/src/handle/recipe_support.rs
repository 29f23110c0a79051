//! The methods of a handle that only our own crates use. They can change in any release.

use std::ops::Range;
use std::sync::{Arc, Weak};

use tokio::runtime;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use zk_proto::inheritance::{AclInheritance, AclRole};
use zk_proto::path::parent_of;
use zk_proto::{Acl, OpCode, Request, Response, Stat, Zxid};

use super::{Handle, SessionRef};
use crate::command::DriverCommand;
use crate::driver::clock::SessionClock;
use crate::driver::delayed_starts::{DelayedStart, DelayedStarts};
use crate::driver::recipe_nodes::{RecipeNodeKey, RecipeNodes};
use crate::error::Result;
use crate::ops::admin::ReadSnapshot;
use crate::ops::batch_read::{self, NodeReply};
use crate::ops::owned::OwnedNode;
use crate::ops::pending::{OverloadPolicy, Pending};
use crate::ops::read::send_path_request;
use crate::ops::retry::{Retry, RetryPolicy};
use crate::ops::stat_condition::StatCondition;
use crate::ops::write_turns::{self, WriteTurn};
use crate::ops::{TxnOp, acl_copy, admin, commit_once, container_acl, marker, tree, txn};

/// The settings that a recipe gives its handle. The handles of an application have the defaults.
#[derive(Clone, Default)]
pub(super) struct RecipeSettings {
    /// See [`Handle::with_recovery`].
    has_recovery: bool,
    /// Whether the handle belongs to a recipe.
    is_recipe: bool,
    /// See [`Handle::with_lasting_nodes`].
    has_lasting_nodes: bool,
    /// An absolute path; see [`Handle::with_acl_source`].
    acl_source: Option<(Arc<str>, AclRole)>,
    /// Replaces the ACL of the idempotency keys; see [`crate::ops::receipt`].
    receipt_acl: Option<Arc<[Acl]>>,
    /// An absolute path; see [`Handle::with_markers_down_to`].
    deepest_marker_parent: Option<Arc<str>>,
}

#[doc(hidden)]
impl Handle {
    /// Whether a znode has Java's `null`, which other reads return as empty data.
    pub fn has_null_data(&self, path: &str) -> Pending<bool> {
        let request = |path| Request::GetData { path, watch: false };
        let is_null = |_: &Self, response| match response {
            Response::Data(data, _) => Some(data.is_none()),
            _ => None,
        };
        let op = OpCode::GET_DATA;
        let path = path.to_owned();
        send_path_request(
            self.clone(),
            op,
            path,
            None,
            OverloadPolicy::Wait,
            request,
            is_null,
        )
    }

    /// The runtime for tasks that outlive the call which starts them.
    #[must_use]
    pub fn recipe_runtime(&self) -> &runtime::Handle {
        &self.0.shared.runtimes.recipes
    }

    /// The runtime for short tasks beside the session. They must not call checks or codecs.
    #[must_use]
    pub fn session_runtime(&self) -> &runtime::Handle {
        &self.0.shared.runtimes.sessions
    }

    /// The runtime for timers that must fire on time. They must neither log nor enter a span,
    /// because a subscriber can block.
    #[must_use]
    pub fn deadline_runtime(&self) -> &runtime::Handle {
        &self.0.shared.runtimes.deadlines
    }

    /// Starts a task for which `close`, `detach` and the exit of the process wait, within their
    /// timeouts. The client accepts requests meanwhile. The task runs beside the session, where no
    /// slow check of the application delays it.
    pub fn spawn_final_task<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        let tracker = &self.0.shared.final_tasks.tracker;
        tracker.spawn_on(task, self.session_runtime())
    }

    /// Cancelled when the client begins to wait for its [final tasks](Self::spawn_final_task).
    #[must_use]
    pub fn closing_token(&self) -> &CancellationToken {
        &self.0.shared.final_tasks.closing
    }

    /// The approximate number of the client's unanswered requests.
    #[must_use]
    pub fn requests_in_flight(&self) -> usize {
        self.0.shared.in_flight_limit.request_count()
    }

    /// Like [`with_retry`](Self::with_retry), for a caller that finds out the outcome of its writes
    /// after a lost reply.
    #[must_use]
    pub fn with_retry_and_recovery(&self, policy: RetryPolicy) -> Self {
        self.clone_with(|inner| {
            inner.set_retry_policy(policy);
            inner.recipe.has_recovery = true;
            inner.recipe.is_recipe = true;
        })
    }

    /// Lets the ephemeral znodes of this recipe stay after a [`detach`](crate::Client::detach).
    #[must_use]
    pub fn with_lasting_nodes(&self) -> Self {
        self.clone_with(|inner| inner.recipe.has_lasting_nodes = true)
    }

    /// The last time in which the client could not write, up to its present or last connection.
    #[must_use]
    pub fn last_outage(&self) -> Option<Range<Instant>> {
        self.0.shared.last_outage.borrow().clone()
    }

    /// Returns the handle of the recipe at `path`. Its znodes
    /// [inherit their ACLs](Self::with_acl_source), and its markers stay outside of `path`.
    #[must_use]
    pub fn for_recipe(&self, path: &str, role: AclRole) -> Self {
        let absolute_path = self.prepend_chroot_unchecked(path.to_owned());
        self.with_acl_source(path, role)
            .with_deepest_marker_parent(parent_of(&absolute_path))
    }

    /// Lets each create inherit its ACL, for the recipe at `path`. A znode other than `path` and
    /// its parents has this role, unless its create names one.
    #[must_use]
    pub fn with_acl_source(&self, path: &str, role: AclRole) -> Self {
        let path = self.prepend_chroot_unchecked(path.to_owned());
        self.clone_with(|inner| inner.recipe.acl_source = Some((path.into(), role)))
    }

    /// Lets the client create a marker directory in `parent` or in one of its ancestors, if the
    /// ACLs refuse the configured directory.
    #[must_use]
    pub fn with_markers_down_to(&self, parent: &str) -> Self {
        self.with_deepest_marker_parent(&self.prepend_chroot_unchecked(parent.to_owned()))
    }

    /// Returns this handle with the whole tree as its root.
    #[must_use]
    pub fn without_chroot(&self) -> Self {
        self.clone_with(|inner| inner.chroot = None)
    }

    /// See [`ClientConfig::marker_directory`](crate::ClientConfig::marker_directory).
    #[must_use]
    pub fn marker_directory(&self) -> &str {
        &self.shared_state().marker_directory
    }

    /// The servers with which the client has started, each as `host:port`.
    #[must_use]
    pub fn configured_servers(&self) -> &[String] {
        &self.shared_state().configured_servers
    }

    /// Returns a path of this handle with its chroot.
    #[must_use]
    pub fn absolute_path(&self, path: &str) -> String {
        self.prepend_chroot_unchecked(path.to_owned())
    }

    /// See [`ClientConfig::max_request_bytes`](crate::ClientConfig::max_request_bytes).
    #[must_use]
    pub fn max_request_bytes(&self) -> usize {
        self.shared_state().max_request_bytes
    }

    /// Prepares the container of a lock or a group for a value: it gets a permanent child, and its
    /// administrators get WRITE. `seen` is the Stat from before a write that the ACL has refused,
    /// or would refuse. Returns whether the write is worth another attempt.
    ///
    /// A znode stays as it is if somebody has set its ACL, or if the server shows that it is no
    /// container.
    pub async fn allow_data(&self, path: &str, seen: &Stat) -> Result<bool> {
        container_acl::allow_data(self, path, seen).await
    }

    /// Reads the leader's clock, in ms since 1970. This costs one write, to an idempotency key.
    pub async fn read_clock_ms(&self) -> Result<i64> {
        commit_once::read_clock_ms(self).await
    }

    /// Reads these znodes, many in each request. The results have the order of the paths.
    pub async fn get_all(&self, paths: &[String]) -> Vec<NodeReply> {
        batch_read::get_all(self, paths).await
    }

    /// The condition that the znode at `path` is the one with this czxid. It fails with
    /// [`ErrorKind::NoNode`](crate::ErrorKind::NoNode) or
    /// [`ErrorKind::BadVersion`](crate::ErrorKind::BadVersion). With Apache's server, its
    /// transaction fails with [`ErrorKind::Unimplemented`](crate::ErrorKind::Unimplemented), and is
    /// not sent.
    #[must_use]
    pub fn check_czxid(&self, path: &str, czxid: Zxid) -> TxnOp {
        self.check_stat(path, StatCondition::Czxid(czxid))
    }

    /// Like [`check_czxid`](Self::check_czxid), for any condition.
    #[must_use]
    pub fn check_stat(&self, path: &str, condition: StatCondition) -> TxnOp {
        txn::check_stat(self, path, condition)
    }

    /// Starts to count the attempts and the time of one operation.
    #[must_use]
    pub fn retry(&self) -> Retry {
        Retry::new(self, None)
    }

    /// Creates a marker for a caller that cannot work without one.
    pub async fn create_marker(&self) -> Result<OwnedNode> {
        marker::create_marker(self).await
    }

    /// Returns `None` if the ACLs allow none of the directories.
    pub async fn try_create_marker(&self) -> Result<Option<OwnedNode>> {
        marker::try_create_marker(self).await
    }

    /// Returns the ACL of the recipe's znodes with this role, for a request.
    #[must_use]
    pub fn acl_for(&self, role: AclRole) -> Vec<Acl> {
        match self.inheritance(role) {
            Some(inheritance) => inheritance.to_acl(),
            None => self.acl().to_vec(),
        }
    }

    /// Whether the client must read the ACLs that its znodes inherit, as with Apache's server.
    #[must_use]
    pub fn copies_acls(&self) -> bool {
        !self.has_chosen_acl() && self.session().info().lacks_extensions()
    }

    /// Returns an ACL that follows the znode `original` whatever ACL is chosen, for a request.
    #[must_use]
    pub fn acl_like(&self, original: &str, role: AclRole) -> Vec<Acl> {
        let inheritance = AclInheritance {
            role,
            source: &self.prepend_chroot_unchecked(original.to_owned()),
            chosen: &[],
            withholds_write: false,
        };
        inheritance.to_acl()
    }

    /// Returns the ACL with which a removed item returns to its queue. Unlike
    /// [`with_acl_of`](Self::with_acl_of), this can leave out unknown readers, because an error
    /// would block the queue.
    pub async fn read_acl_for_put_back(&self, item: &str) -> Result<Vec<Acl>> {
        acl_copy::read_acl_for_put_back(self, item).await
    }

    /// Waits for the earlier calls of this client that rewrite the znode, but at most for the
    /// timeout of the handle.
    pub async fn wait_for_write_turn(&self, path: &str) -> WriteTurn {
        write_turns::wait_for_write_turn(self, path).await
    }

    /// Like [`delete_all`](Self::delete_all), but deletes either everything or nothing.
    ///
    /// # Errors
    /// [`ErrorKind::NotEmpty`] if the subtree does not fit into one transaction.
    /// [`ErrorKind::Unimplemented`] if the server or its leader is Apache's.
    pub async fn delete_all_atomically(&self, path: impl Into<String>) -> Result<()> {
        tree::delete_all_atomically(self, path.into()).await
    }

    /// Reads the bytes of a snapshot file from `offset` on.
    pub fn read_snapshot(&self, offset: u64) -> ReadSnapshot {
        admin::read_snapshot(self, offset)
    }

    /// The session without the settings of a recipe, for the application's own requests.
    #[must_use]
    pub fn to_application_session(&self) -> SessionRef {
        let handle = self.clone_with(|inner| inner.recipe = RecipeSettings::default());
        handle.session()
    }
}

impl Handle {
    /// Declares whether the caller finds out the outcome of its writes after a lost reply. Only
    /// then may the client leave a hung server early.
    pub(crate) fn with_recovery(&self, has_recovery: bool) -> Self {
        self.clone_with(|inner| inner.recipe.has_recovery = has_recovery)
    }

    /// The table for the ephemeral znodes of this session. `None` if they outlast a detach.
    pub(crate) fn recipe_nodes(&self) -> Option<&RecipeNodes> {
        let recipe = &self.0.recipe;
        let session = self.pinned_session()?;
        (recipe.is_recipe && !recipe.has_lasting_nodes).then_some(&session.recipe_nodes)
    }

    pub(crate) fn has_recovery(&self) -> bool {
        self.0.recipe.has_recovery
    }

    pub(crate) fn acl_source(&self) -> Option<&str> {
        self.0.recipe.acl_source.as_ref().map(|(path, _)| &**path)
    }

    /// The role of the znode at this absolute path. `None` if this is no recipe's handle.
    pub(crate) fn role_at(&self, path: &str) -> Option<AclRole> {
        let (recipe_path, role) = self.0.recipe.acl_source.as_ref()?;
        let rest = recipe_path.strip_prefix(path);
        let is_path = rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        Some(if is_path { AclRole::Path } else { *role })
    }

    /// Returns `None` if the chosen ACL wins.
    pub(crate) fn inheritance(&self, role: AclRole) -> Option<AclInheritance<'_>> {
        let is_path = matches!(role, AclRole::Path | AclRole::MemberPath);
        let chosen = match self.has_chosen_acl() {
            true if is_path || role.is_leaf() => return None,
            true => self.acl(),
            false => &[],
        };
        let source = self.acl_source().filter(|_| !is_path);
        Some(AclInheritance {
            role,
            source: source.unwrap_or_default(),
            chosen,
            withholds_write: false,
        })
    }

    pub(crate) fn with_receipt_acl(&self, acl: &[Acl]) -> Self {
        self.clone_with(|inner| inner.recipe.receipt_acl = Some(acl.into()))
    }

    pub(crate) fn receipt_acl(&self) -> Option<&[Acl]> {
        self.0.recipe.receipt_acl.as_deref()
    }

    pub(crate) fn with_deepest_marker_parent(&self, absolute_path: &str) -> Self {
        self.clone_with(|inner| inner.recipe.deepest_marker_parent = Some(absolute_path.into()))
    }

    pub(crate) fn deepest_marker_parent(&self) -> Option<&str> {
        self.0.recipe.deepest_marker_parent.as_deref()
    }
}

#[doc(hidden)]
impl SessionRef {
    /// Starts a value at this time of the session's runtime, unless it is dropped before.
    pub fn start_if_alive_at(&self, time: Instant, value: Weak<dyn DelayedStart>) {
        let session = self.pinned_session().expect("a session is pinned");
        DelayedStarts::push(session, self.session_runtime(), time, value);
    }

    /// Deletes a recipe's znode in the background, in place of its [`OwnedNode`].
    pub fn discard_recipe_node(&self, key: RecipeNodeKey) {
        if let Some(target) = self.info().recipe_nodes.remove(key) {
            self.send(DriverCommand::Cleanup {
                target,
                generation: Some(self.generation()),
                result_sender: None,
            });
        }
    }

    /// Returns a token that is cancelled when the session ends.
    #[must_use]
    pub fn ended_token(&self) -> CancellationToken {
        self.info().end_token().child_token()
    }

    /// Waits until the session ends or [`valid_until`](Self::valid_until) moves to an earlier time,
    /// as it can on a new connection, and when a suspended machine resumes. The wait begins with
    /// this call.
    pub fn validity_shortened(&self) -> impl Future<Output = ()> {
        let shortened = self.info().validity_shortened.notified();
        let resumed = SessionClock::resumed();
        self.info().clock.watch_for_resumes();
        async {
            tokio::select! {
                biased;
                () = shortened => {}
                () = resumed => {}
            }
        }
    }

    /// Waits until the client renews or shortens [`valid_until`](Self::valid_until). The wait
    /// begins with this call.
    pub fn validity_changed(&self) -> impl Future<Output = ()> {
        self.info().wait_for_validity_change()
    }

    /// For tests: the client behaves as if its machine had just resumed after `length`.
    pub fn simulate_suspension(&self, length: std::time::Duration) {
        self.info().clock.simulate_suspension(length);
    }
}
