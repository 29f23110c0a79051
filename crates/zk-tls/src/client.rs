//! The TLS of a client, from any of its three sources.

use std::io;
use std::sync::Arc;

use rustls::ClientConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsStream;

use crate::pem_files::PemFiles;
use crate::{TlsConfig, TlsError, handshake};

/// Makes the handshakes of a client. All clones share the loaded files.
#[derive(Debug, Clone)]
pub struct ClientTls(TlsSource);

#[derive(Debug, Clone)]
enum TlsSource {
    Pem(Arc<PemFiles>),
    Rustls(Arc<ClientConfig>),
    #[cfg(feature = "java")]
    Java(Arc<crate::TlsContext>),
}

impl ClientTls {
    /// Reads PEM files, which blocks. Handshakes use the verifier of rustls, and the crypto
    /// provider that the application has installed.
    ///
    /// # Errors
    /// [`TlsError`] names the file, the setting or the missing provider, and the remedy.
    pub fn load_pem(config: TlsConfig) -> Result<Self, TlsError> {
        let files = PemFiles::load(config)?;
        Ok(Self(TlsSource::Pem(Arc::new(files))))
    }

    /// Reads stores in any format, which blocks. Handshakes use Java's rules.
    ///
    /// # Errors
    /// As [`TlsContext::load`](crate::TlsContext::load).
    #[cfg(feature = "java")]
    pub fn load_java(config: TlsConfig) -> Result<Self, TlsError> {
        let context = crate::TlsContext::load(config)?;
        Ok(Self(TlsSource::Java(Arc::new(context))))
    }

    /// Uses the application's configuration as it is.
    #[must_use]
    pub const fn from_rustls(config: Arc<ClientConfig>) -> Self {
        Self(TlsSource::Rustls(config))
    }

    /// Reads the files again, if there are any. This blocks.
    ///
    /// # Errors
    /// If a file cannot be used. Handshakes then use the old content of all files.
    pub fn reload(&self) -> Result<(), TlsError> {
        match &self.0 {
            TlsSource::Pem(files) => files.reload(),
            TlsSource::Rustls(_) => Ok(()),
            #[cfg(feature = "java")]
            TlsSource::Java(context) => context.reload().map(drop),
        }
    }

    /// Makes the handshake with the server at `host`, which is a name or an address.
    ///
    /// # Errors
    /// The text names the cause. The kind is `InvalidData` if one side has refused the other.
    ///
    /// Cancel safety: dropping the future closes the stream.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        match &self.0 {
            TlsSource::Pem(files) => {
                let host = files.server_name().unwrap_or(host);
                handshake::connect(files.rustls_config(), host, stream).await
            }
            TlsSource::Rustls(config) => handshake::connect(Arc::clone(config), host, stream).await,
            #[cfg(feature = "java")]
            TlsSource::Java(context) => context.connect(host, stream).await,
        }
    }
}
