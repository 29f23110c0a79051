//! Distributions by a key, such as the id of a learner or a namespace.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use smol_str::SmolStr;

use super::Distribution;

use crate::mutex::lock;

/// Maximum number of keys with their own distribution. Each distribution takes 7 KiB.
const KEYS_MAX: usize = 100;
/// The shared key for further keys after [`KEYS_MAX`].
pub(super) const OVERFLOW_KEY: &str = "other";

/// One distribution for each key (`AvgMinMaxCounterSet`, 3.9.5). Several threads can add values.
#[derive(Debug, Default)]
pub(crate) struct KeyedDistributions(Mutex<BTreeMap<String, Arc<Distribution>>>);

impl KeyedDistributions {
    /// Adds one value `count` times.
    pub(crate) fn add_many(&self, key: &str, value: u64, count: u64) {
        let mut all = lock(&self.0);
        if let Some(distribution) = all.get(key) {
            return distribution.add_many(value, count);
        }
        let key = if all.len() < KEYS_MAX {
            key
        } else {
            OVERFLOW_KEY
        };
        all.entry(key.to_owned())
            .or_default()
            .add_many(value, count);
    }

    /// The distributions, in the order of their keys.
    pub(crate) fn all(&self) -> BTreeMap<String, Arc<Distribution>> {
        lock(&self.0).clone()
    }

    /// Removes all keys.
    pub(crate) fn reset(&self) {
        lock(&self.0).clear();
    }
}

/// Collects equal values with the same key, so that they take the lock of a [`KeyedDistributions`]
/// only once.
#[derive(Debug, Default)]
pub(crate) struct KeyedValueBatch {
    key: SmolStr,
    value: u64,
    count: u64,
}

impl KeyedValueBatch {
    /// Adds one value.
    pub(crate) fn add(&mut self, to: &KeyedDistributions, key: &str, value: u64) {
        if self.key != key {
            self.finish(to);
            self.key = key.into();
        } else if self.value != value {
            self.finish(to);
        }
        self.value = value;
        self.count += 1;
    }

    /// Adds the collected values to the distribution of their key.
    pub(crate) fn finish(&mut self, to: &KeyedDistributions) {
        if self.count > 0 {
            to.add_many(&self.key, self.value, std::mem::take(&mut self.count));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_beyond_the_limit_share_one_distribution() {
        let keyed = KeyedDistributions::default();
        for key in (0..3 * KEYS_MAX).chain([0]) {
            keyed.add_many(&key.to_string(), 7, 1);
        }
        let all = keyed.all();
        let count = |key| all.get(key).unwrap().totals().count;
        assert_eq!(all.len(), KEYS_MAX + 1);
        assert_eq!((count("0"), count(OVERFLOW_KEY)), (2, 2 * KEYS_MAX as u64));
    }

    #[test]
    fn a_batch_keeps_each_value_with_its_key() {
        let (keyed, mut run) = (KeyedDistributions::default(), KeyedValueBatch::default());
        for (key, value) in [("a", 1), ("a", 1), ("a", 5), ("b", 5), ("a", 5)] {
            run.add(&keyed, key, value);
        }
        run.finish(&keyed);
        let tallies = keyed.all().into_values().map(|summary| summary.totals());
        let tallies: Vec<_> = tallies.map(|totals| (totals.count, totals.sum)).collect();
        assert_eq!(tallies, [(4, 12), (1, 5)]);
    }
}
