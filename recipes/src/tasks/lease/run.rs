//! Runs a handler each time that a client has a lease, and renews the lease meanwhile.
//!
//! ```text
//!  wait ─► run the handler, and renew
//!    ▲       │
//!  delay ◄─ release, offer to the successor, or keep
//! ```
//!
//! The wait and the renewals run beside the session. So a handler that blocks its thread keeps the
//! lease, as a leader does, and a taker that hangs holds up the others for only one duration.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use futures::future::{join3, try_join_all};
use rand::RngExt;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use zk_client::{Node, SessionEnd, SessionRef};
use zk_proto::path::parent_of;

use super::taker::{LeaseTaker, read_takers};
use super::writer::{LeaseWriter, WriteScope, WrittenRecord, release_record};
use super::{TimeLease, TimeLeaseGuard};
use crate::election::control::ControlDirectory;
use crate::election::step_down::HandoverListener;
use crate::error::{LossReason, Result, is_applied};
use crate::guard::term::Term;
use crate::handler::{
    AttemptEnd, GuardedHandler, JobError, RestartPolicy, Shutdown, WorkEnd, WorkKind,
};
use crate::layout::json::set_fields;
use crate::layout::{LEASE_HOLDER, LeaseRecord, LeaseWrite, child_path};
use crate::lock::lock_queue::wait_for_children;
use crate::support::attempts::{
    Attempt, RetryExt, TaskBackoff, in_session, repeat, wait_for_close,
};
use crate::support::clock::now;
use crate::support::environment::rng;
use crate::support::task::run_beside_session;

/// The client renews a lease this often within its duration.
const RENEWALS_PER_DURATION: u32 = 3;
/// After a failed renewal, the client tries this often within the duration.
const RETRIES_PER_DURATION: u32 = 20;

/// See [`TimeLease::run`].
pub(super) async fn run_terms<F>(
    lease: &TimeLease,
    signal: impl Future,
    mut handler: impl FnMut(TimeLeaseGuard) -> F,
) -> Result<()>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    let run = LeaseRun {
        lease: lease.clone(),
        id: format!("{:016x}", rng().random::<u64>()),
    };
    let mut taker = LeaseTaker::new(lease, Some(run.id.clone()))?;
    GuardedHandler::register_metrics(&lease.path);
    let shutdown = Shutdown::new(lease.options.shutdown_grace);
    let terms = async {
        let cooldown = Duration::ZERO;
        let mut policy = RestartPolicy::new(WorkKind::Leadership { cooldown });
        let mut delay = Duration::ZERO;
        loop {
            let record;
            let wait = run.clone().wait(taker, delay, shutdown.token.clone());
            (taker, record) = run_beside_session(&lease.zk, wait.boxed()).await?;
            let Some(record) = record else {
                break;
            };
            let started_at = now();
            let end = run.serve(record, &shutdown, &mut handler).await;
            delay = policy.on_end(end, now() - started_at, now()).delay;
        }
        if !lease.options.keep_on_shutdown {
            run.release().boxed().await;
        }
        Ok(())
    };
    shutdown.supervise(&lease.path, signal, terms).await
}

/// One call of `run`.
#[derive(Debug, Clone)]
struct LeaseRun {
    lease: TimeLease,
    /// Tells the records of this call from those of another process with the same id.
    id: String,
}

impl LeaseRun {
    /// Waits for `delay`, and then for the lease. Returns no record after a shutdown. Fails only if
    /// no attempt can succeed.
    async fn wait(
        self,
        mut taker: LeaseTaker,
        delay: Duration,
        shutdown: CancellationToken,
    ) -> Result<(LeaseTaker, Option<WrittenRecord>)> {
        let zk = &self.lease.zk;
        let wait = async {
            if let Ok(error) = timeout(delay, wait_for_close(zk)).await {
                return Err(error);
            }
            let mut backoff = TaskBackoff::new(zk, &self.lease.path);
            loop {
                match taker.take().await {
                    Ok(record) => return Ok(record),
                    Err(error) => backoff.wait_after(error).await?,
                }
            }
        };
        let record = shutdown.run_until_cancelled(wait).await.transpose()?;
        taker.stop_waiting();
        Ok((taker, record))
    }

    /// Runs the handler for one term, and passes the lease on.
    async fn serve<F>(
        &self,
        record: WrittenRecord,
        shutdown: &Shutdown,
        handler: impl FnOnce(TimeLeaseGuard) -> F,
    ) -> WorkEnd
    where
        F: Future<Output = Result<(), JobError>> + Send + 'static,
    {
        let lease = &self.lease;
        // The lease can arrive together with the signal, or with the end of the eligibility.
        if shutdown.token.is_cancelled() || !lease.eligibility.is_eligible() {
            if !(lease.options.keep_on_shutdown && record.is_continued) {
                self.release().boxed().await;
            }
            return WorkEnd::Released;
        }
        let path = record.path.clone();
        let end_for_others = record.end_for_others;
        let guard = TimeLeaseGuard::begin(lease, record, Some(&self.id));
        if !guard.is_held() {
            return WorkEnd::Lost;
        }
        let token = guard.token();
        info!(path, %token, "got the lease");
        let successor = Arc::new(OnceLock::new());
        let upkeep = self
            .clone()
            .keep_term(guard.observe(), end_for_others, successor.clone());
        lease.zk.session_runtime().spawn(upkeep);

        let handler = GuardedHandler::spawn(&lease.path, guard, handler);
        let (end, held) = handler.wait_for_end(shutdown).await;
        drop(held);
        // After an outage, this client is the first to get its lease again.
        let is_lost = matches!(&end, AttemptEnd::Lost(lost) if lost.reason == LossReason::TimedOut);
        if is_lost {
            warn!(path, %token, "the lease has ended before the client could renew it");
        }
        if let Some(successor) = successor.get() {
            let offer = |session| self.offer(session, &path, successor);
            if let Err(error) = in_session(&lease.zk, offer).boxed().await {
                warn!(path, %error, "cannot give the lease to the successor");
            }
            self.release().boxed().await;
            return WorkEnd::after_handover(&end);
        }
        if !is_lost && !shutdown.token.is_cancelled() {
            self.release().boxed().await;
        }
        WorkEnd::from(&end)
    }

