//! Runs a command only while zk holds a lock or something similar.
//!
//! The command runs in its own process group, so that zk can end all processes that it started.
//! With `--foreground` it stays in zk's group, which lets it use the terminal.
//!
//! When zk receives a signal, it sends the signal to the whole group and releases the lock when all
//! processes have ended, but after the grace period at the latest. A shell may end at once while
//! the program that it started still works. If the command ends without a signal, zk releases the
//! lock at once, even if processes remain in the background.
//!
//! ^Z stops both zk and the command. Afterwards the command continues only if the lock cannot have
//! been lost in the meantime. If zk itself dies, the [`supervisor`] kills the command.

pub(crate) mod supervisor;

use std::ffi::OsString;
use std::future::pending;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use clap::Args;
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpid, kill_process, kill_process_group,
    test_kill_process_group, waitid,
};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use zk_recipes::{LossReason, Term};

use crate::error::{CliError, Result, print_notice};
use crate::options::GlobalOptions;
use crate::parse::parse_duration;
use crate::session::CliSession;
use crate::signals::{SignalListener, TerminationSignals};
use supervisor::{Supervisor, launcher_command};

pub(crate) const COMMAND_HELP: &str = "\
The command runs with two environment variables. ZK_TOKEN is a number that grows with every
holder: a system that the command writes to can refuse writes with an older number. ZK_NODE is
the znode that represents the lock. The command does not inherit the passwords in ZK_AUTH,
ZK_SASL_PASSWORD and ZK_TLS_PASSWORD.

If zk loses the lock, it sends SIGTERM to the command and all processes that the command
started, and SIGKILL after --grace. zk sends SIGTERM one sixth of the session timeout, or of
--disconnect-timeout, before another client could get the lock. The default of --grace ends the
command within that time. zk prints a warning if --grace is longer.

If zk itself is killed, the same processes get SIGKILL at once. Another client gets the lock after
--disconnect-timeout, or after the session timeout.

zk passes signals on to the same processes. If some of them are still running when the command has
ended, zk waits up to --grace before it releases the lock. A signal that is ignored at the start
stays ignored, as with nohup.";

/// The command to run, and how zk treats it.
#[derive(Debug, Args)]
pub(crate) struct ChildArgs {
    /// How long the command may take to end after SIGTERM. Then zk sends SIGKILL. The default is
    /// 5s. If zk loses the lock, the default is at most one eighth of the session timeout or of
    /// --disconnect-timeout
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(crate) grace: Option<Duration>,
    /// How long the lock stays held if zk is killed, such as 2s. By default, this is the session
    /// timeout. zk must also reach another server in this time if its connection is lost. Apache's
    /// servers ignore this option
    #[arg(long, value_parser = parse_duration, value_name = "D")]
    pub(crate) disconnect_timeout: Option<Duration>,
    /// Let the command read from the terminal. zk then ends only the command itself, not the
    /// processes that it started
    #[arg(long)]
    pub(crate) foreground: bool,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

impl ChildArgs {
    /// A scheduled job must also run if the servers are just restarting.
    pub(crate) fn connect_options(&self, options: &GlobalOptions) -> GlobalOptions {
        GlobalOptions {
            waitforconnection: true,
            disconnect_timeout: self.disconnect_timeout,
            ..options.clone()
        }
    }
}

/// The exit codes are the same as those of `timeout(1)`.
pub(crate) const EXIT_CANNOT_RUN: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;
const EXIT_SIGNAL_BASE: u8 = 128;

/// zk ends the command when less than this fraction of the session timeout, or of the disconnect
/// timeout, remains in which no other client can get the lock. The client renews the session when
/// twice as much remains.
const SAFETY_MARGIN_DIVISOR: u32 = 6;

/// The grace period without `--grace`, unless the lock may be lost earlier.
const DEFAULT_GRACE_MAX: Duration = Duration::from_secs(5);

/// The time between two checks whether a process group has ended. The system reports only the end
/// of child processes.
const PROCESS_GROUP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How a command has ended.
pub(crate) struct CommandEnd {
    pub(crate) code: u8,
    /// Why zk has interrupted the command, if it has. The code then does not show whether the work
    /// is complete.
    pub(crate) interruption: Option<Interruption>,
}

/// Why the work of a command may be incomplete.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Interruption {
    #[error("zk has passed a signal on to the command")]
    Signal,
    #[error("the command has exceeded --run-timeout")]
    Timeout,
    #[error("the lock may have been lost while the command ran")]
    Loss,
    #[error("the command has tried to read from the terminal")]
    Terminal,
}

