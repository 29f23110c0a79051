//! Leader election.

mod campaign;
mod candidacy;
pub(crate) mod control;
mod handover;
mod handover_error;
mod latch;
mod options;
pub(crate) mod rank;
mod roles;
mod selector;
pub(crate) mod step_down;
pub(crate) mod succession;
mod view;

pub use handover_error::HandoverError;
pub use latch::{LeaderGuard, LeaderLatch};
pub use options::ElectionOptions;
pub use roles::{Role, Roles};
pub use selector::LeaderSelector;
pub use view::{LeaderView, Leaders};
