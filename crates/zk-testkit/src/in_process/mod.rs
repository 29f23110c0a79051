//! Servers in the test process. Only this part of the kit depends on the server, which needs Unix.

mod ensemble;
mod example;
mod leaks;
mod run;
mod runtime_thread;
mod server;

pub use ensemble::{Ensemble, EnsembleBuilder, Member};
pub use example::run_example;
pub use run::{run, run_with_leak_check};
pub use server::{Error, TestServer};
