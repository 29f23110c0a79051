//! Adds jobs to a job queue, shows them, retries or deletes them, and pauses the queue.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use clap::{Subcommand, ValueEnum};
use indicatif::ProgressStyle;
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;
use zk_client::Handle;
use zk_inspect::has_job_queue;
use zk_proto::path::join;
use zk_recipes::__private::{
    JobAction, JobDirectory, JobOutcome, JobOutcomes, JobProgress, change_all_jobs,
    change_jobs_by_id, estimate_job_stats,
};
use zk_recipes::job_queue::{JobMeta, JobRecord, JobState, JobStats};
use zk_recipes::{JobId, JobQueue};

use crate::error::{CliError, Result, print_notice};
use crate::output::{
    Escaped, Printable, Printer, TextOrJson, format_date, start_spinner, to_json_line, to_unix_ms,
};
use crate::parse::parse_duration;
use crate::session::CliSession;
use crate::shell::words::as_argument;
use crate::verbs::value_file::{ValueFile, check_unique_keys, parse_json};

/// A queue whose arguments keep their bytes. A `Value` would round long numbers.
type RawJobQueue = JobQueue<Box<RawValue>>;

const LOGIN_ADVICE: &str = "log in as a user of these jobs, with --auth-file or addauth";

/// The commands for job queues.
#[derive(Debug, Subcommand)]
pub(crate) enum JobsVerb {
    /// Add a job, and print its id
    Put {
        /// Make the job ready after this time
        #[arg(long, value_parser = parse_duration, value_name = "D")]
        delay: Option<Duration>,
        #[command(flatten)]
        file: ValueFile,
        /// The job queue
        path: String,
        /// The arguments of the job, as JSON
        #[arg(
            allow_negative_numbers = true,
            value_name = "JSON",
            conflicts_with = "file"
        )]
        args: Option<String>,
    },
    /// Print the number of jobs in each state, the age of the oldest ready job, and any pause
    Stats {
        /// The job queue
        path: String,
    },
    /// Print the id, state, time, failed attempts, arguments and last error of each job
    #[command(after_help = "\
The time shows when a ready or running job became ready, when a delayed job is due, or when a dead \
letter died. The earliest job of each state comes first. A job that changes its state \
meanwhile can appear twice.")]
    List {
        /// Print only the jobs in this state
        #[arg(long)]
        state: Option<JobStateArg>,
        /// Print at most this many jobs of each state
        #[arg(long, default_value = "100", value_name = "N")]
        limit: usize,
        /// The job queue
        path: String,
    },
    /// Make delayed jobs or dead letters ready now
    #[command(after_help = "\
A delayed job keeps its count of failed attempts, and a dead letter gets all its attempts again. \
With --all --state delayed, only the jobs that have failed become ready, so a job that was added \
for a later time stays.")]
    Retry {
        /// Retry all jobs that are in the state when the command starts, and print their number
        #[arg(long, requires = "state", conflicts_with = "ids")]
        all: bool,
        /// The state for --all
        #[arg(long, requires = "all", conflicts_with = "ids")]
        state: Option<RetryStateArg>,
        /// The job queue
        path: String,
        /// The ids of the jobs, from `zk jobs put` or `zk jobs list`
        #[arg(required_unless_present = "all", value_parser = parse_job_id, value_name = "ID")]
        ids: Vec<JobId>,
    },
    /// Delete ready jobs, delayed jobs or dead letters by their ids
    #[command(after_help = "\
A ready job stays if a worker has claimed it or has begun it. To delete all jobs in a state, use \
zk jobs purge.")]
    Delete {
        /// The job queue
        path: String,
        /// The ids of the jobs, from `zk jobs put` or `zk jobs list`
        #[arg(required = true, value_parser = parse_job_id, value_name = "ID")]
        ids: Vec<JobId>,
    },
    /// Delete all jobs that are in a state when the command starts, and print their number
    #[command(after_help = "A ready job stays if a worker has claimed it or has begun it.")]
    Purge {
        /// The state whose jobs are deleted
        #[arg(long)]
        state: PurgeStateArg,
        /// The job queue
        path: String,
    },
    /// Let no worker begin a job; running jobs finish, and producers can still add jobs
    Pause {
        /// The job queue
        path: String,
    },
    /// End a pause
    Resume {
        /// The job queue
        path: String,
    },
}

