//! Reads the ranks of the candidates of an election, and the waiting takers of a lease.

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde::{Serialize, Serializer};
use zk_client::{Error, Result};
use zk_proto::path::join;
use zk_recipes::__private::{
    StoredRank, control_directory_of_lease, is_rank_name, or_empty, read_if_allowed,
};

use crate::TreeReader;
use crate::nodes::ID_CHARS_MAX;

/// A reader that shows only a few candidates still reads this many ranks to find theirs.
const RANKS_READ_MIN: usize = 1_000;

/// A client that waits for a lease.
#[derive(Debug, Serialize)]
pub struct LeaseTaker {
    /// The path of its record.
    pub path: String,
    /// Its id.
    pub id: String,
    /// `None` if it has no rank.
    #[serde(serialize_with = "serialize_rank")]
    pub rank: Option<u64>,
    /// When it has begun to wait.
    pub since_ms: i64,
}

/// Reads the clients that wait for the lease at `path`, the oldest first.
///
/// # Errors
/// The error of a listing or a read.
pub async fn read_takers(zk: &dyn TreeReader, path: &str) -> Result<Vec<LeaseTaker>> {
    let mut ranks = read_ranks(zk, &control_directory_of_lease(path)).await?;
    ranks.truncate(zk.limits().shown_max);
    let takers = ranks.into_iter().map(|record| LeaseTaker {
        path: record.path,
        id: record.candidate,
        rank: record.rank,
        since_ms: record.stat.ctime,
    });
    Ok(takers.collect())
}

/// Reads the ranks that the user may see, the oldest first.
pub(crate) async fn read_ranks(zk: &dyn TreeReader, directory: &str) -> Result<Vec<StoredRank>> {
    let limits = zk.limits();
    let names_max = limits.shown_max.max(RANKS_READ_MIN);
    let names = or_empty(zk.list_children(directory, names_max, &is_rank_name).await)?.names;
    let read = async |name: &str| {
        let path = join(directory, name);
        let node = read_if_allowed(zk, &path).await?;
        let mut record = node.and_then(|node| StoredRank::parse(path, &node));
        if let Some(record) = &mut record {
            record.candidate = record.candidate.chars().take(ID_CHARS_MAX).collect();
        }
        Ok::<_, Error>(record)
    };
    let reads = Vec::from_iter(names.iter().map(|name| read(name).boxed()));
    let records = stream::iter(reads).buffered(limits.in_flight_max).boxed();
    let records: Vec<_> = records.try_collect().await?;
    let mut records = Vec::from_iter(records.into_iter().flatten());
    records.sort_by_key(|record| record.stat.czxid);
    Ok(records)
}

/// JavaScript would round the number.
pub(crate) fn serialize_rank<S: Serializer>(
    rank: &Option<u64>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    rank.map(|rank| rank.to_string()).serialize(serializer)
}
