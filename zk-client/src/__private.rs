//! The items that only the recipes and our other crates use. They can change in any release.
//!
//! This module has all hidden types. The hidden methods of each public type are in one hidden
//! `impl`:
//!
//! | Type | File |
//! |---|---|
//! | `Handle`, `SessionRef` | `handle/recipe_support.rs` |
//! | `ClientBuilder`, `Error`, `Create`, `ChildPages`, `Pending`, `Take`, `Txn` | its own file |
//! | `OwnedNode`, `TxnOp` | its own file |

pub use crate::codec::json_encoder::encode_json;
pub use crate::codec::json_error::describe_json_error;
pub use crate::codec::{decode_json, skip_byte_order_mark};
#[cfg(unix)]
pub use crate::driver::clock::time_since_boot;
pub use crate::driver::delayed_starts::DelayedStart;
pub use crate::driver::recipe_nodes::RecipeNodeKey;
pub use crate::escape::{Escaped, is_control_character};
pub use crate::net::connect_string::ConnectString;
pub use crate::ops::acl_copy::has_same_readers;
pub use crate::ops::admin::ReadSnapshot;
pub use crate::ops::batch_read::{NodeReply, READS_PER_REQUEST_MAX};
pub use crate::ops::marker::MARKER_DIRECTORY;
pub use crate::ops::pages::PageNames;
pub use crate::ops::pipeline::{PIPELINE_DEPTH, pipeline};
pub use crate::ops::read_nodes::{CzxidFallback, PIN_PREFIX, ReadNodes};
pub use crate::ops::retry::Retry;
pub use crate::ops::stat_condition::StatCondition;
pub use crate::ops::txn::TxnOwned;
pub use crate::ops::value_node::{KEEP_NODE, ValueNode};
pub use crate::ops::write_turns::WriteTurn;
