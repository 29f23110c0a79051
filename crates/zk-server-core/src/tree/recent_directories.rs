//! Remembers the numbers of the directories in which the tree has looked up znodes. Most requests
//! use a few directories, so a lookup then needs one step instead of one for each level.
//!
//! A directory can be in only one slot. A client that chooses paths with the same slot causes
//! ordinary lookups, so the hash needs no secret key.

use alloc::borrow::ToOwned as _;
use alloc::boxed::Box;
use alloc::string::String;
use core::cell::RefCell;
use core::hash::BuildHasher as _;

use foldhash::fast::FixedState;

use super::ROOT_ID;

const SLOTS: u64 = 32;

#[derive(Debug)]
pub(super) struct RecentDirectories(Box<[RefCell<DirectorySlot>]>);

/// An unused slot has the root, whose path counts as empty.
#[derive(Debug)]
struct DirectorySlot {
    path: String,
    id: u32,
}

impl RecentDirectories {
    pub(super) fn new() -> Self {
        let slots = (0..SLOTS).map(|_| RefCell::new(DirectorySlot::UNUSED));
        Self(slots.collect())
    }

    /// The number of the node at `path`. `look_up` finds a node that is not remembered.
    #[inline]
    pub(super) fn find(&self, path: &str, look_up: impl FnOnce() -> Option<u32>) -> Option<u32> {
        let mut slot = self.slot(path).borrow_mut();
        if slot.path != path {
            slot.id = look_up()?;
            path.clone_into(&mut slot.path);
        }
        Some(slot.id)
    }

    /// Forgets a removed node, whose number a later node can get. The node has no descendants, so
    /// all other slots stay right.
    pub(super) fn forget(&mut self, path: &str, id: u32) {
        let mut slot = self.slot(path).borrow_mut();
        if slot.id == id {
            *slot = DirectorySlot::UNUSED;
        }
    }

    #[inline]
    fn slot(&self, path: &str) -> &RefCell<DirectorySlot> {
        let index = FixedState::default().hash_one(path) % SLOTS;
        let slot = self.0.get(index as usize);
        slot.expect("the index is below SLOTS")
    }
}

impl DirectorySlot {
    const UNUSED: Self = Self {
        path: String::new(),
        id: ROOT_ID,
    };
}
