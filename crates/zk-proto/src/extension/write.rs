//! Writes that the leader turns into parts of an ordinary multi.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{put_option, read_option, read_u32};
use crate::acl::decode_acls;
use crate::request::{decode_create, encode_create};
use crate::{Acl, Create, DecodeError, OpCode, Reader, Record, Stat, Writer};

/// A write that can stand alone or in a multi. Layout: the fields in order. Each `Option` is a
/// bool, and the value if the bool is set.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum ExtendedOp {
    /// Fails with NODEEXISTS if the znode exists, and the version is −1 or its own.
    CheckNotExists {
        path: String,
        version: i32,
    },
    /// A create for which an existing znode is success. It cannot be sequential.
    CreateIfNotExists(Create),
    /// Deletes a subtree, if it exists. Fails with NOTEMPTY if it has more than `count_max` znodes,
    /// or does not fit into a transaction.
    RemoveRecursive {
        path: String,
        count_max: u32,
    },
    /// A check that also compares each field of the Stat that is not −1.
    CheckStat {
        path: String,
        version: i32,
        stat: Stat,
    },
    /// A delete for which a missing znode, another version and children are success.
    TryRemove {
        path: String,
        version: i32,
    },
    Add(Add),
    Take(Take),
}

/// Adds to a big-endian number in a znode. Empty data is zero. The reply is the new data.
///
/// It fails with BADARGUMENTS for data of another length, for a sum that does not fit or is above
/// `sum_max`, and for a container, which could be deleted with its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Add {
    /// The znode.
    pub path: String,
    /// The number to add.
    pub delta: i64,
    /// Whether the data has 4 bytes instead of 8.
    pub is_32_bit: bool,
    /// The highest allowed sum.
    pub sum_max: Option<i64>,
    /// A znode that gets a copy of the reply, as for [`Take::receipt`].
    pub receipt: Option<String>,
}

/// Removes or claims the oldest sequential children of a znode. The reply is a vector of
/// [`ChildEntry`](super::ChildEntry) and the long zxid of the transaction, in a buffer. Claimed
/// children have only their names there.
///
/// It fails with NOTEMPTY if the search or the first child is too long, or if a child has a lower
/// number than the child before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Take {
    /// The parent.
    pub path: String,
    /// The part of the names before the sequence number.
    pub prefix: String,
    /// The most children to take.
    pub count_max: u32,
    /// The longest encoding of all these children.
    pub bytes_max: u32,
    /// The directory of the claims. A child is skipped if its name exists there.
    pub claims: Option<String>,
    /// If this is set, the children stay, and get ephemeral claims with this ACL.
    pub claim_acl: Option<Vec<Acl>>,
    /// A znode that gets a copy of the reply, which a client reads if it has lost the reply. The
    /// request fails with INVALIDACL unless each source has the same ACL, or everybody may read it.
    pub receipt: String,
}

impl ExtendedOp {
    /// The operation.
    #[must_use]
    pub const fn op_code(&self) -> OpCode {
        match self {
            Self::CheckNotExists { .. } => OpCode::CHECK_NOT_EXISTS,
            Self::CreateIfNotExists(_) => OpCode::CREATE_IF_NOT_EXISTS,
            Self::RemoveRecursive { .. } => OpCode::REMOVE_RECURSIVE,
            Self::CheckStat { .. } => OpCode::CHECK_STAT,
            Self::TryRemove { .. } => OpCode::TRY_REMOVE,
            Self::Add(_) => OpCode::ADD,
            Self::Take(_) => OpCode::TAKE,
        }
    }

    /// The path of the znode or of the parent.
    #[must_use]
    pub fn path(&self) -> &str {
        match self {
            Self::CheckNotExists { path, .. }
            | Self::CreateIfNotExists(Create { path, .. })
            | Self::RemoveRecursive { path, .. }
            | Self::CheckStat { path, .. }
            | Self::TryRemove { path, .. }
            | Self::Add(Add { path, .. })
            | Self::Take(Take { path, .. }) => path,
        }
    }

    /// Whether `op` is one of these writes.
    pub(crate) const fn has_op_code(op: OpCode) -> bool {
        matches!(op.0, 501..=505 | 2001..=2002)
    }

