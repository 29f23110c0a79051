//! TLS with the stores and certificates that work with Apache ZooKeeper.
//!
//! ```text
//! TlsConfig ── files ── store ── own keys, trusted certificates ── TlsContext ── connect, accept
//!                                                   └── verify ──────┘
//! ```

mod certificate;
mod context;
mod der;
mod open_connections;
mod own_keys;
mod store;
mod subject;
mod verify;

pub use context::TlsContext;
