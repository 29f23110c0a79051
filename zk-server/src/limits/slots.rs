//! Limited slots that unauthenticated clients can occupy: connections, logins and unread answers.
//!
//! A newcomer always gets a slot. The address with the largest share makes room, with the slot
//! that has been idle longest. So one address cannot take the slots of others. Among addresses with
//! equal shares, those of members make room last.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use crate::limits::log_limit::warn_limited;
use crate::mutex::lock;

/// Only this many of the oldest slots are compared, so that a newcomer causes little work.
const CANDIDATES_MAX: usize = 256;
/// Addresses with at most one of this many parts count as equal. Otherwise a flood from many
/// addresses would always displace the client that has two connections.
pub(crate) const SMALL_SHARE_DIVISOR: usize = 64;

/// Orders the uses of all owners.
static USE_COUNT: AtomicU64 = AtomicU64::new(0);

/// A connection or a login. It can have several slots.
#[derive(Debug)]
pub(crate) struct SlotOwner {
    pub(crate) address: IpAddr,
    /// Whether `address` belongs to a member of the ensemble. This proves no identity.
    pub(crate) has_member_address: bool,
    /// Cancelled when a newcomer needs a slot. It must then drop all its slots.
    pub(crate) displaced: CancellationToken,
    last_use: AtomicU64,
}

impl SlotOwner {
    pub(crate) fn new(address: IpAddr) -> Arc<Self> {
        Self::for_peer(address, false)
    }

    /// The owner for a connection between servers.
    pub(crate) fn for_peer(address: IpAddr, has_member_address: bool) -> Arc<Self> {
        Arc::new(Self {
            address,
            has_member_address,
            displaced: CancellationToken::new(),
            last_use: USE_COUNT.fetch_add(1, Relaxed).into(),
        })
    }

    /// Records that the owner is not idle.
    pub(crate) fn touch(&self) {
        self.last_use
            .store(USE_COUNT.fetch_add(1, Relaxed), Relaxed);
    }
}

/// Slots with a limited total size. The size of a slot is 1, or a number of bytes.
#[derive(Debug)]
pub(crate) struct SlotPool {
    /// The name of this limit in log lines.
    name: &'static str,
    capacity: usize,
    table: Mutex<SlotTable>,
}

#[derive(Debug, Default)]
struct SlotTable {
    next_id: u64,
    size: usize,
    /// The owner and size of each slot, and a channel that closes when the slot is dropped.
    slots: BTreeMap<u64, (Arc<SlotOwner>, usize, oneshot::Receiver<()>)>,
    /// The total size and the slots of each address.
    addresses: BTreeMap<IpAddr, (usize, BTreeSet<u64>)>,
}

/// A slot, which becomes free when this value is dropped.
#[derive(Debug)]
pub(crate) struct SlotGuard {
    pub(crate) owner: Arc<SlotOwner>,
    slots: Arc<SlotPool>,
    id: u64,
    _dropped: oneshot::Sender<()>,
}

impl SlotPool {
    pub(crate) fn new(name: &'static str, capacity: usize) -> Arc<Self> {
        Arc::new(Self {
            name,
            capacity,
            table: Mutex::default(),
        })
    }

    /// Takes a slot, and displaces others until it fits or is the only one.
    pub(crate) fn take(self: &Arc<Self>, owner: Arc<SlotOwner>, size: usize) -> SlotGuard {
        while self.size(None) + size > self.capacity && self.displace(None).is_some() {}
        let mut table = self.lock();
        let (id, (_dropped, on_drop)) = (table.next_id, oneshot::channel());
        table.next_id += 1;
        table.size += size;
        let (address_size, ids) = table.addresses.entry(owner.address).or_default();
        *address_size += size;
        ids.insert(id);
        table.slots.insert(id, (Arc::clone(&owner), size, on_drop));
        SlotGuard {
            owner,
            slots: Arc::clone(self),
            id,
            _dropped,
        }
    }

    /// Whether a newcomer would displace another owner.
    pub(crate) fn is_full(&self) -> bool {
        self.size(None) >= self.capacity
    }

    /// The total size of the slots of one address, or of all.
    pub(crate) fn size(&self, of: Option<IpAddr>) -> usize {
        let table = self.lock();
        of.map_or(table.size, |address| table.size_of(address))
    }

    /// Frees a slot of one address, or of any. Returns `None` if there is no such slot. The
    /// channel closes when the owner has dropped the slot.
    pub(crate) fn displace(&self, of: Option<IpAddr>) -> Option<oneshot::Receiver<()>> {
        let mut table = self.lock();
        let id = match of {
            Some(address) => table.choose(table.addresses.get(&address)?.1.iter()),
            None => table.choose(table.slots.keys()),
        };
        let (owner, on_drop) = table.remove(id?)?;
        drop(table);
        owner.displaced.cancel();
        let (address, limit) = (owner.address, self.name);
        warn_limited!(%address, limit, "closing an idle connection to make room");
        Some(on_drop)
    }

    fn lock(&self) -> MutexGuard<'_, SlotTable> {
        lock(&self.table)
    }
}

impl SlotTable {
    fn size_of(&self, address: IpAddr) -> usize {
        self.addresses.get(&address).map_or(0, |(size, _)| *size)
    }

    fn choose<'a>(&self, ids: impl Iterator<Item = &'a u64>) -> Option<u64> {
        ids.take(CANDIDATES_MAX).copied().max_by_key(|id| {
            let (owner, ..) = self.slots.get(id)?;
            let share = self.size_of(owner.address);
            let share = share.max(self.size / SMALL_SHARE_DIVISOR);
            let last_use = owner.last_use.load(Relaxed);
            Some((share, !owner.has_member_address, Reverse(last_use)))
        })
    }

    fn remove(&mut self, id: u64) -> Option<(Arc<SlotOwner>, oneshot::Receiver<()>)> {
        let (owner, size, on_drop) = self.slots.remove(&id)?;
        self.size -= size;
        let (address_size, ids) = self.addresses.get_mut(&owner.address)?;
        *address_size -= size;
        ids.remove(&id);
        if ids.is_empty() {
            self.addresses.remove(&owner.address);
        }
        Some((owner, on_drop))
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        self.slots.lock().remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_that_holds_most_loses_the_slot_that_has_been_idle_longest() {
        let slots = SlotPool::new("test", 4);
        let take = |host, size| slots.take(SlotOwner::new([10, 0, 0, host].into()), size);
        let held = [take(1, 1), take(2, 1), take(2, 1), take(2, 1)];
        let displaced = || {
            held.each_ref()
                .map(|slot| slot.owner.displaced.is_cancelled())
        };
        held[1].owner.touch();
        drop(take(3, 1));
        assert_eq!(displaced(), [false, false, true, false]);
        let _large = take(3, 3);
        assert_eq!(displaced(), [true, false, true, true]);
    }

    #[test]
    fn a_flood_from_many_addresses_does_not_displace_a_member() {
        let slots = SlotPool::new("test", 4);
        let member = slots.take(SlotOwner::for_peer([10, 0, 1, 1].into(), true), 1);
        let take = |host| slots.take(SlotOwner::new([10, 0, 0, host].into()), 1);
        let _flood: Vec<_> = (0..100).map(take).collect();
        assert!(!member.owner.displaced.is_cancelled());
    }
}
