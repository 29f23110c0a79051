//! The names and data of the items of queues.
//!
//! ```text
//!  queue-0000000017                     Curator's DistributedQueue
//!  queue-1000000050000000017            its priority queue: 1 or 0 for the sign, 8 hex digits
//!  queue-|192F3A1B2C4|0000000017        its delay queue: ms since the Unix epoch, in hex
//!  qn-0000000017                        ZooKeeper's DistributedQueue, Curator's simple queue
//!  entry-100-0000000017                 kazoo's queues: priority 0 to 999
//!
//!  00 01 00 01 │ 01 │ 00 00 00 02 │ 68 69 │ 02     "hi" as Curator's queues write it
//!  version     │ item │ length    │ bytes │ end    several items may follow each other
//! ```
//!
//! An item is a persistent znode without children. Its claim is ephemeral, and has the same name.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use zk_client::{Node, Stat};

use super::is_reserved_name;

/// The claims of a queue are in the directory that has the queue's path and this suffix.
pub const CLAIMS_SUFFIX: &str = "-claims";

/// The child of a queue that has its claims, if the ACLs or the chroot allow nothing else.
pub const INNER_CLAIMS: &str = ".zk-claims";

/// The child of kazoo's `LockingQueue` that has its items.
pub const KAZOO_ITEMS: &str = "entries";
/// The child of kazoo's `LockingQueue` that has its claims.
pub const KAZOO_CLAIMS: &str = "taken";

/// One format for each form of names.
pub const QUEUE_FORMATS: [QueueFormat; 3] = [
    QueueFormat::Curator,
    QueueFormat::Simple,
    QueueFormat::Kazoo,
];

/// Whether any format gives this name to an item, and so to its claim.
pub(super) fn is_item_name(name: &str) -> bool {
    QUEUE_FORMATS
        .iter()
        .any(|format| format.parse(name).is_some())
}

/// Whether a znode is of the kind of an item or a job.
pub(crate) const fn is_item_kind(stat: &Stat) -> bool {
    stat.ephemeral_owner == 0 && stat.num_children == 0
}

/// Whether a znode is of the kind of a claim.
pub(crate) const fn is_claim_kind(stat: &Stat) -> bool {
    stat.ephemeral_owner != 0
}

/// Whether a directory of claims can have a child with this name.
pub(crate) fn fits_among_claims(name: &str) -> bool {
    is_reserved_name(name) || is_item_name(name)
}

/// The format of the names and the data of a queue's items. `QueueOptions::format` sets it, and a
/// configuration file names it in snake case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum QueueFormat {
    /// The format of Curator's `DistributedQueue`, `DistributedPriorityQueue` and
    /// `DistributedDelayQueue`.
    #[default]
    Curator,
    /// The format of Curator's `SimpleDistributedQueue` and ZooKeeper's `DistributedQueue`. It
    /// supports no priorities and no delays.
    Simple,
    /// The format of kazoo's `Queue`. It supports no delays.
    Kazoo,
    /// The format of kazoo's `LockingQueue`. It supports no delays.
    KazooLocking,
}

/// The property that orders an item among the others of its queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rank {
    /// Items are delivered in the order of arrival.
    Arrival,
    /// Items with lower numbers are delivered first.
    Priority(i32),
    /// The item is not delivered before this time, in ms since the Unix epoch.
    At(u64),
}

/// The position of an item in its queue. The item with the smallest key is next.
///
/// ```
/// use zk_recipes::__private::{ItemKey, Rank};
/// use zk_recipes::queue::QueueFormat;
/// let key = QueueFormat::Curator.parse("queue-0000000017");
/// assert_eq!(key, Some(ItemKey { rank: Rank::Arrival, seq: 17 }));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ItemKey {
    /// The order by arrival, priority or time.
    pub rank: Rank,
    /// The sequence number that the server has appended to the name. After `i32::MAX`, the server
    /// continues with negative numbers. As unsigned numbers, they stay in order.
    pub seq: u32,
}

/// The default priority of kazoo, and its lowest priority.
const KAZOO_DEFAULT_PRIORITY: i32 = 100;
const KAZOO_PRIORITY_MAX: i32 = 999;

/// Curator's queues write `FORMAT_VERSION` before the items, `ITEM_TAG` before each item, and
/// `END_TAG` after the last item.
const FORMAT_VERSION: i32 = 0x0001_0001;
const ITEM_TAG: u8 = 1;
const END_TAG: u8 = 2;

