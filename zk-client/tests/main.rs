//! Tests of the public interface. They are one binary, so shared code is compiled only once.
#![expect(clippy::unwrap_used, reason = "tests")]
#![cfg_attr(
    not(feature = "_paused-clock"),
    allow(dead_code, unused_imports, reason = "the omitted tests use them")
)]

mod commit_once;
#[cfg(feature = "_paused-clock")]
mod connecting;
mod fake;
#[cfg(feature = "_paused-clock")]
mod hung_servers;
#[cfg(feature = "_paused-clock")]
mod lost_replies;
mod markers;
#[cfg(feature = "_paused-clock")]
mod owned;
#[cfg(feature = "_paused-clock")]
mod retry;
mod shutdown;
#[cfg(feature = "_paused-clock")]
mod slow_servers;
#[cfg(feature = "_paused-clock")]
mod turns;
