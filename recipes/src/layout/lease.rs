//! The records of time leases.
//!
//! ```text
//!  <path>/lease_holder       the lease of one client
//!  <path>/<n>/lease_holder   one of several leases, from 0 on
//!
//!  {"version": 1, "holder": "host-1", "end": "2030-01-31T12:00:00",
//!   "zk_write": {"session": "0x1000a3f5c2d0000", "version": 7, "count": 2}}
//! ```
//!
//! kazoo writes the first three fields. [`LeaseWrite`] has the further fields of `zk_write`.

use std::time::{Duration, SystemTime};

use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};
use zk_client::__private::pipeline;
use zk_client::{CodecError, Node, Result};

use super::child_path;
use super::json::read_variant_or_default;
use super::listing::{ListedZnode, read_if_allowed};
use crate::fencing_token::FencingToken;

/// The name of the record.
pub(crate) const LEASE_HOLDER: &str = "lease_holder";

/// The directory of the first of several leases. Clients take the lowest free number.
pub(crate) const FIRST_LEASE: &str = "0";

/// The largest number of leases at one path. Each attempt reads the records of all leases.
pub(crate) const LEASE_COUNT_MAX: u32 = 1_000;

/// The version of the record's format.
const RECORD_VERSION: u32 = 1;

/// The data of [`LEASE_HOLDER`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LeaseRecord {
    version: u32,
    pub(crate) holder: String,
    /// The end of the lease in UTC, without a time zone.
    end: String,
    #[serde(default, deserialize_with = "read_variant_or_default")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) zk_write: Option<LeaseWrite>,
}

/// The write that has stored a record.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LeaseWrite {
    pub(crate) session: String,
    /// The version of the znode after the write. A client that does not know this object keeps it,
    /// and the version then shows that it describes an earlier write.
    pub(crate) version: i32,
    /// The number of leases that the writer allows at the path.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) count: Option<u32>,
    /// A random id of the call of `run` that keeps renewing the lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) run: Option<String>,
    /// The token of the term that this write has renewed. Without it, the token is the mzxid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<FencingToken>,
    /// Whether a handover has reserved the lease for a holder that has not begun yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_offer: bool,
}

impl LeaseRecord {
    pub(crate) fn new(holder: &str, end: SystemTime, write: Option<LeaseWrite>) -> Self {
        // Round up, because the format has whole seconds and the lease must not end too early.
        let end = end + Duration::from_nanos(999_999_999);
        let end = humantime::format_rfc3339_seconds(end).to_string();
        Self {
            version: RECORD_VERSION,
            holder: holder.to_owned(),
            end: end.trim_end_matches('Z').to_owned(),
            zk_write: write,
        }
    }

    pub(crate) fn from_node(node: &Node) -> Result<Self, CodecError> {
        let mut record: Self = serde_json::from_slice(&node.data).map_err(CodecError::new)?;
        record
            .zk_write
            .take_if(|write| write.version != node.stat.version);
        Ok(record)
    }

    /// The call of `run` that has written the record.
    pub(crate) fn run(&self) -> Option<&str> {
        self.zk_write.as_ref()?.run.as_deref()
    }

    /// Whether the client `id` may replace the record. An unknown format is never free.
    pub(crate) fn is_free(&self, id: &str, clock: SystemTime) -> Result<bool, CodecError> {
        if self.version != RECORD_VERSION {
            return Ok(false);
        }
        Ok(self.holder == id || self.end_time()? <= clock)
    }

    pub(crate) fn end_time(&self) -> Result<SystemTime, CodecError> {
        let invalid = |error| CodecError::new(format!("the end of the lease: {error}"));
        humantime::parse_rfc3339_weak(&self.end).map_err(invalid)
    }
}

