//! The kinds of quarantined copies, their limits and their names.

use std::fmt;
use std::path::{Path, PathBuf};

use zk_proto::{DecodeError, Reader, Record, Writer};

use crate::disk_space::SPARE_SNAPSHOTS_MAX;
use crate::names;

/// Why a copy exists. Each kind has its own limit, so frequent copies never displace rare ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuarantineKind {
    /// The leader lacks transactions that this server knew as committed. Only an operator removes
    /// such a copy.
    Committed = 1,
    /// A file was corrupt or missing.
    Corrupt = 2,
    /// A running server lost its files, and saved the state in its memory.
    Rescued = 3,
    /// A leader's snapshot replaced the history, and nothing indicates a loss. The copy has
    /// restore points, so it stays as long as other old snapshots and logs.
    Replaced = 4,
    /// A leader removed transactions that this server did not know as committed. The copy has one
    /// log with only these transactions.
    Truncated = 5,
    /// An operator restored other data into the directories.
    Overwritten = 6,
}

impl QuarantineKind {
    /// All kinds.
    pub const ALL: [Self; 6] = [
        Self::Committed,
        Self::Corrupt,
        Self::Rescued,
        Self::Replaced,
        Self::Truncated,
        Self::Overwritten,
    ];

    /// The kind that an intent stores as `number`.
    pub(crate) fn from_number(number: i64) -> Option<Self> {
        Self::ALL.into_iter().find(|&kind| kind as i64 == number)
    }

    /// Whether the server keeps such a copy even if its disk is full. It deletes only the copies
    /// that ordinary synchronizations leave.
    #[must_use]
    pub const fn is_protected(self) -> bool {
        !matches!(self, Self::Replaced | Self::Truncated)
    }

    /// The most copies of this kind. A further copy replaces the oldest one. For
    /// [`Committed`](Self::Committed), the server stops instead.
    #[must_use]
    pub const fn copies_max(self) -> usize {
        match self {
            Self::Replaced => SPARE_SNAPSHOTS_MAX,
            Self::Corrupt | Self::Rescued => 3,
            Self::Committed | Self::Overwritten => 5,
            Self::Truncated => 10,
        }
    }
}

impl fmt::Display for QuarantineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Committed => "committed",
            Self::Corrupt => "corrupt",
            Self::Rescued => "rescued",
            Self::Replaced => "replaced",
            Self::Truncated => "truncated",
            Self::Overwritten => "overwritten",
        })
    }
}

/// The kind of a planned copy, and the explanation for the operator.
#[derive(Debug, Clone)]
pub(crate) struct QuarantineReason {
    pub(crate) kind: QuarantineKind,
    pub(crate) text: String,
}

impl QuarantineReason {
    pub(crate) fn new(kind: QuarantineKind, text: impl fmt::Display) -> Self {
        let text = text.to_string();
        Self { kind, text }
    }
}

/// The name of a copy's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CopyId {
    pub(crate) number: u32,
    pub(crate) kind: QuarantineKind,
}

impl CopyId {
    pub(super) fn parse(name: &str) -> Option<Self> {
        let number = name.split('.').nth(1)?.parse().ok()?;
        let candidates = QuarantineKind::ALL.map(|kind| Self { number, kind });
        candidates.into_iter().find(|id| id.name() == name)
    }

    /// The copy's directory in the snapshot directory or the log directory of the server.
    pub(crate) fn root_in(self, dir: &Path) -> PathBuf {
        dir.join(self.name())
    }

    /// The directory that receives the files of `dir`.
    pub(crate) fn files_in(self, dir: &Path) -> PathBuf {
        self.root_in(dir).join(names::VERSION_DIR)
    }

    fn name(self) -> String {
        format!("quarantine.{}.{}", self.number, self.kind)
    }
}

/// Layout: int number, int kind.
impl Record for CopyId {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let number = reader.i32()?.cast_unsigned();
        let seen = reader.i32()?.into();
        let kind = QuarantineKind::from_number(seen).ok_or(DecodeError::BadValue {
            what: "kind of a quarantined copy",
            seen,
        })?;
        Ok(Self { number, kind })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(self.number.cast_signed());
        out.put_int(self.kind as i32);
    }
}
