//! The settings of one side of a connection.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The files and rules of one side of a TLS connection.
///
/// A client's setting `tls` takes only unencrypted PEM files. Its setting `java_tls` and the server
/// also take PKCS12, JKS, encrypted keys, and revocation lists in DER or of version 1.
///
/// ```
/// use zk_tls::{StoreFile, TlsConfig};
/// let config = TlsConfig::default()
///     .trust_store("ca.pem")
///     .key_store(StoreFile::new("app.p12").password("secret"));
/// assert!(!format!("{config:?}").contains("secret"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct TlsConfig {
    /// The own keys and certificates. A client without them presents no certificate.
    pub key_store: Option<StoreFile>,
    /// The trusted CAs and certificates. Without it, a client trusts the CAs of the system, and a
    /// server trusts no client.
    pub trust_store: Option<StoreFile>,
    /// Revocation lists. If this is set, each CA in a peer's chain must have a current list.
    pub crl_file: Option<PathBuf>,
    /// The allowed versions, `TLSv1.2` and `TLSv1.3`. An empty list allows both.
    pub protocols: Vec<String>,
    /// The allowed cipher suites, with Java's names. An empty list allows all that rustls has.
    pub cipher_suites: Vec<String>,
    /// Whether a client checks that the certificate names the server's host. Only `java_tls`
    /// accepts `false`. Default: `true`.
    pub verifies_host_name: bool,
    /// The name that a client expects from all servers, instead of the host that it connects to.
    pub server_name: Option<String>,
}

impl Default for TlsConfig {
    fn default() -> Self {
        Self {
            key_store: None,
            trust_store: None,
            crl_file: None,
            protocols: Vec::new(),
            cipher_suites: Vec::new(),
            verifies_host_name: true,
            server_name: None,
        }
    }
}

impl TlsConfig {
    /// Sets the own keys and certificates.
    #[must_use]
    pub fn key_store(mut self, store: impl Into<StoreFile>) -> Self {
        self.key_store = Some(store.into());
        self
    }

    /// Sets the trusted CAs and certificates.
    #[must_use]
    pub fn trust_store(mut self, store: impl Into<StoreFile>) -> Self {
        self.trust_store = Some(store.into());
        self
    }
}

/// A key store or trust store. The content decides the format; see [`TlsConfig`].
///
/// ```
/// let store = zk_tls::StoreFile::new("tls.crt").key_file("tls.key");
/// ```
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StoreFile {
    /// The file.
    pub path: PathBuf,
    /// A PEM file with the private key, if `path` has only the certificates.
    #[serde(default)]
    pub key_file: Option<PathBuf>,
    /// The password of the store and of its keys. `Debug` hides it.
    #[serde(default)]
    pub password: String,
    /// A file with the password, which replaces `password`. Final line breaks are not part of it.
    #[serde(default)]
    pub password_file: Option<PathBuf>,
}

impl StoreFile {
    /// A store with the empty password.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            key_file: None,
            password: String::new(),
            password_file: None,
        }
    }

    /// Sets the password.
    #[must_use]
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.password = password.into();
        self
    }

    /// Sets the file with the private key.
    #[must_use]
    pub fn key_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.key_file = Some(path.into());
        self
    }
}

impl<P: Into<PathBuf>> From<P> for StoreFile {
    fn from(path: P) -> Self {
        Self::new(path)
    }
}

impl fmt::Debug for StoreFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreFile")
            .field("path", &self.path)
            .field("key_file", &self.key_file)
            .field("password_file", &self.password_file)
            .finish_non_exhaustive()
    }
}

/// Whether a server requests a certificate from its clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// It requests none.
    None,
    /// It accepts a client without a certificate, but none with an invalid one.
    Want,
    /// It accepts only clients with a valid certificate.
    #[default]
    Need,
}