/// Starts the command, and ends it in time.
pub(crate) struct CommandRunner<'a> {
    args: &'a ChildArgs,
    /// The path that messages name.
    path: &'a str,
    json: bool,
    safety_margin: Duration,
    /// After this time, zk sends SIGTERM.
    timeout: Option<Duration>,
    /// After a signal or the timeout, the command itself gets SIGKILL after this time.
    kill_delay: Option<Duration>,
}

impl<'a> CommandRunner<'a> {
    pub(crate) fn new(
        options: &GlobalOptions,
        args: &'a ChildArgs,
        path: &'a str,
        session: &CliSession,
    ) -> Self {
        let timeout = session.chroot_handle().session().timeout();
        let timeout = args.disconnect_timeout.unwrap_or(timeout).min(timeout);
        let safety_margin = timeout / SAFETY_MARGIN_DIVISOR;
        if args.grace.is_some_and(|grace| grace > safety_margin) {
            let risk = "the command may still run when another client gets the lock";
            print_notice(
                options.json,
                format_args!("--grace is longer than {safety_margin:.1?}: {risk}"),
            );
        }
        Self {
            args,
            path,
            json: options.json,
            safety_margin,
            timeout: None,
            kill_delay: None,
        }
    }

    /// Ends each command after `timeout`, and kills one that outlasts its grace after a signal.
    pub(crate) fn with_time_limits(self, timeout: Option<Duration>) -> Self {
        Self {
            timeout,
            kill_delay: Some(self.args.grace.unwrap_or(DEFAULT_GRACE_MAX)),
            ..self
        }
    }

    /// Runs the command with further environment variables until it ends.
    pub(crate) async fn run(
        &self,
        term: &Term,
        variables: &[(&str, String)],
        signals: &mut TerminationSignals,
    ) -> Result<CommandEnd> {
        if self.args.command.is_empty() {
            return Err(CliError::Usage("the command to run is missing".to_owned()));
        }
        let (launcher, launcher_socket) = launcher_command(self.json, &self.args.command)?;
        let mut command = Command::from(launcher);
        command.envs(variables.iter().cloned());
        command.env("ZK_TOKEN", term.token().to_string());
        command.env("ZK_NODE", term.path());
        if !self.args.foreground {
            command.process_group(0);
        }
        let jobs = JobControlSignals::listen()?;
        let mut running = ChildCommand::new(command.spawn()?, self);
        let supervisor = Supervisor::start(running.pid, self.args.foreground, launcher_socket)?;
        let status = running.wait(term, signals, jobs).await?;
        supervisor.dismiss()?;
        // zk can see the end of the command first, for example if zk was stopped meanwhile.
        if !matches!(running.interruption, Some(Interruption::Loss)) && !term.is_held() {
            self.report_loss(term, "the command may have run without the lock");
            running.interruption = Some(Interruption::Loss);
        }
        Ok(CommandEnd {
            code: exit_code_for_status(status),
            interruption: running.interruption,
        })
    }

    fn report_loss(&self, term: &Term, consequence: &str) {
        let reason = term.loss().map(|lost| lost.reason);
        let path = self.path;
        let reason = reason.unwrap_or(LossReason::LeaseExpired);
        print_notice(
            self.json,
            format_args!("lost {path}: {reason}; {consequence}"),
        );
    }

    /// Whether the term certainly lasts for longer than the safety margin.
    pub(crate) fn has_lease(&self, term: &Term) -> bool {
        remaining_lease(term, self.safety_margin).is_some()
    }
}

/// The grace period after which SIGKILL still arrives before another client can get the lock.
fn default_grace(safety_margin: Duration) -> Duration {
    (safety_margin * 3 / 4).min(DEFAULT_GRACE_MAX)
}

