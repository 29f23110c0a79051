//! The supervisor is the parent of the [monitor](super::monitor). If the monitor dies, the
//! supervisor inherits the processes of the command, and kills them.
//!
//! zk cannot do this itself. It can have other descendants, such as those that an earlier run of
//! `zk cron` has left behind, and nothing would show to which command an orphan belongs.

use std::io;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::io::{Errno, retry_on_intr};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, wait, waitpid};
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::signal::unix::{SignalKind, signal};
use zk_client::__private::time_since_boot;

use super::alarm::Alarm;
use super::descendants::Descendants;
use super::helpers::{
    MONITOR_NAME, SUPERVISOR_NAME, helper_command, leave_group_of_zk, spawn_process,
};
use super::processes::PROCESS_POLL_INTERVAL;
use super::protocol::{Report, encode_line, send_stdin};
use crate::error::Result;
use crate::signals::TerminationSignals;

/// The supervisor as zk sees it, with the connection to the monitor. If this value is dropped while
/// the command runs, it kills the command and waits for its end.
pub(super) struct Supervisor {
    /// `None` after the process has ended, because the system can then reuse the id.
    pid: Option<Pid>,
    socket: UnixStream,
    reports: Lines<BufReader<OwnedReadHalf>>,
    orders: OwnedWriteHalf,
}

impl Supervisor {
    /// Starts the helpers. The command inherits `variables`, and waits for its plan.
    pub(super) fn start(foreground: bool, variables: &[(&str, String)]) -> io::Result<Self> {
        let (socket, monitor_socket) = UnixStream::pair()?;
        send_stdin(&socket, io::stdin())?;
        socket.set_nonblocking(true)?;
        let (reports, orders) = tokio::net::UnixStream::from_std(socket.try_clone()?)?.into_split();

        let mut command = helper_command(SUPERVISOR_NAME, foreground)?;
        command.arg(foreground.to_string());
        command.envs(variables.iter().cloned());
        command.stdin(OwnedFd::from(monitor_socket));
        Ok(Self {
            pid: Some(spawn_process(&mut command)?),
            socket,
            reports: BufReader::new(reports).lines(),
            orders,
        })
    }

    pub(super) async fn send(&mut self, message: &impl Serialize) {
        // If the helpers have ended, `next_report` shows that.
        let _closed = self.orders.write_all(&encode_line(message)).await;
    }

    /// Returns `None` when all helpers have ended. Each of them keeps the socket open until it has
    /// done its part. Cancel-safe.
    pub(super) async fn next_report(&mut self) -> Option<Report> {
        loop {
            // The read fails with a reset if the helpers have left an order unread.
            let line = self.reports.next_line().await.ok()??;
            // A monitor that is killed can leave half a line.
            if let Ok(report) = serde_json::from_str(&line) {
                return Some(report);
            }
        }
    }

    /// Continues the supervisor if it is stopped. Returns whether it is still alive.
    pub(super) fn keep_running(&mut self) -> bool {
        let Some(pid) = self.pid else {
            return false;
        };
        match waitpid(Some(pid), WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            Ok(None) => {}
            Ok(Some((_, status))) if status.stopped() => _ = kill_process(pid, Signal::CONT),
            // As the first process of a container, zk may have reaped it already.
            Ok(Some(_)) | Err(_) => self.pid = None,
        }
        self.pid.is_some()
    }
}

impl Drop for Supervisor {
    /// The caller may release the lock as soon as this returns. Each step fails only if the helpers
    /// have ended.
    fn drop(&mut self) {
        self.keep_running();
        let _closed = self.socket.shutdown(Shutdown::Write);
        let _closed = self.socket.set_nonblocking(false);
        let _closed = io::copy(&mut self.socket, &mut io::sink());
        if let Some(pid) = self.pid {
            let _reaped = retry_on_intr(|| waitpid(Some(pid), WaitOptions::empty()));
        }
    }
}

/// The supervisor's process. The monitor inherits its standard input, which is the socket to zk.
pub(super) async fn supervise(foreground: bool) -> Result<u8> {
    // A SIGTERM to all processes of a service must not end a helper.
    let _handlers = TerminationSignals::listen()?;
    let mut sigchld = signal(SignalKind::child())?;
    let mut alarm = Alarm::new()?;
    alarm.set(time_since_boot() + STOPPED_TIME_MAX)?;
    let descendants = Descendants::adopt();

    let mut command = helper_command(MONITOR_NAME, foreground)?;
    let mut monitor = Some(spawn_process(command.arg(foreground.to_string()))?);
    if foreground {
        leave_group_of_zk()?;
    }
    loop {
        match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            Ok(Some((pid, status))) if Some(pid) == monitor => match status.exit_status() {
                Some(0) => return Ok(0),
                _ if status.stopped() => _ = kill_process(pid, Signal::CONT),
                _ => monitor = None,
            },
            Ok(Some(_)) => {}
            Err(Errno::CHILD) => return Ok(0),
            Err(error) => return Err(io::Error::from(error).into()),
            Ok(None) => {
                if let (None, Some(descendants)) = (monitor, &descendants) {
                    // A process of another user must end by itself.
                    let _refused = descendants.send_signal(Signal::KILL, None);
                }
                // The alarm rings only if this process is stopped, and so cannot postpone it.
                alarm.set(time_since_boot() + STOPPED_TIME_MAX)?;
                let pause = match monitor {
                    Some(_) => STOPPED_TIME_MAX / 2,
                    None => PROCESS_POLL_INTERVAL,
                };
                let _elapsed = tokio::time::timeout(pause, sigchld.recv()).await;
            }
        }
    }
}

const STOPPED_TIME_MAX: Duration = Duration::from_millis(500);
