//! Runs a command only while zk holds a lock or something similar.
//!
//! ```text
//! zk ◄───────────────────────┐            holds the session, receives signals, prints
//! └─ supervisor              │ socket     takes over if the monitor dies
//!    └─ monitor ◄────────────┘            sends all signals, keeps all deadlines
//!       ├─ command (first the launcher)   in a process group of its own, unless --foreground
//!       └─ watchdog                       a shell in that group
//! ```
//!
//! The command runs only while zk keeps sending later ends of its lease to the [`monitor`]. So the
//! command's end needs no help from zk.
//!
//! | Fault | Who ends the command |
//! |---|---|
//! | The lock is lost, or zk is stopped or hangs | the monitor, at the latest when the lease ends |
//! | zk or the supervisor dies, or both | the monitor |
//! | The monitor dies, alone or with zk | the [`supervisor`] |
//! | A helper is stopped | the same; the helper's parent or its [`alarm`] continues it |
//! | Both helpers die | the watchdog kills the group, and Linux the command itself |
//!
//! After a signal or a loss, zk releases the lock only when all [`processes`] of the command have
//! ended. A shell may end at once while the program that it started still works. If the command
//! exits by itself, zk releases the lock at once, even if processes remain in the background.

mod alarm;
mod descendants;
mod helpers;
mod launcher;
mod monitor;
mod processes;
mod protocol;
mod supervisor;

use std::ffi::OsString;
use std::future::pending;
use std::io;
use std::time::Duration;

use clap::Args;
use rustix::process::{Signal, getpid, kill_process};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use zk_client::__private::time_since_boot;
use zk_client::SessionRef;
use zk_recipes::{LossReason, Term};

use crate::error::{CliError, Result, print_notice};
use crate::options::GlobalOptions;
use crate::parse::parse_duration;
use crate::session::CliSession;
use crate::signals::{SignalListener, TerminationSignals};
pub(crate) use helpers::run_if_helper;
use protocol::{CommandPlan, Order, Report};
use supervisor::Supervisor;

pub(crate) const COMMAND_HELP: &str = "\
The command runs with two environment variables. ZK_TOKEN is a number that grows with every
holder: a system that the command writes to can refuse writes with an older number. ZK_NODE is
the znode that represents the lock. The command does not inherit the passwords in ZK_AUTH,
ZK_SASL_PASSWORD and ZK_TLS_PASSWORD.

If zk loses the lock, it sends SIGTERM to the command and all processes that the command
started, and SIGKILL after --grace. zk sends SIGTERM one sixth of the session timeout, or of
--disconnect-timeout, before another client could get the lock. The default of --grace ends the
command within that time. zk prints a warning if --grace is longer.

That also happens if zk is stopped or hangs. If zk is killed, the same processes get SIGKILL at
once. Another client gets the lock after --disconnect-timeout, or after the session timeout.

zk passes signals on to the same processes. If some of them are still running when the command has
ended, they get SIGKILL after --grace, and then zk releases the lock. If another signal ends the
command, they get SIGTERM first. If the command exits by itself, the processes that it leaves
behind continue. A signal that is ignored at the start stays ignored, as with nohup.

On macOS, and on Linux without /proc, zk reaches only the command's process group, and with
--foreground only the command itself.";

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
    /// Let the command read from the terminal. It then stays in the process group of zk
    #[arg(long)]
    pub(crate) foreground: bool,
    /// The command and its arguments
    #[arg(last = true, required = true)]
    pub(crate) command: Vec<OsString>,
}

impl ChildArgs {
    /// The time that the command gets to end, while zk still holds the lock.
    pub(crate) fn signal_grace(&self) -> Duration {
        self.grace.unwrap_or(DEFAULT_GRACE_MAX)
    }

    /// A scheduled job must also run if the servers are just restarting.
    pub(crate) fn connect_options(&self, options: &GlobalOptions) -> GlobalOptions {
        GlobalOptions {
            waitforconnection: true,
            disconnect_timeout: self.disconnect_timeout,
            ..options.clone()
        }
    }
}

