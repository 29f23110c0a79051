//! Tests of the public interface, with the files that `tests/golden/tls/make` creates.
#![expect(clippy::disallowed_methods, reason = "the tests read and write stores")]
#![expect(clippy::unwrap_used, reason = "a failed step fails its test")]
#![expect(deprecated, reason = "the provider ring builds fastest")]

mod certificates;
mod forged;
mod handshakes;
mod mutations;
mod open_connections;
mod pem_client;
mod reload;
mod stores;
mod support;
