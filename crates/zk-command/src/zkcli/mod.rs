//! The mode in which `zk` is the `zkCli.sh` of the image.
//!
//! Scripts read the lines of Apache's `zkCli.sh` with `grep`, `sed` and `tail`. So in this mode,
//! `zk` prints the same lines on the same streams, and has the same exit codes. The source is
//! `ZooKeeperMain` and the package `cli` of ZooKeeper 3.9.5, without JLine and without a log.
//! `zk` still refuses a line of which Apache's would drop a part, such as `set /a two words`.

mod errors;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use zk_proto::WatcherType;

use crate::error::Result;
use crate::output::{MessageOutput, Printer};
pub(crate) use errors::{ZkCliError, exit_code, report};

/// The version of the release that this mode follows, and then that of `zk`.
pub(crate) const VERSION: &str = concat!("3.9.5-zk.", env!("CARGO_PKG_VERSION"));

static IS_ACTIVE: AtomicBool = AtomicBool::new(false);

/// Enters the mode if the first argument requests it. Returns the other words.
pub(crate) fn activate_if_requested(mut words: Vec<OsString>) -> Vec<OsString> {
    if words.get(1).is_some_and(|word| word == "--as-zkcli") {
        IS_ACTIVE.store(true, Ordering::Relaxed);
        words.remove(1);
    }
    words
}

pub(crate) fn is_active() -> bool {
    IS_ACTIVE.load(Ordering::Relaxed)
}

/// Prints the lines before the first connection.
pub(crate) fn print_greeting(out: Printer, servers: &str, has_command: bool) -> io::Result<()> {
    let mut message = format!("Connecting to {servers}");
    if !has_command {
        message.push_str("\nWelcome to ZooKeeper!\nJLine support is disabled");
    }
    out.print(&MessageOutput { message })
}

/// The lines for an event that Java's client makes itself, and so has no zxid.
pub(crate) fn local_event(state: &str, kind: &str, path: &str) -> MessageOutput {
    MessageOutput {
        message: format!(
            "\nWATCHER::\n\nWatchedEvent state:{state} type:{kind} path:{path} zxid: -1"
        ),
    }
}

/// Prints one event for each kind of watch that `removewatches` has removed.
pub(crate) fn report_removed_watches(out: Printer, path: &str, kinds: &[WatcherType]) -> Result {
    if kinds.is_empty() {
        return Err(ZkCliError::NoWatcher(path.to_owned()).into());
    }
    let event_name = |kind: &WatcherType| match kind {
        WatcherType::Children => "ChildWatchRemoved",
        WatcherType::Data => "DataWatchRemoved",
        _ => "PersistentWatchRemoved",
    };
    for name in BTreeSet::from_iter(kinds.iter().map(event_name)) {
        out.print(&local_event("SyncConnected", name, path))?;
    }
    Ok(())
}

/// The warning about a word after the path, which requests a watch.
pub(crate) fn describe_deprecated_watch(verb: &str) -> String {
    let flags = if verb == "get" { "[-s] [-w]" } else { "[-w]" };
    format!("'{verb} path [watch]' has been deprecated. Please use '{verb} {flags} path' instead.")
}
