//! Error messages: what failed, for which path, and what the user can do about it.

use std::fmt;
use std::io;

use clap::error::ContextKind;
use serde_json::{Value, json};
use zk_client::{ErrorCode, ErrorKind, OpCode, Outcome};
use zk_proto::path::parent_of;

use crate::output::{escape_json, escape_lines, stderr};
use crate::session::CONFIG_PATH;
use crate::shell::words::as_argument;
use crate::verbs::dump::SYSTEM_PATH;
use crate::zkcli::{self, ZkCliError};

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CliError {
    /// The command line is wrong.
    #[error("{0}")]
    Usage(String),
    /// An operation failed.
    #[error("{}", describe_error(.0))]
    Client(#[from] zk_client::Error),
    /// A file is corrupt, or the input is invalid. The text names it.
    #[error("{0}")]
    InvalidData(String),
    /// The znode does not exist.
    #[error("Node does not exist: {0}")]
    NodeMissing(String),
    /// The path in `--server` does not exist.
    #[error("Node does not exist: {0}, the path of --server")]
    ChrootMissing(String),
    /// No child of the znode is a holder or a waiter.
    #[error("{0} is not a lock, a semaphore or an election: no child of it is a holder or waiter")]
    NotALock(String),
    /// No server has a role.
    #[error("none of the servers serves clients")]
    NoServingServer,
    /// No server accepts connections. The text contains the result of each attempt.
    #[error("no server reached: {0}")]
    Unreachable(String),
    /// No server accepts connections, and TLS is a cause. The text is as for `Unreachable`.
    #[error("no server reached: {0}")]
    TlsFailed(String),
    /// A watch ended.
    #[error(transparent)]
    WatchEnd(#[from] zk_client::WatchEnd),
    /// An error that only `zkCli.sh` has.
    #[error(transparent)]
    ZkCli(#[from] ZkCliError),
    /// ^C was pressed.
    #[error("interrupted")]
    Interrupted,
    /// An error of the terminal, a pipe or a file.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Any other error.
    #[error("{0:#}")]
    Other(#[from] anyhow::Error),
}

/// The result of a command.
pub(crate) type Result<T = ()> = std::result::Result<T, CliError>;

impl From<zk_recipes::Error> for CliError {
    fn from(error: zk_recipes::Error) -> Self {
        match error {
            zk_recipes::Error::Client(error) => error.into(),
            error => Self::Other(error.into()),
        }
    }
}

/// Keeps the message of the command line parser, without its prefix `error:`.
impl From<clap::Error> for CliError {
    fn from(error: clap::Error) -> Self {
        if let Some(word) = error.get(ContextKind::InvalidSubcommand)
            && zkcli::is_active()
        {
            return ZkCliError::UnknownCommand(word.to_string()).into();
        }
        let text = error.to_string();
        let text = text.strip_prefix("error: ").unwrap_or(&text).trim_end();
        Self::Usage(text.to_owned())
    }
}

/// Returns an error about the command line.
pub(crate) fn usage_error<T>(message: impl Into<String>) -> Result<T> {
    Err(CliError::Usage(message.into()))
}

impl CliError {
    /// The exit code, as listed in `zk --help`.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            _ if zkcli::is_active() => zkcli::exit_code(self),
            Self::Usage(_) => 2,
            Self::Client(error) if is_usage_error(error.kind()) => 2,
            Self::Client(error) if is_connection_error(error.kind()) => 3,
            Self::WatchEnd(_)
            | Self::NoServingServer
            | Self::Unreachable(_)
            | Self::TlsFailed(_) => 3,
            Self::Other(error) if is_socket_error(error) => 3,
            Self::Interrupted => 130,
            Self::Client(_)
            | Self::InvalidData(_)
            | Self::NodeMissing(_)
            | Self::ChrootMissing(_)
            | Self::NotALock(_)
            | Self::ZkCli(_)
            | Self::Io(_)
            | Self::Other(_) => 1,
        }
    }

    /// Whether a client has found no server that opens a session.
    pub(crate) fn is_unreachable(&self) -> bool {
        match self {
            Self::Client(error) => is_connection_error(error.kind()),
            other => matches!(other, Self::Unreachable(_) | Self::TlsFailed(_)),
        }
    }

    /// Adds what a command of several writes has done before this error, so that the message does
    /// not claim that nothing has changed. An error that has no outcome gets a notice instead.
    pub(crate) fn after_applied_part(self, json: bool, sentence: &str) -> Self {
        if let Self::Client(error) = self {
            return error.with_applied_part(sentence).into();
        }
        print_notice(json, format_args!("{sentence}"));
        self
    }

    /// The missing znode, if it is the reason for the failure.
    pub(crate) fn missing_path(&self) -> Option<&str> {
        match self {
            Self::NodeMissing(path) => Some(path),
            Self::Client(error) if error.kind() == ErrorKind::NoNode => match error.path() {
                Some(path) if is_create(error.op()) => Some(parent_of(path)),
                path => path,
            },
            _ => None,
        }
    }

    /// Advice that helps the user to solve the problem.
    fn hint(&self) -> Option<String> {
        match self {
            Self::Client(error) => client_error_hint(error),
            Self::NodeMissing(path) => Some(format!(
                "list the znodes that exist: zk ls {}",
                as_argument(parent_of(path))
            )),
            Self::ChrootMissing(path) => Some(format!(
                "correct the path, or create it: run zk create {} with a --server that has no path",
                as_argument(path)
            )),
            Self::NotALock(path) => Some(format!(
                "name the parent of the clients' znodes; to find it: zk recipes {}",
                as_argument(path)
            )),
            Self::Unreachable(_) => Some(
                "start a server, name another one with --server, or wait for one with \
                 --waitforconnection"
                    .to_owned(),
            ),
            Self::TlsFailed(_) => Some(
                "check the port in --server, and the files in --tls-ca and --tls-cert".to_owned(),
            ),
            Self::WatchEnd(_) => {
                Some("run the command again, and read the znodes again".to_owned())
            }
            Self::Other(error) if is_socket_error(error) => {
                Some("check that a server runs at the address in --server".to_owned())
            }
            Self::Usage(_)
            | Self::InvalidData(_)
            | Self::NoServingServer
            | Self::ZkCli(_)
            | Self::Interrupted
            | Self::Io(_)
            | Self::Other(_) => None,
        }
    }

    /// The error as JSON.
    pub(crate) fn to_json(&self) -> Value {
        let mut error = json!({ "message": self.to_string(), "exit_code": self.exit_code() });
        if let Some(fields) = error.as_object_mut() {
            if let Self::Client(error) = self {
                fields.insert("op".into(), error.op().name().into());
                fields.insert("path".into(), error.path().into());
                fields.insert("code".into(), error.kind().code().name().into());
                let applied = match error.outcome() {
                    _ if error.applied_part().is_some() => "partly applied",
                    Outcome::NotApplied => "not applied",
                    Outcome::Unknown => "unknown",
                };
                fields.insert("outcome".into(), applied.into());
            }
            if let Some(hint) = self.hint() {
                fields.insert("hint".into(), hint.into());
            }
        }
        json!({ "error": error })
    }

    /// Prints the error and its hint to standard error.
    pub(crate) fn report(&self, json: bool) {
        if json {
            return print_json_to_stderr(&self.to_json());
        }
        if zkcli::is_active() {
            return zkcli::report(self);
        }
        print_to_stderr(format_args!("zk: {self}"));
        if let Some(hint) = self.hint() {
            print_to_stderr(format_args!("    {hint}"));
        }
    }
}

/// Prints a message that is not an error to standard error.
pub(crate) fn print_notice(json: bool, what: fmt::Arguments<'_>) {
    if json {
        print_json_to_stderr(&json!({ "message": what.to_string() }));
    } else {
        print_to_stderr(format_args!("zk: {what}"));
    }
}

fn print_json_to_stderr(json: &Value) {
    print_to_stderr(format_args!("{}", escape_json(&json.to_string())));
}

/// Prints a line to standard error. Unlike `eprintln`, it does not panic if nobody reads it.
pub(crate) fn print_to_stderr(line: fmt::Arguments<'_>) {
    let line = escape_lines(line.to_string().as_bytes());
    stderr::print(format!("{line}\n").into_bytes());
}

fn is_usage_error(kind: &ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::InvalidPath(_)
            | ErrorKind::InvalidConnectString(_)
            | ErrorKind::InvalidCredentials(_)
            | ErrorKind::BadArguments(_)
    )
}

/// Whether no server could be reached, or the connection or the session was lost.
fn is_connection_error(kind: &ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::ConnectionLoss
            | ErrorKind::Unreachable(_)
            | ErrorKind::Timeout
            | ErrorKind::SessionEnded(_)
            | ErrorKind::Closed
    )
}

