//! The errors of Apache's `zkCli.sh`. Each one ends with a line that scripts look for.

use zk_client::{ErrorKind, Outcome};
use zk_proto::PathError;

use crate::error::{CliError, print_notice, print_to_stderr};

/// Failures that only this mode reports in these words.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ZkCliError {
    #[error("{USAGE}\nCommand not found: Command not found {0}")]
    UnknownCommand(String),
    /// No session was opened. The text is the path of the command.
    #[error("KeeperErrorCode = ConnectionLoss for {0}")]
    NoConnection(String),
    #[error("KeeperErrorCode = No such watcher for {0}")]
    NoWatcher(String),
}

const USAGE: &str = "ZooKeeper -server host:port -client-configuration properties-file cmd args";

pub(crate) const fn exit_code(error: &CliError) -> u8 {
    match error {
        CliError::ZkCli(ZkCliError::UnknownCommand(_)) => 127,
        CliError::Interrupted => 130,
        _ => 1,
    }
}

/// Prints the error to standard error. If a part may have been applied, a line before it says so.
pub(crate) fn report(error: &CliError) {
    let text = match error {
        CliError::Client(cause) => {
            if cause.outcome() == Outcome::Unknown {
                print_notice(false, format_args!("{error}"));
            }
            describe_client_error(cause).unwrap_or_else(|| error.to_string())
        }
        _ => error.to_string(),
    };
    print_to_stderr(format_args!("{text}"));
}

/// Returns `None` if Java's client has no such error.
fn describe_client_error(error: &zk_client::Error) -> Option<String> {
    let path = error.path().unwrap_or("null");
    let with_code = |code: &str| format!("KeeperErrorCode = {code} for {path}");
    Some(match error.kind() {
        ErrorKind::NoNode => format!("Node does not exist: {path}"),
        ErrorKind::NodeExists => format!("Node already exists: {path}"),
        ErrorKind::NotEmpty => format!("Node not empty: {path}"),
        ErrorKind::BadVersion => format!("version No is not valid : {path}"),
        ErrorKind::NoChildrenForEphemerals => format!("Ephemerals cannot have children: {path}"),
        ErrorKind::NoAuth => format!("Insufficient permission : {path}"),
        ErrorKind::InvalidAcl if crate::error::is_create(error.op()) => {
            format!("{}\nAcl is not valid : {path}", with_code("InvalidACL"))
        }
        ErrorKind::InvalidAcl => format!("Acl is not valid : {path}"),
        ErrorKind::NotReadOnly => format!("Not a read-only call: {path}"),
        ErrorKind::QuotaExceeded => format!("Quota has exceeded : {path}"),
        ErrorKind::BadArguments(_) => format!("Arguments are not valid : {path}"),
        ErrorKind::Unimplemented => with_code("Unimplemented"),
        ErrorKind::ConnectionLoss | ErrorKind::Timeout => with_code("ConnectionLoss"),
        ErrorKind::SessionEnded(_) => with_code("Session expired"),
        ErrorKind::InvalidPath(cause) => describe_path_error(cause)?,
        _ => return None,
    })
}

fn describe_path_error(error: &PathError) -> Option<String> {
    Some(match error {
        PathError::Empty => "Path length must be > 0".to_owned(),
        PathError::Relative(_) => "Path must start with / character".to_owned(),
        PathError::TrailingSlash(_) => "Path must not end with / character".to_owned(),
        PathError::EmptyPart(path) => {
            let (before, _) = path.split_once("//")?;
            let index = before.encode_utf16().count() + 1;
            format!("Invalid path string \"{path}\" caused by empty node name specified @{index}")
        }
        _ => return None,
    })
}
