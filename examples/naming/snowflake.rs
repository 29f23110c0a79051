//! Ids that a process creates without a request.
//!
//! ```text
//!   63    62 … 22     21 … 12   11 … 0
//!  ┌───┬─────────────┬────────┬────────┐
//!  │ 0 │ time in ms  │ worker │ count  │
//!  └───┴─────────────┴────────┴────────┘
//! ```

use std::time::{Duration, SystemTime, SystemTimeError, UNIX_EPOCH};

const WORKER_BITS: u32 = 10;
const SEQUENCE_BITS: u32 = 12;

/// The start of the ids' clock: 2025-01-01. The ids have room for 69 years.
const CLOCK_ORIGIN: Duration = Duration::from_secs(1_735_689_600);

/// Creates ids for one worker number. Each id is larger than the previous one.
pub(crate) struct Snowflake {
    worker: u64,
    /// The time and the count of the previous id.
    last: u64,
}

impl Snowflake {
    pub(crate) fn new(worker: u16) -> Self {
        let worker = worker.into();
        Self { worker, last: 0 }
    }

    /// Returns the next id. Returns an error if the clock shows a time before [`CLOCK_ORIGIN`].
    pub(crate) fn next(&mut self) -> Result<u64, SystemTimeError> {
        // If the clock stops or goes back, the count continues.
        self.last = (now_ms()? << SEQUENCE_BITS).max(self.last + 1);
        let ms = self.last >> SEQUENCE_BITS;
        let count = self.last % (1 << SEQUENCE_BITS);
        Ok(ms << (WORKER_BITS + SEQUENCE_BITS) | self.worker << SEQUENCE_BITS | count)
    }
}

#[expect(clippy::disallowed_methods, reason = "an id contains the time")]
fn now_ms() -> Result<u64, SystemTimeError> {
    let time = SystemTime::now().duration_since(UNIX_EPOCH + CLOCK_ORIGIN)?;
    Ok(time.as_secs() * 1000 + u64::from(time.subsec_millis()))
}
