//! Counts a set of paths by their lengths. Most changed znodes have no watch, and their length
//! often proves that without a hash of the path.

use alloc::boxed::Box;

/// Lengths with the same remainder share a count.
const LENGTH_CLASSES: usize = 256;

#[derive(Debug)]
pub(super) struct PathLengths(Box<[usize; LENGTH_CLASSES]>);

impl PathLengths {
    pub(super) fn new() -> Self {
        Self(Box::new([0; LENGTH_CLASSES]))
    }

    /// `false` proves that the set has no path of this length.
    pub(super) fn may_contain(&self, length: usize) -> bool {
        self.0.get(length % LENGTH_CLASSES) != Some(&0)
    }

    pub(super) fn insert(&mut self, path: &str) {
        *self.count_mut(path) += 1;
    }

    /// Undoes one [`insert`](Self::insert) of the path.
    pub(super) fn remove(&mut self, path: &str) {
        *self.count_mut(path) -= 1;
    }

    fn count_mut(&mut self, path: &str) -> &mut usize {
        let count = self.0.get_mut(path.len() % LENGTH_CLASSES);
        count.expect("a remainder is below LENGTH_CLASSES")
    }
}
