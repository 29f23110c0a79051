//! The launcher waits until its supervision is complete, and then becomes the command.

use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::Pid;

use super::helpers::{LAUNCHER_NAME, helper_command, spawn_process};
use super::protocol::{CommandPlan, receive_stdin, send_stdin};
use super::{EXIT_CANNOT_RUN, EXIT_NOT_FOUND};
use crate::error::{Result, print_notice};

/// A launcher that waits. If this value is dropped, the launcher exits.
pub(super) struct Launcher {
    pub(super) pid: Pid,
    socket: UnixStream,
    stdin: OwnedFd,
}

impl Launcher {
    pub(super) fn start(plan: &CommandPlan, foreground: bool, stdin: OwnedFd) -> io::Result<Self> {
        let (socket, launcher_socket) = UnixStream::pair()?;
        let mut command = helper_command(LAUNCHER_NAME, foreground)?;
        command.arg(plan.json.to_string()).args(&plan.command);
        command.stdin(OwnedFd::from(launcher_socket));
        let pid = spawn_process(&mut command)?;
        Ok(Self { pid, socket, stdin })
    }

    pub(super) fn run_command(self) -> io::Result<()> {
        send_stdin(self.socket, self.stdin)
    }
}

/// The launcher's process. This function returns only if the command cannot run.
pub(super) fn launch(json: bool, program: &OsString, arguments: &[OsString]) -> Result<u8> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
        .map_err(io::Error::from)?;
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