const VERSION_BYTES: usize = 4;
/// The tag and the length before each item.
const ITEM_HEADER_BYTES: usize = 5;

#[doc(hidden)]
impl QueueFormat {
    /// The name prefix with which to create a sequential znode. `None` if the format does not
    /// support the rank.
    #[must_use]
    pub fn prefix(self, rank: Rank) -> Option<String> {
        Some(match (self, rank) {
            (Self::Curator, Rank::Arrival) => "queue-".to_owned(),
            (Self::Curator, Rank::Priority(priority)) => {
                format!("queue-{}{priority:08X}", i32::from(priority >= 0))
            }
            (Self::Curator, Rank::At(ms)) => format!("queue-|{ms:08X}|"),
            (Self::Simple, Rank::Arrival) => "qn-".to_owned(),
            (Self::Kazoo | Self::KazooLocking, Rank::Arrival) => {
                format!("entry-{KAZOO_DEFAULT_PRIORITY:03}-")
            }
            (
                Self::Kazoo | Self::KazooLocking,
                Rank::Priority(priority @ 0..=KAZOO_PRIORITY_MAX),
            ) => format!("entry-{priority:03}-"),
            (Self::Simple | Self::Kazoo | Self::KazooLocking, _) => return None,
        })
    }

    /// Parses the name of an item. Returns `None` for a foreign name.
    #[must_use]
    pub fn parse(self, name: &str) -> Option<ItemKey> {
        let rest = name.strip_prefix(match self {
            Self::Curator => "queue-",
            Self::Simple => "qn-",
            Self::Kazoo | Self::KazooLocking => "entry-",
        })?;
        // Negative numbers with ten digits have 11 characters.
        [10, 11].into_iter().find_map(|length| {
            let (rank, digits) = rest.split_at_checked(rest.len().checked_sub(length)?)?;
            let seq = digits.parse::<i32>().ok()?;
            let rank = self.parse_rank(rank)?;
            let is_canonical = format!("{seq:010}") == digits;
            is_canonical.then_some(ItemKey {
                rank,
                seq: seq.cast_unsigned(),
            })
        })
    }

    /// Parses the part of a name between the format's prefix and the sequence number.
    fn parse_rank(self, text: &str) -> Option<Rank> {
        match self {
            Self::Kazoo | Self::KazooLocking => {
                text.strip_suffix('-')?.parse().ok().map(Rank::Priority)
            }
            Self::Simple | Self::Curator if text.is_empty() => Some(Rank::Arrival),
            Self::Simple => None,
            Self::Curator => match text.strip_prefix('|') {
                Some(ms) => {
                    let ms = u64::from_str_radix(ms.strip_suffix('|')?, 16);
                    ms.ok().map(Rank::At)
                }
                None => {
                    let digits = text.get(1..).filter(|digits| digits.len() == 8)?;
                    let priority = u32::from_str_radix(digits, 16).ok()?.cast_signed();
                    let is_canonical = text.starts_with(if priority >= 0 { '1' } else { '0' });
                    is_canonical.then_some(Rank::Priority(priority))
                }
            },
        }
    }

    /// Encodes an item as the data of a znode.
    #[must_use]
    pub fn encode(self, item: Bytes) -> Bytes {
        if self != Self::Curator {
            return item;
        }
        let mut data = BytesMut::with_capacity(item.len() + 10);
        data.put_i32(FORMAT_VERSION);
        data.put_u8(ITEM_TAG);
        data.put_i32(i32::try_from(item.len()).expect("no znode holds 2 GiB"));
        data.put(item);
        data.put_u8(END_TAG);
        data.freeze()
    }

    /// Decodes the items in the data of a znode. Curator's `putMulti` writes several items into one
    /// znode. Returns `None` if the data has another format.
    #[must_use]
    pub fn decode(self, mut data: Bytes) -> Option<Vec<Bytes>> {
        if self != Self::Curator {
            return Some(vec![data]);
        }
        if data.try_get_i32().ok()? != FORMAT_VERSION {
            return None;
        }
        let mut items = Vec::new();
        loop {
            match data.try_get_u8().ok()? {
                ITEM_TAG => {}
                END_TAG if data.is_empty() => return Some(items),
                _ => return None,
            }
            let length = usize::try_from(data.try_get_i32().ok()?).ok()?;
            if length > data.len() {
                return None;
            }
            items.push(data.split_to(length));
        }
    }

