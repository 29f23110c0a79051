//! Internal: this crate has no stable API.
//!
//! The decisions of a ZooKeeper server: the data tree, watches, sessions, the request pipeline,
//! elections and replication.
//!
//! [`Core`] is a value. The caller passes an [`Input`] and the time, performs the [`Effect`]s, and
//! calls the core again at its next deadline. The core does no I/O and reads no clock. Its only
//! randomness comes from its seed, and no result depends on the order of a hash table. So the same
//! seed and inputs always give the same effects.
//!
//! Durability is an input. The core sends no reply to a write before the [`Input::Flushed`] that
//! reports the transaction on disk.
#![no_std]

extern crate alloc;

mod audit;
mod auth;
mod config;
mod effect;
pub mod election;
mod history;
mod input;
pub mod membership;
mod memory;
mod prep;
pub mod quorum;
mod replica;
mod roles;
mod scheduler;
mod sequencer;
mod server_core;
mod session;
mod stats;
#[cfg(test)]
mod tests;
pub mod tree;
mod util;

pub use audit::{AuditedChange, AuditedWrite};
pub use auth::{ACL_ENTRIES_MAX, AUTH_BYTES_MAX};
pub use config::{AuthConfig, CoreConfig, DigestAlgorithm, Limits, LocalSessions, ReaperConfig};
pub use effect::{
    CloseReason, DisconnectCause, Effect, EpochUpdate, ExpiredSession, HaltReason,
    LearnerDropReason, LeaveReason, Limit, QuorumEffect, QuorumWarning, QuotaExceeded,
    QuotaResource, SnapshotView, WatchNotification,
};
pub use election::history_guard::HistoryConflict;
pub use history::snapshot_schedule::RecoverySize;
pub use input::{
    ConnId, IncomingRequest, Input, InputTime, LearnerPort, MemorySample, PreparedAnswer,
    QuorumInput, QuorumLink, ResolvedHosts, SaslOutcome, ViewId, ViewProgress,
};
pub use memory::plan::{MemoryPlan, MemoryShares};
pub use memory::tree_limit::TreeLimit;
pub use roles::MemberSettings;
pub use server_core::{Core, TreePermissions};
pub use session::passwords::SessionPasswords;
pub use stats::{
    ChangeCounts, ClientLoad, CoreCounters, DigestSample, LearnerStatus, SessionInfo, WatchSummary,
};
pub use util::random::SplitMix64;
