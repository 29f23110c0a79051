//! Keeps siblings in the order of czxid and then name, which is the same on all servers.
//!
//! A new node is appended. That is its position, unless a multi creates several siblings, or a
//! snapshot of Apache's server lists them in another order. Then the tree sorts them afterwards.
//!
//! This is also the order of the sequence numbers, unless a client has created a node with an old
//! number, for example to put an item back into a queue. The tree knows where that is the case.

use alloc::vec::Vec;

use zk_proto::Zxid;

use super::arena::NO_SLOT;
use super::{NodeRef, Tree};

impl Tree {
    /// Notes if a node that was just appended belongs before its predecessor.
    pub(super) fn check_order(&mut self, id: u32) {
        let record = self.nodes.get(id);
        if self.node(record.prev_sibling).order_key() > self.node(id).order_key() {
            let from = self.unsorted.entry(record.parent).or_insert(record.czxid);
            *from = record.czxid.min(*from);
        }
        self.check_sequence(id);
    }

    /// Notes whether a node has a lower sequence number than the older sibling before it.
    pub(super) fn check_sequence(&mut self, id: u32) {
        let record = self.nodes.get(id);
        let previous = self.nodes.get(record.prev_sibling);
        let [before, own] = [previous, record].map(|node| node.name_bytes().last_chunk::<10>());
        let is_number = |digits: Option<&[u8; 10]>| {
            digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_digit))
        };
        if previous.czxid < record.czxid && before > own && is_number(own) && is_number(before) {
            self.out_of_sequence.insert((record.parent, id));
        } else if !self.out_of_sequence.is_empty() {
            self.out_of_sequence.remove(&(record.parent, id));
        }
    }

    /// Sorts the children for which [`check_order`](Self::check_order) has found the need.
    pub(super) fn repair_order(&mut self) {
        while let Some((parent, from)) = self.unsorted.pop_first() {
            self.sort_last_children(parent, from);
        }
    }

    /// Sorts the children whose czxid is at least `from`. They are at the end of the list.
    fn sort_last_children(&mut self, parent: u32, from: Zxid) {
        let extras = self.nodes.get(parent).extras();
        let (mut at, mut keyed) = (extras.first_child, Vec::new());
        let mut previous = None;
        for _ in 0..extras.child_count {
            at = self.nodes.get(at).prev_sibling;
            if self.nodes.get(at).czxid < from {
                previous = Some(at);
                break;
            }
            keyed.push((self.node(at).order_key(), at));
        }
        keyed.sort_unstable();
        let sorted: Vec<u32> = keyed.into_iter().map(|(_, id)| id).collect();
        for &id in &sorted {
            match previous.replace(id) {
                Some(before) => {
                    self.nodes.get_mut(before).next_sibling = id;
                    self.nodes.get_mut(id).prev_sibling = before;
                }
                None => self.nodes.get_mut(parent).extras_mut().first_child = id,
            }
        }
        if let Some(last) = previous {
            let first = self.nodes.get(parent).extras().first_child;
            self.nodes.get_mut(last).next_sibling = NO_SLOT;
            self.nodes.get_mut(first).prev_sibling = last;
        }
        sorted.into_iter().for_each(|id| self.check_sequence(id));
    }
}

impl NodeRef<'_> {
    /// Whether the order of the children is that of their sequence numbers.
    pub(crate) fn has_children_in_sequence(&self) -> bool {
        let mut found = self
            .tree
            .out_of_sequence
            .range((self.id, 0)..=(self.id, u32::MAX));
        found.next().is_none()
    }
}
