//! Client connections: the listening sockets and the task that serves one connection.
//!
//! This module handles frames, buffers and back-pressure. It passes requests to the loop that owns
//! the core, and writes the replies in the order in which it receives them.

mod client_port;
mod connection;
mod first_message;
mod listener;
mod login;
pub(crate) mod read_buffer;
mod snapshot_download;
mod tls_records;

pub(crate) use client_port::{BoundClientPort, ClientPorts, accept_clients};
pub(crate) use connection::serve;
#[cfg(feature = "console")]
pub(crate) use listener::admit_connection;
pub(crate) use listener::{accept, bind, is_ipv6_unavailable, listen, resolve};
