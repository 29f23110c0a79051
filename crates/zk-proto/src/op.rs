//! Operation codes (`ZooDefs.OpCode`, 3.9.5).

use core::fmt;

/// An operation code. Unknown codes are valid values too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpCode(pub i32);

macro_rules! ops {
    ($($(#[$doc:meta])* $name:ident = $value:literal, $text:literal;)*) => {
        impl OpCode {
            $($(#[$doc])* pub const $name: Self = Self($value);)*

            /// The operation's name, as in Apache ZooKeeper, or `unknown`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self.0 { $($value => $text,)* _ => "unknown" }
            }

            /// All operations that have a name.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];
        }
    };
}

ops! {
    /// A watch event. It is never a request.
    NOTIFICATION = 0, "notification";
    /// Create a znode. The reply contains its path.
    CREATE = 1, "create";
    /// Delete a znode.
    DELETE = 2, "delete";
    /// Get the Stat of a znode.
    EXISTS = 3, "exists";
    /// Get the data and the Stat of a znode.
    GET_DATA = 4, "getData";
    /// Replace the data of a znode.
    SET_DATA = 5, "setData";
    /// Get the ACL and the Stat of a znode.
    GET_ACL = 6, "getACL";
    /// Replace the ACL of a znode.
    SET_ACL = 7, "setACL";
    /// Get the names of a znode's children.
    GET_CHILDREN = 8, "getChildren";
    /// Make the server catch up with the leader.
    SYNC = 9, "sync";
    /// Keep the session alive.
    PING = 11, "ping";
    /// Get the names of a znode's children and its Stat.
    GET_CHILDREN2 = 12, "getChildren2";
    /// Check the version of a znode. Allowed only in a multi.
    CHECK = 13, "check";
    /// Execute several writes atomically.
    MULTI = 14, "multi";
    /// Create a znode. The reply contains its path and its Stat.
    CREATE2 = 15, "create2";
    /// Change the membership of the ensemble.
    RECONFIG = 16, "reconfig";
    /// Check whether the client has a watch.
    CHECK_WATCHES = 17, "checkWatches";
    /// Remove watches.
    REMOVE_WATCHES = 18, "removeWatches";
    /// Create a container znode.
    CREATE_CONTAINER = 19, "createContainer";
    /// Delete a container or TTL znode. Only the server itself creates this request.
    DELETE_CONTAINER = 20, "deleteContainer";
    /// Create a znode with a time to live.
    CREATE_TTL = 21, "createTTL";
    /// Execute several reads.
    MULTI_READ = 22, "multiRead";
    /// Authenticate.
    AUTH = 100, "auth";
    /// Resend watches after a reconnect, without persistent ones.
    SET_WATCHES = 101, "setWatches";
    /// Exchange a SASL token.
    SASL = 102, "sasl";
    /// Get the ephemeral znodes of this session below a path.
    GET_EPHEMERALS = 103, "getEphemerals";
    /// Get the number of a znode's descendants.
    GET_ALL_CHILDREN_NUMBER = 104, "getAllChildrenNumber";
    /// Resend watches after a reconnect, including persistent ones.
    SET_WATCHES2 = 105, "setWatches2";
    /// Add a persistent watch.
    ADD_WATCH = 106, "addWatch";
    /// Get the identities of the connection.
    WHO_AM_I = 107, "whoAmI";
    /// Get the names of a znode's ephemeral or other children. It is ClickHouse Keeper's.
    FILTERED_LIST = 500, "filteredList";
    /// Check that a znode does not exist. It is ClickHouse Keeper's.
    CHECK_NOT_EXISTS = 501, "checkNotExists";
    /// Create a znode unless it exists. It is ClickHouse Keeper's.
    CREATE_IF_NOT_EXISTS = 502, "createIfNotExists";
    /// Delete a subtree. It is ClickHouse Keeper's.
    REMOVE_RECURSIVE = 503, "removeRecursive";
    /// Check the Stat of a znode. It is ClickHouse Keeper's.
    CHECK_STAT = 504, "checkStat";
    /// Delete a znode if that is possible. It is ClickHouse Keeper's.
    TRY_REMOVE = 505, "tryRemove";
    /// Get a znode's children with their data. It is ClickHouse Keeper's.
    LIST_WITH_DATA = 506, "listWithData";
    /// Add to a counter. It is ours.
    ADD = 2001, "add";
    /// Remove or claim the oldest children. It is ours.
    TAKE = 2002, "take";
    /// Get a part of a znode's children. It is ours.
    PAGE = 2003, "page";
    /// A sync that a quorum confirms. It is ours.
    QUORUM_SYNC = 2004, "quorumSync";
    /// Get the next part of a snapshot of the whole tree. It is ours.
    SNAPSHOT = 2005, "snapshot";
    /// Create a session. Only the server itself creates this request.
    CREATE_SESSION = -10, "createSession";
    /// Close the session.
    CLOSE_SESSION = -11, "closeSession";
    /// A refused write; made by the server itself.
    ERROR = -1, "error";
}

impl fmt::Display for OpCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name(), self.0)
    }
}
