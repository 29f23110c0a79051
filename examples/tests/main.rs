//! All integration tests. They are one binary, so the dependencies are linked only once.

mod run;
mod server;
