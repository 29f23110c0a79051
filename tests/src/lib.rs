//! Shared code of the tests that cross crates. It starts real servers, ours and Apache's, and
//! programs that use them.
//!
//! `cargo xtask test` builds our binaries and checks that the others are installed.
#![expect(
    clippy::disallowed_methods,
    reason = "starts processes and writes their files"
)]

mod agent;
mod attacks;
mod check;
mod disk;
mod ensemble;
mod golden;
mod java;
mod kdc;
mod load;
mod page;
mod process;
mod session_names;
mod tools;
mod tree;
mod wait;

pub use agent::{RecipeAgent, script_path};
pub use attacks::{ATTACKS, Attack, Attacker};
pub use check::{check_files, check_members, read_synced_tree};
pub use disk::{FaultyDisk, SyncFault};
pub use ensemble::{
    Ensemble, EnsembleSettings, FAILURE_DURATION_MIN, FaultyLinks, MntrStats, PeerType, ServerMode,
    SrvrStatus, remove_epoch_files,
};
pub use golden::{GoldenAcl, GoldenNode, GoldenStat, golden_directory, golden_nodes};
pub use java::{compile_java, java_command};
pub use kdc::Kdc;
pub use load::{LoadSettings, WriteLedger, WriteLoad, prepare_load};
pub use page::GuidePage;
pub use process::{ServerKind, ServerProcess, ServerSettings, peak_memory_bytes, reserve_address};
pub use session_names::SessionNames;
pub use tools::{APACHE_CLASS_PATH, binary_path, other_jars_directory, python_interpreter};
pub use tree::{
    DumpedZnode, SUPER_DIGEST, TreeDump, assert_same_tree, become_super_user, read_tree,
};
pub use wait::wait_until;
pub use zk_testkit::raw::{RawClient, RawReply, ServerMessage, create, create_op};