/// Whether a connection failed, for commands that do not use the client.
fn is_socket_error(error: &anyhow::Error) -> bool {
    use io::ErrorKind::{
        BrokenPipe, ConnectionAborted, ConnectionRefused, ConnectionReset, HostUnreachable,
        NetworkUnreachable, TimedOut, UnexpectedEof,
    };
    let cause = error.root_cause().downcast_ref::<io::Error>();
    cause.is_some_and(|cause| {
        matches!(
            cause.kind(),
            BrokenPipe
                | ConnectionAborted
                | ConnectionRefused
                | ConnectionReset
                | HostUnreachable
                | NetworkUnreachable
                | TimedOut
                | UnexpectedEof
        )
    })
}

/// The message for an error. If zkCli has a message for the error, the text is the same.
fn describe_error(error: &zk_client::Error) -> String {
    let path = error.path().unwrap_or("");
    let parent = parent_of(path);
    let message = match error.kind() {
        ErrorKind::NoNode if is_create(error.op()) => {
            format!("Node does not exist: {parent}, the parent of {path}")
        }
        ErrorKind::NoNode => format!("Node does not exist: {path}"),
        ErrorKind::NodeExists => format!("Node already exists: {path}"),
        ErrorKind::NotEmpty => format!("Node not empty: {path}"),
        ErrorKind::BadVersion => format!("version No is not valid : {path}"),
        ErrorKind::NoChildrenForEphemerals => {
            format!("Ephemerals cannot have children: {path} ({parent} is ephemeral)")
        }
        ErrorKind::NoAuth if error.op() == OpCode::RECONFIG => {
            format!("Insufficient permission : {CONFIG_PATH} (reconfig)")
        }
        ErrorKind::NoAuth => format!("Insufficient permission : {path} ({})", error.op().name()),
        ErrorKind::InvalidAcl => format!("Acl is not valid : {path}"),
        ErrorKind::NotReadOnly => format!("Not a read-only call: {path}"),
        ErrorKind::QuotaExceeded => format!("Quota has exceeded : {path}"),
        ErrorKind::Unimplemented => format!("The server has no {}: {path}", error.op().name()),
        _ => return error.to_string(),
    };
    match (error.applied_part(), error.outcome()) {
        (Some(part), _) => format!("{message}; {part}"),
        (None, Outcome::Unknown) => format!("{message} (outcome unknown)"),
        (None, Outcome::NotApplied) => message,
    }
}

