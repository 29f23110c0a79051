//! The duties of a container's first process.
//!
//! That process inherits all orphans, which stay zombies until it reaps them. And the system drops
//! each signal for which it has no handler. A thread takes care of both, so that they do not depend
//! on the verb, or on a reader of its output.
#![expect(clippy::disallowed_methods, reason = "ends the process")]

use std::{process, thread};

use rustix::process::{Signal, WaitOptions, getpid, wait};
use tokio::signal::unix::{SignalKind, signal};

use crate::error::Result;
use crate::recipes::child_command::exit_code_for_signal;
use crate::signals::{SignalListener, is_handled};

/// Starts the thread, if zk is the first process of its namespace.
pub(crate) fn start_if_first() -> Result {
    if !getpid().is_init() {
        return Ok(());
    }
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_io().build()?;
    let context = runtime.enter();
    for kind in [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM] {
        runtime.spawn(exit_on_signal(kind, SignalListener::observe(kind)?));
    }
    let sigchld = signal(SignalKind::child())?;
    drop(context);
    let thread = thread::Builder::new().name("zk-init".to_owned());
    thread.spawn(move || runtime.block_on(reap_children(sigchld)))?;
    Ok(())
}

/// Does what the system does for any other process.
async fn exit_on_signal(kind: Signal, mut listener: SignalListener) {
    listener.recv().await;
    if !is_handled(kind) {
        process::exit(exit_code_for_signal(kind.as_raw()).into());
    }
}

/// This also reaps the children of zk itself, so no verb can rely on their exit status.
async fn reap_children(mut sigchld: tokio::signal::unix::Signal) {
    loop {
        while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
        sigchld.recv().await;
    }
}
