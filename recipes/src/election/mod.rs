//! Leader election.

mod candidacy;
mod latch;
mod options;
mod selector;
mod view;

pub use latch::{LeaderGuard, LeaderLatch, Role, Roles};
pub use options::ElectionOptions;
pub use selector::LeaderSelector;
pub use view::{LeaderView, Leaders};
