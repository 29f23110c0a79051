//! Tests of the public interface. They are one binary, so shared code is compiled only once.
#![expect(clippy::unwrap_used, reason = "tests")]

mod golden;
mod quorum_golden;
mod quorum_round_trip;
mod round_trip;
