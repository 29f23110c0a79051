//! Internal: this crate has no stable API, except for the types that `zk-client` re-exports.
//!
//! SASL logins as Apache ZooKeeper makes them, for clients and between servers.
//!
//! This crate turns tokens into tokens. It does not know how they travel. A login proves who the
//! two sides are. It neither encrypts nor protects the rest of the connection: that needs TLS.
//!
//! ```
//! use zk_sasl::{ClientLogin, SaslService, ServerLogin};
//! let server = ServerLogin::digest_md5([("bob", "secret")]);
//! let mut server = server.begin(SaslService::Clients);
//! let client = ClientLogin::digest_md5("bob", "secret");
//! let (mut client, first) = client.begin(SaslService::Clients, "zk1")?;
//! let challenge = server.evaluate(&first)?;
//! let response = client.evaluate(challenge.token.as_deref())?.unwrap();
//! let last = server.evaluate(&response)?;
//! assert_eq!(last.name.as_deref(), Some("bob"));
//! assert_eq!(client.evaluate(last.token.as_deref())?, None);
//! # Ok::<(), zk_sasl::SaslError>(())
//! ```

mod client;
mod digest_md5;
mod directives;
mod jaas;
#[cfg_attr(not(feature = "kerberos"), path = "kerberos/missing.rs")]
mod kerberos;
mod principal;
mod rules;
mod server;

pub use client::{ClientExchange, ClientLogin, KerberosLogin};
pub use jaas::{JaasError, JaasFile};
pub use kerberos::default_realm;
pub use principal::Principal;
pub use rules::NameRules;
pub use server::{ServerAnswer, ServerExchange, ServerLogin};

/// The longest token. A Kerberos ticket of Active Directory can have 48,000 bytes.
pub const TOKEN_BYTES_MAX: usize = 64 << 10;

/// The kind of port on which a login takes place. DIGEST-MD5 has other names for each.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SaslService {
    /// The client port.
    Clients,
    /// The ports between servers.
    Quorum,
}

/// The reason why a login has failed, or why a setting cannot be used. It contains no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SaslError(String);

impl SaslError {
    fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }
}
