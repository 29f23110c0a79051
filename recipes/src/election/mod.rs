//! Leader election.

mod candidate;
mod latch;
mod selector;
mod view;

pub use latch::{LeaderGuard, LeaderLatch, Role, Roles};
pub use selector::LeaderSelector;
pub use view::{LeaderView, Leaders};
