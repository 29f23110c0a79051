//! The memory of a server: how it is divided, and how it is counted
//! (`docs/adr/0033-one-memory-plan.md`).

pub(crate) mod allocation;
mod fragmentation;
pub(crate) mod plan;
mod running_snapshots;
mod state;
pub(crate) mod tree_limit;
mod unflushed_txns;

pub(crate) use running_snapshots::SnapshotPurpose;
pub(crate) use state::MemoryState;
