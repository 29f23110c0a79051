//! The marks, ranks and handover requests of elections and leases (ADR 47).
//!
//! ```text
//!  _c_xxxxxxxx-xxxx-80xx-xxxx-xxxxxxxxxxxx-latch-0000000017   a candidate without a rank
//!  _c_xxxxxxxx-xxxx-81xx-xxxx-xxxxxxxxxxxx-latch-0000000018   a candidate with a rank
//!
//!  <parent>/.zk-election-<name>   the control directory of the election <parent>/<name>
//!  <path>/.zk-takers              the control directory of a lease
//!    _c_<uuid>-rank               ephemeral; {"candidate": "…", "rank": 7}
//!    _c_<uuid>-handover           ephemeral; {"leader_token": 23, "to": "host-2",
//!                                             "timeout": "10s",
//!                                             "accepted": {"successor": "…", "grace": "5s"}}
//! ```
//!
//! Other libraries and earlier releases use UUIDs of version 4. So version 8 proves that a
//! candidate answers a handover, and that it queues again if its znode is deleted while it waits.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use uuid::Uuid;
use zk_client::{ErrorKind, Handle, Node, Result, Stat};
use zk_proto::path::split;

use super::contender::strip_own_protection;
use super::{Contender, Family, Layout, LockKind, child_path};
use crate::fencing_token::FencingToken;

pub(crate) const RANK_LABEL: &str = "rank";
pub(crate) const HANDOVER_LABEL: &str = "handover";

/// The byte of a UUID that has its version in the upper half.
const MARK_BYTE: usize = 6;
/// The position of that byte's two digits in the name of a contender.
const MARK_DIGITS: std::ops::Range<usize> = 17..19;

/// The mark in the name of a candidate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CandidateKind {
    /// The candidate leads as soon as it is first.
    Unranked = 0x80,
    /// The candidate leads when it is first and a write to its znode has elected it.
    Ranked = 0x81,
}

impl CandidateKind {
    /// Returns `None` for the contenders of locks, of other libraries and of earlier releases.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        strip_own_protection(name)?;
        let mark = u8::from_str_radix(name.get(MARK_DIGITS)?, 16).ok()?;
        let mut kinds = [Self::Unranked, Self::Ranked].into_iter();
        kinds.find(|kind| *kind as u8 == mark)
    }

    /// Whether the contender at `path` may still yield when it is first, so that it does not lead.
    #[must_use]
    pub fn is_undecided(path: &str, stat: &Stat) -> bool {
        let kind = split(path).and_then(|(_, name)| Self::of_name(name));
        kind == Some(Self::Ranked) && stat.version == 0
    }

    /// Returns the function that begins a name with the marked UUID.
    pub(crate) fn protection(self) -> fn(&mut String, &Uuid) {
        match self {
            Self::Unranked => |path, uuid| Self::Unranked.push_protection(path, uuid),
            Self::Ranked => |path, uuid| Self::Ranked.push_protection(path, uuid),
        }
    }

    fn push_protection(self, path: &mut String, uuid: &Uuid) {
        let mut bytes = uuid.into_bytes();
        bytes[MARK_BYTE] = self as u8;
        let mut buffer = Uuid::encode_buffer();
        let marked = Uuid::from_bytes(bytes).hyphenated();
        path.extend(["_c_", marked.encode_lower(&mut buffer), "-"]);
    }
}

/// Whether the name proves that a contender takes part in an election, and not in a lock.
#[must_use]
pub fn is_candidate_name(name: &str) -> bool {
    Contender::parse(name).is_some_and(|contender| {
        contender.family() == Family::LeaderElectionSupport
            || name.contains(Layout::Curator.label(LockKind::Latch))
            || CandidateKind::of_name(name).is_some()
    })
}

/// The directory lies beside the election, because Curator takes each child for a candidate.
/// Returns `None` for the root.
#[must_use]
pub fn control_directory_of_election(path: &str) -> Option<String> {
    let (parent, name) = split(path.trim_end_matches('/'))?;
    Some(child_path(parent, &format!(".zk-election-{name}")))
}

/// The directory in which the waiting takers of a lease publish their ranks.
#[must_use]
pub fn control_directory_of_lease(path: &str) -> String {
    child_path(path, ".zk-takers")
}

/// The data of a znode with the label [`RANK_LABEL`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RankRecord {
    pub(crate) candidate: String,
    pub(crate) rank: Option<u64>,
}

/// The published rank of a candidate or of a waiting taker.
#[derive(Debug)]
pub struct StoredRank {
    /// The path of the record.
    pub path: String,
    /// The Stat of the record.
    pub stat: Stat,
    /// The name of a candidate's znode, or the id of a taker.
    pub candidate: String,
    /// `None` for an ineligible candidate, and for a taker without a rank.
    pub rank: Option<u64>,
}

