//! Reads the records of a time lease.

use std::time::UNIX_EPOCH;

use serde::Serialize;
use zk_client::Result;
use zk_proto::path::{parent_of, split};
use zk_recipes::__private::{
    ChildList, ListedZnode, RecipeKind, parse_lease_number, read_lease_records,
};

use crate::TreeReader;
use crate::nodes::ID_CHARS_MAX;

/// The record of a lease. The lease is free after its end.
#[derive(Debug, Serialize)]
pub struct LeaseReport {
    /// The path of the record.
    pub path: String,
    /// The id of the last holder.
    pub id: String,
    /// The end, which includes the skew of the clocks.
    pub end_ms: i64,
    /// Whether the holder renews the lease in `run`, so that it answers a handover.
    pub is_running: bool,
}

/// Reads the leases of a znode, the one that ends last first.
///
/// # Errors
/// The error of a read.
pub async fn read_leases(znode: ListedZnode<'_>) -> Result<Vec<LeaseReport>> {
    let mut leases = read_lease_records(znode).await?;
    leases.sort_by_key(|lease| std::cmp::Reverse(lease.end));
    let reports = leases.into_iter().map(|lease| {
        let end = lease.end.duration_since(UNIX_EPOCH).unwrap_or_default();
        LeaseReport {
            is_running: lease.is_running,
            path: lease.path,
            id: lease.holder.chars().take(ID_CHARS_MAX).collect(),
            end_ms: end.as_millis().try_into().unwrap_or(i64::MAX),
        }
    });
    Ok(reports.collect())
}

/// Whether the lease at `path` is one of several, which its parent shows.
pub(crate) async fn is_counted_lease(zk: &dyn TreeReader, path: &str) -> Result<bool> {
    let Some((parent, name)) = split(path).filter(|(_, name)| parse_lease_number(name).is_some())
    else {
        return Ok(false);
    };
    let names = RecipeKind::TimeLease
        .layout()
        .children
        .iter()
        .chain([&name]);
    let znode = ListedZnode {
        zk,
        path: parent,
        children: &ChildList::from(Vec::from_iter(names.map(|name| (*name).to_owned()))),
    };
    let leases = read_lease_records(znode).await?;
    Ok(leases.iter().any(|lease| parent_of(&lease.path) == path))
}
