//! Summarizes many values as count, sum, extremes and percentiles.
//!
//! Apache's `AvgMinMaxPercentileCounter` (3.9.5) calculates percentiles from a random sample of
//! 4,096 values. A [`Distribution`] counts all values in buckets. The error of its percentiles is
//! at most 2 %.

use std::iter::repeat;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Each value below this has its own bucket.
const EXACT_BUCKETS: u64 = 64;
/// Number of buckets for each power of two above [`EXACT_BUCKETS`].
const BUCKETS_PER_DOUBLING: u64 = 32;
/// The largest value with its own bucket. Larger values count in the same bucket.
const BUCKETED_VALUE_MAX: u64 = u32::MAX as u64;
const BUCKET_COUNT: usize = bucket_index(BUCKETED_VALUE_MAX) + 1;

/// Count, sum and extremes of values. Only one thread can add values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CountSumMinMax {
    pub(crate) count: u64,
    pub(crate) sum: u64,
    min: u64,
    max: u64,
}

impl Default for CountSumMinMax {
    fn default() -> Self {
        Self {
            count: 0,
            sum: 0,
            min: u64::MAX,
            max: 0,
        }
    }
}

impl CountSumMinMax {
    fn add_many(&mut self, value: u64, count: u64) {
        self.count += count;
        self.sum += value * count;
        self.min = self.min.min(value);
        self.max = self.max.max(value);
    }

    /// Adds the values of `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.sum += other.sum;
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
    }

    /// The smallest value, or 0 if there is none.
    pub(crate) fn min(&self) -> u64 {
        if self.count == 0 { 0 } else { self.min }
    }

    /// The largest value, or 0 if there is none.
    pub(crate) const fn max(&self) -> u64 {
        self.max
    }

    /// The mean with four decimals, or 0 if there is no value.
    #[expect(clippy::cast_precision_loss, reason = "a mean for people")]
    pub(crate) fn mean(&self) -> f64 {
        if self.count == 0 {
            return 0.0;
        }
        let mean = self.sum as f64 / self.count as f64;
        (mean * 10_000.0).round() / 10_000.0
    }
}

/// Count, sum, extremes and percentiles of values. Several threads can add values.
#[derive(Debug)]
pub(crate) struct Distribution {
    count: AtomicU64,
    sum: AtomicU64,
    min: AtomicU64,
    max: AtomicU64,
    buckets: Box<[AtomicU64; BUCKET_COUNT]>,
}

impl Default for Distribution {
    fn default() -> Self {
        Self {
            count: AtomicU64::new(0),
            sum: AtomicU64::new(0),
            min: AtomicU64::new(u64::MAX),
            max: AtomicU64::new(0),
            buckets: Box::new([const { AtomicU64::new(0) }; BUCKET_COUNT]),
        }
    }
}

impl Distribution {
    /// Adds one value.
    pub(crate) fn add(&self, value: u64) {
        self.add_many(value, 1);
    }

    /// Adds one value `count` times.
    pub(crate) fn add_many(&self, value: u64, count: u64) {
        let mut totals = CountSumMinMax::default();
        totals.add_many(value, count);
        self.add_totals(&totals);
        self.add_to_bucket(value, count);
    }

