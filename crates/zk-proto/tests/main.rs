//! Tests of the public interface. They are one binary, so shared code is compiled only once.

mod golden;
mod quorum_golden;
mod quorum_round_trip;
mod round_trip;
