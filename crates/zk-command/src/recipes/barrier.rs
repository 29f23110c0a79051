//! `zk barrier`: set, remove, and wait for a barrier.

use std::time::Duration;

use clap::{Args, Subcommand};
use tokio::sync::mpsc;
use zk_recipes::Barrier;

use crate::error::{Result, print_notice};
use crate::options::GlobalOptions;
use crate::parse::parse_duration;
use crate::recipes::with_lock::{EXIT_TIMED_OUT, LockArgs};
use crate::session::{self, CliSession};

/// The commands for barriers.
#[derive(Debug, Subcommand)]
pub(crate) enum BarrierVerb {
    #[command(flatten)]
    Simple(SimpleBarrierVerb),
    /// Run a command as soon as enough clients have joined, and wait until the commands of all have
    /// ended
    Join(BarrierJoinArgs),
}

/// The commands for a barrier that holds clients back until somebody removes it.
#[derive(Debug, Subcommand)]
pub(crate) enum SimpleBarrierVerb {
    /// Set a barrier: clients that wait for it wait until somebody removes it
    Set {
        /// The path of the barrier
        path: String,
    },
    /// Remove a barrier
    Remove {
        /// The path of the barrier
        path: String,
    },
    /// Wait until there is no barrier
    Wait {
        /// How long to wait, such as 10s. Then the exit code is 124
        #[arg(long, value_parser = parse_duration, value_name = "D")]
        wait: Option<Duration>,
        /// The path of the barrier
        path: String,
    },
}

/// Options of `barrier join`.
#[derive(Debug, Args)]
pub(crate) struct BarrierJoinArgs {
    /// The number of clients
    #[arg(long, value_name = "N")]
    pub(crate) members: usize,
    #[command(flatten)]
    pub(crate) lock: LockArgs,
}

/// Runs the command, and returns the exit code.
pub(crate) async fn run(options: &GlobalOptions, verb: &SimpleBarrierVerb) -> Result<u8> {
    let (sender, _events) = mpsc::channel(session::QUEUED_EVENTS_MAX);
    let session = CliSession::open(options, sender).await?;
    let code = tokio::select! {
        code = run_verb(&session, options, verb) => code,
        never = session.report_outages() => match never {},
    };
    session.close().await;
    code
}

async fn run_verb(
    session: &CliSession,
    options: &GlobalOptions,
    verb: &SimpleBarrierVerb,
) -> Result<u8> {
    let barrier = |path: &String| Barrier::new(session.chroot_handle(), path);
    match verb {
        SimpleBarrierVerb::Set { path } => barrier(path).set().await?,
        SimpleBarrierVerb::Remove { path } => barrier(path).remove().await?,
        SimpleBarrierVerb::Wait { wait: None, path } => barrier(path).wait().await?,
        SimpleBarrierVerb::Wait {
            wait: Some(wait),
            path,
        } => {
            if !barrier(path).wait_timeout(*wait).await? {
                let wait = humantime::format_duration(*wait);
                print_notice(
                    options.json,
                    format_args!("{path} is still set after {wait}"),
                );
                return Ok(EXIT_TIMED_OUT);
            }
        }
    }
    Ok(0)
}
