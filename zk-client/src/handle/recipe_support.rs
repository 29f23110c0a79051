//! The methods of a handle that only the recipes use. They can change in any release.

use tokio::runtime;

use super::{Handle, SessionRef};

#[doc(hidden)]
impl Handle {
    /// The runtime for tasks that outlive the call which starts them.
    #[must_use]
    pub fn recipe_runtime(&self) -> &runtime::Handle {
        &self.0.shared.runtimes.recipes
    }

    /// The runtime for tasks that must run on time. They must not call the application's code.
    #[must_use]
    pub fn session_runtime(&self) -> &runtime::Handle {
        &self.0.shared.runtimes.sessions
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

    /// Names the znode that [`with_derived_acl`](Self::with_derived_acl) follows. Missing parents
    /// and [`ensure`](Self::ensure) follow it too.
    #[must_use]
    pub fn with_acl_source(&self, path: &str) -> Self {
        let path = self.prepend_chroot_unchecked(path.to_owned());
        self.clone_with(|inner| inner.acl_source = Some(path.into()))
    }

    pub(crate) fn acl_source(&self) -> Option<&str> {
        self.0.acl_source.as_deref()
    }

    /// The session without the declarations of a recipe, for the application's own requests.
    #[must_use]
    pub fn to_application_session(&self) -> SessionRef {
        let handle = self.clone_with(|inner| {
            inner.has_recovery = false;
            inner.acl_source = None;
        });
        handle.session()
    }
}
