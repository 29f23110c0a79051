//! Kills the command if zk dies, because nothing else renews the lock or notices its loss.
//!
//! zk starts its own binary twice. The *launcher* waits, and then becomes the command. The
//! *supervisor* waits for the end of a pipe, which the system closes when zk dies.
//!
//! ```text
//! zk ─┬─ 1. starts ──► launcher ─ waits ──────────── 4. exec ──► command
//!     ├─ 2. starts ──► supervisor ─ reads the pipe ─│─ at its end: SIGKILL ─┘
//!     └─ 3. sends the standard input ───────────────┘
//! ```
//!
//! So the command never runs without a supervisor, and it is still a child of zk. A launcher whose
//! zk has died exits. The supervisor gives no grace period: zk may have used up a part of it
//! already, or may have closed its session in a panic.

use std::env;
use std::ffi::OsString;
use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::cmsg_space;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::{EXIT_CANNOT_RUN, EXIT_NOT_FOUND};
use crate::credentials::SECRET_VARIABLES;
use crate::error::{Result, print_notice, usage_error};
use crate::runtime::block_on;
use crate::signals::TerminationSignals;

/// The names under which zk starts its own binary.
const LAUNCHER_NAME: &str = "zk-launcher";
const SUPERVISOR_NAME: &str = "zk-supervisor";

/// Runs the launcher or the supervisor, if this process has one of their names.
pub(crate) fn run_own_process(words: &[OsString]) -> Option<Result<u8>> {
    match words {
        [name, json, program, arguments @ ..] if name == LAUNCHER_NAME => {
            Some(launch(json == "true", program, arguments))
        }
        [name, foreground, pid] if name == SUPERVISOR_NAME => {
            Some(supervise(foreground == "true", pid))
        }
        _ => None,
    }
}

/// Returns the command line of the launcher, and the socket at which it waits.
pub(super) fn launcher_command(json: bool, command: &[OsString]) -> Result<(Command, UnixStream)> {
    let (socket, launcher_socket) = UnixStream::pair()?;
    let mut launcher = own_command(LAUNCHER_NAME)?;
    launcher.arg(json.to_string()).args(command);
    launcher.stdin(OwnedFd::from(launcher_socket));
    Ok((launcher, socket))
}

/// The running supervisor. If it is dropped, it kills the command first.
pub(super) struct Supervisor {
    process: Child,
    launcher_socket: UnixStream,
}

impl Supervisor {
    /// Starts the supervisor of a launcher, and then lets the launcher run the command.
    pub(super) fn start(pid: Pid, foreground: bool, launcher_socket: UnixStream) -> Result<Self> {
        let mut command = own_command(SUPERVISOR_NAME)?;
        command.args([foreground.to_string(), pid.as_raw_nonzero().to_string()]);
        // A signal to the group of zk, or to that of the command, must not end the supervisor.
        command.process_group(0).stdin(Stdio::piped());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let supervisor = Self {
            process: command.spawn()?,
            launcher_socket,
        };
        match send_stdin(&supervisor.launcher_socket) {
            // A signal has ended the launcher, and its exit status shows that.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => {}
            sent => sent?,
        }
        Ok(supervisor)
    }

    /// Ends the supervisor. The processes that the command has left behind continue.
    pub(super) fn dismiss(mut self) -> Result {
        self.process.kill()?;
        // `wait` closes the pipe, but a killed process does nothing any more.
        Ok(self.process.wait().map(drop)?)
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        // This closes the pipe. The caller may release the lock as soon as this returns.
        let _status = self.process.wait();
    }
}

/// A command that runs the binary of this process, without its passwords.
fn own_command(name: &str) -> io::Result<Command> {
    // Linux's link still works after an upgrade has replaced the file.
    let link = Path::new("/proc/self/exe");
    let binary = if link.exists() {
        link.to_owned()
    } else {
        env::current_exe().or_else(|error| env::args_os().next().map(PathBuf::from).ok_or(error))?
    };
    let mut command = Command::new(binary);
    command.arg0(name);
    for variable in SECRET_VARIABLES {
        command.env_remove(variable);
    }
    Ok(command)
}

/// The launcher. It returns only if the command cannot run.
fn launch(json: bool, program: &OsString, arguments: &[OsString]) -> Result<u8> {
    let Some(stdin) = receive_stdin()? else {
        return Ok(EXIT_CANNOT_RUN);
    };
    let error = Command::new(program).args(arguments).stdin(stdin).exec();
    print_notice(json, format_args!("{}: {error}", program.display()));
    Ok(match error.kind() {
        ErrorKind::NotFound => EXIT_NOT_FOUND,
        _ => EXIT_CANNOT_RUN,
    })
}

/// The supervisor.
fn supervise(foreground: bool, pid: &OsString) -> Result<u8> {
    let pid = pid.to_str().and_then(|pid| pid.parse::<u32>().ok());
    let Some(pid) = pid.and_then(|pid| Pid::from_raw(pid.try_into().ok()?)) else {
        return usage_error("expected the id of a process");
    };
    // A SIGTERM to all processes of a service must not end the supervisor. The handlers stay
    // installed. If they cannot be installed, the supervisor works without them.
    let _handlers = block_on(async { TerminationSignals::listen() });
    // zk writes nothing. After an error too, nothing shows any more that zk is alive.
    let _end = io::copy(&mut io::stdin(), &mut io::sink());
    let killed = if foreground {
        kill_process(pid, Signal::KILL)
    } else {
        kill_process_group(pid, Signal::KILL)
    };
    Ok(killed.map(|()| 0).map_err(io::Error::from)?)
}

/// The socket takes the place of the launcher's standard input, so the real one arrives through it.
fn send_stdin(socket: &UnixStream) -> io::Result<()> {
    let stdin = io::stdin();
    let descriptors = [stdin.as_fd()];
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let fits = control.push(SendAncillaryMessage::ScmRights(&descriptors));
    assert!(fits, "the buffer has room for one descriptor");
    let data = [IoSlice::new(&[0])];
    sendmsg(socket, &data, &mut control, SendFlags::empty())?;
    Ok(())
}

/// Returns `None` if zk has died or has given up.
fn receive_stdin() -> io::Result<Option<OwnedFd>> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    let mut data = [IoSliceMut::new(&mut byte)];
    recvmsg(io::stdin(), &mut data, &mut control, RecvFlags::empty())?;
    let received = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    // Unlike the received descriptor, its copy does not stay open in the command.
    received.map(|stdin| stdin.try_clone()).transpose()
}
