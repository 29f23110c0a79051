//! The tests that need Docker. They are one binary, so the dependencies are linked only once.

#[path = "../container_test/main.rs"]
mod container_test;
