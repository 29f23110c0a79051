//! Internal: this crate has no stable API.
//!
//! Finds out the state of servers from their four-letter words.
//!
//! ```text
//! word ──> answer ──> survey ──> split
//! sends    parses     all members    are they one ensemble?
//! ```
//!
//! The caller opens the connections, so this crate knows no certificates and no logins. A value
//! that a server does not report is an [`UnknownReason`], and never a default.
//!
//! ```
//! use zk_survey::{ServerMode, ServerStatus};
//!
//! let status = ServerStatus::parse("Zxid: 0x100000002\nMode: follower\n")?;
//! assert_eq!((status.mode, status.zxid.epoch()), (ServerMode::Follower, 1));
//! # Ok::<(), zk_survey::UnknownReason>(())
//! ```

mod answer;
mod lists;
mod split;
mod survey;
mod target;
#[cfg(test)]
mod tests;
mod word;

pub use answer::{
    EXTRA_SETTING_PREFIX, MemberIdentity, ReportedValues, ServerMode, ServerStatus, TreeDigests,
    parse_membership, parse_watch_count,
};
pub use lists::{ClientConnection, ClientLoad, SessionPath, parse_samples};
pub use split::{EnsembleSplit, describe_differences};
pub use survey::{EnsembleSurvey, ServerAccess, ServerSurvey, SurveyDepth, SurveyPlan};
pub use target::SurveyTarget;
pub use word::{SurveyResult, UnknownReason, check_answer, read_answer, send_word};