    pub(crate) fn decode(op: OpCode, reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if op == OpCode::CREATE_IF_NOT_EXISTS {
            return decode_create(OpCode::CREATE, reader).map(Self::CreateIfNotExists);
        }
        let path = reader.string()?;
        Ok(match op {
            OpCode::CHECK_NOT_EXISTS => Self::CheckNotExists {
                path,
                version: reader.i32()?,
            },
            OpCode::REMOVE_RECURSIVE => Self::RemoveRecursive {
                path,
                count_max: read_u32(reader)?,
            },
            OpCode::CHECK_STAT => Self::CheckStat {
                path,
                version: reader.i32()?,
                stat: Stat::decode(reader)?,
            },
            OpCode::TRY_REMOVE => Self::TryRemove {
                path,
                version: reader.i32()?,
            },
            OpCode::ADD => Self::Add(Add {
                path,
                delta: reader.i64()?,
                is_32_bit: reader.bool()?,
                sum_max: read_option(reader, |reader| reader.i64())?,
                receipt: read_option(reader, |reader| reader.string())?,
            }),
            _ => Self::Take(Take {
                path,
                prefix: reader.string()?,
                count_max: read_u32(reader)?,
                bytes_max: read_u32(reader)?,
                claims: read_option(reader, |reader| reader.string())?,
                claim_acl: read_option(reader, decode_acls)?,
                receipt: reader.string()?,
            }),
        })
    }

    /// Appends the content without a header.
    pub fn encode<W: Writer>(&self, out: &mut W) {
        if !matches!(self, Self::CreateIfNotExists(_)) {
            out.put_string(self.path());
        }
        match self {
            Self::CreateIfNotExists(create) => encode_create(create, out),
            Self::CheckNotExists { version, .. } | Self::TryRemove { version, .. } => {
                out.put_int(*version);
            }
            Self::RemoveRecursive { count_max, .. } => out.put_int(count_max.cast_signed()),
            Self::CheckStat { version, stat, .. } => {
                out.put_int(*version);
                stat.encode(out);
            }
            Self::Add(add) => {
                out.put_long(add.delta);
                out.put_bool(add.is_32_bit);
                put_option(out, add.sum_max, W::put_long);
                put_option(out, add.receipt.as_deref(), W::put_string);
            }
            Self::Take(take) => {
                out.put_string(&take.prefix);
                out.put_int(take.count_max.cast_signed());
                out.put_int(take.bytes_max.cast_signed());
                put_option(out, take.claims.as_deref(), W::put_string);
                put_option(out, take.claim_acl.as_deref(), W::put_records);
                out.put_string(&take.receipt);
            }
        }
    }
}

impl Add {
    /// The number in the data of a znode. `None` if the data has another length.
    #[must_use]
    pub fn parse(&self, data: &[u8]) -> Option<i64> {
        match data {
            [] => Some(0),
            _ if self.is_32_bit => Some(i32::from_be_bytes(data.try_into().ok()?).into()),
            _ => Some(i64::from_be_bytes(data.try_into().ok()?)),
        }
    }

    /// The data after the addition. `None` if the request must fail.
    #[must_use]
    pub fn apply(&self, data: &[u8]) -> Option<Bytes> {
        let exact = i128::from(self.parse(data)?) + i128::from(self.delta);
        let bytes = exact.to_be_bytes();
        let sum = bytes.get(if self.is_32_bit { 12.. } else { 8.. })?;
        let is_exact = self.parse(sum).map(i128::from) == Some(exact);
        let is_allowed = is_exact && self.sum_max.is_none_or(|max| exact <= max.into());
        is_allowed.then(|| Bytes::copy_from_slice(sum))
    }
}

impl Take {
    /// The data of a claim.
    pub const CLAIM_DATA: Bytes = Bytes::from_static(b"taken");

    /// Whether a name is the prefix and a sequence number.
    #[must_use]
    pub fn selects(&self, name: &str) -> bool {
        name.strip_prefix(&self.prefix).is_some_and(|number| {
            let digits = number.strip_prefix('-').unwrap_or(number);
            let has_length = number.len() == 10 || digits.len() == 10;
            has_length && digits.bytes().all(|byte| byte.is_ascii_digit())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_never_wraps_around() {
        let add = |delta, is_32_bit| Add {
            path: "/n".into(),
            delta,
            is_32_bit,
            sum_max: None,
            receipt: None,
        };
        assert_eq!(add(1, true).apply(&i32::MAX.to_be_bytes()), None);
        assert_eq!(add(-1, false).apply(&i64::MIN.to_be_bytes()), None);
        let sum = add(i32::MIN.into(), true).apply(&[]).unwrap();
        assert_eq!(sum, &i32::MIN.to_be_bytes()[..]);
    }
}