/// The environment variable with the znode of the lock.
pub(crate) const NODE_VARIABLE: &str = "ZK_NODE";

/// The exit codes are the same as those of `timeout(1)`.
pub(crate) const EXIT_ZK_FAILED: u8 = 125;
pub(crate) const EXIT_CANNOT_RUN: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;
const EXIT_SIGNAL_BASE: u8 = 128;

/// zk ends the command when less than this fraction of the session timeout, or of the disconnect
/// timeout, remains in which no other client can get the lock. The client renews the session when
/// twice as much remains.
const SAFETY_MARGIN_DIVISOR: u32 = 6;

/// The grace period without `--grace`, unless the lock may be lost earlier.
const DEFAULT_GRACE_MAX: Duration = Duration::from_secs(5);

/// How a command has ended.
pub(crate) struct CommandEnd {
    pub(crate) code: u8,
    /// Why zk has interrupted the command, if it has. The code then does not show whether the work
    /// is complete.
    pub(crate) interruption: Option<Interruption>,
}

/// Why the work of a command may be incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Interruption {
    #[error("zk has passed a signal on to the command")]
    Signal,
    /// The processes that it has started may still be doing its work.
    #[error("a signal has ended the command")]
    Killed,
    #[error("the command has exceeded --run-timeout")]
    Timeout,
    #[error("the lock may have been lost while the command ran")]
    Loss,
    #[error("an operator has handed the leadership over")]
    Handover,
    #[error("the command has tried to read from the terminal")]
    Terminal,
    #[error("a process that supervises the command has died")]
    HelperDied,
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
    /// Whether the command ends when the term should stop.
    accepts_handovers: bool,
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
            accepts_handovers: false,
        }
    }

    /// Ends the command when an operator hands the leadership over.
    pub(crate) const fn with_handovers(mut self) -> Self {
        self.accepts_handovers = true;
        self
    }

    /// Ends each command after `timeout`, and kills one that outlasts its grace after a signal.
    pub(crate) fn with_time_limits(self, timeout: Option<Duration>) -> Self {
        Self {
            timeout,
            kill_delay: Some(self.args.signal_grace()),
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
        let mut variables = variables.to_vec();
        variables.push(("ZK_TOKEN", term.token().to_string()));
        variables.push((NODE_VARIABLE, term.path().to_owned()));
        let jobs = JobControlSignals::listen()?;
        let mut supervisor = Supervisor::start(self.args.foreground, &variables)?;
        supervisor.send(&self.plan(term)).await;
        let mut end = self.wait(&mut supervisor, term, signals, jobs).await?;
        // zk can see the end of the command first, for example if zk was stopped meanwhile.
        if end.interruption != Some(Interruption::Loss) && !term.is_held() {
            self.report_loss(term, "the command may have run without the lock");
            end.interruption = Some(Interruption::Loss);
        }
        Ok(end)
    }

    fn plan(&self, term: &Term) -> CommandPlan {
        let grace = self.args.grace;
        CommandPlan {
            command: self.args.command.clone(),
            json: self.json,
            lease_end: self.lease_end(term),
            loss_grace: grace.unwrap_or(default_grace(self.safety_margin)),
            signal_grace: self.args.signal_grace(),
            timeout: self.timeout,
            kill_delay: self.kill_delay,
        }
    }

    /// Passes the lease and the signals on to the monitor, until all helpers have ended.
    async fn wait(
        &self,
        supervisor: &mut Supervisor,
        term: &Term,
        signals: &mut TerminationSignals,
        mut jobs: JobControlSignals,
    ) -> Result<CommandEnd> {
        let session = term.session();
        let (mut code, mut interruption) = (None, None);
        let mut awaits_handover = self.accepts_handovers;
        loop {
            let lease_changed = wait_for_validity_change(session.as_ref());
            let is_held = self.send_lease(supervisor, term).await;
            tokio::select! {
                biased;
                report = supervisor.next_report() => match report {
                    Some(Report::Interrupted(reason)) => {
                        self.report_interruption(term, reason);
                        interruption = Some(reason);
                    }
                    Some(Report::Problem(what)) => print_notice(self.json, format_args!("{what}")),
                    Some(Report::Ended(exit_code)) => code = Some(exit_code),
                    None => break,
                },
                signal = signals.next() => supervisor.send(&Order::Signal(signal.as_raw())).await,
                () = jobs.sigtstp.recv() => self.suspend(supervisor, term).await?,
                _ = jobs.sigchld.recv() => if !supervisor.keep_running() {
                    supervisor.send(&Order::Terminate(Interruption::HelperDied)).await;
                },
                _ = term.ended(), if is_held => {}
                () = term.stopping(), if is_held && awaits_handover => if term.is_held() {
                    awaits_handover = false;
                    supervisor.send(&Order::HandOver).await;
                },
                () = lease_changed, if is_held => {}
            }
        }
        if code.is_none() && interruption != Some(Interruption::Loss) {
            self.report_interruption(term, Interruption::HelperDied);
            interruption = Some(Interruption::HelperDied);
        }
        Ok(CommandEnd {
            code: code.unwrap_or(EXIT_ZK_FAILED),
            interruption,
        })
    }

    /// Returns whether the lock is still held.
    async fn send_lease(&self, supervisor: &mut Supervisor, term: &Term) -> bool {
        let lease_end = self.lease_end(term);
        let is_held = term.is_held();
        let order = match is_held {
            true => Order::SetLeaseEnd(lease_end),
            false => Order::Terminate(Interruption::Loss),
        };
        supervisor.send(&order).await;
        is_held
    }

    /// Stops the command and then zk, as ^Z does. Returns when zk continues. If the lease ends
    /// meanwhile, the monitor ends the command.
    async fn suspend(&self, supervisor: &mut Supervisor, term: &Term) -> Result {
        supervisor.send(&Order::Stop).await;
        kill_process(getpid(), Signal::STOP).map_err(io::Error::from)?;
        self.send_lease(supervisor, term).await;
        supervisor.send(&Order::Continue).await;
        Ok(())
    }

    fn report_interruption(&self, term: &Term, reason: Interruption) {
        let what = match reason {
            Interruption::Signal | Interruption::Killed | Interruption::Timeout => return,
            Interruption::Loss => return self.report_loss(term, "ending the command"),
            Interruption::Handover => "an operator hands the leadership over",
            Interruption::Terminal => {
                "the command tries to read from the terminal, which needs --foreground"
            }
            Interruption::HelperDied => "a process that supervises the command has died",
        };
        print_notice(self.json, format_args!("{what}; ending the command"));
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
        time_since_boot() < self.lease_end(term)
    }

    /// The time since the boot at which the safety margin begins. The clocks are read in this order
    /// so that a pause between them makes the result earlier.
    #[expect(clippy::disallowed_methods, reason = "a lease runs out by the clock")]
    fn lease_end(&self, term: &Term) -> Duration {
        let now = time_since_boot();
        let left = term.valid_until() - Instant::now();
        (now + left).saturating_sub(self.safety_margin)
    }
}

/// The grace period after which SIGKILL still arrives before another client can get the lock.
fn default_grace(safety_margin: Duration) -> Duration {
    (safety_margin * 3 / 4).min(DEFAULT_GRACE_MAX)
}

/// The wait begins with this call. A term without a session has ended, so nothing changes.
fn wait_for_validity_change(session: Option<&SessionRef>) -> impl Future<Output = ()> {
    let changed = session.map(SessionRef::validity_changed);
    async {
        match changed {
            Some(changed) => changed.await,
            None => pending().await,
        }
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
    /// The supervisor has ended, or was stopped.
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
