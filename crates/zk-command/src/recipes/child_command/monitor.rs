//! The monitor is the parent of the command. It sends all signals and keeps all deadlines, and it
//! never waits for zk or for a reader of the output.
//!
//! ```text
//! runs ─┬─ the command exits ────────────────────────────────────────────────────► report
//!       ├─ a signal or the timeout ─► the signal ─► the command ends ─► grace ─┐      ▲
//!       ├─ a loss, or the end of the lease ─► SIGTERM ─► grace ────────────────┤      │
//!       └─ zk dies ────────────────────────────────────────────────────────────┴► SIGKILL, until
//!                                                                               no process is left
//! ```
//!
//! The death of zk gives no grace period, because zk may have closed its session in a panic.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::process::Signal;
use tokio::io::Interest;
use tokio::signal::unix::{SignalKind, signal};
use zk_client::__private::time_since_boot;

use super::alarm::Alarm;
use super::descendants::Descendants;
use super::helpers::leave_group_of_zk;
use super::launcher::Launcher;
use super::processes::{CommandProcesses, PROCESS_POLL_INTERVAL};
use super::protocol::{CommandPlan, Order, Report, encode_line, receive_stdin};
use super::{EXIT_ZK_FAILED, Interruption};
use crate::error::Result;
use crate::runtime::block_on;
use crate::signals::TerminationSignals;

/// The monitor's process. After any exit code but 0, the supervisor kills the command.
pub(super) fn run(foreground: bool) -> Result<u8> {
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let (report, code) = match block_on(monitor_command(&socket, foreground)) {
        Ok(code) => (Report::Ended(code), 0),
        Err(error) => {
            let problem = format!("cannot supervise the command: {error}");
            (Report::Problem(problem), EXIT_ZK_FAILED)
        }
    };
    send_report(&socket, &report);
    Ok(code)
}

/// Returns the exit code of the command.
async fn monitor_command(socket: &UnixStream, foreground: bool) -> Result<u8> {
    // A SIGTERM to all processes of a service must not end a helper.
    let _handlers = TerminationSignals::listen()?;
    let mut sigchld = signal(SignalKind::child())?;
    let mut alarm = Alarm::new()?;
    let descendants = Descendants::adopt();

    let stdin = receive_stdin()?.ok_or(io::Error::from(ErrorKind::UnexpectedEof))?;
    let mut orders = OrderReader::new(socket);
    let plan = orders.read_plan()?;
    let readiness = tokio::net::UnixStream::from_std(socket.try_clone()?)?;
    alarm.set(plan.lease_end)?;

    let launcher = Launcher::start(&plan, foreground, stdin)?;
    if foreground {
        leave_group_of_zk()?;
    }
    let own_socket = socket.try_clone()?.into();
    let processes = CommandProcesses::new(launcher.pid, foreground, descendants, own_socket)?;
    let mut monitor = Monitor::new(socket, plan, processes);
    let mut launcher = Some(launcher);
    loop {
        // Each renewal that zk has sent before this time counts, however late the monitor is.
        let now = time_since_boot();
        while let Some(order) = orders.read_order() {
            monitor.on_order(order, now);
        }
        if orders.is_closed {
            monitor.on_zk_gone(now);
        }
        if let Some(code) = monitor.on_time(now)? {
            return Ok(code);
        }
        let deadline = monitor.next_deadline(now);
        alarm.set(deadline)?;
        if let Some(launcher) = launcher.take()
            && monitor.interruption.is_none()
        {
            launcher.run_command()?;
        }
        tokio::select! {
            ready = wait_for_input(&readiness), if !orders.is_closed => ready?,
            _ = sigchld.recv() => {}
            () = alarm.wait(deadline) => {}
        }
    }
}

/// The caller must then read all input, because the next call waits for more. Cancel-safe.
async fn wait_for_input(socket: &tokio::net::UnixStream) -> io::Result<()> {
    socket.readable().await?;
    let clear_readiness = || Err::<(), _>(ErrorKind::WouldBlock.into());
    let _would_block = socket.try_io(Interest::READABLE, clear_readiness);
    Ok(())
}

struct Monitor<'a> {
    socket: &'a UnixStream,
    plan: CommandPlan,
    processes: CommandProcesses,
    interruption: Option<Interruption>,
    is_terminating: bool,
    timeout_at: Option<Duration>,
    /// From this time on, all processes get SIGKILL. It only moves to earlier times.
    kill_at: Option<Duration>,
    has_reported_refusal: bool,
}

impl<'a> Monitor<'a> {
    fn new(socket: &'a UnixStream, plan: CommandPlan, processes: CommandProcesses) -> Self {
        let start = time_since_boot();
        Self {
            socket,
            processes,
            interruption: None,
            is_terminating: false,
            timeout_at: plan.timeout.map(|timeout| start.saturating_add(timeout)),
            kill_at: None,
            has_reported_refusal: false,
            plan,
        }
    }

    fn on_order(&mut self, order: Order, now: Duration) {
        match order {
            Order::SetLeaseEnd(lease_end) => self.plan.lease_end = lease_end,
            Order::Terminate(reason) => self.terminate(reason, now),
            Order::Signal(number) => {
                let signal = Signal::from_named_raw(number).unwrap_or(Signal::TERM);
                self.interrupt(signal, Interruption::Signal, now);
            }
            Order::HandOver => {
                self.interrupt(Signal::TERM, Interruption::Handover, now);
                self.kill_after(now, self.plan.signal_grace);
            }
            Order::Stop => self.send_signal(Signal::STOP),
            Order::Continue if now < self.plan.lease_end => self.send_signal(Signal::CONT),
            // The end of the lease decides whether the command may still run.
            Order::Continue => {}
        }
    }

