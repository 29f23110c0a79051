//! The operator of the job queue retries, deletes and purges jobs, and pauses the queue.
//!
//! Each application has an operator, so the calls collide with each other and with the workers. One
//! operator makes one call at a time.

use std::time::Duration;

use tokio::time::timeout;
use zk_client::CancellationToken;
use zk_recipes::job_queue::JobState;
use zk_recipes::{JobId, JobQueue, Result};

use super::jobs::{JobReport, parse_job_name};
use crate::apps::AppReport;
use crate::apps::task::AppTask;
use crate::random::Random;

/// The operator purges the delayed jobs if a put waits for this time. By then, the put has stopped
/// waiting in the producers' line, so only an event can wake it.
const FULL_QUEUE_TIME: Duration = Duration::from_secs(5);

/// A call of an operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperatorCall {
    Retry(JobId),
    Delete(JobId),
    RetryAll(JobState),
    Purge(JobState),
    Pause,
    Resume,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum CallReport {
    Begun(OperatorCall),
    /// The call has succeeded, and has changed this many jobs. A failed call has no such report.
    Returned(usize),
}

/// What the operators of a simulation do. In half of the simulations, they only retry dead letters.
#[derive(Debug, Clone, Copy)]
pub(super) struct OperatorPlan {
    /// Whether they use all calls that retry or delete jobs.
    changes_any_job: bool,
    pauses: bool,
    /// Whether their last call is a pause.
    pub(super) stays_paused: bool,
    /// Whether they purge the delayed jobs in the end, until the last put has found room.
    pub(super) makes_room: bool,
}

impl OperatorPlan {
    pub(super) fn draw(random: &mut Random) -> Self {
        let is_active = random.chance(500);
        let pauses = is_active && random.chance(500);
        Self {
            changes_any_job: is_active && random.chance(800),
            pauses,
            stays_paused: pauses && random.chance(400),
            makes_room: false,
        }
    }
}

pub(super) struct Operator {
    task: AppTask,
    jobs: JobQueue<String>,
    plan: OperatorPlan,
}

impl Operator {
    pub(super) const fn new(task: AppTask, jobs: JobQueue<String>, plan: OperatorPlan) -> Self {
        Self { task, jobs, plan }
    }

    pub(super) async fn run(mut self, producer_end: CancellationToken) {
        if !self.plan.changes_any_job {
            self.task.think_time *= 3;
        }
        while self.task.wait_think_time().await {
            if self.plan.pauses && self.task.random.chance(200) {
                self.pause_for_a_while().await;
            } else if self.plan.changes_any_job {
                self.change_any_job().await;
            } else if let Some(&id) = self.list_ids(JobState::Dead, 1).await.first() {
                self.call(OperatorCall::Retry(id)).await;
            }
        }

        if self.plan.stays_paused {
            self.call(OperatorCall::Pause).await;
        }
        while self.plan.makes_room
            && let Err(_) = timeout(FULL_QUEUE_TIME, producer_end.cancelled()).await
        {
            // An operator can have crashed during its pause.
            self.call(OperatorCall::Resume).await;
            self.call(OperatorCall::Purge(JobState::Delayed)).await;
        }
    }

    async fn pause_for_a_while(&mut self) {
        self.call(OperatorCall::Pause).await;
        if self.task.random.chance(700) {
            self.task.wait_think_time().await;
        }
        self.call(OperatorCall::Resume).await;
    }

    async fn change_any_job(&mut self) {
        use JobState::{Dead, Delayed, Ready, Running};
        use OperatorCall::{Delete, Purge, Retry, RetryAll};
        if self.task.random.chance(400) {
            let calls = [
                RetryAll(Delayed),
                RetryAll(Dead),
                Purge(Ready),
                Purge(Ready),
                Purge(Delayed),
                Purge(Dead),
            ];
            let call = self.task.random.pick(&calls);
            return self.call(call).await;
        }
        // A worker is about to move the first jobs of each state.
        let state = self
            .task
            .random
            .pick(&[Ready, Running, Delayed, Delayed, Dead]);
        for id in self.list_ids(state, 2).await {
            let call = self.task.random.pick(&[Retry(id), Delete(id)]);
            self.call(call).await;
        }
    }

    async fn list_ids(&self, state: JobState, limit: usize) -> Vec<JobId> {
        let listed = self.jobs.list(state, limit).await;
        let records = self.task.allow_loss("list", listed).unwrap_or_default();
        for record in &records {
            let args = serde_json::from_str(&record.args).unwrap_or_default();
            let name = parse_job_name(&args).unwrap_or(&record.args).to_owned();
            self.task
                .report(AppReport::Job(name, JobReport::Listed(record.id)));
        }
        records.iter().map(|record| record.id).collect()
    }

    async fn call(&self, call: OperatorCall) {
        self.task
            .report(AppReport::JobCall(CallReport::Begun(call)));
        let changed = self.send_call(call).await;
        if let Some(changed) = self.task.allow_loss(&format!("{call:?}"), changed) {
            self.task
                .report(AppReport::JobCall(CallReport::Returned(changed)));
        }
    }

    /// Returns the number of changed jobs.
    async fn send_call(&self, call: OperatorCall) -> Result<usize> {
        let jobs = &self.jobs;
        match call {
            OperatorCall::Retry(id) => jobs.retry(id).await.map(usize::from),
            OperatorCall::Delete(id) => jobs.delete(id).await.map(usize::from),
            OperatorCall::RetryAll(state) => jobs.retry_all(state).await,
            OperatorCall::Purge(state) => jobs.purge(state).await,
            OperatorCall::Pause => jobs.pause().await.map(|()| 0),
            OperatorCall::Resume => jobs.resume().await.map(|()| 0),
        }
    }
}