    /// Starts a batch of many values.
    pub(crate) fn batch(&self) -> DistributionBatch<'_> {
        DistributionBatch {
            target: self,
            totals: CountSumMinMax::default(),
            value: 0,
            repeat_count: 0,
        }
    }

    fn add_totals(&self, totals: &CountSumMinMax) {
        if totals.count == 0 {
            return;
        }
        self.count.fetch_add(totals.count, Relaxed);
        self.sum.fetch_add(totals.sum, Relaxed);
        // A load is cheaper than a write, and the extremes rarely change.
        if totals.min < self.min.load(Relaxed) {
            self.min.fetch_min(totals.min, Relaxed);
        }
        if totals.max > self.max.load(Relaxed) {
            self.max.fetch_max(totals.max, Relaxed);
        }
    }

    fn add_to_bucket(&self, value: u64, count: u64) {
        if let Some(bucket) = self.buckets.get(bucket_index(value)) {
            bucket.fetch_add(count, Relaxed);
        }
    }

    /// The count, the sum and the extremes.
    pub(crate) fn totals(&self) -> CountSumMinMax {
        CountSumMinMax {
            count: self.count.load(Relaxed),
            sum: self.sum.load(Relaxed),
            min: self.min.load(Relaxed),
            max: self.max.load(Relaxed),
        }
    }

    /// The number of values in each bucket.
    pub(crate) fn counts(&self) -> BucketCounts {
        let mut counts: Vec<u64> = self
            .buckets
            .iter()
            .map(|bucket| bucket.load(Relaxed))
            .collect();
        let used = counts.iter().rposition(|&count| count > 0);
        counts.truncate(used.map_or(0, |last| last + 1));
        counts.shrink_to_fit();
        BucketCounts(counts)
    }

    /// Returns, for each entry of `permille`, the value that this share of all values does not
    /// exceed. Returns 0 if there is no value.
    pub(crate) fn percentiles<const N: usize>(&self, permille: [u64; N]) -> [u64; N] {
        let (counts, max) = (self.counts(), self.totals().max());
        permille.map(|permille| {
            counts
                .percentile(permille)
                .map_or(0, |value| value.min(max))
        })
    }

    /// Removes all values.
    pub(crate) fn reset(&self) {
        self.count.store(0, Relaxed);
        self.sum.store(0, Relaxed);
        self.min.store(u64::MAX, Relaxed);
        self.max.store(0, Relaxed);
        for bucket in self.buckets.iter() {
            bucket.store(0, Relaxed);
        }
    }
}

/// The number of values in each bucket. Buckets after the last used one are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct BucketCounts(Vec<u64>);

impl BucketCounts {
    /// The values that were added after `earlier`. After a reset, these are all values.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let before = earlier.0.iter().copied().chain(repeat(0));
        let added = self
            .0
            .iter()
            .zip(before)
            .map(|(now, before)| now.checked_sub(before));
        let added: Option<Vec<u64>> = added.collect();
        let has_grown = earlier.0.len() <= self.0.len();
        added
            .filter(|_| has_grown)
            .map_or_else(|| self.clone(), Self)
    }

    /// The number of values.
    pub(crate) fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// The number of values below `bound`. It is exact if `bound` is the first value of a bucket,
    /// such as a power of two.
    pub(crate) fn count_below(&self, bound: u64) -> u64 {
        self.0.iter().take(bucket_index(bound)).sum()
    }

    /// The value that `permille` thousandths of all values do not exceed, with an error of at most
    /// 2 %. `None` if there is no value.
    pub(crate) fn percentile(&self, permille: u64) -> Option<u64> {
        let rank = (self.total() * permille).div_ceil(1000).max(1);
        let mut below = 0;
        let reached = self.0.iter().position(|count| {
            below += count;
            below >= rank
        });
        reached.map(|bucket| bucket_midpoint(bucket as u64))
    }
}

/// A batch of values for a [`Distribution`]. Equal values in a row need only one update of a
/// bucket.
#[derive(Debug)]
pub(crate) struct DistributionBatch<'a> {
    target: &'a Distribution,
    totals: CountSumMinMax,
    value: u64,
    repeat_count: u64,
}

impl DistributionBatch<'_> {
    /// Adds one value.
    pub(crate) fn add(&mut self, value: u64) {
        self.totals.add_many(value, 1);
        if value != self.value && self.repeat_count > 0 {
            self.target.add_to_bucket(self.value, self.repeat_count);
            self.repeat_count = 0;
        }
        self.value = value;
        self.repeat_count += 1;
    }

    /// Adds the batch to the distribution.
    pub(crate) fn finish(self) {
        if self.repeat_count > 0 {
            self.target.add_to_bucket(self.value, self.repeat_count);
        }
        self.target.add_totals(&self.totals);
    }
}

