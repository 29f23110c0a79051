//! Who may do what, at every entrance of the server (`docs/adr/0026-one-access-policy.md`).
//!
//! ```text
//! request ── credentials ── Caller ─┐
//! zk-server check ── report ────────┴─ policy::authorize ── Ok, or a Refusal
//! ```
//!
//! The core checks the ACL of each znode, and `peers` decides which servers may connect.

mod credentials;
mod policy;
mod report;

pub(crate) use credentials::Credentials;
pub(crate) use policy::{Action, Entrance, Refusal};
pub use report::describe_access;
