//! The processes for which zk starts its own binary again. Their names select their roles.

use std::env;
use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Pid, setsid};

use super::{launcher, monitor, supervisor};
use crate::credentials::SECRET_VARIABLES;
use crate::error::Result;
use crate::runtime::block_on;

pub(super) const SUPERVISOR_NAME: &str = "zk-supervisor";
/// Without "zk" in its name, this process survives `pkill -f zk`.
pub(super) const MONITOR_NAME: &str = "command-monitor";
pub(super) const LAUNCHER_NAME: &str = "zk-launcher";

/// Runs a helper, if this process has the name of one.
pub(crate) fn run_if_helper(words: &[OsString]) -> Option<Result<u8>> {
    match words {
        [name, foreground] if name == SUPERVISOR_NAME => {
            Some(block_on(supervisor::supervise(foreground == "true")))
        }
        [name, foreground] if name == MONITOR_NAME => Some(monitor::run(foreground == "true")),
        [name, json, program, arguments @ ..] if name == LAUNCHER_NAME => {
            Some(launcher::launch(json == "true", program, arguments))
        }
        _ => None,
    }
}

/// A command that runs the binary of this process, without its passwords.
///
/// Each helper has a process group of its own, so that no signal to a group reaches two of them.
/// But a command in the foreground must inherit the group of zk. Its helpers therefore stay in that
/// group until they have started their child, and then [leave](leave_group_of_zk) it.
pub(super) fn helper_command(name: &str, foreground: bool) -> io::Result<Command> {
    // Linux's link still works after an upgrade has replaced the file.
    let link = Path::new("/proc/self/exe");
    let binary = if link.exists() {
        link.to_owned()
    } else {
        env::current_exe().or_else(|error| env::args_os().next().map(PathBuf::from).ok_or(error))?
    };
    let mut command = Command::new(binary);
    command.arg0(name);
    if !foreground {
        command.process_group(0);
    }
    for variable in SECRET_VARIABLES {
        command.env_remove(variable);
    }
    zk_startup::remove_hidden_arguments(&mut command);
    Ok(command)
}

/// A new group in the same session would not do. The end of the command could then orphan the group
/// of a stopped zk, and the system would send SIGHUP to the caller of zk.
pub(super) fn leave_group_of_zk() -> io::Result<()> {
    setsid()?;
    Ok(())
}

/// Starts a process. The caller waits for it by its id, as for the orphans that it adopts.
pub(super) fn spawn_process(command: &mut Command) -> io::Result<Pid> {
    Ok(Pid::from_child(&command.spawn()?))
}