/// A lease that is held or has been held.
#[derive(Debug)]
pub struct StoredLease {
    /// The path of the record.
    pub path: String,
    /// The id of the last holder.
    pub holder: String,
    /// When the lease becomes free.
    pub end: SystemTime,
    /// The fencing token of the holder.
    pub token: FencingToken,
    /// Whether the holder renews the lease in `run`, so that it answers a handover.
    pub is_running: bool,
    /// Whether a handover has reserved the lease for a holder that has not begun yet.
    pub is_offer: bool,
    /// Whether this is one of several leases.
    pub(crate) is_counted: bool,
    /// The number of leases that the holder allows, if the record shows it.
    pub(crate) count: Option<u32>,
}

impl StoredLease {
    /// Returns `None` if the znode is no record of this kind.
    pub(crate) fn parse(path: String, node: &Node, is_counted: bool) -> Option<Self> {
        let record = LeaseRecord::from_node(node).ok()?;
        let end = record.end_time().ok()?;
        let write = record.zk_write.as_ref();
        let count = write.and_then(|write| write.count);
        // The writer shows whether the record is a lease of its own, or one of several.
        if is_counted && write.is_some() && count.is_none() {
            return None;
        }
        let token = write.and_then(|write| write.token);
        Some(Self {
            path,
            end,
            token: token.unwrap_or(node.stat.mzxid.into()),
            is_running: record.run().is_some(),
            is_offer: write.is_some_and(|write| write.is_offer),
            is_counted,
            count,
            holder: record.holder,
        })
    }

    /// Whether the lease is reserved for its holder at this time.
    #[must_use]
    pub fn is_held_at(&self, time: SystemTime) -> bool {
        time < self.end
    }
}

/// Returns the number of a lease from the name of its directory.
#[must_use]
pub fn parse_lease_number(name: &str) -> Option<u32> {
    let number = name.parse::<u32>().ok()?;
    (number < LEASE_COUNT_MAX && number.to_string() == name).then_some(number)
}

/// Reads the leases of a znode, with and without a count. Leaves out the znodes that are no record.
///
/// # Errors
/// The error of a read. A znode that is missing or unreadable causes none.
pub async fn read_lease_records(znode: ListedZnode<'_>) -> Result<Vec<StoredLease>> {
    let mut leases = Vec::new();
    if znode.has_child(LEASE_HOLDER) {
        leases.extend(read_lease(znode, None).await?);
    }
    // Without the first lease, the numbers are the keys of an application.
    if znode.has_child(FIRST_LEASE)
        && let Some(first) = read_lease(znode, Some(FIRST_LEASE)).await?
    {
        let mut reads = Vec::new();
        for name in znode.names() {
            if parse_lease_number(name).is_some_and(|number| number > 0) {
                reads.push(read_lease(znode, Some(name)));
            }
        }
        let others: Vec<_> = pipeline(reads).boxed().try_collect().await?;
        leases.push(first);
        leases.extend(others.into_iter().flatten());
    }
    Ok(leases)
}

/// Reads the znode's own record, or that of its child `number`.
async fn read_lease(znode: ListedZnode<'_>, number: Option<&str>) -> Result<Option<StoredLease>> {
    let directory = number.map_or_else(|| znode.path.to_owned(), |name| znode.child_path(name));
    let path = child_path(&directory, LEASE_HOLDER);
    let node = read_if_allowed(znode.zk, &path).await?;
    Ok(node.and_then(|node| StoredLease::parse(path, &node, number.is_some())))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_record_of_kazoo_round_trips() {
        let text = r#"{"version": 1, "holder": "host-1", "end": "2030-01-31T12:00:00"}"#;
        let record = serde_json::from_str::<LeaseRecord>(text).unwrap();
        let end = UNIX_EPOCH + Duration::from_secs(1_896_091_200);
        let before = end - Duration::from_secs(1);
        assert!(record.is_free("host-1", before).unwrap());
        assert!(!record.is_free("host-2", before).unwrap());
        assert!(record.is_free("host-2", end).unwrap());
        for end in [end, before + Duration::from_nanos(1)] {
            let written = serde_json::to_string(&LeaseRecord::new("host-1", end, None)).unwrap();
            assert_eq!(written, text.replace(": ", ":").replace(", ", ","));
        }
    }
}
