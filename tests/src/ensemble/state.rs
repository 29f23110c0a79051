//! The state of a member, as its answers to four-letter words show it.

use zk_proto::Zxid;
pub use zk_survey::ServerMode;
use zk_survey::{ReportedValues, ServerStatus};

/// The part of the answer to `srvr` that stays the same while a member is idle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SrvrStatus {
    /// The role.
    pub mode: ServerMode,
    /// The last applied transaction.
    pub zxid: Zxid,
}

impl SrvrStatus {
    /// Parses the answer to `srvr`. Returns `None` for other answers, such as that of a member that
    /// does not serve.
    #[must_use]
    pub fn parse(answer: &str) -> Option<Self> {
        let ServerStatus { mode, zxid, .. } = ServerStatus::parse(answer).ok()?;
        Some(Self { mode, zxid })
    }
}

/// The answer to `mntr`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MntrStats(ReportedValues);

impl MntrStats {
    /// Parses the answer to `mntr`.
    #[must_use]
    pub fn parse(answer: &str) -> Self {
        Self(ReportedValues::parse_mntr(answer))
    }

    /// The value of a key, without the prefix `zk_`.
    #[must_use]
    pub fn text(&self, key: &str) -> Option<&str> {
        self.0.text(key)
    }

    /// The value of a key as a number, without the prefix `zk_`.
    ///
    /// # Panics
    /// If there is none.
    #[must_use]
    pub fn number(&self, key: &str) -> i64 {
        let value = self.0.value(key);
        value.unwrap_or_else(|reason| panic!("{reason} in mntr: {:?}", self.0))
    }
}
