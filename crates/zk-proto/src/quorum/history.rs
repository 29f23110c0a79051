//! The cluster id, and a member's report about its copy of the history
//! (`docs/adr/0014-cluster-ids.md`). Apache's servers neither send nor read any of this.

use core::fmt;
use core::num::ParseIntError;
use core::str::FromStr;

use super::Lineage;
use crate::{DecodeError, Reader, Record, Writer, Zxid};

/// Distinguishes a [`HistoryReport`] from other bytes at the end of a message.
const MAGIC: i32 = i32::from_be_bytes(*b"ZKH1");

/// The random id of a history. As text, it has 32 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClusterId(pub u128);

/// How many members have a [`ClusterId`]. A leader keeps the id with the highest stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HistoryStage {
    /// The leader of this epoch has proposed the id. A later leader may replace it.
    Proposed(u32),
    /// The id is final, and one copy has the whole history: that of a standalone server, of an only
    /// voter or of a restore. So empty members have lost nothing, and may vote.
    Unreplicated,
    /// A quorum has the id. An empty member may have lost writes that it acknowledged.
    Established,
}

/// The marks that distinguish a history from all others.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HistoryTag {
    /// The id.
    pub id: ClusterId,
    /// The stage.
    pub stage: HistoryStage,
    /// The epochs since the history got this id.
    pub lineage: Lineage,
}

/// The facts that a member stores beside its data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct HistoryStatus {
    /// The history to which the data belongs. Empty data and data of Apache's server have no tag.
    pub tag: Option<HistoryTag>,
    /// Whether the member may have lost transactions that it acknowledged.
    pub is_incomplete: bool,
}

/// A member's report about its data. It follows a vote, FOLLOWERINFO and OBSERVERINFO.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistoryReport {
    /// The history, and whether the member has all of it.
    pub status: HistoryStatus,
    /// The newest transaction that the member knows to be committed.
    pub committed_zxid: Zxid,
}

impl ClusterId {
    /// The id folded to 64 bits. A leader takes the [nonce](super::EpochStart::nonce) of its epoch
    /// from an id that its process has generated.
    #[must_use]
    #[expect(clippy::cast_possible_truncation, reason = "both halves are used")]
    pub const fn nonce(self) -> u64 {
        (self.0 >> 64) as u64 ^ self.0 as u64
    }

    /// An id that is [related](Self::is_related_to) to this one, and ends like `unused`.
    #[must_use]
    pub const fn successor(self, unused: Self) -> Self {
        let low_bits = u64::MAX as u128;
        Self(self.0 & !low_bits | unused.0 & low_bits)
    }

    /// Whether both ids are equal, or are [successors](Self::successor) of one id.
    #[must_use]
    pub const fn is_related_to(self, other: Self) -> bool {
        self.0 >> 64 == other.0 >> 64
    }
}

impl HistoryTag {
    /// The tag of a history that has had no epoch under this id.
    #[must_use]
    pub fn new(id: ClusterId, stage: HistoryStage) -> Self {
        let lineage = Lineage::default();
        Self { id, stage, lineage }
    }

    /// Whether the id can no longer change.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        !matches!(self.stage, HistoryStage::Proposed(_))
    }
}

impl HistoryStatus {
    /// The id, if it can no longer change.
    #[must_use]
    pub fn final_id(&self) -> Option<ClusterId> {
        let tag = self.tag.as_ref()?;
        tag.is_final().then_some(tag.id)
    }

    /// The stage of the id, if there is one.
    #[must_use]
    pub fn stage(&self) -> Option<HistoryStage> {
        self.tag.as_ref().map(|tag| tag.stage)
    }
}

impl HistoryReport {
    /// The most bytes on the wire.
    pub const ENCODED_BYTES_MAX: usize = 38 + Lineage::ENCODED_BYTES_MAX;

    /// The first epoch which proves that two histories with the same id have diverged. The order of
    /// the two reports does not matter.
    #[must_use]
    pub fn diverged_epoch(&self, other: &Self) -> Option<u32> {
        let ours = self.status.tag.as_ref()?;
        let theirs = other.status.tag.as_ref().filter(|tag| tag.id == ours.id)?;
        let ours = &ours.lineage;
        let theirs = &theirs.lineage;
        let in_theirs = ours.first_contradiction(theirs, self.committed_zxid);
        let in_ours = theirs.first_contradiction(ours, other.committed_zxid);
        in_theirs.into_iter().chain(in_ours).min()
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl FromStr for ClusterId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        u128::from_str_radix(text, 16).map(Self)
    }
}

/// Layout: 16 bytes id, long stage, [`Lineage`]. The stage is the epoch of a proposal, −1 for
/// unreplicated, or −2 for established.
impl Record for HistoryTag {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let [high, low] = [reader.i64()?, reader.i64()?].map(i64::cast_unsigned);
        let id = ClusterId(u128::from(high) << 64 | u128::from(low));
        let stage = match reader.i64()? {
            -1 => HistoryStage::Unreplicated,
            -2 => HistoryStage::Established,
            seen => {
                let what = "history stage";
                let epoch = seen
                    .try_into()
                    .or(Err(DecodeError::BadValue { what, seen }));
                HistoryStage::Proposed(epoch?)
            }
        };
        let lineage = Lineage::decode(reader)?;
        Ok(Self { id, stage, lineage })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put(&self.id.0.to_be_bytes());
        out.put_long(match self.stage {
            HistoryStage::Proposed(epoch) => epoch.into(),
            HistoryStage::Unreplicated => -1,
            HistoryStage::Established => -2,
        });
        self.lineage.encode(out);
    }
}

/// Layout: int "ZKH1", long committed zxid, bool is incomplete, bool has tag, and the tag if there
/// is one.
impl Record for HistoryReport {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (what, seen) = ("history report", reader.i32()?.into());
        if seen != i64::from(MAGIC) {
            return Err(DecodeError::BadValue { what, seen });
        }
        let committed_zxid = Zxid(reader.i64()?);
        let is_incomplete = reader.bool()?;
        let tag = reader.bool()?.then(|| HistoryTag::decode(reader));
        let tag = tag.transpose()?;
        Ok(Self {
            status: HistoryStatus { tag, is_incomplete },
            committed_zxid,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(MAGIC);
        out.put_long(self.committed_zxid.0);
        out.put_bool(self.status.is_incomplete);
        out.put_bool(self.status.tag.is_some());
        if let Some(tag) = &self.status.tag {
            tag.encode(out);
        }
    }
}
