//! Tests of the public interface. They are one binary, so shared code is compiled only once.
#![expect(clippy::disallowed_methods, clippy::unwrap_used, reason = "tests")]

mod barrier;
mod cache;
mod closing;
mod common;
mod config;
mod config_restarts;
mod cron;
mod discovery;
mod edges;
mod ensemble;
mod errors;
mod extensions;
mod failed_items;
mod fleet;
mod group;
mod guards;
mod handlers;
mod idle_consumers;
mod job_queue;
mod latch;
mod later_release;
mod load;
mod locks;
mod missing_operations;
mod mutex;
mod queue;
mod quota;
mod retry;
mod rights;
mod tasks;
mod threads;
mod value;
mod warnings;
