//! Runs a handler for the items of a queue.
//!
//! One stream of deliveries feeds all jobs, and the worker polls it only while it has room. Each
//! job is a task that runs the handler and then records the result. A shutdown interrupts only the
//! handler, so it never comes between finished work and its acknowledgement.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tracing::{Instrument, info_span, warn};

use super::acknowledgement::acknowledge;
use super::claim::{Claim, ClaimOwner};
use super::consumer::on_task_failure;
use super::delivery::{Deliveries, Delivery};
use crate::error::{Error, Result};
use crate::guard::term::Term;
use crate::job::metrics::{record_attempt, record_wait};
use crate::job::{AttemptEnd, JobError, Shutdown, finish_handler, run_attempt, start_handler};
use crate::support::arguments::invalid_argument;
use crate::support::clock::now;

/// An item for the handler of [`Queue::work`](crate::Queue::work). It dereferences to the [`Term`]
/// of its claim, which has the fencing token and `commit`.
///
/// ```
/// # use zk_recipes::{queue::Job, JobError};
/// async fn send_mail(job: Job<String>) -> Result<(), JobError> {
///     println!("sending to {} with token {}", job.item(), job.token());
///     Ok(())
/// }
/// ```
#[derive(Debug)]
pub struct Job<T = Bytes> {
    claim: Arc<Claim>,
    item: T,
}

impl<T> Job<T> {
    /// The item.
    #[must_use]
    pub const fn item(&self) -> &T {
        &self.item
    }

    /// Returns the item. The claim lasts until the handler returns.
    #[must_use]
    pub fn into_item(self) -> T {
        self.item
    }

    /// See [`Delivery::earlier_deliveries`].
    #[must_use]
    pub fn earlier_deliveries(&self) -> u32 {
        self.claim.earlier_deliveries()
    }

    /// See [`Delivery::extend`].
    pub fn extend(&self, time: Duration) {
        self.claim.extend(time);
    }
}

impl<T> Deref for Job<T> {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.claim.term
    }
}

/// Runs jobs until the shutdown, or until the stream ends.
pub(super) async fn work<T, F>(
    mut deliveries: Deliveries<T>,
    jobs_max: usize,
    shutdown: Shutdown,
    mut handler: impl FnMut(Job<T>) -> F,
) -> Result<()>
where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    if jobs_max == 0 {
        return Err(invalid_argument("jobs_max", jobs_max, "more than zero"));
    }
    let mut jobs = JoinSet::new();
    let mut last_error = Error::Stopped;
    let result = loop {
        tokio::select! {
            biased;
            () = shutdown.token.cancelled() => break Ok(()),
            Some(ended) = jobs.join_next() => ended.map_err(on_task_failure)?,
            next = deliveries.next(), if jobs.len() < jobs_max => match next {
                Some(Ok(delivery)) => start_job(&mut jobs, delivery, &shutdown, &mut handler),
                // The stream logs the error, and pauses before its next attempt.
                Some(Err(error)) => last_error = error,
                None => break Err(last_error),
            },
        }
    };

    drop(deliveries);
    tokio::select! {
        biased;
        _ = jobs.join_all() => {}
        () = shutdown.wait_for_deadline() => {
            warn!("stopping before the servers have recorded the results of all jobs");
        }
    }
    result
}

fn start_job<T, F>(
    jobs: &mut JoinSet<()>,
    Delivery { mut claim, item }: Delivery<T>,
    shutdown: &Shutdown,
    handler: &mut impl FnMut(Job<T>) -> F,
) where
    F: Future<Output = Result<(), JobError>> + Send + 'static,
{
    // Only the end of the worker can drop the task.
    claim.is_failure_if_dropped = false;
    let span = info_span!(
        target: "zk_recipes",
        "job",
        zk.path = claim.item_path(),
        zk.token = %claim.term.token(),
        earlier_deliveries = claim.earlier_deliveries(),
    );
    let job = Job {
        claim: Arc::clone(&claim),
        item,
    };
    let started = span.in_scope(|| start_handler(|| handler(job)));
    let job = run_job(claim, shutdown.clone(), finish_handler(started));
    jobs.spawn(job.instrument(span));
}

/// Runs the work of a handler, and records its result in the queue.
async fn run_job(
    claim: ClaimOwner,
    shutdown: Shutdown,
    work: impl Future<Output = Result<(), JobError>>,
) {
    let queue = &claim.queue;
    record_wait(&queue.path, queue.item_age(&claim.name, &claim.item_stat));
    let started_at = now();
    let end = run_attempt(&claim.term, &shutdown, work).await;
    let duration = now() - started_at;

    let path = claim.item_path();
    let (result, recorded) = match end {
        AttemptEnd::Done => ("done", acknowledge(vec![Arc::clone(&claim)]).await),
        AttemptEnd::Failed(error) if claim.is_final_failure(error.advice) => {
            ("dead", claim.fail(error.advice, &error).await)
        }
        AttemptEnd::Failed(error) => {
            warn!(path, %error, "the job has failed; trying again after a pause");
            ("failed", claim.fail(error.advice, &error).await)
        }
        AttemptEnd::Interrupted => ("interrupted", claim.give_back().await),
        AttemptEnd::Lost(lost) => ("lost", Err(lost.into())),
    };
    match recorded {
        Ok(()) => record_attempt(&queue.path, result, duration),
        Err(error) => {
            warn!(path, %error, "the job has no recorded result, so it may run again");
            record_attempt(&queue.path, "lost", duration);
        }
    }
}