#[expect(clippy::cast_possible_truncation, reason = "a few hundred at most")]
const fn bucket_index(value: u64) -> usize {
    if value < EXACT_BUCKETS {
        return value as usize;
    }
    let value = if value < BUCKETED_VALUE_MAX {
        value
    } else {
        BUCKETED_VALUE_MAX
    };
    let octave = (value / EXACT_BUCKETS).ilog2() as u64;
    let within = (value >> (octave + 1)) - BUCKETS_PER_DOUBLING;
    (EXACT_BUCKETS + octave * BUCKETS_PER_DOUBLING + within) as usize
}

/// The middle value of a bucket.
const fn bucket_midpoint(bucket: u64) -> u64 {
    if bucket < EXACT_BUCKETS {
        return bucket;
    }
    let octave = (bucket - EXACT_BUCKETS) / BUCKETS_PER_DOUBLING;
    let within = (bucket - EXACT_BUCKETS) % BUCKETS_PER_DOUBLING + BUCKETS_PER_DOUBLING;
    (within << (octave + 1)) + (1 << octave)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_is_near_the_middle_of_its_bucket() {
        let mut last = 0;
        for value in (0..10_000).chain((10_000..BUCKETED_VALUE_MAX).step_by(7_919_111)) {
            let bucket = bucket_index(value);
            assert!(bucket >= last, "buckets must ascend");
            last = bucket;
            let middle = bucket_midpoint(bucket as u64);
            if value < EXACT_BUCKETS {
                assert_eq!(middle, value);
            } else {
                assert!(middle.abs_diff(value) * 50 <= value, "{value} as {middle}");
            }
        }
        assert_eq!(bucket_index(u64::MAX), BUCKET_COUNT - 1);
    }

    #[test]
    fn a_distribution_summarizes_its_values() {
        let distribution = Distribution::default();
        assert_eq!(distribution.percentiles([500, 999]), [0, 0]);
        assert_eq!(
            (distribution.totals().min(), distribution.totals().mean()),
            (0, 0.0)
        );
        let mut batch = distribution.batch();
        for value in [5, 5, 5, 7, 7, 1] {
            batch.add(value);
        }
        batch.finish();
        distribution.add_many(40, 4);
        let totals = distribution.totals();
        assert_eq!((totals.count, totals.sum), (10, 190));
        assert_eq!((totals.min(), totals.max(), totals.mean()), (1, 40, 19.0));
        let percentiles = distribution.percentiles([100, 400, 500, 600, 950, 999]);
        assert_eq!(percentiles, [1, 5, 7, 7, 40, 40]);
        distribution.reset();
        assert_eq!(distribution.totals(), CountSumMinMax::default());
        assert_eq!(distribution.percentiles([500]), [0]);
    }

    #[test]
    fn counts_can_exclude_earlier_values() {
        let distribution = Distribution::default();
        assert_eq!(distribution.counts().percentile(500), None);
        distribution.add_many(3, 10);
        distribution.add(900);
        let earlier = distribution.counts();
        assert_eq!(earlier.since(&earlier).total(), 0);
        distribution.add(7);
        let recent = distribution.counts().since(&earlier);
        assert_eq!((recent.total(), recent.percentile(500)), (1, Some(7)));
        assert_eq!([7, 8].map(|bound| recent.count_below(bound)), [0, 1]);
        distribution.reset();
        distribution.add_many(1, 20);
        assert_eq!(
            distribution.counts().since(&earlier).total(),
            20,
            "after a reset"
        );
    }

    #[test]
    fn a_percentile_is_never_above_the_largest_value() {
        let distribution = Distribution::default();
        distribution.add_many(1000, 1);
        assert_eq!(distribution.percentiles([500, 999]), [1000, 1000]);
    }
}
