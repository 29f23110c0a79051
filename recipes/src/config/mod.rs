//! Typed configuration. Clients follow the values that a store publishes.
//!
//! ```text
//!  <path>                        the current value, by default as JSON
//!  <path>/staged                 a value that a share of the clients tries
//!  <path>/history                where the history last lacked a write
//!  <path>/history/v-0000000017   each value that was published
//!  <path>/instances/<name>-<id>  the report of an instance: which value it uses
//! ```
//!
//! One transaction sets the value and creates its revision. Two copies of a large value may exceed
//! the size limit of a request. So the revision of a large value is created empty, and the same or
//! the next publisher fills it.

mod history;
mod local_file;
mod options;
mod publication;
pub(crate) mod report;
mod revision_id;
mod rollout;
mod store;
mod store_options;
mod subscriber;
mod updater;

pub use options::ConfigOptions;
pub use report::{ActiveRevision, InstanceReport};
pub use revision_id::RevisionId;
pub use rollout::{RolloutError, StagedRevision};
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
