//! The guard of a lease, and the task that watches its record.

use std::ops::Deref;
use std::sync::Arc;
use std::time::SystemTime;

use tokio_util::task::AbortOnDropHandle;
use tracing::field::Empty;
use tracing::{Span, info_span};
use zk_client::{Handle, Node, SessionId};

use super::TimeLease;
use super::writer::{LeaseWriter, WriteScope, WrittenRecord, release_record};
use crate::error::{LossReason, Result};
use crate::guard::Guard;
use crate::guard::node_term::{EndTermOnDrop, NodeTerm};
use crate::guard::term::Term;
use crate::handler::HandlerGuard;
use crate::layout::LeaseRecord;
use crate::support::attempts::{RetryExt, TaskBackoff, until_session_ends, wait_for_event};
use crate::support::clock::wall_clock_now;

/// A [`TimeLease`] that this client has. Its [`Term`] ends at the end of the lease and does not
/// depend on the session. It also ends if another client deletes or writes the record.
/// [`commit`](Term::commit) returns [`Error::Lost`](crate::Error::Lost) as soon as the lease is
/// released, given to another client, or renewed by a later guard.
///
/// If you drop the guard, its term ends. The lease remains reserved for this client until its end.
/// In a handler of [`run`](TimeLease::run), dropping the guard has no effect.
///
/// ```
/// # use {std::time::Duration, zk_recipes::{tasks::*, *}};
/// # zk_testkit::run_example(async |zk, _| {
/// let lease = TimeLease::new(&zk, "/leases/cleanup", "host-1", Duration::from_hours(1));
/// let guard: TimeLeaseGuard = lease.try_acquire().await?.unwrap();
/// guard.commit(zk.txn().create("/cleaned", "")).await?;
/// guard.release().await?; // other clients can acquire the lease
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct TimeLeaseGuard {
    term: Term,
    /// `None` in a handler, because `run` owns the lease.
    held: Option<HeldLease>,
}

/// Keeps the term of a lease. Dropping this value ends it.
#[derive(Debug)]
pub(crate) struct HeldLease {
    zk: Handle,
    term: Term,
    _end: EndTermOnDrop,
    _watcher: AbortOnDropHandle<()>,
}

impl TimeLeaseGuard {
    /// Begins the term of a record. `run` is the id of the call that will renew it.
    pub(super) fn begin(lease: &TimeLease, record: WrittenRecord, run: Option<&str>) -> Self {
        let watcher = RecordWatcher {
            lease: lease.clone(),
            run: run.map(str::to_owned),
            end: record.end_for_others,
            session: record.session.id(),
        };
        let part = Arc::new(NodeTerm::of_lease(
            record.path,
            record.stat.mzxid.into(),
            record.stat.version,
            record.end,
            record.session,
        ));
        part.ensure_timer();
        let term = Term::begin(Arc::clone(&part));
        let watch = watcher.watch_during(term.observe());
        let held = HeldLease {
            zk: lease.zk.until_answered(),
            term: term.observe(),
            _end: EndTermOnDrop {
                node_term: part,
                reason: LossReason::Released,
            },
            _watcher: AbortOnDropHandle::new(lease.zk.session_runtime().spawn(watch)),
        };
        let held = Some(held);
        Self { term, held }
    }

    /// Releases the lease before its end, so that other clients can get it. If another client
    /// already has the lease, this is not an error. If the session ends first, this returns, and
    /// the lease may remain reserved until its end.
    ///
    /// If this client has renewed the lease, only the newest guard can release it. Stop the work
    /// that uses an older guard first, because the older guard notices the release late.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses the request.
    ///
    /// # Cancel safety
    /// If you drop the future, the lease may remain reserved.
    pub async fn release(self) -> Result<()> {
        self.term.end(LossReason::Released);
        let Some(held) = &self.held else {
            return Ok(());
        };
        let session = held.zk.session();
        // kazoo creates each record anew, so the version alone does not identify it.
        let is_own = |node: &Node| self.token() == node.stat.mzxid.into();
        let release = release_record(&session, self.path(), is_own);
        until_session_ends(&session, release).await
    }
}

impl Guard for TimeLeaseGuard {
    async fn release(self) -> Result<()> {
        Self::release(self).await
    }
}

impl Deref for TimeLeaseGuard {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.term
    }
}

impl HandlerGuard for TimeLeaseGuard {
    type Held = HeldLease;

    fn tracing_span(&self) -> Span {
        info_span!(
            target: "zk_recipes", "leader",
            zk.path = self.path(), zk.token = %self.token(), otel.status_code = Empty,
        )
    }

    fn take_held(&mut self) -> HeldLease {
        self.held.take().expect("a new guard has its lease")
    }
}

impl AsRef<Term> for HeldLease {
    fn as_ref(&self) -> &Term {
        &self.term
    }
}

/// Ends a term when its record no longer reserves the lease until `end`, or when another client has
/// written it.
struct RecordWatcher {
    lease: TimeLease,
    run: Option<String>,
    end: SystemTime,
    /// The session that has written the first record of the term.
    session: SessionId,
}

impl RecordWatcher {
    async fn watch_during(self, term: Term) {
        let mut backoff = TaskBackoff::new(&self.lease.zk, term.path());
        while let Ok(Err(error)) = term.run(self.watch_record(&term)).await {
            let waited = term.run(backoff.wait_after(error)).await;
            if let Ok(Err(_)) = waited {
                // The client is closed. The lease still lasts until its end.
                return;
            }
        }
    }

    async fn watch_record(&self, term: &Term) -> Result<()> {
        let zk = self.lease.zk.until_answered();
        loop {
            let (_, watch) = zk.exists(term.path()).watched().await?;
            let Some(node) = zk.get(term.path()).optional().await? else {
                term.end(LossReason::Removed);
                return Ok(());
            };
            if let Some(reason) = self.find_loss(&node)? {
                term.end(reason);
                return Ok(());
            }
            match self.run {
                Some(_) => term.first_part().move_fence(node.stat.version),
                None => term.first_part().on_version(node.stat.version),
            }
            wait_for_event(watch).await;
        }
    }

    fn find_loss(&self, node: &Node) -> Result<Option<LossReason>> {
        let reader = LeaseWriter {
            lease: &self.lease,
            run: None,
            scope: WriteScope::Any,
        };
        if reader.reserved_until(Some(node), wall_clock_now())? < Some(self.end) {
            return Ok(Some(LossReason::Removed));
        }
        let record = LeaseRecord::from_node(node)?;
        let is_own = match &self.run {
            Some(run) => record.run() == Some(run),
            None => {
                // This client can have renewed the lease in a later session.
                let sessions = [self.session, self.lease.zk.session().id()];
                let sessions = sessions.map(|id| id.to_string());
                let write = record.zk_write;
                write.is_some_and(|write| sessions.contains(&write.session))
            }
        };
        Ok((!is_own).then_some(LossReason::TakenOver))
    }
}
