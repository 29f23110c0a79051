//! The methods of a handle that only the recipes use. They can change in any release.

use tokio::runtime;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use zk_proto::path::parent_of;

use super::{Handle, SessionRef};
use crate::ops::AclRule;

#[doc(hidden)]
impl Handle {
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
    /// time limits. The client accepts requests meanwhile. The task runs beside the session, where
    /// no slow check of the application delays it.
    pub fn spawn_final_task(
        &self,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> JoinHandle<()> {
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

    /// Declares whether the caller finds out the outcome of its writes after a lost reply. Only
    /// then may the client leave a hung server early.
    #[must_use]
    pub fn with_recovery(&self, has_recovery: bool) -> Self {
        self.clone_with(|inner| inner.has_recovery = has_recovery)
    }

    pub(crate) fn has_recovery(&self) -> bool {
        self.0.has_recovery
    }

    /// Returns the handle of the recipe at `path`. Missing parents, [`ensure`](Self::ensure) and
    /// [`with_derived_acl`](Self::with_derived_acl) derive their ACL from that znode. Markers stay
    /// outside of it.
    #[must_use]
    pub fn for_recipe(&self, path: &str, rule: AclRule) -> Self {
        let path = self.prepend_chroot_unchecked(path.to_owned());
        self.clone_with(|inner| {
            inner.deepest_marker_parent = Some(parent_of(&path).into());
            inner.acl_source = Some((path.into(), rule));
        })
    }

    pub(crate) fn acl_source(&self) -> Option<(&str, AclRule)> {
        let (path, rule) = self.0.acl_source.as_ref()?;
        Some((path, *rule))
    }

    /// Lets the client create a marker directory in `parent` or in one of its ancestors, if the
    /// ACLs refuse the configured directory.
    #[must_use]
    pub fn with_markers_down_to(&self, parent: &str) -> Self {
        self.with_deepest_marker_parent(&self.prepend_chroot_unchecked(parent.to_owned()))
    }

    pub(crate) fn with_deepest_marker_parent(&self, absolute_path: &str) -> Self {
        self.clone_with(|inner| inner.deepest_marker_parent = Some(absolute_path.into()))
    }

    pub(crate) fn deepest_marker_parent(&self) -> Option<&str> {
        self.0.deepest_marker_parent.as_deref()
    }

    /// The session without the declarations of a recipe, for the application's own requests.
    #[must_use]
    pub fn to_application_session(&self) -> SessionRef {
        let handle = self.clone_with(|inner| {
            inner.has_recovery = false;
            inner.acl_source = None;
            inner.deepest_marker_parent = None;
        });
        handle.session()
    }
}

#[doc(hidden)]
impl SessionRef {
    /// Waits until the session ends or [`valid_until`](Self::valid_until) moves to an earlier time,
    /// as it can on a new connection. The wait begins with this call.
    pub fn validity_shortened(&self) -> impl Future<Output = ()> {
        self.info().validity_shortened.notified()
    }
}
