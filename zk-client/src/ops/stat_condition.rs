//! Conditions on a Stat, which `zk-server` checks inside a transaction.

use zk_proto::{Stat, Zxid};

/// A condition for [`Handle::check_stat`](crate::Handle::check_stat).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatCondition {
    /// The znode is the one with this czxid.
    Czxid(Zxid),
    /// The znode has no data, and is not ephemeral.
    EmptyPersistent,
    /// The znode has at most this many children. Servers before release 0.3.0 always reject it.
    MaxChildren(usize),
}

impl StatCondition {
    /// Whether a znode with this Stat meets the condition.
    #[must_use]
    pub fn is_met_by(self, stat: &Stat) -> bool {
        match self {
            Self::Czxid(czxid) => stat.czxid == czxid,
            Self::EmptyPersistent => stat.data_length == 0 && stat.ephemeral_owner == 0,
            Self::MaxChildren(max) => usize::try_from(stat.num_children).is_ok_and(|n| n <= max),
        }
    }

    /// The Stat of the request. The server ignores each field that is −1.
    pub(crate) fn to_stat(self) -> Stat {
        let any = Stat {
            czxid: Zxid(-1),
            mzxid: Zxid(-1),
            pzxid: Zxid(-1),
            ctime: -1,
            mtime: -1,
            version: -1,
            cversion: -1,
            aversion: -1,
            ephemeral_owner: -1,
            data_length: -1,
            num_children: -1,
        };
        match self {
            Self::Czxid(czxid) => Stat { czxid, ..any },
            Self::EmptyPersistent => Stat {
                data_length: 0,
                ephemeral_owner: 0,
                ..any
            },
            Self::MaxChildren(max) => Stat {
                num_children: (-2_i32).saturating_sub(max.try_into().unwrap_or(i32::MAX)),
                ..any
            },
        }
    }
}
