//! Quarantined copies: data that a server no longer uses, and keeps for its operator.
//!
//! ```text
//! dataDir/version-2/quarantine.NUMBER.KIND/reason.txt
//! dataDir/version-2/quarantine.NUMBER.KIND/version-2/snapshot.HEX, currentEpoch, …
//! dataLogDir/version-2/quarantine.NUMBER.KIND/version-2/log.HEX
//! ```
//!
//! Each copy has the layout of a data directory. The files are renamed within their volume, so a
//! copy takes no time and no additional space. Apache's server ignores these directories.
//! `docs/adr/0019-quarantine.md` explains when a server makes which kind of copy.

mod committed_writes;
mod kind;
mod moves;
mod store;

pub(crate) use committed_writes::CommittedWrites;
pub use kind::QuarantineKind;
pub(crate) use kind::{CopyId, QuarantineReason};
pub(crate) use moves::{create_history_copy, move_files, move_flushed_mark};
pub use store::{QuarantineStore, QuarantinedCopy};