/// The state of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum JobStateArg {
    Ready,
    Running,
    Delayed,
    Dead,
}

/// A state whose jobs can be retried.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum RetryStateArg {
    Delayed,
    Dead,
}

/// A state whose jobs can be purged.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum PurgeStateArg {
    Ready,
    Delayed,
    Dead,
}

pub(crate) async fn run_jobs_verb(session: &CliSession, out: Printer, verb: JobsVerb) -> Result {
    let zk = session.chroot_handle();
    match verb {
        JobsVerb::Put {
            delay,
            file,
            path,
            args,
        } => {
            let args = file.read_or(args, zk).await?;
            let id = put_job(&RawJobQueue::new(zk, &*path), &args, delay).await?;
            let (json, text) = (json!({ "id": id, "queue": path }), id.to_string());
            Ok(out.print(&TextOrJson { json, text })?)
        }
        JobsVerb::Stats { path } => {
            let queue = open_existing_queue(zk, &path).await?;
            let stats = queue.stats().await?;
            print_stats(out, &stats)?;
            report_unreadable_jobs(out, &stats.unreadable_paths, "the age")
        }
        JobsVerb::List { state, limit, path } => {
            let queue = open_existing_queue(zk, &path).await?;
            print_jobs(out, &queue, &path, state, limit).await
        }
        JobsVerb::Retry {
            state, path, ids, ..
        } => {
            let state = match state {
                Some(RetryStateArg::Delayed) => JobState::Delayed,
                Some(RetryStateArg::Dead) => JobState::Dead,
                None => return change_by_ids(zk, out, &path, JobAction::Retry, ids).await,
            };
            change_all(zk, out, &path, JobAction::Retry, state).await
        }
        JobsVerb::Delete { path, ids } => {
            change_by_ids(zk, out, &path, JobAction::Delete, ids).await
        }
        JobsVerb::Purge { state, path } => {
            let state = match state {
                PurgeStateArg::Ready => JobState::Ready,
                PurgeStateArg::Delayed => JobState::Delayed,
                PurgeStateArg::Dead => JobState::Dead,
            };
            change_all(zk, out, &path, JobAction::Delete, state).await
        }
        JobsVerb::Pause { path } => {
            open_existing_queue(zk, &path).await?.pause().await?;
            Ok(out.print_if_json(json!({ "queue": path, "paused": true }))?)
        }
        JobsVerb::Resume { path } => {
            open_existing_queue(zk, &path).await?.resume().await?;
            Ok(out.print_if_json(json!({ "queue": path, "paused": false }))?)
        }
    }
}

fn parse_job_id(text: &str) -> std::result::Result<JobId, &'static str> {
    text.parse().or(Err(
        "expected the id of a job, as in the first column of zk jobs list",
    ))
}

async fn put_job(queue: &RawJobQueue, args: &[u8], delay: Option<Duration>) -> Result<JobId> {
    let args = parse_json(args).map_err(|error| {
        let hint = r#"write a text as '"text"'"#;
        CliError::Usage(format!("the arguments are not JSON: {error}; {hint}"))
    })?;
    check_unique_keys(&args)?;
    match delay {
        Some(delay) => Ok(queue.put_after(delay, &args).await?),
        None => Ok(queue.put(&args).await?),
    }
}

async fn open_existing_queue(zk: &Handle, path: &str) -> Result<RawJobQueue> {
    match has_job_queue(zk, path).await? {
        true => Ok(RawJobQueue::new(zk, path)),
        false => Err(CliError::InvalidData(format!(
            "there is no job queue at {path}; check the path, or add a job or start a worker to \
             create the queue"
        ))),
    }
}

fn print_stats(out: Printer, stats: &JobStats) -> Result {
    let JobStats {
        ready,
        running,
        delayed,
        dead,
        oldest_ready_age,
        is_paused,
        ..
    } = stats;
    let mut text = format!("ready\t{ready}\nrunning\t{running}\ndelayed\t{delayed}\ndead\t{dead}");
    if let Some(age) = oldest_ready_age {
        let age = humantime::format_duration(Duration::from_secs(age.as_secs()));
        text.push_str(&format!("\nthe oldest ready job has waited for {age}"));
    }
    if *is_paused {
        text.push_str("\nthe queue is paused; no job begins until you run zk jobs resume");
    }
    let json = json!({
        "ready": ready,
        "running": running,
        "delayed": delayed,
        "dead": dead,
        "oldest_ready_age_ms": oldest_ready_age.map(|age| age.as_millis()),
        "paused": is_paused,
    });
    Ok(out.print(&TextOrJson { json, text })?)
}

