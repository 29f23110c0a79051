//! Keeps a file up to date for a program that cannot follow a configuration itself.
//!
//! ```text
//!  new value ─► temporary file ─► --check ─► rename ─► --reload ─► report
//!  failed --reload ─► the old file ─► --reload ─► report
//! ```

use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use clap::Args;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::Command;
use tokio::sync::mpsc;
use tokio::time::timeout;
use zk_client::Raw;
use zk_recipes::__private::FileReplacement;
use zk_recipes::config::ConfigOptions;
use zk_recipes::{Config, JobError};

use super::args::LayerArgs;
use super::author::host_name;
use crate::credentials::SECRET_VARIABLES;
use crate::error::{Result, print_notice};
use crate::options::GlobalOptions;
use crate::output::{Escaped, stderr};
use crate::parse::parse_duration;
use crate::recipes::with_lock::close_session;
use crate::session::{self, CliSession};
use crate::signals::TerminationSignals;

const FOLLOW_HELP: &str = "\
Both commands run with sh, and find the name of the file in ZK_FILE. For --check, that is a
temporary file beside the output. They also run for the first value after each start. If one fails,
this instance rejects the value, and its report has the end of the command's output.

After a failed --check, the file stays as it is, and zk retries with a backoff of up to 10s. After a
failed --reload, zk restores the file, and runs --reload again. If that succeeds, zk waits for the
next publication. Otherwise it retries. Without an earlier file, the new one stays. zk cannot see
the program, so let --reload verify that it works. zk does not notice if others change the file.

An existing file keeps its owner and mode, and a new one gets the mode 600. zk waits for the servers
without a time limit, and runs until it receives a signal. That counts as an orderly exit.";

/// The end of a command's output that an error contains. A report has room for 500 characters.
const OUTPUT_BYTES_MAX: u64 = 400;

/// Options of `config follow`.
#[derive(Debug, Args)]
#[command(after_help = FOLLOW_HELP)]
pub(crate) struct FollowArgs {
    /// The file for the value
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    /// The command that checks a value before it replaces the file
    #[arg(long, value_name = "COMMAND")]
    check: Option<String>,
    /// The command that lets the program use the file
    #[arg(long, value_name = "COMMAND")]
    reload: Option<String>,
    /// Kill a command after this time
    #[arg(long, default_value = "1m", value_parser = parse_duration, value_name = "D")]
    run_timeout: Duration,
    /// The name under which this instance reports. The default is the name of the host
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    layers: LayerArgs,
}

/// Follows the configuration until a signal arrives.
pub(crate) async fn run(options: &GlobalOptions, args: FollowArgs) -> Result {
    stderr::stop_waiting_for_reader(options.json);
    let mut signals = TerminationSignals::listen()?;
    let (sender, _events) = mpsc::channel(session::QUEUED_EVENTS_MAX);
    let connect_options = GlobalOptions {
        waitforconnection: true,
        waits_forever: true,
        ..options.clone()
    };
    let session = tokio::select! {
        session = CliSession::open(&connect_options, sender) => session?,
        _ = signals.next() => return Ok(()),
    };

    let name = args.name.clone().unwrap_or_else(host_name);
    let config_options = ConfigOptions::default().id(&name).report_as(name);
    let config_options = config_options.overrides(&args.layers.overrides).codec(Raw);
    let zk = session.chroot_handle();
    let config = Config::<Bytes>::with_options(zk, &*args.layers.path, config_options);
    let follower = Arc::new(FileFollower {
        args,
        json: options.json,
    });
    let handler = |value| Arc::clone(&follower).apply(value);
    let result = tokio::select! {
        result = config.run(signals.next(), handler) => result,
        never = session.report_outages() => match never {},
    };
    close_session(session, &mut signals).await;
    Ok(result?)
}

struct FileFollower {
    args: FollowArgs,
    json: bool,
}

