//! The value that the handler of a scheduled job gets.

use std::ops::Deref;
use std::time::SystemTime;

use zk_client::{Handle, Txn, TxnResult};

use super::job_node::JobNode;
use super::status::DueAttempt;
use crate::error::Result;
use crate::guard::term::Term;

/// One attempt of a run of a [`CronJob`](crate::CronJob). It dereferences to a [`Term`], which ends
/// with the attempt. Each attempt has a higher fencing token than all earlier ones.
///
/// A run can be retried after its work has had an effect, so the work happens at least once. There
/// are three ways to make that safe:
///
/// - Make the effect idempotent, with [`scheduled_at`](Self::scheduled_at) as its key.
/// - Fence another system with the [`token`](Term::token), so that an earlier attempt cannot
///   overwrite the work of a later one. [`commit`](Term::commit) fences writes to ZooKeeper in the
///   same way, but a later attempt can commit again.
/// - Write to ZooKeeper with [`complete`](Self::complete). Its transaction is applied at most once
///   for each scheduled time, and exactly once if the call succeeds.
///
/// ```
/// # use {zk_client::Client, zk_recipes::{cron::CronRun, JobError}};
/// async fn request_backup(zk: &Client, run: CronRun) -> Result<(), JobError> {
///     let request = zk.create("/backups/request-", "full").sequential();
///     run.complete(zk.txn().op(request)).await?;
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct CronRun {
    pub(super) zk: Handle,
    pub(super) term: Term,
    pub(super) due: DueAttempt,
    /// The write that has begun the attempt.
    pub(super) node: JobNode,
}

impl CronRun {
    /// The time for which the run was scheduled. It is the same for all attempts.
    #[must_use]
    pub const fn scheduled_at(&self) -> SystemTime {
        self.due.scheduled_at
    }

    /// The number of this attempt in the whole fleet, from 1. It grows only after a failed attempt,
    /// and not after a snooze or a shutdown. So the last attempt has the number
    /// [`max_attempts`](super::CronOptions::max_attempts).
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.due.attempt
    }

    /// Applies a transaction, and records the success of the run in the same step. So of all
    /// attempts of a run, at most one applies its transaction. The run is not retried afterwards,
    /// whatever the handler returns.
    ///
    /// # Errors
    /// As [`Term::commit`].
    ///
    /// # Cancel safety
    /// If you drop the future, either the transaction is applied and the run is complete, or
    /// neither.
    pub async fn complete(self, txn: Txn) -> Result<Vec<TxnResult>> {
        let duration = self.node.age();
        let mut status = self.node.status.clone();
        status.succeed(self.node.time() + duration, duration);
        let record = self.node.prepare_write(&self.zk, &status)?;
        let mut results = self.term.commit(txn.op(record)).await?;
        results.pop();
        Ok(results)
    }
}

impl Deref for CronRun {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.term
    }
}
