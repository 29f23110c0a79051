//! Leases, which keep a session valid.

use std::sync::Arc;
use std::sync::atomic::Ordering::AcqRel;

use crate::command::DriverCommand;
use crate::driver::deferred_close::DeferredClose;
use crate::handle::SessionRef;

/// Extends [`SessionRef::valid_until`] while it exists. The client sends a request to the leader
/// six times per session timeout, unless other requests have the same effect. Hold a lease while
/// you depend on the session, and drop it afterwards. If the process exits with a lease, the
/// session lasts until it expires.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// let session = zk.session();
/// let lease = session.lease();
/// lease.renewed().await;
/// println!("{} lives until {:?} at least", session.id(), session.valid_until());
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping the lease stops the renewal"]
pub struct Lease {
    session: SessionRef,
    _deferred_close: Option<Arc<DeferredClose>>,
}

impl Lease {
    pub(crate) fn new(session: SessionRef) -> Self {
        if session.info().lease_count.fetch_add(1, AcqRel) == 0 {
            session.send(DriverCommand::AddLease(session.generation()));
        }
        Self {
            _deferred_close: session.shared_state().deferred_close.upgrade(),
            session,
        }
    }

    /// Waits until [`SessionRef::valid_until`] is in the future, or the session has ended.
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn renewed(&self) {
        let renewed = self.session.info().wait_for_renewal();
        tokio::select! {
            biased;
            () = renewed => {}
            _ = self.session.ended() => {}
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let session = &self.session;
        if session.info().lease_count.fetch_sub(1, AcqRel) == 1 {
            session.send(DriverCommand::RemoveLease(session.generation()));
        }
    }
}
