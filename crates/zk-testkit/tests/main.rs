//! Tests of the public interface. They are one binary, so shared code is compiled only once.
#![expect(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests")]

mod attribute;
mod client;
mod ensemble;
mod proxy;
mod server;