impl StoredRank {
    /// Returns `None` if the znode is no record of a rank.
    #[must_use]
    pub fn parse(path: String, node: &Node) -> Option<Self> {
        let RankRecord { candidate, rank } = parse_record(node)?;
        Some(Self {
            path,
            stat: node.stat,
            candidate,
            rank,
        })
    }
}

/// The data of a znode with the label [`HANDOVER_LABEL`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct HandoverRecord {
    /// The term that should end.
    pub(crate) leader_token: FencingToken,
    /// The id of the candidate that should lead.
    pub(crate) to: Option<String>,
    /// For how long after its creation the request counts. Its client may be killed meanwhile.
    #[serde(with = "humantime_serde")]
    pub(crate) timeout: Duration,
    /// The leader adds this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) accepted: Option<HandoverAcceptance>,
}

/// The leader's answer to a request.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct HandoverAcceptance {
    /// The name of a candidate's znode, or the id of a taker.
    pub(crate) successor: String,
    /// How long the leader's handler may still run.
    #[serde(with = "humantime_serde")]
    pub(crate) grace: Duration,
}

/// A request for a handover, and its znode.
#[derive(Debug)]
pub(crate) struct StoredHandover {
    pub(crate) path: String,
    pub(crate) created_ms: i64,
    pub(crate) record: HandoverRecord,
}

/// Whether a child of a control directory has the name of a rank.
#[must_use]
pub fn is_rank_name(name: &str) -> bool {
    strip_own_protection(name) == Some(RANK_LABEL)
}

/// Reads the ranks in a control directory, the oldest first.
pub(crate) async fn read_ranks(zk: &Handle, directory: &str) -> Result<Vec<StoredRank>> {
    let mut ranks = read_records(zk, directory, RANK_LABEL, StoredRank::parse).await?;
    ranks.sort_by_key(|rank| rank.stat.czxid);
    Ok(ranks)
}

pub(crate) async fn read_handovers(zk: &Handle, directory: &str) -> Result<Vec<StoredHandover>> {
    let parse = |path, node: &Node| {
        Some(StoredHandover {
            path,
            created_ms: node.stat.ctime,
            record: parse_record(node)?,
        })
    };
    read_records(zk, directory, HANDOVER_LABEL, parse).await
}

/// Returns `None` if the kind or the data of the znode does not fit.
fn parse_record<R: DeserializeOwned>(node: &Node) -> Option<R> {
    let record = serde_json::from_slice(&node.data).ok();
    record.filter(|_| node.stat.ephemeral_owner != 0)
}

/// Reads the children with this label. A missing directory has none.
async fn read_records<T>(
    zk: &Handle,
    directory: &str,
    label: &str,
    parse: impl Fn(String, &Node) -> Option<T>,
) -> Result<Vec<T>> {
    // A candidate creates its next record before it deletes the last one. So if a listed record is
    // gone, the list may lack the record that replaces it.
    'listing: loop {
        let children = zk.children(directory).optional().await?;
        let mut names = children.map(|children| children.names).unwrap_or_default();
        names.retain(|name| strip_own_protection(name) == Some(label));
        let paths = Vec::from_iter(names.iter().map(|name| child_path(directory, name)));
        let replies = zk.get_all(&paths).await;

        let mut records = Vec::new();
        for (path, reply) in paths.into_iter().zip(replies) {
            let node = match reply {
                Err(error) if error.kind() == ErrorKind::NoNode => continue 'listing,
                reply => reply?.0,
            };
            records.extend(parse(path, &node));
        }
        return Ok(records);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_a_marked_name_has_a_kind(random: [u8; 16]) {
            let uuid = uuid::Builder::from_random_bytes(random).into_uuid();
            let plain = format!("_c_{uuid}-lock-0000000001");
            prop_assert_eq!(CandidateKind::of_name(&plain), None);
            prop_assert!(!is_candidate_name(&plain));

            for kind in [CandidateKind::Unranked, CandidateKind::Ranked] {
                let mut name = String::new();
                kind.protection()(&mut name, &uuid);
                let marked = Uuid::parse_str(name.trim_matches('-').trim_start_matches("_c_"));
                prop_assert_eq!(marked?.get_version_num(), 8);
                name.push_str("lock-0000000001");
                prop_assert_eq!(CandidateKind::of_name(&name), Some(kind));
                prop_assert!(is_candidate_name(&name));
            }
        }
    }

    #[test]
    fn the_control_directory_lies_beside_the_election() {
        let directory = control_directory_of_election;
        assert_eq!(directory("/db").unwrap(), "/.zk-election-db");
        assert_eq!(directory("/shop/db/").unwrap(), "/shop/.zk-election-db");
        assert_eq!(directory("/"), None);
    }
}
