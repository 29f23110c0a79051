//! This crate is empty, and no crate depends on it. Its manifest repeats the features that
//! dev-dependencies enable.
//!
//! A command without `--package` enables the features that any member needs, but only `cargo test`
//! includes those of dev-dependencies. With other features, `cargo test` would build the server
//! again after `cargo run --bin zk-server`. `.ci/run` checks that both share one build.
//!
//! `cargo build --release` gets these features too, so they may only add code. Tokio's `test-util`
//! changes the clock of a runtime, so only the feature `suites` enables it.
//!
//! `cargo xtask test` selects this crate beside the packages of the suites, so that their tests
//! share a build with the binaries.
