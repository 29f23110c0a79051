//! The processes of a command, as its [monitor](super::monitor) sees them.
//!
//! These are all [descendants](super::descendants) of the monitor. On a system that cannot show
//! them, they are the command's process group, or in the foreground only the command itself.

use std::io::{self, ErrorKind, PipeWriter};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::io::{Errno, retry_on_intr};
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, kill_process, kill_process_group,
    test_kill_process_group, wait, waitpid,
};

use super::descendants::Descendants;
use super::exit_code_for_signal;
use super::helpers::spawn_process;

/// The time between two checks of processes that should end. The system reports only the end of
/// child processes.
pub(super) const PROCESS_POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct CommandProcesses {
    command: Pid,
    foreground: bool,
    descendants: Option<Descendants>,
    watchdog: Option<Watchdog>,
    /// `Some` after the command itself has ended.
    status: Option<WaitStatus>,
    is_blocked_on_terminal: bool,
}

impl CommandProcesses {
    /// `socket` stays open as long as the watchdog runs, so that zk waits for it.
    pub(super) fn new(
        command: Pid,
        foreground: bool,
        descendants: Option<Descendants>,
        socket: OwnedFd,
    ) -> io::Result<Self> {
        let watchdog = match foreground {
            true => None,
            false => Watchdog::start(command, socket)?,
        };
        Ok(Self {
            command,
            foreground,
            descendants,
            watchdog,
            status: None,
            is_blocked_on_terminal: false,
        })
    }

    pub(super) fn exit_code(&self) -> Option<u8> {
        self.status.map(exit_code_for_status)
    }

    /// Whether a signal has ended the command itself.
    pub(super) fn is_killed(&self) -> bool {
        self.status.is_some_and(WaitStatus::signaled)
    }

    /// Whether the system has stopped the command because it tried to use the terminal without
    /// `--foreground`.
    pub(super) const fn is_blocked_on_terminal(&self) -> bool {
        self.is_blocked_on_terminal
    }

    /// Collects the children that have ended. Returns whether any child is left.
    pub(super) fn reap_children(&mut self) -> io::Result<bool> {
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
                Ok(Some((pid, status))) => self.on_child_status(pid, status),
                Ok(None) => return Ok(true),
                Err(Errno::CHILD) => return Ok(false),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn on_child_status(&mut self, pid: Pid, status: WaitStatus) {
        let is_command = pid == self.command && self.status.is_none();
        if let Some(signal) = status.stopping_signal() {
            let terminal_signals = [Signal::TTIN, Signal::TTOU].map(Signal::as_raw);
            self.is_blocked_on_terminal |=
                is_command && !self.foreground && terminal_signals.contains(&signal);
        } else if is_command {
            self.status = Some(status);
        } else {
            self.watchdog.take_if(|watchdog| watchdog.pid == pid);
        }
    }

    /// Checks whether the other processes have ended too. Call this after the command has ended.
    pub(super) fn confirm_end(&mut self, has_sent_sigkill: bool) -> io::Result<bool> {
        let Some(descendants) = &self.descendants else {
            self.dismiss_watchdog()?;
            // Zombies count as members of the group, and their new parent may never reap them.
            return Ok(self.foreground
                || has_sent_sigkill
                || test_kill_process_group(self.command) == Err(Errno::SRCH));
        };
        let watchdog = self.watchdog.as_ref().map(|watchdog| watchdog.pid);
        if descendants.list_pids().any(|pid| Some(pid) != watchdog) {
            return Ok(false);
        }
        // A list can miss a process, but `wait` cannot.
        self.dismiss_watchdog()?;
        Ok(!self.reap_children()?)
    }

    /// Lets the processes that the command has left behind outlive the monitor.
    pub(super) fn dismiss_watchdog(&mut self) -> io::Result<()> {
        if let Some(watchdog) = self.watchdog.take() {
            kill_process(watchdog.pid, Signal::KILL)?;
            retry_on_intr(|| waitpid(Some(watchdog.pid), WaitOptions::empty()))?;
        }
        Ok(())
    }

    /// Sends a signal to each process once. If they have already ended, this is not an error.
    pub(super) fn send_signal(&self, signal: Signal) -> Result<(), Errno> {
        let group = self.process_group();
        let is_running = self.status.is_none();
        // The terminal has sent its ^C to the whole foreground group already.
        let is_for_all = !(self.foreground && signal == Signal::INT);
        let descendants = self.descendants.as_ref().filter(|_| is_for_all);
        let sent = match (group, descendants) {
            (Some(group), _) => kill_process_group(group, signal),
            (None, None) if is_running => kill_process(self.command, signal),
            (None, _) => Ok(()),
        };
        if let Some(descendants) = descendants {
            descendants.send_signal(signal, group)?;
        }
        match sent {
            Err(Errno::SRCH) => Ok(()),
            sent => sent,
        }
    }

    /// The command's own group. Its id is certain only while a child of the monitor keeps it in
    /// use. Without a list of descendants, the monitor must rely on polling the group instead.
    fn process_group(&self) -> Option<Pid> {
        let has_member = self.status.is_none() || self.watchdog.is_some();
        let is_usable = !self.foreground && (has_member || self.descendants.is_none());
        is_usable.then_some(self.command)
    }
}

/// A shell in the command's group, which kills this group when the monitor dies. It survives a tool
/// that kills all processes of zk's binary at once.
struct Watchdog {
    pid: Pid,
    /// The system closes this pipe when the monitor dies.
    _pipe: PipeWriter,
}

impl Watchdog {
    const SCRIPT: &str =
        "trap '' HUP INT QUIT TERM USR1 USR2 ALRM TSTP TTIN TTOU; read line; kill -s KILL 0";

    /// Returns `None` in an image that has no shell, or does not allow one.
    fn start(group: Pid, socket: OwnedFd) -> io::Result<Option<Self>> {
        let (reader, writer) = io::pipe()?;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", Self::SCRIPT]).env_clear();
        shell.process_group(group.as_raw_nonzero().get());
        shell.stdin(reader).stdout(socket).stderr(Stdio::null());
        match spawn_process(&mut shell) {
            Ok(pid) => Ok(Some(Self { pid, _pipe: writer })),
            Err(error) => match error.kind() {
                ErrorKind::NotFound | ErrorKind::PermissionDenied => Ok(None),
                _ => Err(error),
            },
        }
    }
}

fn exit_code_for_status(status: WaitStatus) -> u8 {
    match (status.exit_status(), status.terminating_signal()) {
        (Some(code), _) => u8::try_from(code).unwrap_or(u8::MAX),
        (None, Some(signal)) => exit_code_for_signal(signal),
        (None, None) => u8::MAX,
    }
}
