//! Adds jobs to a job queue, shows them, and retries or deletes dead letters.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use indicatif::ProgressBar;
use serde::Serialize;
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use zk_client::Handle;
use zk_proto::path::join;
use zk_recipes::__private::JobDirectory;
use zk_recipes::JobQueue;
use zk_recipes::job_queue::{JobRecord, JobState, JobStats};

use crate::error::{CliError, Result, print_notice};
use crate::output::{Printable, Printer, TextOrJson, format_date, start_spinner, to_unix_ms};
use crate::parse::parse_duration;
use crate::session::CliSession;

/// A queue whose arguments keep their bytes. A `Value` would round long numbers.
type RawJobQueue = JobQueue<Box<RawValue>>;

/// The commands for job queues.
#[derive(Debug, Subcommand)]
pub(crate) enum JobsVerb {
    /// Add a job
    Put {
        /// Make the job ready after this time
        #[arg(long, value_parser = parse_duration, value_name = "D")]
        delay: Option<Duration>,
        /// The job queue
        path: String,
        /// The arguments of the job, as JSON
        #[arg(allow_negative_numbers = true, value_name = "JSON")]
        args: String,
    },
    /// Print the number of jobs in each state, and the age of the oldest ready job
    Stats {
        /// The job queue
        path: String,
    },
    /// Print the name, state, time, failed attempts, arguments and last error of each job
    #[command(after_help = "\
The time shows when a ready or running job became ready, when a delayed job is due, or when a dead \
letter died. The earliest job of each state comes first.")]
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
    /// Make dead letters ready again, reset their count of attempts, and print their names
    Retry(DeadLetterArgs),
    /// Delete dead letters, and print their names
    Delete(DeadLetterArgs),
}

/// The state of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum JobStateArg {
    Ready,
    Running,
    Delayed,
    Dead,
}

/// The dead letters that a command changes.
#[derive(Debug, Args)]
pub(crate) struct DeadLetterArgs {
    /// All jobs that are dead when the command starts
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// The job queue
    path: String,
    /// The names of the dead letters, from `zk jobs list --state dead`
    #[arg(required_unless_present = "all", value_name = "NAME")]
    names: Vec<String>,
}

pub(super) async fn run_jobs_verb(session: &CliSession, out: Printer, verb: JobsVerb) -> Result {
    let zk = session.chroot_handle();
    match verb {
        JobsVerb::Put { delay, path, args } => {
            put_job(&RawJobQueue::new(zk, &*path), args, delay).await?;
            Ok(out.print_if_json(json!({ "queue": path }))?)
        }
        JobsVerb::Stats { path } => {
            let queue = open_existing_queue(zk, &path).await?;
            print_stats(out, &queue.stats().await?)
        }
        JobsVerb::List { state, limit, path } => {
            let queue = open_existing_queue(zk, &path).await?;
            print_jobs(out, &queue, state, limit).await
        }
        JobsVerb::Retry(args) => {
            let queue = open_existing_queue(zk, &args.path).await?;
            let names = select_dead_letters(zk, args).await?;
            let retry = async |name: &str| queue.retry_dead(name).await;
            change_dead_letters(out, &names, "retried", retry).await
        }
        JobsVerb::Delete(args) => {
            let queue = open_existing_queue(zk, &args.path).await?;
            let names = select_dead_letters(zk, args).await?;
            let delete = async |name: &str| queue.delete_dead(name).await;
            change_dead_letters(out, &names, "deleted", delete).await
        }
    }
}

async fn put_job(queue: &RawJobQueue, args: String, delay: Option<Duration>) -> Result {
    let args = RawValue::from_string(args).map_err(|error| {
        let hint = r#"write a text as '"text"'"#;
        CliError::Usage(format!("the arguments are not JSON: {error}; {hint}"))
    })?;
    match delay {
        Some(delay) => Ok(queue.put_after(delay, &args).await?),
        None => Ok(queue.put(&args).await?),
    }
}

