//! Children in pages. Their order is that of czxid and then name, so new children come last.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{put_option, read_option, read_u32};
use crate::{DecodeError, EphemeralOwner, Reader, Record, Stat, Writer, Zxid};

/// The number of siblings that a page contains before the child [`PageRequest::up_to`]. A
/// [`PageFilter`] keeps as many before the last child.
pub const PAGE_PREDECESSORS_MAX: usize = 8;

/// The request for one page. Layout: the fields in this order. Each `Option` is a bool, and the
/// value if the bool is set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PageRequest {
    /// The parent.
    pub path: String,
    /// The cursor of the page before. `None` for the first page.
    pub after: Option<PageCursor>,
    /// The most children in the page. The server has a limit too.
    pub count_max: u32,
    /// The page ends before a child that would make it longer, unless it is still empty.
    pub bytes_max: u32,
    /// Whether the page has the data and the Stat of each child.
    pub has_data: bool,
    /// With data: leaves out the readable children whose mzxid is at most this.
    pub changed_since: Option<Zxid>,
    /// Whether children that have children count as changed.
    pub includes_parents: bool,
    /// The name of a child whose position the client needs. If no child has this name, the last
    /// child counts. The page begins [`PAGE_PREDECESSORS_MAX`] siblings before that child.
    ///
    /// The page leaves out each child that has both a higher czxid and a higher sequence number.
    /// The server compares the last ten bytes of the names. A shorter name counts as the lowest.
    pub up_to: Option<String>,
    /// The children that the client does not need. As the last field, `None` takes no bytes, not
    /// even the bool. A server of release 0.1.0 ignores this field.
    pub filter: Option<PageFilter>,
    /// Whether the page has [`Page::owner`]. `false` takes no bytes. A server before release 0.3.0
    /// ignores this field.
    pub has_owner: bool,
}

/// Leaves children out of a page by their names. Layout: string text, string except.
///
/// The page keeps the last child, its [`PAGE_PREDECESSORS_MAX`] predecessors, and the other
/// children of their transactions. So a client finds a child whose create has no reply yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageFilter {
    /// The page leaves out the children whose names contain this text.
    pub text: String,
    /// The name of a child that the page keeps. The child need not exist.
    pub except: String,
}

/// The position where the next page begins. Layout: long czxid, string name, string resumeAt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PageCursor {
    /// The czxid of the last child that a page has covered.
    pub czxid: Zxid,
    /// The name of that child.
    pub name: String,
    /// That name or, if the child is gone, an earlier child at which the search continues.
    pub resume_at: String,
}

/// One page. It can be empty although more follow. Layout: as for [`PageRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Page {
    /// The children.
    pub children: Vec<ChildEntry>,
    /// The Stat of the parent.
    pub stat: Stat,
    /// The wrapping sum of [`unchanged_child_digest`] over the unchanged children.
    pub unchanged_digest: u64,
    /// `None` on the last page.
    pub next: Option<PageCursor>,
    /// Whether [`PageRequest::up_to`] has left out the first child.
    pub has_earlier_children: bool,
    /// The owner of the parent, as a long. Unlike the Stat, it shows a container and a TTL. `None`
    /// takes no bytes, and `Some` has no bool.
    pub owner: Option<EphemeralOwner>,
}

/// A child in a page, or in the result of a take. Layout: string name, bool, and if that is set,
/// buffer data and Stat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChildEntry {
    /// The name, without the path of the parent.
    pub name: String,
    /// `None` if the client has requested only names, or may not read the child.
    pub node: Option<(Bytes, Stat)>,
}

/// A hash of the version of a znode. With it, a cache checks that its copies of the children that
/// a page leaves out are complete and current. It is the finalizer of SplitMix64.
#[must_use]
pub const fn unchanged_child_digest(mzxid: Zxid, mtime: i64) -> u64 {
    let mut hash = (mzxid.0 ^ mtime.rotate_left(20)).cast_unsigned();
    hash = hash.wrapping_add(0x9e37_79b9_7f4a_7c15);
    hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

impl Record for PageRequest {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            path: reader.string()?,
            after: read_option(reader, PageCursor::decode)?,
            count_max: read_u32(reader)?,
            bytes_max: read_u32(reader)?,
            has_data: reader.bool()?,
            changed_since: read_option(reader, |reader| reader.i64().map(Zxid))?,
            includes_parents: reader.bool()?,
            up_to: read_option(reader, |reader| reader.string())?,
            filter: match reader.remaining() {
                0 => None,
                _ => read_option(reader, PageFilter::decode)?,
            },
            has_owner: reader.remaining() > 0 && reader.bool()?,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_string(&self.path);
        put_option(out, self.after.as_ref(), |out, after| after.encode(out));
        out.put_int(self.count_max.cast_signed());
        out.put_int(self.bytes_max.cast_signed());
        out.put_bool(self.has_data);
        put_option(out, self.changed_since, |out, since| out.put_long(since.0));
        out.put_bool(self.includes_parents);
        put_option(out, self.up_to.as_ref(), |out, name| out.put_string(name));
        if self.filter.is_some() || self.has_owner {
            put_option(out, self.filter.as_ref(), |out, filter| filter.encode(out));
        }
        if self.has_owner {
            out.put_bool(true);
        }
    }
}

impl Record for PageFilter {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            text: reader.string()?,
            except: reader.string()?,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_string(&self.text);
        out.put_string(&self.except);
    }
}

impl Record for PageCursor {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            czxid: Zxid(reader.i64()?),
            name: reader.string()?,
            resume_at: reader.string()?,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_long(self.czxid.0);
        out.put_string(&self.name);
        out.put_string(&self.resume_at);
    }
}

impl Record for Page {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            children: ChildEntry::decode_all(reader)?,
            stat: Stat::decode(reader)?,
            unchanged_digest: reader.i64()?.cast_unsigned(),
            next: read_option(reader, PageCursor::decode)?,
            has_earlier_children: reader.bool()?,
            owner: match reader.remaining() {
                0 => None,
                _ => Some(EphemeralOwner::from_raw(reader.i64()?, true)),
            },
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_records(&self.children);
        self.stat.encode(out);
        out.put_long(self.unchanged_digest.cast_signed());
        put_option(out, self.next.as_ref(), |out, next| next.encode(out));
        out.put_bool(self.has_earlier_children);
        if let Some(owner) = self.owner {
            out.put_long(owner.to_raw());
        }
    }
}

impl ChildEntry {
    /// Reads a vector of entries.
    ///
    /// # Errors
    /// [`DecodeError`] if the content is invalid.
    pub fn decode_all(reader: &mut Reader<'_>) -> Result<Vec<Self>, DecodeError> {
        reader.vec(5, Self::decode)
    }

    /// The length of the encoding.
    #[must_use]
    pub fn encoded_bytes(&self) -> usize {
        5 + self.name.len() + self.node.as_ref().map_or(0, |(data, _)| 72 + data.len())
    }
}

impl Record for ChildEntry {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            name: reader.string()?,
            node: read_option(reader, |reader| {
                Ok((reader.buffer()?.unwrap_or_default(), Stat::decode(reader)?))
            })?,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_string(&self.name);
        put_option(out, self.node.as_ref(), |out, (data, stat)| {
            out.put_shared_buffer(Some(data));
            stat.encode(out);
        });
    }
}
