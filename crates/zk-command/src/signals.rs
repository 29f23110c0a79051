//! The signals that end zk.

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::Result;

/// Signals that end zk. After `listen`, the caller decides when zk ends.
pub(crate) struct TerminationSignals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
    hang_up: tokio::signal::unix::Signal,
    /// The signal that `next` has returned last.
    pub(crate) received: Option<Signal>,
}

impl TerminationSignals {
    pub(crate) fn listen() -> Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hang_up: signal(SignalKind::hangup())?,
            received: None,
        })
    }

    /// The next signal. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Signal {
        let signal = tokio::select! {
            _ = self.interrupt.recv() => Signal::INT,
            _ = self.terminate.recv() => Signal::TERM,
            _ = self.hang_up.recv() => Signal::HUP,
        };
        self.received = Some(signal);
        signal
    }
}
