//! Members of a group, and other znodes that exist as long as their owner.

mod checked_writes;
pub(crate) mod exit_log;
mod fleet;
pub(crate) mod keep_alive;
mod member;
mod node;
mod own_node_watch;
mod ttl;

pub use fleet::{Agent, Fleet, FleetEvent, FleetEvents, FleetOptions};
pub use member::Group;
pub use node::{PersistentNode, PersistentNodeOptions};
pub use ttl::TtlNode;