/// Fails if there is no job queue, because a mistyped path would look like an empty queue.
async fn open_existing_queue(zk: &Handle, path: &str) -> Result<RawJobQueue> {
    zk.sync(path).await?;
    let ready = join(path, JobDirectory::Ready.name());
    match zk.exists(ready).await? {
        Some(_) => Ok(RawJobQueue::new(zk, path)),
        None => Err(CliError::InvalidData(format!(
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
        ..
    } = stats;
    let mut text = format!("ready\t{ready}\nrunning\t{running}\ndelayed\t{delayed}\ndead\t{dead}");
    if let Some(age) = oldest_ready_age {
        let age = humantime::format_duration(Duration::from_secs(age.as_secs()));
        text.push_str(&format!("\nthe oldest ready job has waited for {age}"));
    }
    let json = json!({
        "ready": ready,
        "running": running,
        "delayed": delayed,
        "dead": dead,
        "oldest_ready_age_ms": oldest_ready_age.map(|age| age.as_millis()),
    });
    Ok(out.print(&TextOrJson { json, text })?)
}

async fn print_jobs(
    out: Printer,
    queue: &RawJobQueue,
    only: Option<JobStateArg>,
    limit: usize,
) -> Result {
    // A list omits the jobs that finish meanwhile, so its length does not show whether it is cut.
    let stats = queue.stats().await?;
    for (arg, state, count) in [
        (JobStateArg::Ready, JobState::Ready, stats.ready),
        (JobStateArg::Running, JobState::Running, stats.running),
        (JobStateArg::Delayed, JobState::Delayed, stats.delayed),
        (JobStateArg::Dead, JobState::Dead, stats.dead),
    ] {
        if only.is_some_and(|only| only != arg) {
            continue;
        }
        let spinner = start_spinner(format!("reading the {state} jobs"));
        let jobs = queue.list(state, limit).await;
        spinner.finish_and_clear();
        for job in jobs? {
            out.print(&JobOutput::new(state, job))?;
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
    Ok(())
}

/// Returns the names of the chosen dead letters, the oldest first. An unknown name is an error
/// before any change. The directory is listed once, so `--all` ends even if retried jobs die again.
async fn select_dead_letters(zk: &Handle, args: DeadLetterArgs) -> Result<BTreeSet<String>> {
    let DeadLetterArgs { all, path, names } = args;
    let pages = zk.child_pages(join(&path, JobDirectory::Dead.name()));
    let children = pages.names().optional().await?;
    let dead = BTreeSet::from_iter(children.into_iter().flat_map(|children| children.names));
    if all {
        return Ok(dead);
    }
    match names.iter().find(|name| !dead.contains(*name)) {
        Some(name) => Err(CliError::InvalidData(format!(
            "there is no dead letter {name}, so nothing was changed; list the names: zk jobs list \
             {path} --state dead"
        ))),
        None => Ok(BTreeSet::from_iter(names)),
    }
}

/// Calls `change` for each dead letter, and prints its name. `json_field` names the change.
async fn change_dead_letters(
    out: Printer,
    names: &BTreeSet<String>,
    json_field: &str,
    change: impl AsyncFn(&str) -> zk_recipes::Result<bool>,
) -> Result {
    // The bar is drawn to standard error, and only if that is a terminal.
    let bar = ProgressBar::new(names.len() as u64);
    for name in names {
        let is_changed = change(name).await?;
        if is_changed {
            let (json, text) = (json!({ json_field: name }), name.clone());
            bar.suspend(|| out.print(&TextOrJson { json, text }))?;
        } else {
            let notice = format!("another client has already retried or deleted {name}");
            bar.suspend(|| print_notice(out.is_json(), format_args!("{notice}")));
        }
        bar.inc(1);
    }
    Ok(())
}

/// A job in a list. Both formats have one line.
#[derive(Debug, Serialize)]
struct JobOutput {
    name: String,
    state: String,
    time_ms: i64,
    attempts: u32,
    args: Box<RawValue>,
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
            name: job.name,
            state: state.to_string(),
            time_ms: to_unix_ms(job.time),
            attempts: job.attempts,
            args: to_json_line(&job.args),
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
            name,
            state,
            attempts,
            args,
            ..
        } = self;
        let time = format_date(self.time_ms);
        write!(out, "{name}\t{state}\t{time}\t{attempts} failed\t{args}")?;
        if let Some(FailureOutput { message, host, .. }) = &self.last_error {
            let host = escape_controls(host.as_deref().unwrap_or("(unknown host)"));
            write!(out, "\t{host}: {}", escape_controls(message))?;
        }
        writeln!(out)
    }
}

/// Returns JSON without line ends and tabs. Data that is not JSON becomes a JSON string.
fn to_json_line(data: &str) -> Box<RawValue> {
    let line = match serde_json::from_str::<&RawValue>(data) {
        // Valid JSON has these characters only between its tokens.
        Ok(json) => RawValue::from_string(json.get().replace(['\n', '\r', '\t'], " ")),
        Err(_) => to_raw_value(data),
    };
    line.expect("both arms produce valid JSON")
}

/// An error can quote any text, which must neither end the line nor control the terminal.
fn escape_controls(text: &str) -> String {
    let escape = |character: char| match character.is_control() {
        true => character.escape_default().to_string(),
        false => character.to_string(),
    };
    text.chars().map(escape).collect()
}
