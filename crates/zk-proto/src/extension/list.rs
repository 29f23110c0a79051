//! ClickHouse Keeper's lists of children.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::response::decode_child_names;
use crate::{DecodeError, OpCode, Reader, Record, Stat, Writer};

/// filteredList or listWithData. Layout: string path, bool watch, byte filter and, for
/// listWithData, bool stats, bool data. The reply to filteredList is that of getChildren2.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct List {
    /// The parent.
    pub path: String,
    /// Whether to watch the children.
    pub watch: bool,
    /// The children to list.
    pub filter: ChildFilter,
    /// For listWithData: whether the reply has the children's Stats, and whether it has their data.
    pub content: Option<(bool, bool)>,
}

/// The children that a [`List`] selects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ChildFilter {
    All = 0,
    NotEphemeral = 1,
    Ephemeral = 2,
}

/// The reply to listWithData. Layout: the fields in this order.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListWithData {
    /// The names of the children.
    pub names: Vec<SmolStr>,
    /// The Stat of the parent.
    pub stat: Stat,
    /// The Stats in the order of the names. It is empty unless the client has requested them.
    pub stats: Vec<Stat>,
    /// The same for the data.
    pub data: Vec<Bytes>,
}

impl List {
    pub(crate) const fn op(&self) -> OpCode {
        match self.content {
            None => OpCode::FILTERED_LIST,
            Some(_) => OpCode::LIST_WITH_DATA,
        }
    }

    pub(crate) fn decode(op: OpCode, reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            path: reader.string()?,
            watch: reader.bool()?,
            filter: match reader.u8()? {
                0 => ChildFilter::All,
                1 => ChildFilter::NotEphemeral,
                2 => ChildFilter::Ephemeral,
                seen => {
                    let (what, seen) = ("filter of a list", seen.into());
                    return Err(DecodeError::BadValue { what, seen });
                }
            },
            content: match op {
                OpCode::LIST_WITH_DATA => Some((reader.bool()?, reader.bool()?)),
                _ => None,
            },
        })
    }

    pub(crate) fn encode(&self, out: &mut impl Writer) {
        out.put_string(&self.path);
        out.put_bool(self.watch);
        out.put_byte(self.filter as u8);
        if let Some((has_stats, has_data)) = self.content {
            out.put_bool(has_stats);
            out.put_bool(has_data);
        }
    }
}

impl ChildFilter {
    /// Whether the filter selects a child.
    #[must_use]
    pub fn selects(self, child: &Stat) -> bool {
        self == Self::All || (self == Self::Ephemeral) == (child.ephemeral_owner != 0)
    }
}

impl Record for ListWithData {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            names: decode_child_names(reader)?,
            stat: Stat::decode(reader)?,
            stats: reader.vec(68, Stat::decode)?,
            data: reader.vec(4, |reader| Ok(reader.buffer()?.unwrap_or_default()))?,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_strings(&self.names);
        self.stat.encode(out);
        out.put_records(&self.stats);
        out.put_length(self.data.len());
        self.data
            .iter()
            .for_each(|data| out.put_shared_buffer(Some(data)));
    }
}
