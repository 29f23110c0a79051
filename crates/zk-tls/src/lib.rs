//! TLS with the files that work with Apache ZooKeeper.
//!
//! ```text
//! TlsConfig ── files ── store ── own keys, trusted certificates ── TlsContext ── connect, accept
//!                                                   └── verify ──────┘
//! ```
//!
//! This crate knows stores, certificates and handshakes. It does not know ZooKeeper's protocols.
//! rustls does the handshake. Its verifier does not fit the certificates of operators, so this
//! crate has its own: `docs/adr/0021-tls-and-sasl.md` has the reasons.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use zk_tls::{StoreFile, TlsConfig, TlsContext};
//! let config = TlsConfig::default().trust_store(StoreFile::new("ca.pem"));
//! let socket = tokio::net::TcpStream::connect("zk1:2281").await?;
//! let stream = TlsContext::load(config)?.connect("zk1", socket).await?;
//! # Ok(()) }
//! ```

mod certificate;
mod config;
mod context;
mod der;
mod error;
#[cfg(feature = "generate")]
mod generate;
mod own_keys;
mod protocols;
mod store;
mod stream;
mod subject;
mod verify;

pub use certificate::CertificateInfo;
pub use config::{ClientAuth, StoreFile, TlsConfig};
pub use context::TlsContext;
pub use error::{TlsError, explain};
#[cfg(feature = "generate")]
pub use generate::GeneratedFiles;
pub use rustls::pki_types::CertificateDer;
pub use stream::MaybeTlsStream;
pub use tokio_rustls::TlsStream;