impl FileFollower {
    async fn apply(self: Arc<Self>, value: Arc<Bytes>) -> std::result::Result<(), JobError> {
        let output = &self.args.output;
        let replacement = self.prepare(Bytes::clone(&value)).await?;
        self.run_command(
            "--check",
            self.args.check.as_deref(),
            replacement.temporary(),
        )
        .await?;
        let previous = read_if_present(output)?;
        self.commit(replacement)?;

        let Err(error) = self.reload().await else {
            let file = Escaped(output.display());
            print_notice(self.json, format_args!("{file} has the current value"));
            return Ok(());
        };
        let Some(previous) = previous.filter(|previous| *previous != *value) else {
            return Err(error.into());
        };
        self.commit(self.prepare(previous.into()).await?)?;
        match self.reload().await {
            // The value is the cause, and each retry would disturb the program again.
            Ok(()) => Err(JobError::permanent(error)),
            Err(_) => Err(error.context("the old file fails too").into()),
        }
    }

    async fn prepare(&self, data: Bytes) -> anyhow::Result<FileReplacement> {
        let output = self.args.output.clone();
        let prepared = tokio::task::spawn_blocking(move || FileReplacement::prepare(output, &data));
        prepared.await?.with_context(|| self.describe_write_error())
    }

    fn commit(&self, replacement: FileReplacement) -> anyhow::Result<()> {
        let committed = replacement.commit();
        committed.with_context(|| self.describe_write_error())
    }

    fn describe_write_error(&self) -> String {
        format!("cannot write {}", self.args.output.display())
    }

    async fn reload(&self) -> anyhow::Result<()> {
        self.run_command("--reload", self.args.reload.as_deref(), &self.args.output)
            .await
    }

    async fn run_command(&self, flag: &str, line: Option<&str>, file: &Path) -> anyhow::Result<()> {
        let Some(line) = line else { return Ok(()) };
        // A daemon that the command starts would keep a pipe open.
        let mut output = tempfile::tempfile().context("cannot create a temporary file")?;
        let mut command = Command::new("sh");
        command.arg("-c").arg(line).env("ZK_FILE", file);
        command.stdin(Stdio::null()).process_group(0);
        command
            .stdout(output.try_clone()?)
            .stderr(output.try_clone()?);
        for variable in SECRET_VARIABLES {
            command.env_remove(variable);
        }
        zk_startup::remove_hidden_arguments(command.as_std_mut());

        let child = command.spawn().context("cannot start sh")?;
        let mut running = RunningCommand(child);
        let end = match timeout(self.args.run_timeout, running.0.wait()).await {
            Ok(Ok(status)) if status.success() => return Ok(()),
            Ok(status) => format!("has failed ({})", status?),
            Err(_) => "has exceeded --run-timeout".to_owned(),
        };
        drop(running);
        match read_end(&mut output)?.trim() {
            "" => Err(anyhow!("{flag} {end}")),
            text => Err(anyhow!("{flag} {end}: {text}")),
        }
    }
}

/// Dropping this value kills the process group of a command that has not exited.
struct RunningCommand(tokio::process::Child);

impl Drop for RunningCommand {
    fn drop(&mut self) {
        // A child has an id until it is reaped, so no other process can have this one.
        let id = self.0.id().and_then(|id| id.try_into().ok());
        if let Some(group) = id.and_then(Pid::from_raw) {
            // The group may have ended, or belong to another user.
            let _killed = kill_process_group(group, Signal::KILL);
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the user names the file")]
fn read_if_present(path: &Path) -> anyhow::Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => {
            Ok(Some(read.with_context(|| {
                format!("cannot read {}", path.display())
            })?))
        }
    }
}

fn read_end(output: &mut (impl Read + Seek)) -> io::Result<String> {
    let length = output.seek(SeekFrom::End(0))?;
    output.seek(SeekFrom::Start(length.saturating_sub(OUTPUT_BYTES_MAX)))?;
    let mut end = Vec::new();
    output.take(OUTPUT_BYTES_MAX).read_to_end(&mut end)?;
    Ok(String::from_utf8_lossy(&end).into_owned())
}
