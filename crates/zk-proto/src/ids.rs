//! The ids of transactions, sessions, requests and servers.

use core::fmt;

/// A transaction id. The upper 32 bits contain the epoch, the lower 32 bits a counter.
///
/// ```
/// # use zk_proto::Zxid;
/// let zxid = Zxid(0x2_0000_0007);
/// assert_eq!((zxid.epoch(), zxid.counter()), (2, 7));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Zxid(pub i64);

impl Zxid {
    /// The zxid before the first transaction.
    pub const ZERO: Self = Self(0);

    /// The zxid with counter 0 in `epoch`. No transaction has this id.
    #[doc(hidden)]
    #[must_use]
    pub const fn of_epoch(epoch: u32) -> Self {
        Self((epoch as i64) << 32)
    }

    /// The epoch of the leader that created the transaction.
    #[must_use]
    #[expect(clippy::cast_sign_loss, reason = "an epoch is a bit pattern")]
    pub const fn epoch(self) -> u32 {
        ((self.0 as u64) >> 32) as u32
    }

    /// The number of the transaction within its epoch.
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "only the lower half is needed"
    )]
    #[expect(clippy::cast_sign_loss, reason = "a counter is a bit pattern")]
    pub const fn counter(self) -> u32 {
        self.0 as u32
    }

    /// The id of the next transaction. After the last id of an epoch, the counter overflows into
    /// the epoch. This is normal for a standalone server. A leader must give up its role before
    /// this happens.
    #[doc(hidden)]
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }
}

impl fmt::Display for Zxid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// A session id, which is unique during the life of an ensemble. Zero means that there is no
/// session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct SessionId(pub i64);

impl SessionId {
    /// The last six hexadecimal digits. They find the session in a log, but cannot resume it.
    #[doc(hidden)]
    #[must_use]
    pub const fn suffix(self) -> Self {
        Self(self.0 & 0xff_ffff)
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// The number that a client gives to a request, or one of the reserved negative numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Xid(pub i32);

impl Xid {
    /// The xid of watch events.
    pub const NOTIFICATION: Self = Self(-1);
    /// The xid of pings and their replies.
    pub const PING: Self = Self(-2);
    /// The xid of auth requests and their replies.
    pub const AUTH: Self = Self(-4);
    /// The xid of setWatches requests, which a client sends after it has reconnected.
    pub const SET_WATCHES: Self = Self(-8);
    /// The xid of the error transaction with which our leader records that a client has resumed its
    /// session. No request has it.
    pub const RESUME: Self = Self(-16);
}

/// The id of a server in its ensemble, as in the file `myid`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerId(pub i64);

impl ServerId {
    /// An observer without an id of its own sends this on the election port. The receiver gives
    /// each such connection a negative id (`QuorumPeer.OBSERVER_ID`).
    pub const ANONYMOUS_OBSERVER: Self = Self(i64::MAX);

    /// Whether several observers may use this id: [`Self::ANONYMOUS_OBSERVER`], or -1, which
    /// Apache's server has without a `myid`.
    #[must_use]
    pub const fn is_anonymous(self) -> bool {
        matches!(self, Self::ANONYMOUS_OBSERVER | Self(-1))
    }
}

impl fmt::Display for ServerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