    /// Returns the items in a znode that has the name of an item. Returns `None` if its kind or its
    /// data does not fit, or if it has no item.
    #[must_use]
    pub fn items_in(self, node: &Node) -> Option<Vec<Bytes>> {
        let items = self.decode(node.data.clone())?;
        (is_item_kind(&node.stat) && !items.is_empty()).then_some(items)
    }

    /// Returns the data of a znode with only its first item.
    #[must_use]
    pub fn keep_first_item(self, data: Bytes) -> Bytes {
        let first = self.decode(data.clone()).into_iter().flatten().next();
        first.map_or(data, |item| self.encode(item))
    }

    /// Returns the data of a znode with only its last `count` items.
    #[must_use]
    pub fn keep_last_items(self, data: Bytes, count: usize) -> Bytes {
        if self != Self::Curator {
            return data;
        }
        let items = self.decode(data.clone()).unwrap_or_default();
        let skipped = items.iter().rev().skip(count);
        let skipped_bytes: usize = skipped.map(|item| ITEM_HEADER_BYTES + item.len()).sum();
        if skipped_bytes == 0 {
            return data;
        }

        let version = data.slice(..VERSION_BYTES);
        let kept_items = data.slice(VERSION_BYTES + skipped_bytes..);
        [version, kept_items].concat().into()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn item_names_match_curator_and_kazoo() {
        use QueueFormat::{Curator, Kazoo, Simple};
        for (format, rank, name) in [
            (Curator, Rank::Arrival, "queue-0000000017"),
            (Curator, Rank::Priority(5), "queue-1000000050000000017"),
            (Curator, Rank::Priority(-1), "queue-0FFFFFFFF0000000017"),
            (
                Curator,
                Rank::At(0x0192_F3A1_B2C4),
                "queue-|192F3A1B2C4|0000000017",
            ),
            (Simple, Rank::Arrival, "qn-0000000017"),
            (Kazoo, Rank::Priority(100), "entry-100-0000000017"),
        ] {
            assert_eq!(format!("{}0000000017", format.prefix(rank).unwrap()), name);
            assert_eq!(format.parse(name), Some(ItemKey { rank, seq: 17 }));
        }
        assert_eq!(Kazoo.prefix(Rank::Arrival).unwrap(), "entry-100-");
        assert_eq!(Kazoo.prefix(Rank::Priority(1000)), None);
        assert_eq!(Simple.prefix(Rank::Priority(1)), None);
    }

    #[test]
    fn foreign_names_are_rejected() {
        for name in [
            "",
            "queue-",
            "queue-17",
            "queue-2000000050000000017",
            "qn-0000000017",
        ] {
            assert_eq!(QueueFormat::Curator.parse(name), None, "{name}");
        }
    }

    #[test]
    fn item_data_matches_curator() {
        let bytes = b"\x00\x01\x00\x01\x01\x00\x00\x00\x02hi\x02";
        assert_eq!(QueueFormat::Curator.encode("hi".into()), &bytes[..]);
        let two = b"\x00\x01\x00\x01\x01\x00\x00\x00\x02hi\x01\x00\x00\x00\x00\x02";
        let items = QueueFormat::Curator.decode(Bytes::from_static(two));
        assert_eq!(items.unwrap(), ["hi", ""]);
    }

    proptest! {
        #[test]
        fn every_rank_and_sequence_round_trips(priority: i32, ms: u64, seq: i32) {
            for rank in [Rank::Arrival, Rank::Priority(priority), Rank::At(ms)] {
                let name = format!("{}{seq:010}", QueueFormat::Curator.prefix(rank).unwrap());
                let seq = seq.cast_unsigned();
                prop_assert_eq!(QueueFormat::Curator.parse(&name), Some(ItemKey { rank, seq }));
            }
        }

        #[test]
        fn any_bytes_are_decoded_or_rejected(data: Vec<u8>) {
            let items = QueueFormat::Curator.decode(data.clone().into());
            let bytes = items.iter().flatten().map(Bytes::len).sum::<usize>();
            prop_assert!(bytes <= data.len());
        }
    }
}
