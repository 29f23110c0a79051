//! Finds the resident memory that no estimate explains, as after deletions that have left a few
//! znodes on each page of the allocator.
//!
//! The allocator returns freed memory late. So a sample shows only a range: the memory that
//! clients and buffers have just freed may still be resident, or not. The figure changes only if
//! it is outside of that range. Otherwise the end of a large client would lower all limits.

use alloc::collections::VecDeque;
use core::time::Duration;

/// Freed memory that is still resident after this time counts as fragmentation. The server returns
/// free pages to the system every 2 s.
const RELEASE_DELAY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct FragmentationEstimate {
    bytes: usize,
    /// The time and the `transient_bytes` of the recent samples.
    samples: VecDeque<(Duration, usize)>,
}

impl FragmentationEstimate {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// `resident_bytes` is without the process and the tree. `transient_bytes` is the sum of all
    /// other estimates.
    pub(super) fn on_sample(
        &mut self,
        resident_bytes: usize,
        transient_bytes: usize,
        now: Duration,
    ) {
        self.samples.retain(|&(at, _)| now < at + RELEASE_DELAY);
        let earlier = self.samples.iter().map(|&(_, bytes)| bytes);
        let peak_bytes = earlier.fold(transient_bytes, usize::max);
        self.samples.push_back((now, transient_bytes));
        self.bytes = self.bytes.clamp(
            resident_bytes.saturating_sub(peak_bytes),
            resident_bytes.saturating_sub(transient_bytes),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each row has the second, the resident and the transient bytes, and the expected figure.
    fn check_samples(rows: &[[usize; 4]]) {
        let mut estimate = FragmentationEstimate::default();
        for &[second, resident, transient, expected] in rows {
            estimate.on_sample(resident, transient, Duration::from_secs(second as u64));
            assert_eq!(estimate.bytes(), expected, "at {second} s");
        }
    }

    #[test]
    fn fragmentation_counts_at_once_and_ends_at_once() {
        check_samples(&[
            [0, 10, 10, 0],
            [1, 60, 10, 50],
            [2, 30, 10, 20],
            [3, 5, 10, 0],
        ]);
    }

    #[test]
    fn the_end_of_a_large_client_neither_adds_fragmentation_nor_hides_it() {
        check_samples(&[
            [0, 90, 70, 20],
            [1, 90, 0, 20],
            [3, 20, 0, 20],
            [4, 50, 30, 20],
        ]);
    }

    #[test]
    fn freed_memory_counts_if_it_stays_resident() {
        check_samples(&[[0, 90, 70, 20], [4, 90, 0, 20], [5, 90, 0, 90]]);
    }
}