/// How long this client certainly holds the lock, minus the safety margin.
#[expect(clippy::disallowed_methods, reason = "a lease runs out by the clock")]
fn remaining_lease(term: &Term, safety_margin: Duration) -> Option<Duration> {
    let left = term.valid_until() - Instant::now();
    left.checked_sub(safety_margin)
        .filter(|left| !left.is_zero())
}

/// Returns when the lock is lost, or when it might not be renewed in time.
async fn wait_for_lease_end(term: &Term, safety_margin: Duration) {
    while let Some(left) = remaining_lease(term, safety_margin) {
        // The loop condition decides in both cases.
        let _lost = tokio::time::timeout(left, term.lost()).await;
    }
}

/// Without a duration, this waits forever.
async fn sleep_if_some(duration: Option<Duration>) {
    match duration {
        Some(duration) => tokio::time::sleep(duration).await,
        None => pending().await,
    }
}

/// The running command.
struct ChildCommand<'a> {
    child: Child,
    pid: Pid,
    runner: &'a CommandRunner<'a>,
    interruption: Option<Interruption>,
}

impl<'a> ChildCommand<'a> {
    fn new(child: Child, runner: &'a CommandRunner<'a>) -> Self {
        let pid = child.id().and_then(|pid| i32::try_from(pid).ok());
        let pid = pid
            .and_then(Pid::from_raw)
            .expect("a new process has an id");
        Self {
            child,
            pid,
            runner,
            interruption: None,
        }
    }

    /// Waits until the command ends. If the lock is lost, zk ends the command.
    async fn wait(
        &mut self,
        term: &Term,
        signals: &mut TerminationSignals,
        mut jobs: JobControlSignals,
    ) -> Result<ExitStatus> {
        let safety_margin = self.runner.safety_margin;
        let mut timeout = pin!(sleep_if_some(self.runner.timeout));
        // This time begins with the first poll, which follows the first signal.
        let mut kill_delay = pin!(sleep_if_some(self.runner.kill_delay));
        loop {
            let is_signalled = self.interruption.is_some();
            if self.is_blocked_on_terminal() {
                let what = "the command tries to read from the terminal, which needs --foreground";
                print_notice(self.runner.json, format_args!("{what}; ending the command"));
                return self.terminate(Interruption::Terminal).await;
            }
            tokio::select! {
                biased;
                status = self.wait_for_exit(is_signalled) => return Ok(status?),
                () = wait_for_lease_end(term, safety_margin) => {
                    self.runner.report_loss(term, "ending the command");
                    return self.terminate(Interruption::Loss).await;
                }
                signal = signals.next() => self.interrupt(signal, Interruption::Signal),
                () = &mut timeout, if !is_signalled => {
                    self.interrupt(Signal::TERM, Interruption::Timeout);
                }
                () = &mut kill_delay, if is_signalled => {
                    self.send_signal(Signal::KILL);
                    return Ok(self.child.wait().await?);
                }
                () = jobs.sigtstp.recv() => {
                    self.suspend()?;
                    if !term.valid_until().elapsed().is_zero() {
                        let what = format_args!(
                            "{} may be lost, because zk was stopped for too long; ending the \
                             command",
                            self.runner.path
                        );
                        print_notice(self.runner.json, what);
                        return self.terminate(Interruption::Loss).await;
                    }
                    self.send_signal(Signal::CONT);
                }
                _ = jobs.sigchld.recv() => {}
            }
        }
    }

    /// Stops the command and then zk, as ^Z does. The command must not run while zk cannot renew
    /// the lock. Returns when zk continues.
    fn suspend(&self) -> Result {
        self.send_signal(Signal::STOP);
        Ok(kill_process(getpid(), Signal::STOP).map_err(io::Error::from)?)
    }

    /// Whether the system has stopped the command because it tried to use the terminal from the
    /// background.
    fn is_blocked_on_terminal(&self) -> bool {
        let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        // The call fails if the command has ended.
        let status = waitid(WaitId::Pid(self.pid), options).ok().flatten();
        let signal = status.and_then(|status| status.stopping_signal());
        signal.is_some_and(|signal| {
            [Signal::TTIN, Signal::TTOU]
                .map(Signal::as_raw)
                .contains(&signal)
        })
    }

