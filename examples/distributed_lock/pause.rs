//! Lets a clerk hang before a chosen step of its first sale. A real service has no such code.

use std::str::FromStr;

use anyhow::bail;
use rustix::process::{Signal, getpid, kill_process};
use zk_recipes::FencingToken;

/// A part of the line that a clerk prints before it hangs.
pub(crate) const HANGS_TEXT: &str = "hangs before";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SaleStep {
    Fence,
    Read,
    Write,
    Release,
}

impl FromStr for SaleStep {
    type Err = anyhow::Error;

    fn from_str(name: &str) -> anyhow::Result<Self> {
        Ok(match name {
            "fence" => Self::Fence,
            "read" => Self::Read,
            "write" => Self::Write,
            "release" => Self::Release,
            _ => bail!("the step is {name:?}, expected fence, read, write or release"),
        })
    }
}

/// The step before which the process hangs once.
pub(crate) struct PlannedPause(pub(crate) Option<SaleStep>);

impl PlannedPause {
    /// Stops the process if this is the planned step. After `kill -CONT`, the step runs before the
    /// client can notice that it has lost the lock.
    pub(crate) fn before(&mut self, step: SaleStep, token: FencingToken) -> anyhow::Result<()> {
        if self.0 == Some(step) {
            self.0 = None;
            println!("has the lock with token {token}, and {HANGS_TEXT} the step {step:?}");
            kill_process(getpid(), Signal::STOP)?;
        }
        Ok(())
    }
}
