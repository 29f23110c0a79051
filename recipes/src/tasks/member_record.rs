//! The data of the znode of a member that shares work.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::support::hash::stable_hash;

/// All fields are optional, because members of other versions and of kazoo write other data.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct MemberRecord {
    /// The data from [`LockOptions::data`](crate::LockOptions::data).
    #[serde(
        with = "crate::layout::payload",
        skip_serializing_if = "Bytes::is_empty"
    )]
    pub(super) data: Bytes,
    /// The items that a member of a [`Partitioner`](crate::Partitioner) divides.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) items: Option<ItemsDigest>,
    /// The items or tasks that this member has [declined](super::declines), each with the sequence
    /// number of that decline.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) declined: BTreeMap<String, u32>,
}

impl MemberRecord {
    pub(super) fn decode(data: &[u8]) -> Self {
        serde_json::from_slice(data).unwrap_or_default()
    }

    pub(super) fn encode(&self) -> Bytes {
        let json = serde_json::to_vec(self).expect("a map with text keys is valid JSON");
        json.into()
    }
}

/// A count and a hash of a set of items. The set itself can be too large for a znode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ItemsDigest {
    pub(super) count: usize,
    hash: u64,
}

impl ItemsDigest {
    pub(super) fn new(items: &BTreeSet<String>) -> Self {
        let names = items.iter().flat_map(|item| item.bytes().chain([0]));
        Self {
            count: items.len(),
            hash: stable_hash(names),
        }
    }
}
