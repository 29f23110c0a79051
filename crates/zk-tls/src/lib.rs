//! Internal: this crate has no stable API, except for the types that `zk-client` re-exports.
//!
//! TLS for ZooKeeper's clients and servers, on rustls.
//!
//! | Type | Files | Verifier | Crypto provider |
//! |---|---|---|---|
//! | [`ClientTls`] | PEM | that of rustls | that of the application |
//! | [`TlsContext`], feature `java` | also PKCS12, JKS | Java's rules | built in, or the same |
//!
//! This crate knows stores, certificates and handshakes. It does not know ZooKeeper's protocols.
//! `docs/adr/0021-tls-and-sasl.md` explains why there are two verifiers.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use zk_tls::{ClientTls, TlsConfig};
//! let tls = ClientTls::load_pem(TlsConfig::default().trust_store("ca.pem"))?;
//! let socket = tokio::net::TcpStream::connect("zk1:2281").await?;
//! let stream = tls.connect("zk1", socket).await?;
//! # Ok(()) }
//! ```

mod certificate_info;
mod client;
mod config;
mod error;
mod files;
#[cfg(feature = "generate")]
mod generate;
mod handshake;
#[cfg_attr(not(feature = "java"), path = "java/missing.rs")]
mod java;
mod pem_blocks;
mod pem_files;
mod protocols;
mod provider;
mod stream;
mod trust_flag;

pub use certificate_info::CertificateInfo;
pub use client::ClientTls;
pub use config::{ClientAuth, StoreFile, TlsConfig};
pub use error::{TlsError, explain};
#[cfg(feature = "generate")]
pub use generate::GeneratedFiles;
pub use java::TlsContext;
pub use rustls;
pub use rustls::pki_types::CertificateDer;
pub use stream::{DistrustedPeer, MaybeTlsStream, TlsConnection};
pub use tokio_rustls::TlsStream;
