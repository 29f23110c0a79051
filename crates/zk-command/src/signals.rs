//! The signals that end zk. A signal that is ignored at the start stays ignored, also for the
//! commands that zk runs.

use std::future::pending;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};

use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::error::Result;

/// Signals that end zk. After `listen`, the caller decides when zk ends.
pub(crate) struct TerminationSignals {
    interrupt: SignalListener,
    terminate: SignalListener,
    hang_up: SignalListener,
    quit: SignalListener,
    /// The signal that `next` has returned last.
    pub(crate) received: Option<Signal>,
}

impl TerminationSignals {
    pub(crate) fn listen() -> Result<Self> {
        Ok(Self {
            interrupt: SignalListener::new(Signal::INT)?,
            terminate: SignalListener::new(Signal::TERM)?,
            hang_up: SignalListener::new(Signal::HUP)?,
            quit: SignalListener::new(Signal::QUIT)?,
            received: None,
        })
    }

    /// The next signal. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Signal {
        let signal = tokio::select! {
            () = self.interrupt.recv() => Signal::INT,
            () = self.terminate.recv() => Signal::TERM,
            () = self.hang_up.recv() => Signal::HUP,
            () = self.quit.recv() => Signal::QUIT,
        };
        self.received = Some(signal);
        HAS_RECEIVED_TERMINATION.store(true, Ordering::Relaxed);
        signal
    }
}

/// Whether any [`TerminationSignals`] has returned a signal.
pub(crate) fn has_received_termination() -> bool {
    HAS_RECEIVED_TERMINATION.load(Ordering::Relaxed)
}

static HAS_RECEIVED_TERMINATION: AtomicBool = AtomicBool::new(false);

/// Waits for ^C.
pub(crate) async fn wait_for_ctrl_c() -> Result {
    SignalListener::new(Signal::INT)?.recv().await;
    Ok(())
}

/// Receives one kind of signal, unless it is ignored.
pub(crate) struct SignalListener(Option<tokio::signal::unix::Signal>);

impl SignalListener {
    /// From now on, the verb decides what the signal does.
    pub(crate) fn new(kind: Signal) -> Result<Self> {
        let listener = Self::observe(kind)?;
        *handled_signals() |= signal_bit(kind);
        Ok(listener)
    }

    /// Receives the signal without counting as its handler in [`is_handled`].
    pub(crate) fn observe(kind: Signal) -> Result<Self> {
        if *IGNORED_SIGNALS & signal_bit(kind) != 0 {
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

/// Whether a verb has taken over this signal.
pub(crate) fn is_handled(signal: Signal) -> bool {
    *handled_signals() & signal_bit(signal) != 0
}

fn handled_signals() -> MutexGuard<'static, u128> {
    static SIGNALS: Mutex<u128> = Mutex::new(0);
    SIGNALS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The signals that this process ignores, such as SIGHUP under `nohup`. `sigaction` would show
/// them, but needs unsafe code.
static IGNORED_SIGNALS: LazyLock<u128> =
    LazyLock::new(|| read_ignored_signals().unwrap_or_else(probe_ignored_signals));

const fn signal_bit(signal: Signal) -> u128 {
    1 << (signal.as_raw() - 1)
}

/// Returns `None` without Linux's `/proc`.
fn read_ignored_signals() -> Option<u128> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    u128::from_str_radix(mask?.trim(), 16).ok()
}

fn probe_ignored_signals() -> u128 {
    let signals = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM].into_iter();
    let ignored = signals.filter(|&signal| survives_signal(Command::new("/bin/sh"), signal));
    ignored.map(signal_bit).sum()
}

/// A shell inherits the ignored signals, so only such a signal does not end it.
fn survives_signal(mut shell: Command, signal: Signal) -> bool {
    shell.args(["-c", &format!("kill -{} $$", signal.as_raw())]);
    shell.env_clear().stdin(Stdio::null());
    shell.output().is_ok_and(|output| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_survives_only_a_signal_that_it_has_inherited_as_ignored() {
        for (signal, expected) in [(Signal::HUP, true), (Signal::TERM, false)] {
            let mut shell = Command::new("/bin/sh");
            shell.args(["-c", r#"trap "" HUP; exec /bin/sh "$@""#, "sh"]);
            assert_eq!(survives_signal(shell, signal), expected, "{signal:?}");
        }
    }
}
