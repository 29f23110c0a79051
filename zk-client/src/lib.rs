//! An async client for `zk-server`, and for Apache ZooKeeper 3.6 or newer.
//!
//! ```rust,no_run
//! use zk_client::Client;
//!
//! #[tokio::main]
//! async fn main() -> zk_client::Result<()> {
//!     let zk = Client::connect("127.0.0.1:2181").await?;
//!     zk.create("/greeting", "hello").ephemeral().await?;
//!
//!     let (greeting, changed) = zk.get("/greeting").watched().await?;
//!     zk.set("/greeting", "bye").version(greeting.stat.version).await?;
//!     println!("{:?}", changed.await?);
//!     Ok(())
//! }
//! ```
//!
//! **[The guide]** explains sessions, failures, TLS and tests. It is part of the crate
//! `zk-recipes`, which adds locks, elections, queues and more.
//!
//! [The guide]: https://docs.rs/zk-recipes/latest/zk_recipes/guide/index.html
//!
//! # Overview
//!
//! - A [`Client`] opens a new session when its session expires. A [`SessionRef`] belongs to one
//!   session, and reports when and why that session ended.
//! - An [`Error`] contains the operation, the path, the reason, and whether the servers may have
//!   applied the request ([`Outcome`]).
//! - Every operation is a builder. Await it to send it and wait for the reply, or call `submit()`
//!   to send it now and await the reply later. The servers apply requests in the order of these
//!   calls.
//! - Watches are futures and streams, not callbacks. A stream reports [`WatchEvent::Gap`] if events
//!   may be missing, and the reason when it ends.
//! - The client cleans up in the background, also after lost connections. If you drop the future of
//!   a create, or an [`OwnedNode`], it deletes the znode.
//! - The session runs on a thread of the library, so a blocked application does not lose it. See
//!   [`ClientBuilder::runtime`].
//!
//! # Defaults
//!
//! | Setting | Default |
//! |---|---|
//! | [servers](ClientConfig::servers) | `localhost:2181` |
//! | [session timeout](ClientConfig::session_timeout) | 20 s; the servers may grant another one |
//! | [time to connect](ClientConfig::connect_timeout) | 15 s |
//! | [time for a request](ClientConfig::request_timeout) | no limit |
//! | [requests without a reply](ClientConfig::max_in_flight) | 4,096, or 16 MiB |
//!
//! [`ClientConfig`] has all settings.
//!
//! # Features
//!
//! | Feature | Adds |
//! |---|---|
//! | `blocking` | `Wait`, to use the client without `async`: `zk.get("/a").wait()?` |
//! | `java-tls` | `ClientBuilder::java_tls`: TLS with Java's stores and rules for certificates |
//! | `kerberos` | SASL with Kerberos |
//! | `metrics` | the metrics [below](#metrics), through the crate `metrics` |
//! | `sasl` | `ClientBuilder::sasl` with DIGEST-MD5 |
//! | `srv` | SRV records in connect strings: `dns-srv://example.com`, `_zk._tcp.example.com` |
//! | `tls` | `ClientBuilder::tls` for PEM files, and `ClientBuilder::rustls_config` |
//!
//! # Extensions
//!
//! `zk-server` has requests that Apache's server lacks. A connection has these extensions if both
//! its server and the leader are `zk-server`, unless [`ClientConfig::extensions`] turns them off.
//! Without them, the client does the same with Apache's requests:
//!
//! | Method | With the extensions | Without them |
//! |---|---|---|
//! | [`add`](Handle::add) | one request | a read and a write, retried after a conflict |
//! | [`take`](Handle::take) | one request | a list, a read and a write, retried likewise |
//! | [`child_pages`](Handle::child_pages) | pages of 1 MiB | all names, then a read per child |
//! | [`delete_all`](Handle::delete_all) | atomic up to about 20,000 znodes | not atomic |
//! | [`create_or_set`](Handle::create_or_set) | one request | two, if the znode is missing |
//! | the creates of a recipe | the server copies the ACL | the client reads it first |
//! | [`linearizable`](ops::Get::linearizable) | a quorum confirms the read | an extra write |
//!
//! `add` and `take` are applied exactly once in both cases, also after a lost reply.
//!
//! # Metrics
//!
//! With the feature `metrics`, an exporter for the crate `metrics` receives these:
//!
//! | Metric | Type | Labels | Meaning |
//! |---|---|---|---|
//! | `zk_client_request_seconds` | histogram | `op`, `code` | time from the call until the reply |
//! | `zk_client_connected` | gauge | | the number of clients that have a connection |
//! | `zk_client_connections_lost_total` | counter | | lost connections |
//! | `zk_client_reconnects_total` | counter | | reconnections in the same session |
//! | `zk_client_sessions_ended_total` | counter | `reason` | ended sessions |
//! | `zk_client_watch_gaps_total` | counter | `cause` | each [`WatchEvent::Gap`] of a stream |
//!
//! The metrics cover all clients of the process. So with one client, `zk_client_connected` is 1 or
//! 0, as [`is_connected`](Handle::is_connected). A closed or dropped client does not count.
//!
//! # Logs
//!
//! The client reports problems such as an expired session through the crate `tracing`. To see them,
//! install a subscriber, for example with `tracing_subscriber::fmt().init()`. It must be the global
//! subscriber, because the client logs from its own threads.

// From the caller to the socket:
//
//   handle, ops, watch   the public interface; it sends a `command` for each request
//   driver               the task of a client; it owns the connection, the clock and the session
//   session              the protocol, as a state machine without I/O
//   net                  names, addresses and connections

#[doc(hidden)]
pub mod __private;
#[cfg(feature = "blocking")]
mod blocking;
mod codec;
mod command;
mod config;
mod driver;
mod error;
mod escape;
mod handle;
mod logged_warnings;
mod metrics;
mod net;
pub mod ops;
mod random;
mod runtimes;
mod session;
mod state;
mod watch;

#[cfg(feature = "blocking")]
pub use blocking::Wait;
pub use codec::{BigEndian, Codec, CodecError, Decoder, IntoData, Json, Raw, Utf8};
pub use config::{AnyCredentials, ClientConfig, Credentials};
pub use driver::state_stream::{StateChange, StateStream};
pub use error::{Error, ErrorKind, Outcome, Result};
pub use handle::as_handle::AsHandle;
pub use handle::builder::ClientBuilder;
pub use handle::lease::Lease;
pub use handle::{Client, Handle, SessionRef};
pub use net::connect_string::{ConnectStringError, HostPort};
pub use net::resolve::Resolve;
pub use net::transport::{Connect, Transport};
pub use ops::owned::OwnedNode;
pub use ops::retry::RetryPolicy;
pub use ops::{Children, Created, Node, Parents, Txn, TxnResult};
pub use session::token::SessionToken;
pub use state::{CloseReport, SessionEnd, State};
pub use watch::event::{GapCause, WatchEnd, WatchEvent, WatchItem};
pub use watch::{OneShot, WatchStream};

// The items of other crates that appear in the interface.
#[doc(no_inline)]
pub use {
    async_trait::async_trait, bytes::Bytes, tokio::time::Instant,
    tokio_util::sync::CancellationToken,
};

#[cfg(feature = "sasl")]
pub use zk_sasl::{ClientLogin, KerberosLogin};
#[cfg(feature = "tls")]
pub use zk_tls::{StoreFile, TlsConfig, rustls};

// The values of ZooKeeper's data model. No other type of `zk-proto` appears in the interface.
pub use zk_proto::{Acl, ErrorCode, Id, OpCode, PathError, Perms, SessionId, Stat, Zxid};