    fn on_zk_gone(&mut self, now: Duration) {
        self.set_interruption(Interruption::HelperDied);
        self.kill_after(now, Duration::ZERO);
    }

    /// Does everything that is due. Returns the command's exit code when nothing is left to do.
    fn on_time(&mut self, now: Duration) -> io::Result<Option<u8>> {
        self.processes.reap_children()?;
        let is_running = self.processes.exit_code().is_none();
        if self.plan.lease_end <= now {
            self.terminate(Interruption::Loss, now);
        }
        if self.processes.is_blocked_on_terminal() && !self.is_terminating {
            self.terminate(Interruption::Terminal, now);
        }
        if self.interruption.is_none() {
            if self.processes.is_killed() {
                self.interrupt(Signal::TERM, Interruption::Killed, now);
            } else if is_running && self.timeout_at.is_some_and(|at| at <= now) {
                self.interrupt(Signal::TERM, Interruption::Timeout, now);
            }
        }
        if !is_running && self.interruption.is_some() {
            self.kill_after(now, self.plan.signal_grace);
        }
        if self.is_killing(now) {
            self.send_signal(Signal::KILL);
        }

        let Some(code) = self.processes.exit_code() else {
            return Ok(None);
        };
        if self.interruption.is_none() {
            self.processes.dismiss_watchdog()?;
            return Ok(Some(code));
        }
        let has_ended = self.processes.confirm_end(self.is_killing(now))?;
        Ok(has_ended.then_some(code))
    }

    fn next_deadline(&self, now: Duration) -> Duration {
        let is_polling = self.is_killing(now) || self.processes.exit_code().is_some();
        let deadlines = [
            (self.interruption != Some(Interruption::Loss)).then_some(self.plan.lease_end),
            self.timeout_at.filter(|_| self.interruption.is_none()),
            self.kill_at.filter(|&at| now < at),
            is_polling.then(|| now + PROCESS_POLL_INTERVAL),
        ];
        let deadlines = deadlines.into_iter().flatten();
        deadlines.fold(now + SLEEP_MAX, Ord::min)
    }

    /// Passes on a signal, and lets the command decide when it ends.
    fn interrupt(&mut self, signal: Signal, reason: Interruption, now: Duration) {
        self.set_interruption(reason);
        if let Some(delay) = self.plan.kill_delay {
            self.kill_after(now, delay);
        }
        self.send_signal_and_continue(signal, now);
    }

    /// Sends SIGTERM, and SIGKILL after the grace period. That period begins with the end of the
    /// lease at the latest, so a late monitor does not extend it.
    fn terminate(&mut self, reason: Interruption, now: Duration) {
        if self.interruption == Some(Interruption::Loss) {
            return;
        }
        self.is_terminating = true;
        self.set_interruption(reason);
        self.kill_after(now.min(self.plan.lease_end), self.plan.loss_grace);
        self.send_signal_and_continue(Signal::TERM, now);
    }

    fn set_interruption(&mut self, reason: Interruption) {
        // A loss counts also after a signal.
        if self.interruption.is_none() || reason == Interruption::Loss {
            self.interruption = Some(reason);
            send_report(self.socket, &Report::Interrupted(reason));
        }
    }

    fn kill_after(&mut self, start: Duration, delay: Duration) {
        let at = start.saturating_add(delay);
        self.kill_at = Some(self.kill_at.map_or(at, |earlier| earlier.min(at)));
    }

    fn is_killing(&self, now: Duration) -> bool {
        self.kill_at.is_some_and(|at| at <= now)
    }

    /// A stopped process receives a signal only when it continues. After the grace period, no
    /// process may continue.
    fn send_signal_and_continue(&mut self, signal: Signal, now: Duration) {
        if !self.is_killing(now) {
            self.send_signal(signal);
            self.send_signal(Signal::CONT);
        }
    }

    fn send_signal(&mut self, signal: Signal) {
        let sent = self.processes.send_signal(signal);
        if let Err(error) = sent
            && !self.has_reported_refusal
        {
            self.has_reported_refusal = true;
            let what = "cannot send a signal to a process of the command";
            let problem = format!("{what}: {error}; waiting until it ends");
            send_report(self.socket, &Report::Problem(problem));
        }
    }
}

/// The few reports of a command fit into the socket's buffer.
fn send_report(mut socket: &UnixStream, report: &Report) {
    // If zk has died, the next read shows that.
    let _closed = socket.write_all(&encode_line(report));
}

/// Reads the socket directly, because tokio's view of it is stale after the process was stopped.
struct OrderReader<'a> {
    socket: BufReader<&'a UnixStream>,
    /// The part of the next line that has arrived.
    line: Vec<u8>,
    is_closed: bool,
}

impl<'a> OrderReader<'a> {
    fn new(socket: &'a UnixStream) -> Self {
        Self {
            socket: BufReader::new(socket),
            line: Vec::new(),
            is_closed: false,
        }
    }

    /// Waits for the plan. Later reads do not wait.
    fn read_plan(&mut self) -> io::Result<CommandPlan> {
        let mut line = Vec::new();
        self.socket.read_until(b'\n', &mut line)?;
        self.socket.get_ref().set_nonblocking(true)?;
        Ok(serde_json::from_slice(&line)?)
    }

    /// Returns the next order that has arrived.
    fn read_order(&mut self) -> Option<Order> {
        let order = match self.socket.read_until(b'\n', &mut self.line) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return None,
            Err(_) => None,
            Ok(_) => serde_json::from_slice(&self.line).ok(),
        };
        self.line.clear();
        self.is_closed |= order.is_none();
        order
    }
}

/// Keeps a huge `--grace` within the range of the timers.
const SLEEP_MAX: Duration = Duration::from_hours(1);