    /// Waits until the command ends. After a signal, it also waits for the other processes in the
    /// command's group. Cancel-safe.
    async fn wait_for_exit(&mut self, is_signalled: bool) -> io::Result<ExitStatus> {
        let status = self.child.wait().await?;
        if is_signalled {
            let grace = self.runner.args.grace.unwrap_or(DEFAULT_GRACE_MAX);
            let gone = tokio::time::timeout(grace, self.wait_for_group_exit());
            if gone.await.is_err() {
                self.send_signal(Signal::KILL);
            }
        }
        Ok(status)
    }

    fn interrupt(&mut self, signal: Signal, reason: Interruption) {
        // A loss counts also after a signal.
        if self.interruption.is_none() || matches!(reason, Interruption::Loss) {
            self.interruption = Some(reason);
        }
        self.send_signal(signal);
        // A stopped process receives the signal only when it continues.
        self.send_signal(Signal::CONT);
    }

    /// Sends SIGTERM, and SIGKILL to the processes that remain after the grace period.
    async fn terminate(&mut self, reason: Interruption) -> Result<ExitStatus> {
        self.interrupt(Signal::TERM, reason);
        let grace = self.runner.args.grace;
        let grace = grace.unwrap_or(default_grace(self.runner.safety_margin));
        let all = async {
            self.child.wait().await?;
            self.wait_for_group_exit().await;
            io::Result::Ok(())
        };
        if tokio::time::timeout(grace, all).await.is_err() {
            self.send_signal(Signal::KILL);
        }
        Ok(self.child.wait().await?)
    }

    /// Waits until the command's group has ended. Returns at once if the command is in zk's own
    /// group.
    async fn wait_for_group_exit(&self) {
        if self.runner.args.foreground {
            return;
        }
        let group = self.pid;
        loop {
            // If zk is the first process of a container, it becomes the parent of orphaned
            // processes and must collect them.
            let ended = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
            while let Ok(Some(_)) = waitid(WaitId::Pgid(Some(group)), ended) {}
            if test_kill_process_group(group) == Err(rustix::io::Errno::SRCH) {
                return;
            }
            tokio::time::sleep(PROCESS_GROUP_POLL_INTERVAL).await;
        }
    }

    /// Sends a signal to the command's group, or only to the command if it is in zk's group. If the
    /// process has already ended, this is not an error.
    fn send_signal(&self, signal: Signal) {
        let sent = if !self.runner.args.foreground {
            kill_process_group(self.pid, signal)
        } else if self.child.id().is_some() {
            kill_process(self.pid, signal)
        } else {
            Ok(())
        };
        match sent {
            Ok(()) | Err(rustix::io::Errno::SRCH) => {}
            Err(error) => {
                print_notice(
                    self.runner.json,
                    format_args!("cannot send a signal to the command: {error}"),
                );
            }
        }
    }
}

fn exit_code_for_status(status: ExitStatus) -> u8 {
    match (status.code(), status.signal()) {
        (Some(code), _) => u8::try_from(code).unwrap_or(u8::MAX),
        (None, Some(signal)) => exit_code_for_signal(signal),
        (None, None) => u8::MAX,
    }
}

pub(crate) fn exit_code_for_signal(signal: i32) -> u8 {
    u8::try_from(signal).map_or(u8::MAX, |signal| EXIT_SIGNAL_BASE.saturating_add(signal))
}

/// The signals of the terminal's job control. zk handles them after it has started the command.
/// Before that, ^Z stops zk like any other program.
struct JobControlSignals {
    /// ^Z was pressed.
    sigtstp: SignalListener,
    /// The command has ended, or was stopped.
    sigchld: tokio::signal::unix::Signal,
}

impl JobControlSignals {
    fn listen() -> Result<Self> {
        Ok(Self {
            sigtstp: SignalListener::new(Signal::TSTP)?,
            sigchld: signal(SignalKind::child())?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_grace_period_ends_before_another_client_can_get_the_lock() {
        for (timeout_ms, grace_ms) in [(2_400, 300), (30_000, 3_750), (600_000, 5_000)] {
            let safety_margin = Duration::from_millis(timeout_ms) / SAFETY_MARGIN_DIVISOR;
            assert_eq!(default_grace(safety_margin).as_millis(), grace_ms);
        }
    }
}
