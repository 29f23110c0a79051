//! All integration tests. They are one binary, so the dependencies are linked only once.
#![expect(clippy::print_stdout, clippy::unwrap_used, reason = "tests")]

mod run;
mod server;
#[path = "../web_service/test.rs"]
mod web_service;
