//! The suites that `cargo xtask` runs. They are one binary, because they share scenarios.
#![expect(clippy::disallowed_methods, reason = "tests")]

mod common;
mod conformance;
mod e2e;
mod interop;
mod kubernetes;
mod package;
mod soak;
