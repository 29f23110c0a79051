//! Chooses the next connection: first the address that has caused the fewest steps, then the
//! connection of that address that has caused the fewest.
//!
//! Both levels use start-time fair queueing (Goyal, Vin, Cheng, 1996). Each address and each
//! connection has a *virtual time*, which grows by the steps that it causes. The lowest one is
//! next. An idle address or connection saves no credit: when it has work again, it starts at the
//! virtual time of the one that was served last.

use alloc::collections::binary_heap::PeekMut;
use alloc::collections::{BTreeMap, BinaryHeap};
use core::cmp::Reverse;
use core::net::IpAddr;

use crate::ConnId;
use crate::session::ConnSlot;
use crate::util::slab::Slab;

#[derive(Debug, Default)]
pub(crate) struct FairQueue {
    addresses: Slab<AddressShare>,
    by_ip: BTreeMap<IpAddr, AddressSlot>,
    /// The addresses that have work, by the virtual time at which they are due. An address that
    /// was charged since then moves back when it reaches the front.
    ready: BinaryHeap<Reverse<(usize, AddressSlot)>>,
    /// The virtual time of the address at the beginning of the last slice.
    served_at: usize,
    /// The entries in the queues of all addresses.
    ready_connections: usize,
}

/// The state of a connection in the [`FairQueue`].
#[derive(Debug)]
pub(crate) struct ConnectionShare {
    address: AddressSlot,
    virtual_time: usize,
    /// Whether the connection is in the queue of its address.
    is_ready: bool,
}

impl ConnectionShare {
    /// Notes that the connection has left the queue. Returns its virtual time.
    pub(crate) const fn dequeue(&mut self) -> usize {
        self.is_ready = false;
        self.virtual_time
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct AddressSlot(u32);

#[derive(Debug)]
struct AddressShare {
    ip: IpAddr,
    open_connections: usize,
    virtual_time: usize,
    /// Whether the address is in the queue of addresses.
    is_ready: bool,
    /// The connections that have work, by the virtual time at which they are due. Entries of closed
    /// connections stay.
    ready: BinaryHeap<Reverse<(usize, ConnId, ConnSlot)>>,
    /// The virtual time of the connection at the beginning of this address's last slice.
    served_at: usize,
}

impl FairQueue {
    pub(crate) fn add_connection(&mut self, ip: IpAddr) -> ConnectionShare {
        let insert = || AddressSlot(self.addresses.insert(AddressShare::new(ip)));
        let address = *self.by_ip.entry(ip).or_insert_with(insert);
        self.addresses.get_mut(address.0).open_connections += 1;
        ConnectionShare {
            address,
            virtual_time: 0,
            is_ready: false,
        }
    }

    pub(crate) fn remove_connection(&mut self, share: &ConnectionShare) {
        self.addresses.get_mut(share.address.0).open_connections -= 1;
        self.remove_if_unused(share.address);
    }

    /// Charges a connection and its address.
    pub(super) fn charge(&mut self, share: &mut ConnectionShare, steps: usize) {
        share.virtual_time += steps;
        self.addresses.get_mut(share.address.0).virtual_time += steps;
    }

    /// Adds a connection, unless it is in the queue. `delay` puts it behind later ones.
    #[inline]
    pub(super) fn push(
        &mut self,
        share: &mut ConnectionShare,
        conn: ConnId,
        slot: ConnSlot,
        delay: usize,
    ) {
        if share.is_ready {
            return;
        }
        let address = self.addresses.get_mut(share.address.0);
        share.is_ready = true;
        share.virtual_time = share.virtual_time.max(address.served_at);
        let due = share.virtual_time + delay;
        address.ready.push(Reverse((due, conn, slot)));
        self.ready_connections += 1;
        if !address.is_ready {
            address.is_ready = true;
            address.virtual_time = address.virtual_time.max(self.served_at);
            let due = address.virtual_time + delay;
            self.ready.push(Reverse((due, share.address)));
        }
    }

    /// Takes the connection whose slice is next. `dequeue` calls [`ConnectionShare::dequeue`],
    /// unless the connection is closed.
    pub(crate) fn pop(
        &mut self,
        mut dequeue: impl FnMut(ConnId, ConnSlot) -> Option<usize>,
    ) -> Option<ConnSlot> {
        loop {
            let mut front = self.ready.peek_mut()?;
            let Reverse((due, address_slot)) = *front;
            let address = self.addresses.get_mut(address_slot.0);
            if address.virtual_time > due && !address.ready.is_empty() {
                *front = Reverse((address.virtual_time, address_slot));
                continue;
            }
            let Some(Reverse((conn_due, id, slot))) = address.ready.pop() else {
                PeekMut::pop(front);
                address.is_ready = false;
                self.remove_if_unused(address_slot);
                continue;
            };
            self.ready_connections -= 1;
            if let Some(virtual_time) = dequeue(id, slot) {
                address.served_at = address.served_at.max(conn_due.min(virtual_time));
                self.served_at = self.served_at.max(address.virtual_time);
                return Some(slot);
            }
        }
    }

    /// The number of connections in the queue, including closed ones.
    pub(super) const fn len(&self) -> usize {
        self.ready_connections
    }

    fn remove_if_unused(&mut self, slot: AddressSlot) {
        let address = self.addresses.get(slot.0);
        if address.open_connections == 0 && !address.is_ready {
            self.by_ip.remove(&address.ip);
            self.addresses.remove(slot.0);
        }
    }
}

impl AddressShare {
    const fn new(ip: IpAddr) -> Self {
        Self {
            ip,
            open_connections: 0,
            virtual_time: 0,
            is_ready: false,
            ready: BinaryHeap::new(),
            served_at: 0,
        }
    }
}
