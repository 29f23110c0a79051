//! Predicts whether the directory of a contender is missing, as with a lock for each order.
//!
//! The client then sends the create of the directory directly before that of the contender, which
//! saves three round trips. A wrong prediction costs one rejected write, and no round trip.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use zk_proto::path::parent_of;

/// At this number of entries, a collection begins again. So it needs at most about 100 KiB.
const ENTRIES_MAX: usize = 4096;

/// The directories that the contenders of a client have used. The keys are hashes of paths.
#[derive(Debug, Default)]
pub(crate) struct DirectoryForecast {
    /// For each parent of directories, whether its last unfamiliar directory was missing.
    has_new_children: BTreeMap<u64, bool>,
    /// The directories below those parents that the client has used recently.
    familiar_directories: BTreeSet<u64>,
}

impl DirectoryForecast {
    /// Records a use of the directory. Returns whether the directory is probably missing.
    pub(super) fn record_use(&mut self, directory: &str) -> bool {
        let Some(&is_missing) = self.has_new_children.get(&hash(parent_of(directory))) else {
            return false;
        };
        if self.familiar_directories.len() == ENTRIES_MAX {
            self.familiar_directories.clear();
        }
        let is_unfamiliar = self.familiar_directories.insert(hash(directory));
        is_unfamiliar && is_missing
    }

    /// Records a reply that contradicts the prediction.
    pub(super) fn correct(&mut self, directory: &str, is_missing: bool) {
        if self.has_new_children.len() == ENTRIES_MAX {
            self.has_new_children.clear();
        }
        self.has_new_children
            .insert(hash(parent_of(directory)), is_missing);
        self.record_use(directory);
    }
}

/// The hash has no random key, so a simulation repeats exactly.
fn hash(path: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::new().hash_one(path)
}
