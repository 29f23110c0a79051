//! Access control lists, which define who may do what to a znode.

use alloc::string::String;

use bitflags::bitflags;

use crate::{DecodeError, Reader, Record, Writer};

/// A set of permissions, as a bit field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Perms(pub i32);

bitflags! {
    impl Perms: i32 {
        /// Read data and list children.
        const READ = 1;
        /// Replace data.
        const WRITE = 2;
        /// Create children.
        const CREATE = 4;
        /// Delete children.
        const DELETE = 8;
        /// Replace the ACL.
        const ADMIN = 16;
        /// Everything.
        const ALL = 31;
    }
}

/// An identity under a scheme, such as `ip` and `10.0.0.0/8`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Id {
    /// The scheme: `world`, `auth`, `digest`, `ip`, …
    pub scheme: String,
    /// The identity in the scheme's own form.
    pub id: String,
}

impl Id {
    /// An identity under a scheme.
    #[must_use]
    pub fn new(scheme: impl Into<String>, id: impl Into<String>) -> Self {
        Self {
            scheme: scheme.into(),
            id: id.into(),
        }
    }

    /// Everybody: `world:anyone`.
    #[must_use]
    pub fn anyone() -> Self {
        Self::new("world", "anyone")
    }

    pub(crate) fn is_anyone(&self) -> bool {
        self.scheme == "world" && self.id == "anyone"
    }

    /// Whether this is a `digest` identity without its hash. A client without ADMIN reads `user:x`
    /// in place of `user:hash`.
    #[doc(hidden)]
    #[must_use]
    pub fn has_hidden_hash(&self) -> bool {
        matches!(self.split_digest(), Some((_, None)))
    }

    /// Compares two identities. A hash that is hidden or missing matches each hash of its user.
    #[doc(hidden)]
    #[must_use]
    pub fn is_same_user(&self, other: &Self) -> bool {
        match (self.split_digest(), other.split_digest()) {
            (Some((user, None)), Some((other_user, _)))
            | (Some((user, _)), Some((other_user, None))) => user == other_user,
            _ => self == other,
        }
    }

    /// The user of a `digest` identity, and its hash if the server has shown it.
    fn split_digest(&self) -> Option<(&str, Option<&str>)> {
        const HIDDEN_HASH: &str = "x";
        let (user, hash) = self.id.split_once(':').unwrap_or((&self.id, HIDDEN_HASH));
        (self.scheme == "digest").then_some((user, (hash != HIDDEN_HASH).then_some(hash)))
    }
}

/// One entry of an access control list.
///
/// ```
/// # use zk_proto::{Acl, Id, Perms};
/// let acl = Acl::new(Perms::READ | Perms::WRITE, Id::new("ip", "10.0.0.0/8"));
/// assert!(!acl.perms.contains(Perms::ADMIN));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Acl {
    /// The permissions.
    pub perms: Perms,
    /// To whom.
    pub id: Id,
}

impl Acl {
    /// One entry.
    #[must_use]
    pub const fn new(perms: Perms, id: Id) -> Self {
        Self { perms, id }
    }

    /// The open entry: everybody may do everything.
    #[must_use]
    pub fn open() -> Self {
        Self::new(Perms::ALL, Id::anyone())
    }
}

/// The permissions that `acl` gives to every client.
#[must_use]
pub fn public_perms(acl: &[Acl]) -> Perms {
    let public = acl.iter().filter(|entry| entry.id.is_anyone());
    public.map(|entry| entry.perms).collect()
}

/// Layout: string scheme, string id.
impl Record for Id {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            scheme: reader.string()?,
            id: reader.string()?,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_string(&self.scheme);
        out.put_string(&self.id);
    }
}

/// Layout: int perms, Id.
impl Record for Acl {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            perms: Perms(reader.i32()?),
            id: Id::decode(reader)?,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(self.perms.0);
        self.id.encode(out);
    }
}

/// Smallest encoding of one entry: perms and two empty strings.
pub(crate) const ACL_BYTES_MIN: usize = 12;

pub(crate) fn decode_acls(reader: &mut Reader<'_>) -> Result<alloc::vec::Vec<Acl>, DecodeError> {
    reader.vec(ACL_BYTES_MIN, Acl::decode)
}
