//! The signals that end zk.

use std::future::pending;

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::Result;

/// Signals that end zk. After `listen`, the caller decides when zk ends.
pub(crate) struct TerminationSignals {
    interrupt: SignalListener,
    terminate: SignalListener,
    hang_up: SignalListener,
    pub(crate) ignored: IgnoredSignals,
    /// The signal that `next` has returned last.
    pub(crate) received: Option<Signal>,
}

impl TerminationSignals {
    pub(crate) fn listen() -> Result<Self> {
        Self::listen_except(IgnoredSignals::default())
    }

    pub(crate) fn listen_except(ignored: IgnoredSignals) -> Result<Self> {
        Ok(Self {
            interrupt: SignalListener::new(Signal::INT, ignored)?,
            terminate: SignalListener::new(Signal::TERM, ignored)?,
            hang_up: SignalListener::new(Signal::HUP, ignored)?,
            ignored,
            received: None,
        })
    }

    /// The next signal. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Signal {
        let signal = tokio::select! {
            () = self.interrupt.recv() => Signal::INT,
            () = self.terminate.recv() => Signal::TERM,
            () = self.hang_up.recv() => Signal::HUP,
        };
        self.received = Some(signal);
        signal
    }
}

/// Signals for which zk installs no handler. Bit 0 stands for signal 1.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct IgnoredSignals(u128);

impl IgnoredSignals {
    /// The signals that this process ignores, such as SIGHUP under `nohup`. Without Linux's `/proc`
    /// the set is empty, because `sigaction` needs unsafe code.
    pub(crate) fn of_this_process() -> Self {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
        Self(mask.unwrap_or(0))
    }

    const fn contains(self, signal: Signal) -> bool {
        self.0 & (1 << (signal.as_raw() - 1)) != 0
    }
}

/// Receives one kind of signal, unless it is ignored.
pub(crate) struct SignalListener(Option<tokio::signal::unix::Signal>);

impl SignalListener {
    pub(crate) fn new(kind: Signal, ignored: IgnoredSignals) -> Result<Self> {
        if ignored.contains(kind) {
            return Ok(Self(None));
        }
        Ok(Self(Some(signal(SignalKind::from_raw(kind.as_raw()))?)))
    }

    /// Waits for the signal. Cancel-safe.
    pub(crate) async fn recv(&mut self) {
        match &mut self.0 {
            Some(signals) => _ = signals.recv().await,
            None => pending().await,
        }
    }
}
