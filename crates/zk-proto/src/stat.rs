//! The metadata of a znode, for clients and for snapshots.

use crate::codec::put_fixed;
use crate::{DecodeError, Reader, Record, SessionId, Writer, Zxid};

/// The metadata of a znode, as clients receive it. It is encoded in 68 bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Stat {
    /// The transaction that created the znode.
    pub czxid: Zxid,
    /// The transaction that last replaced the data.
    pub mzxid: Zxid,
    /// Time of creation in ms since the Unix epoch, from the leader's clock.
    pub ctime: i64,
    /// Time of the last change of the data, in the same unit.
    pub mtime: i64,
    /// Number of changes of the data.
    pub version: i32,
    /// Number of created and deleted children.
    pub cversion: i32,
    /// Number of changes of the ACL.
    pub aversion: i32,
    /// The kind of znode; see [`EphemeralOwner`].
    pub ephemeral_owner: i64,
    /// Length of the data in bytes.
    pub data_length: i32,
    /// Number of children.
    pub num_children: i32,
    /// The transaction that last created or deleted a child.
    pub pzxid: Zxid,
}

/// Layout: czxid, mzxid, ctime, mtime (longs), version, cversion, aversion (ints), ephemeralOwner
/// (long), dataLength, numChildren (ints), pzxid (long).
impl Record for Stat {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            czxid: Zxid(reader.i64()?),
            mzxid: Zxid(reader.i64()?),
            ctime: reader.i64()?,
            mtime: reader.i64()?,
            version: reader.i32()?,
            cversion: reader.i32()?,
            aversion: reader.i32()?,
            ephemeral_owner: reader.i64()?,
            data_length: reader.i32()?,
            num_children: reader.i32()?,
            pzxid: Zxid(reader.i64()?),
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        put_fixed::<68>(out, |out| {
            out.put_long(self.czxid.0);
            out.put_long(self.mzxid.0);
            out.put_long(self.ctime);
            out.put_long(self.mtime);
            out.put_int(self.version);
            out.put_int(self.cversion);
            out.put_int(self.aversion);
            out.put_long(self.ephemeral_owner);
            out.put_int(self.data_length);
            out.put_int(self.num_children);
            out.put_long(self.pzxid.0);
        });
    }
}

/// The metadata of a znode in a snapshot. It is encoded in 60 bytes. The fields are those of
/// [`Stat`], but `cversion` counts only created children.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[expect(missing_docs, reason = "the fields are those of Stat")]
pub struct StatPersisted {
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub cversion: i32,
    pub aversion: i32,
    pub ephemeral_owner: i64,
    pub pzxid: Zxid,
}

/// Layout: czxid, mzxid, ctime, mtime (longs), version, cversion, aversion (ints), ephemeralOwner,
/// pzxid (longs).
impl Record for StatPersisted {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            czxid: Zxid(reader.i64()?),
            mzxid: Zxid(reader.i64()?),
            ctime: reader.i64()?,
            mtime: reader.i64()?,
            version: reader.i32()?,
            cversion: reader.i32()?,
            aversion: reader.i32()?,
            ephemeral_owner: reader.i64()?,
            pzxid: Zxid(reader.i64()?),
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        put_fixed::<60>(out, |out| {
            out.put_long(self.czxid.0);
            out.put_long(self.mzxid.0);
            out.put_long(self.ctime);
            out.put_long(self.mtime);
            out.put_int(self.version);
            out.put_int(self.cversion);
            out.put_int(self.aversion);
            out.put_long(self.ephemeral_owner);
            out.put_long(self.pzxid.0);
        });
    }
}

/// The longest time to live: 40 bits of milliseconds, which is about 34 years.
pub const TTL_MS_MAX: i64 = 0xff_ffff_ffff;

const CONTAINER_OWNER: i64 = i64::MIN;
const EXTENDED_MASK: u64 = 0xff << 56;
const RESERVED_MASK: u64 = 0xffff << 40;

/// The kind of a znode, which the field `ephemeralOwner` of its Stat encodes (`EphemeralType`,
/// 3.9.5).
///
/// | bits | kind |
/// |---|---|
/// | 0 | persistent |
/// | `0x8000000000000000` | container |
/// | `0xff` in 63–56, `0x0000` in 55–40, ms in 39–0 | TTL, if extended types are enabled |
/// | anything else | ephemeral, with the id of the owner's session |
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum EphemeralOwner {
    /// The znode exists until a client deletes it.
    Persistent,
    /// The server deletes the znode some time after its last child was deleted.
    Container,
    /// The server deletes the znode when it has no children and was unchanged for this many ms.
    Ttl(i64),
    /// The server deletes the znode when this session ends.
    Session(SessionId),
}

impl EphemeralOwner {
    /// Decodes the field. Without `extended_types`, a TTL is decoded as a session id, as in
    /// Apache's server.
    #[must_use]
    #[expect(clippy::cast_sign_loss, reason = "the field is a bit pattern")]
    pub const fn from_raw(raw: i64, extended_types: bool) -> Self {
        let bits = raw as u64;
        if raw == 0 {
            Self::Persistent
        } else if raw == CONTAINER_OWNER {
            Self::Container
        } else if extended_types
            && bits & EXTENDED_MASK == EXTENDED_MASK
            && bits & RESERVED_MASK == 0
        {
            Self::Ttl(raw & TTL_MS_MAX)
        } else {
            Self::Session(SessionId(raw))
        }
    }

    /// Encodes the field.
    #[must_use]
    #[expect(clippy::cast_possible_wrap, reason = "the field is a bit pattern")]
    pub const fn to_raw(self) -> i64 {
        match self {
            Self::Persistent => 0,
            Self::Container => CONTAINER_OWNER,
            Self::Ttl(ttl_ms) => (EXTENDED_MASK as i64) | ttl_ms,
            Self::Session(session) => session.0,
        }
    }
}
