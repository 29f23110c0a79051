//! This crate is empty, and no crate depends on it. Its manifest repeats the features that
//! dev-dependencies enable.
//!
//! A command without `--package` enables the features that any member needs, but only `cargo test`
//! includes those of dev-dependencies. With other features, `cargo test` would build the server
//! again after `cargo run --bin zk-server`. `.ci/run` checks that both share one build.
//!
//! `cargo xtask test` selects this crate beside the packages of the suites, so that their tests
//! share a build with the binaries.
