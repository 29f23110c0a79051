//! The items that only the recipes and our other crates use. They can change in any release.
//!
//! This module has all hidden types. The hidden methods of each public type are in one hidden
//! `impl`:
//!
//! | Type | File |
//! |---|---|
//! | `Handle`, `SessionRef` | `handle/recipe_support.rs` |
//! | `ClientBuilder`, `Error`, `Create`, `ChildPages`, `Pending`, `Take`, `Txn` | its own file |

pub use crate::net::connect_string::ConnectString;
pub use crate::ops::acl_copy::{has_hidden_hash, has_same_readers};
pub use crate::ops::admin::ReadSnapshot;
pub use crate::ops::derived_acl::AclRule;
pub use crate::ops::marker::MARKER_DIRECTORY;
pub use crate::ops::pages::PageNames;
pub use crate::ops::retry::Retry;
pub use crate::ops::txn::TxnOwned;
pub use crate::ops::value_node::{KEEP_NODE, ValueNode};
pub use crate::ops::write_turns::WriteTurn;