fn client_error_hint(error: &zk_client::Error) -> Option<String> {
    let path = error.path().unwrap_or("");
    let (path, parent) = (as_argument(path), as_argument(parent_of(path)));
    let is_not_applied = error.outcome() == Outcome::NotApplied;
    Some(match error.kind() {
        ErrorKind::NoNode if is_create(error.op()) => format!("create {parent} first"),
        ErrorKind::NoNode => format!("list the znodes that exist: zk ls {parent}"),
        ErrorKind::NodeExists => {
            format!("read it: zk get -s {path}, or replace its data: zk set {path}")
        }
        ErrorKind::NotEmpty => format!("delete it and everything below it: zk deleteall {path}"),
        ErrorKind::BadVersion if error.op() == OpCode::RECONFIG => {
            "it has changed; read /zookeeper/config again, and use the new version".to_owned()
        }
        ErrorKind::BadVersion => {
            format!("it has changed; read it again with zk stat {path}, and use the new version")
        }
        ErrorKind::NoAuth if error.op() == OpCode::RECONFIG => format!(
            "authenticate as the super user, with --auth-file, --sasl-user or --tls-cert; other \
             users need the permission w in zk getAcl {CONFIG_PATH}"
        ),
        ErrorKind::NoAuth if error.op() == OpCode::REMOVE_RECURSIVE && is_not_applied => format!(
            "nothing was deleted, because an ACL in this subtree or of its parent forbids it; list \
             them: zk dump {path} and zk getAcl {parent}; log in with --auth-file or addauth"
        ),
        ErrorKind::NoAuth if error.op() == OpCode::GET_ACL && error.hint().is_none() => {
            "only a user with the permission r or a, or the super user, can read this ACL; log in \
             with --auth-file or addauth; DigestAuthenticationProvider.superDigest in zoo.cfg \
             names the super user"
                .to_owned()
        }
        ErrorKind::NoAuth if is_system_change(error) => format!(
            "a change in {SYSTEM_PATH} needs the permission a on /; if everybody has that, a quota \
             needs it on the path that it limits; an ACL that is set there decides instead: zk \
             getAcl {parent}; log in with --auth-file or addauth"
        ),
        ErrorKind::NoAuth => {
            let advice =
                format!("list who may do it: zk getAcl {path}; log in with --auth-file or addauth");
            match error.hint() {
                Some(remedy) => format!("{advice}; {remedy}"),
                None => advice,
            }
        }
        ErrorKind::InvalidAcl => {
            "write scheme:id:perms, such as digest:user:hash:cdrwa; the scheme auth needs --auth"
                .to_owned()
        }
        ErrorKind::AuthFailed if error.op() == OpCode::AUTH => {
            "the server refuses an unknown scheme: write a login as digest:user:password".to_owned()
        }
        ErrorKind::AuthFailed => {
            "check the SASL login (ZK_SASL_PASSWORD, the JAAS file or kinit), or the other logins: \
             the server refuses an unknown scheme, so write one as digest:user:password"
                .to_owned()
        }
        ErrorKind::NotReadOnly => {
            "this server has lost its quorum and is read-only; connect to another server to write"
                .to_owned()
        }
        ErrorKind::QuotaExceeded => {
            format!(
                "print the quota: zk listquota {path}, or the same for a znode above it; zk doctor \
                 shows whether the tree has reached limits.treeBytes"
            )
        }
        ErrorKind::Unimplemented => {
            "the server is too old for this, or its configuration disables it \
             (a TTL needs extendedTypesEnabled=true)"
                .to_owned()
        }
        ErrorKind::Server(ErrorCode::RECONFIG_DISABLED) => {
            "set reconfigEnabled=true on the servers".to_owned()
        }
        ErrorKind::Server(ErrorCode::NEW_CONFIG_NO_QUORUM) => {
            "a quorum of the new voters must follow the leader and keep its hosts; the leader's \
             log names the others"
                .to_owned()
        }
        ErrorKind::RequestTooLong { .. } => {
            "if the servers accept longer requests, set jute.maxbuffer=BYTES in the file of \
             --client-configuration"
                .to_owned()
        }
        ErrorKind::Unreachable(_) => {
            "check that a server runs at the address in --server, or wait longer with --timeout"
                .to_owned()
        }
        _ if error.applied_part().is_some() => "check what remains before you repeat it".to_owned(),
        _ if error.outcome() == Outcome::Unknown => {
            "the server may have applied it; check before you repeat it".to_owned()
        }
        ErrorKind::ConnectionLoss | ErrorKind::Timeout => {
            "nothing was changed; you can repeat it".to_owned()
        }
        _ => return None,
    })
}

fn is_system_change(error: &zk_client::Error) -> bool {
    let op = error.op();
    let rest = error.path().and_then(|path| path.strip_prefix(SYSTEM_PATH));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        && (is_create(op) || matches!(op, OpCode::DELETE | OpCode::SET_DATA | OpCode::SET_ACL))
}

pub(crate) fn is_create(op: OpCode) -> bool {
    matches!(
        op,
        OpCode::CREATE | OpCode::CREATE2 | OpCode::CREATE_CONTAINER | OpCode::CREATE_TTL
    )
}
