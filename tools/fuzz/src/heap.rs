//! Limits the memory that a function uses.

use peak_alloc::PeakAlloc;

#[global_allocator]
static PEAK_ALLOCATOR: PeakAlloc = PeakAlloc;

/// Calls `run`, which may use at most `bytes_max` more bytes of memory at any moment.
///
/// # Panics
/// Panics if `run` used more.
pub fn with_heap_limit<T>(bytes_max: usize, run: impl FnOnce() -> T) -> T {
    let before = PEAK_ALLOCATOR.current_usage();
    PEAK_ALLOCATOR.reset_peak_usage();
    let result = run();
    let grown = PEAK_ALLOCATOR.peak_usage().saturating_sub(before);
    assert!(
        grown <= bytes_max,
        "{grown} bytes were taken, at most {bytes_max} were expected"
    );
    result
}
