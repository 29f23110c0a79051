//! Tests of the public interface. They are one binary, so shared code is compiled only once.
#![expect(clippy::unwrap_used, reason = "tests")]

mod commit_once;
mod connecting;
mod fake;
mod hung_servers;
mod lost_replies;
mod markers;
mod owned;
mod retry;
mod shutdown;
mod slow_servers;
mod subtrees;
mod turns;
