//! Typed configuration. Clients follow the values that a store publishes.
//!
//! ```text
//!  <path>                        the current value, by default as JSON
//!  <path>/staged                 a value that a share of the clients tries
//!  <path>/history/v-0000000017   each value that was published
//! ```
//!
//! One transaction sets the value and creates its revision. Two copies of a large value may exceed
//! the size limit of a request. So the revision of a large value is created empty, and the same or
//! the next publisher fills it.

mod history;
mod local_file;
mod revision_id;
mod staged;
mod store;
mod store_options;
mod subscriber;

pub use revision_id::RevisionId;
pub use store::{ConfigStore, Revision};
pub use store_options::ConfigStoreOptions;
pub use subscriber::{Config, ConfigOptions, ConfigValues};

const STAGED_NODE: &str = "staged";
const HISTORY_NODE: &str = "history";
