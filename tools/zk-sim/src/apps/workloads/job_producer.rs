//! The producers of the job queue. In some simulations, they also act as a newer version whose jobs
//! no worker can decode, or as a program in another language.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;
use zk_client::{Handle, Outcome};
use zk_recipes::{Error, JobId, JobQueue, Result};

use super::jobs::{
    FLAKY_JOB, GOOD_JOB, JOBS_PATH, JobOffer, JobReport, POISON_JOB, SHORT_JOB, THROTTLED_JOB,
    UNDECODABLE_JOB, WorkerSettings, draw_delay,
};
use crate::apps::AppReport;
use crate::apps::task::AppTask;

/// What the producers of a simulation do.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProducerPlan {
    pub(super) settings: WorkerSettings,
    pub(super) put_timeout: Duration,
    pub(super) has_foreign_jobs: bool,
    pub(super) has_undecodable_jobs: bool,
    /// Whether some calls add many short jobs before the others.
    pub(super) has_bursts: bool,
}

pub(super) async fn produce_jobs(mut task: AppTask, jobs: JobQueue<Value>, plan: ProducerPlan) {
    while task.wait_think_time().await {
        let delay = task.random.chance(250).then(|| draw_delay(&mut task));
        let names = draw_names(&mut task, plan, delay.is_some());
        let is_foreign = plan.has_foreign_jobs && delay.is_none() && task.random.chance(500);
        let offer = JobOffer {
            settings: plan.settings,
            delay,
            is_foreign,
        };
        for name in &names {
            task.report(AppReport::Job(name.clone(), JobReport::Offered(offer)));
        }

        let args = Vec::from_iter(names.iter().map(|name| to_args(name)));
        let session = task.zk.session();
        let put = put_jobs(task.fork(), &jobs, offer, &args);
        let Ok(added) = timeout(plan.put_timeout, put).await else {
            continue;
        };
        for (index, name) in names.into_iter().enumerate() {
            let report = match &added {
                Ok(ids) => JobReport::Added(ids.get(index).copied()),
                Err(Error::Client(error))
                    if error.outcome() == Outcome::Unknown && session.end().is_some() =>
                {
                    continue;
                }
                Err(_) => JobReport::NotAdded,
            };
            task.report(AppReport::Job(name, report));
        }
        task.allow_loss("put", added);
    }
}

/// Draws one delayed job, or a good job and the failing jobs ahead of it.
fn draw_names(task: &mut AppTask, plan: ProducerPlan, is_delayed: bool) -> Vec<String> {
    let is_undecodable = plan.has_undecodable_jobs && task.random.chance(200);
    let kind = match (is_undecodable, is_delayed) {
        (true, _) => UNDECODABLE_JOB,
        (false, true) => task.random.pick(&[GOOD_JOB, FLAKY_JOB]),
        (false, false) => task.random.pick(&[FLAKY_JOB, POISON_JOB, THROTTLED_JOB]),
    };
    let mut kinds = vec![kind];
    if !is_delayed {
        kinds.resize(task.random.pick(&[0, 1, 1, 3]), kind);
        kinds.push(GOOD_JOB);
        if plan.has_bursts && task.random.chance(100) {
            let count = task.random.pick(&[10, 30]);
            kinds.splice(..0, std::iter::repeat_n(SHORT_JOB, count));
        }
    }
    let draw_name = |kind| format!("{kind}-{:014x}", task.draw_unique_number());
    kinds.into_iter().map(draw_name).collect()
}

/// The workers expect a string.
fn to_args(name: &str) -> Value {
    if name.starts_with(UNDECODABLE_JOB) {
        json!([name])
    } else {
        json!(name)
    }
}

/// Returns the ids of the jobs. A foreign producer gets none.
async fn put_jobs(
    mut task: AppTask,
    jobs: &JobQueue<Value>,
    offer: JobOffer,
    args: &[Value],
) -> Result<Vec<JobId>> {
    match (offer.delay, args) {
        (Some(delay), [args]) => Ok(vec![jobs.put_after(delay, args).await?]),
        _ if offer.is_foreign => {
            let documents = args
                .iter()
                .map(|args| draw_foreign_document(&mut task, args));
            let documents = documents.collect();
            create_ready_jobs(&task.zk, documents).await?;
            Ok(Vec::new())
        }
        _ => jobs.put_all(args).await,
    }
}

/// Draws a job without an id, or with an invalid one.
fn draw_foreign_document(task: &mut AppTask, args: &Value) -> Value {
    match task.random.index(3) {
        0 => json!({ "args": args }),
        1 => json!({ "args": args, "id": 17 }),
        _ => json!({ "args": args, "id": "order-17" }),
    }
}

async fn create_ready_jobs(zk: &Handle, documents: Vec<Value>) -> Result<()> {
    let ready = format!("{JOBS_PATH}/ready");
    zk.ensure(&ready).await?;
    let mut txn = zk.txn();
    for document in documents {
        let create = zk.create(format!("{ready}/qn-"), document.to_string());
        txn = txn.op(create.sequential());
    }
    txn.commit_once().await?;
    Ok(())
}