async fn print_jobs(
    out: Printer,
    queue: &RawJobQueue,
    path: &str,
    only: Option<JobStateArg>,
    limit: usize,
) -> Result {
    // A list omits the jobs that finish meanwhile, so its length does not show whether it is cut.
    let stats = estimate_job_stats(queue).await?;
    // Jobs become ready even during a pause. In this order, such a job is in at least one list.
    let mut lists = Vec::new();
    for (arg, state, count) in [
        (JobStateArg::Delayed, JobState::Delayed, stats.delayed),
        (JobStateArg::Dead, JobState::Dead, stats.dead),
        (JobStateArg::Ready, JobState::Ready, stats.ready),
        (JobStateArg::Running, JobState::Running, stats.running),
    ] {
        if only.is_some_and(|only| only != arg) {
            continue;
        }
        let spinner = start_spinner(format!("reading the {state} jobs"));
        let jobs = queue.list(state, limit).await;
        spinner.finish_and_clear();
        lists.push((arg, state, count, jobs?));
    }
    lists.sort_by_key(|(arg, ..)| *arg);

    let mut unreadable_paths = Vec::new();
    for (_, state, count, jobs) in lists {
        let directory = join(path, directory_of(state).name());
        for job in jobs {
            // A script that selects rows by their arguments must not get a row without them.
            match job.is_readable {
                true => out.print(&JobOutput::new(state, job))?,
                false => unreadable_paths.push(join(&directory, &job.name)),
            }
        }
        if count > limit {
            print_notice(
                out.is_json(),
                format_args!(
                    "the list has only the first {limit} of {count} {state} jobs; raise --limit \
                     to see more"
                ),
            );
        }
    }
    report_unreadable_jobs(out, &unreadable_paths, "the list")
}

const fn directory_of(state: JobState) -> JobDirectory {
    match state {
        JobState::Delayed => JobDirectory::Delayed,
        JobState::Dead => JobDirectory::Dead,
        _ => JobDirectory::Ready,
    }
}

/// Names each job, and fails if there is one. `result` is the output that lacks these jobs.
fn report_unreadable_jobs(out: Printer, paths: &[String], result: &str) -> Result {
    for path in paths {
        let notice = format_args!("Insufficient permission : {path}");
        print_notice(out.is_json(), notice);
    }
    match paths.len() {
        0 => Ok(()),
        count => Err(CliError::InvalidData(format!(
            "{result} leaves out {count} of the jobs; {LOGIN_ADVICE}"
        ))),
    }
}

/// Prints for each id whether its job has changed. An id without such a job does not stop the
/// others, because a worker can take a job at any time.
async fn change_by_ids(
    zk: &Handle,
    out: Printer,
    path: &str,
    action: JobAction,
    mut ids: Vec<JobId>,
) -> Result {
    let queue = open_existing_queue(zk, path).await?;
    let mut seen = BTreeSet::new();
    ids.retain(|id| seen.insert(*id));
    let mut outcomes = JobOutcomes::default();
    let result = change_jobs_by_id(&queue, action, &ids, &mut outcomes).await;

    let verb = to_past_tense(action);
    let mut unchanged = 0;
    for id in &ids {
        let status = match outcomes.by_id.get(id) {
            Some(JobOutcome::Changed) => verb,
            Some(JobOutcome::Claimed) => "claimed",
            Some(JobOutcome::Refused(error)) => {
                print_notice(out.is_json(), format_args!("{error}"));
                "refused"
            }
            None if result.is_ok() => "not found",
            // The error has ended the search, or the write of this job.
            None => continue,
        };
        unchanged += usize::from(status != verb);
        out.print(&TextOrJson {
            json: json!({ "id": id, verb: status == verb, "status": status }),
            text: format!("{id}\t{status}"),
        })?;
    }
    if let Err(error) = result {
        let error = CliError::from(error);
        let changed = outcomes.by_id.values();
        let changed = changed.filter(|outcome| matches!(outcome, JobOutcome::Changed));
        return Err(match changed.count() {
            0 => error,
            count => {
                let part = format!("{verb} at least {count} of {} jobs", ids.len());
                error.after_applied_part(out.is_json(), &part)
            }
        });
    }
    if unchanged == 0 {
        return Ok(());
    }
    let rule = match action {
        JobAction::Retry => "only a delayed or dead job can be retried",
        JobAction::Delete => "the job must exist, and no worker may have claimed or begun it",
    };
    let advice = match outcomes.has_hidden_ids {
        true => format!("you may not read some jobs, so they were not searched; {LOGIN_ADVICE}"),
        false => format!("list the jobs: zk jobs list {}", as_argument(path)),
    };
    Err(CliError::InvalidData(format!(
        "{unchanged} of {} jobs were not {verb}; {rule}; {advice}",
        ids.len()
    )))
}

