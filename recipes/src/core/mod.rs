//! The building blocks of the recipes.

pub(crate) mod arguments;
pub(crate) mod attempts;
pub(crate) mod cache_index;
mod cache_updater;
pub(crate) mod child_listing;
pub(crate) mod clock;
pub(crate) mod guard;
pub(crate) mod held_nodes;
pub(crate) mod keep_alive;
pub(crate) mod local_copy;
pub(crate) mod lock_metrics;
pub(crate) mod lock_options;
pub(crate) mod lock_queue;
pub(crate) mod node_map;
pub(crate) mod options;
pub(crate) mod removal;
pub(crate) mod stale_reads;
pub(crate) mod stream;
pub(crate) mod term;
mod upgrade;
pub(crate) mod znode_cache;
