//! Typed configuration. Clients follow the values that a store publishes.
//!
//! [`ConfigStore`](crate::ConfigStore#znodes) lists the znodes.
//!
//! One transaction sets the value and creates its revision. Two copies of a large value may exceed
//! the size limit of a request. So the revision of a large value is created empty, and the same or
//! the next publisher fills it.

mod fallback;
mod handler;
mod history;
mod layer_reader;
mod layers;
pub(crate) mod local_file;
pub(crate) mod merge;
pub(crate) mod notes;
mod options;
mod own_write;
mod progress;
mod publication;
pub(crate) mod report;
mod reporter;
mod revision_id;
mod rollout_error;
mod roster;
mod saved_value;
mod staging;
mod store;
mod store_options;
mod subscriber;
mod tally;
mod updater;
mod wait;

pub use options::ConfigOptions;
pub use report::{ActiveRevision, InstanceReport};
pub use revision_id::RevisionId;
pub use rollout_error::RolloutError;
pub use staging::StagedRevision;
pub use store::{ConfigStore, Revision};
pub use store_options::ConfigStoreOptions;
pub use subscriber::{Config, ConfigValues};

use crate::cache::znode_cache::CacheScope;
use crate::layout::config::{CONFIG_HISTORY, CONFIG_STAGED};

/// The znodes that a client follows. The history's directory gives it the number of the value.
const CACHE_SCOPE: CacheScope = CacheScope::NodeAndChildren {
    watched: CONFIG_STAGED,
    unwatched: CONFIG_HISTORY,
};