/// Changes all jobs in a state, and prints their number.
async fn change_all(
    zk: &Handle,
    out: Printer,
    path: &str,
    action: JobAction,
    state: JobState,
) -> Result {
    let queue = open_existing_queue(zk, path).await?;
    let verb = to_past_tense(action);
    let bar = start_spinner(format!("listing the {state} jobs"));
    let style = ProgressStyle::with_template("{wide_bar} {pos}/{len} jobs ({eta} left)");
    let style = style.expect("the template is valid");
    let mut listed = 0;
    let mut changed = 0;
    let on_progress = |progress: &JobProgress| {
        (listed, changed) = (progress.listed, progress.changed);
        bar.set_length(progress.listed as u64);
        bar.set_position(progress.handled as u64);
        bar.set_style(style.clone());
    };
    let result = change_all_jobs(&queue, action, state, on_progress).await;
    bar.finish_and_clear();

    let summary = format!("{changed} of {listed} {state} jobs");
    let result = result.map_err(CliError::from).map_err(|error| {
        let advice = "remove the cause of the error, and run the command again";
        let part = format!("{verb} at least {summary}; {advice}");
        match listed {
            0 => error,
            _ => error.after_applied_part(out.is_json(), &part),
        }
    });
    let refusals = result?.refusals;
    for error in &refusals {
        print_notice(out.is_json(), format_args!("{error}"));
    }
    let reason = match (action, state) {
        _ if changed == listed || !refusals.is_empty() => "",
        (JobAction::Retry, JobState::Delayed) => "; the others have never failed, or have moved",
        (_, JobState::Ready) => "; the others have begun, or another client has removed them",
        _ => "; another client has moved or deleted the others",
    };
    out.print(&TextOrJson {
        json: json!({ verb: changed, "listed": listed, "state": state.to_string() }),
        text: format!("{verb} {summary}{reason}"),
    })?;
    match refusals.len() {
        0 => Ok(()),
        count => Err(CliError::InvalidData(format!(
            "Insufficient permission for {count} of the jobs; {LOGIN_ADVICE}"
        ))),
    }
}

const fn to_past_tense(action: JobAction) -> &'static str {
    match action {
        JobAction::Retry => "retried",
        JobAction::Delete => "deleted",
    }
}

/// A job in a list. Both formats have one line.
#[derive(Debug, Serialize)]
struct JobOutput {
    id: JobId,
    name: String,
    state: String,
    time_ms: i64,
    attempts: u32,
    args: Box<RawValue>,
    #[serde(skip_serializing_if = "JobMeta::is_empty")]
    meta: JobMeta,
    last_error: Option<FailureOutput>,
}

#[derive(Debug, Serialize)]
struct FailureOutput {
    message: String,
    host: Option<String>,
    time_ms: Option<i64>,
}

impl JobOutput {
    fn new(state: JobState, job: JobRecord) -> Self {
        Self {
            id: job.id,
            name: job.name,
            state: state.to_string(),
            time_ms: to_unix_ms(job.time),
            attempts: job.attempts,
            args: to_json_line(&job.args),
            meta: job.meta,
            last_error: job.last_error.map(|failure| FailureOutput {
                message: failure.message,
                host: failure.host,
                time_ms: failure.time.map(to_unix_ms),
            }),
        }
    }
}

impl Printable for JobOutput {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Self {
            id,
            state,
            attempts,
            args,
            ..
        } = self;
        let time = format_date(self.time_ms);
        write!(out, "{id}\t{state}\t{time}\t{attempts} failed\t{args}")?;
        if let Some(FailureOutput { message, host, .. }) = &self.last_error {
            let host = Escaped(host.as_deref().unwrap_or("(unknown host)"));
            write!(out, "\t{host}: {}", Escaped(message))?;
        }
        writeln!(out)
    }
}