    /// Renews the lease and answers handovers, until the term ends.
    async fn keep_term(self, term: Term, end: SystemTime, successor: Arc<OnceLock<String>>) {
        let listen = async {
            if let Some(id) = self.listen_for_handover(&term).await {
                successor.get_or_init(|| id);
                term.first_part().plan_handover();
            }
        };
        // A closed client can neither renew the lease, nor see that another process has taken it.
        let end_with_client = async {
            let closed = wait_for_close(&self.lease.zk).await;
            let session_end = closed.session_end().unwrap_or(SessionEnd::Closed);
            term.end(LossReason::SessionEnded(session_end));
        };
        let upkeep = join3(self.keep_renewing(&term, end), listen, end_with_client);
        let _ended = term.run(upkeep).await;
    }

    async fn keep_renewing(&self, term: &Term, mut reserved_until: SystemTime) {
        let lease = &self.lease;
        let writer = LeaseWriter {
            lease,
            run: Some(&self.id),
            scope: WriteScope::Term(term.token()),
        };
        let directory = parent_of(term.path());
        let interval = lease.duration / RENEWALS_PER_DURATION;
        let mut delay = interval;
        let mut has_warned = false;
        loop {
            sleep(delay).await;
            let started_at = now();
            let renew = |session| async move {
                writer
                    .acquire_one(&session, directory, reserved_until)
                    .await
            };
            delay = lease.duration / RETRIES_PER_DURATION;
            match in_session(&lease.zk, renew).await {
                Ok(Some(record)) => {
                    term.first_part().extend_deadline(record.end);
                    reserved_until = record.end_for_others;
                    delay = interval.saturating_sub(now() - started_at);
                    has_warned = false;
                }
                Err(error) if error.is_closed() => return,
                Err(error) if !has_warned => {
                    warn!(path = term.path(), %error, "cannot renew the lease; trying again");
                    has_warned = true;
                }
                // If another client has written the record, the guard's task ends the term.
                Ok(None) | Err(_) => {}
            }
        }
    }

    /// Returns the id of the successor. Returns `None` if there will be no handover.
    async fn listen_for_handover(&self, term: &Term) -> Option<String> {
        let TimeLease { path, options, .. } = &self.lease;
        if options.count.is_some() {
            return None;
        }
        let zk = &self.lease.zk.until_answered();
        let listener = HandoverListener {
            zk,
            path,
            directory: ControlDirectory::of_lease(path),
            term,
            grace: options.shutdown_grace,
        };
        let directories = [listener.directory.path.clone()];
        let mut backoff = TaskBackoff::new(zk, path);
        loop {
            let answer = async {
                wait_for_children(zk, &directories, || listener.has_request()).await?;
                listener.answer_requests().await
            };
            match answer.await {
                Ok(Some(successor)) => return Some(successor),
                Ok(None) => {}
                Err(error) => backoff.wait_after(error).await.ok()?,
            }
        }
    }

    /// Reserves the rest of the lease for the successor, if that still waits. So no other client
    /// can take the lease in between, not even one of kazoo.
    async fn offer(&self, zk: SessionRef, path: &str, successor: &str) -> Result<()> {
        let attempt = || async {
            let node = zk.get(path).optional().await?;
            let takers = read_takers(&zk, &self.lease.path).await?;
            let taker = takers.iter().rfind(|taker| taker.key == successor);
            let Some((node, taker)) = node.filter(|node| self.is_own(node)).zip(taker) else {
                return Ok(Attempt::Done(()));
            };
            let write = LeaseWrite {
                session: zk.id().to_string(),
                version: node.stat.version.wrapping_add(1),
                count: None,
                run: None,
                token: None,
                is_offer: true,
            };
            let json = set_fields(
                &node.data,
                &json!({ "holder": successor, "zk_write": write }),
            )?;
            let txn = zk.txn().check(&taker.participant.path, None);
            let txn = txn.op(zk.set(path, json).version(node.stat.version));
            Ok(match is_applied(txn.await)? {
                true => Attempt::Done(()),
                false => Attempt::Conflict,
            })
        };
        repeat(&zk, attempt).await
    }

    /// Releases each record that this call has written last. After an error, the lease ends by
    /// itself.
    async fn release(&self) {
        let lease = &self.lease;
        let release = |session: SessionRef| async move {
            let directories = lease.checked_directories()?;
            let paths = Vec::from_iter(
                directories
                    .iter()
                    .map(|directory| child_path(directory, LEASE_HOLDER)),
            );
            let release = |path| release_record(&session, path, |node| self.is_own(node));
            try_join_all(paths.iter().map(String::as_str).map(release)).await
        };
        match in_session(&lease.zk, release).await {
            Err(error) if !error.is_closed() => {
                warn!(path = lease.path, %error, "cannot release the lease");
            }
            _ => {}
        }
    }

    fn is_own(&self, node: &Node) -> bool {
        LeaseRecord::from_node(node).is_ok_and(|record| record.run() == Some(&self.id))
    }
}
