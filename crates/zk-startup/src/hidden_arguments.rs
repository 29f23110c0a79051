//! Removes passwords from the list of processes, for both binaries.
//!
//! Every user of a machine can read the arguments of a process, but only its own user can read its
//! environment. So the process replaces itself by the same command, with a placeholder for each
//! secret argument, and with that argument in a variable. It keeps its id and its open files.

use std::env;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

const PLACEHOLDER: &str = "(hidden)";
/// The position of the argument follows.
const VARIABLE_PREFIX: &str = "ZK_HIDDEN_ARGUMENT_";

/// The arguments of this process, as they were before [`hide_arguments`].
#[must_use]
pub fn original_arguments() -> Vec<OsString> {
    let restore = |(position, argument): (usize, OsString)| {
        let hidden = (argument == PLACEHOLDER).then(|| env::var_os(variable_name(position)));
        hidden.flatten().unwrap_or(argument)
    };
    env::args_os().enumerate().map(restore).collect()
}

/// Starts this process again if an argument is one of `secrets`, also as in `--option=SECRET`. Call
/// it before the process has any effect.
///
/// # Errors
/// If the system cannot run the binary again. The arguments then stay visible.
pub fn hide_arguments(secrets: &[String]) -> io::Result<()> {
    let is_secret = |argument: &OsStr| secrets.iter().any(|secret| shows(argument, secret));
    let mut arguments = env::args_os().enumerate();
    let Some((_, name)) = arguments.next() else {
        return Ok(());
    };
    let arguments = Vec::from_iter(arguments);
    if !arguments.iter().any(|(_, argument)| is_secret(argument)) {
        return Ok(());
    }
    // Without /proc, a process knows only the name under which it was started.
    let mut again = Command::new(env::current_exe().unwrap_or_else(|_| name.clone().into()));
    again.arg0(name);
    for (position, argument) in arguments {
        if is_secret(&argument) {
            again
                .arg(PLACEHOLDER)
                .env(variable_name(position), argument);
        } else {
            again.arg(argument);
        }
    }
    Err(again.exec())
}

/// Keeps the hidden arguments of this process from a child.
pub fn remove_hidden_arguments(child: &mut Command) {
    for (name, _) in env::vars_os() {
        if name
            .as_encoded_bytes()
            .starts_with(VARIABLE_PREFIX.as_bytes())
        {
            child.env_remove(name);
        }
    }
}

fn shows(argument: &OsStr, secret: &str) -> bool {
    let start = argument.as_encoded_bytes().strip_suffix(secret.as_bytes());
    argument != PLACEHOLDER && start.is_some_and(|start| start.is_empty() || start.ends_with(b"="))
}

fn variable_name(position: usize) -> String {
    format!("{VARIABLE_PREFIX}{position}")
}
