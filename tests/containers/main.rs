//! Tests with the container image, and with ensembles whose servers and applications run in
//! containers.
//!
//! `cargo xtask test containers` builds the image `zk-server` and runs them.
//! `ZK_TESTS_IMAGE` names another image for the servers, such as `zookeeper:3.9`.
#![expect(clippy::disallowed_methods, reason = "tests")]

mod applications;
mod common;
mod compose;
mod contenders;
mod full_tree;
mod image;
mod kit;
mod members;
mod recipes;
mod shared;
mod upgrades;
