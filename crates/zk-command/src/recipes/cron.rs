//! `zk cron`: runs a command on a schedule, on one of the machines that run the same line.
//!
//! The recipe drops a handler that has lost its guard, but a command needs time to end. So the
//! handler only passes its run to a loop beside the recipe, and waits for the result.

use std::fmt::Display;
use std::future::pending;
use std::time::Duration;

use clap::Args;
use futures::FutureExt;
use rustix::process::Signal;
use tokio::sync::{mpsc, oneshot};
use zk_client::CancellationToken;
use zk_recipes::__private::process_name;
use zk_recipes::cron::{CronOptions, CronRun};
use zk_recipes::{CronJob, JobError, Schedule};

use crate::error::{CliError, Result};
use crate::options::GlobalOptions;
use crate::output::stderr;
use crate::parse::parse_duration;
use crate::recipes::child_command::{COMMAND_HELP, ChildArgs, CommandRunner, exit_code_for_signal};
use crate::recipes::with_lock::close_session;
use crate::session::{self, CliSession};
use crate::signals::TerminationSignals;

const CRON_HELP: &str = "\
zk runs until it receives a signal, and waits for the servers without a time limit. An exit code
other than 0 fails the attempt. After a signal, the command has --grace to end, and another machine
retries the run, whatever the exit code is. That also happens after a crash. ZK_SCHEDULED_AT is the
scheduled time, such as 2030-01-31T02:30:00Z, and ZK_ATTEMPT counts the attempts for this time from
1. It grows after a failure or a crash, but not after a signal. zk get PATH shows the last run and
the next time. In all other respects, a run holds a lock as with zk lock:";

/// Options of `cron`.
#[derive(Debug, Args)]
#[command(after_help = format!("{CRON_HELP}\n\n{COMMAND_HELP}"))]
pub(crate) struct CronArgs {
    /// The time zone of a cron expression, such as Europe/Berlin. The default is UTC
    #[arg(long)]
    zone: Option<String>,
    /// After how many attempts a run counts as failed. The default is 3
    #[arg(long, value_name = "N")]
    max_attempts: Option<u32>,
    /// The delay before the first retry. It doubles with each further failure. The default is 10s
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    backoff: Option<Duration>,
    /// Send SIGTERM to a command that has run for this time, such as 1h, and SIGKILL after --grace.
    /// The attempt then fails. By default, there is no limit
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    run_timeout: Option<Duration>,
    /// Skip a run that cannot begin within this time, such as 1h
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    starting_deadline: Option<Duration>,
    /// The path of the job. All machines use the same path
    path: String,
    /// A cron expression such as '30 2 * * *', or a period such as '@every 10m'
    schedule: String,
    #[command(flatten)]
    child: ChildArgs,
}

impl CronArgs {
    fn parse_schedule(&self) -> Result<Schedule> {
        let usage = |error: &dyn Display| CliError::Usage(error.to_string());
        let schedule = match (self.schedule.strip_prefix("@every "), self.zone.as_deref()) {
            (None, zone) => Schedule::cron(&self.schedule, zone.unwrap_or("UTC")),
            (Some(_), Some(_)) => {
                return Err(usage(&"@every counts in UTC, so it takes no --zone"));
            }
            (Some(period), None) => {
                Schedule::every(humantime::parse_duration(period).map_err(|error| usage(&error))?)
            }
        };
        schedule.map_err(|error| usage(&error))
    }

    fn recipe_options(&self) -> CronOptions {
        // The shutdown begins only after the command has ended.
        let mut options = CronOptions::default().shutdown_grace(Duration::ZERO);
        if let Some(attempts) = self.max_attempts {
            options = options.max_attempts(attempts);
        }
        if let Some(backoff) = self.backoff {
            options = options.backoff(backoff);
        }
        if let Some(deadline) = self.starting_deadline {
            options = options.starting_deadline(deadline);
        }
        options
    }
}

/// A run, and the way back to its handler.
type PassedRun = (CronRun, oneshot::Sender<std::result::Result<(), JobError>>);

/// Runs the job until a signal arrives, and returns the exit code.
pub(crate) async fn run(options: &GlobalOptions, args: &CronArgs) -> Result<u8> {
    let schedule = args.parse_schedule()?;
    stderr::stop_waiting_for_reader(options.json);
    let mut signals = TerminationSignals::listen()?;
    let (sender, _events) = mpsc::channel(session::QUEUED_EVENTS_MAX);
    let connect_options = GlobalOptions {
        waits_forever: true,
        ..args.child.connect_options(options)
    };
    let session = tokio::select! {
        session = CliSession::open(&connect_options, sender) => session?,
        signal = signals.next() => return Ok(exit_code_for_signal(signal.as_raw())),
    };
    let (zk, host) = (session.chroot_handle(), process_name());
    let job = CronJob::with_options(zk, &args.path, host, schedule, args.recipe_options());
    let runner = CommandRunner::new(options, &args.child, &args.path, &session);
    // The recipe's own timeout would let the next attempt begin while the command is still ending.
    let runner = runner.with_time_limits(args.run_timeout);

    let shutdown = CancellationToken::new();
    let (run_sender, runs) = mpsc::unbounded_channel();
    let scheduling = job.run(shutdown.cancelled(), move |run| {
        pass_run(run_sender.clone(), run)
    });
    let commands = async {
        let _shutdown = shutdown.drop_guard_ref();
        run_commands(&runner, runs, &mut signals).await
    };
    let (scheduled, signal) = tokio::select! {
        results = futures::future::join(scheduling, commands) => results,
        never = session.report_outages() => match never {},
    };
    close_session(session, &mut signals).await;
    scheduled?;
    Ok(signal?.map_or(0, |signal| exit_code_for_signal(signal.as_raw())))
}

/// The handler. Without a result, it waits until the shutdown interrupts the attempt.
async fn pass_run(
    runs: mpsc::UnboundedSender<PassedRun>,
    run: CronRun,
) -> std::result::Result<(), JobError> {
    let (sender, result) = oneshot::channel();
    if runs.send((run, sender)).is_ok()
        && let Ok(result) = result.await
    {
        return result;
    }
    pending().await
}

/// Runs one command at a time. Returns the signal, or `None` if the recipe has stopped.
async fn run_commands(
    runner: &CommandRunner<'_>,
    mut runs: mpsc::UnboundedReceiver<PassedRun>,
    signals: &mut TerminationSignals,
) -> Result<Option<Signal>> {
    while signals.received.is_none() {
        let next = tokio::select! {
            biased;
            _ = signals.next() => None,
            next = runs.recv() => next,
        };
        let Some((run, handler)) = next else { break };
        if !run.is_held() {
            // It has ended while the previous command was still ending.
            continue;
        }
        let scheduled_at = humantime::format_rfc3339(run.scheduled_at());
        let variables = [
            ("ZK_SCHEDULED_AT", scheduled_at.to_string()),
            ("ZK_ATTEMPT", run.attempt().to_string()),
        ];
        let end = runner.run(&run, &variables, signals).await?;
        // systemd signals zk and the command together, and zk may see the command's end first.
        tokio::task::yield_now().await;
        signals.next().now_or_never();
        let result = match (end.interruption, end.code) {
            _ if signals.received.is_some() => break,
            (Some(interruption), _) => Err(interruption.into()),
            (None, 0) => Ok(()),
            (None, code) => Err(format!("the command has ended with exit code {code}").into()),
        };
        // If the guard is lost, the handler is gone, and the recipe repeats the run.
        let _unsent = handler.send(result);
    }
    Ok(signals.received)
}
