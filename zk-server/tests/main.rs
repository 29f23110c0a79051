//! Tests of the server through its public interface. They are one binary, so it is linked only
//! once.
#![expect(clippy::unwrap_used, clippy::disallowed_methods, reason = "tests")]

mod access;
mod admin;
mod admin_shed;
mod admin_snapshot;
mod audit;
mod binary;
mod common;
mod config_keys;
mod console_walk;
mod ensemble;
mod fairness;
mod four_letter;
mod handshake;
mod limits;
mod memory;
mod metrics;
mod requests;
mod roles;
mod security;
#[cfg(target_os = "linux")] // Other systems have only one loopback address.
mod slots;
mod start_delay;
mod stop;
