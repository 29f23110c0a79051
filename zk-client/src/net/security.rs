//! Adds TLS to a connection, and prepares its SASL login.
#![cfg_attr(
    not(all(feature = "tls", feature = "sasl")),
    allow(unused_variables, unused_mut, reason = "they are for the features")
)]

use std::io;
#[cfg(feature = "tls")]
use std::sync::Arc;

#[cfg(any(feature = "tls", feature = "sasl"))]
use tokio::task::spawn_blocking;

#[cfg(feature = "sasl")]
use super::login::PendingLogin;
#[cfg(feature = "tls")]
use super::transport::PolledTransport;
use super::transport::ServerStream;
use crate::config::ClientConfig;

#[derive(Debug, Clone, Default)]
pub(crate) struct ConnectionSecurity {
    #[cfg(feature = "tls")]
    tls: Option<Arc<zk_tls::TlsContext>>,
    #[cfg(feature = "sasl")]
    sasl: Option<zk_sasl::ClientLogin>,
}

impl ConnectionSecurity {
    /// Reads the files. The error names the file and the remedy.
    pub(crate) async fn load(config: &ClientConfig) -> Result<Self, String> {
        let mut security = Self::default();
        #[cfg(feature = "tls")]
        if let Some(files) = config.tls.clone() {
            let loaded = spawn_blocking(|| zk_tls::TlsContext::load(files)).await;
            let loaded = loaded.map_err(|error| error.to_string())?;
            security.tls = Some(Arc::new(loaded.map_err(|error| error.to_string())?));
        }
        #[cfg(feature = "sasl")]
        if let Some(login) = &config.sasl {
            login.check().map_err(|error| error.to_string())?;
            security.sasl = Some(login.clone());
        }
        Ok(security)
    }

    /// Sets the login for later connections.
    #[cfg(feature = "sasl")]
    pub(crate) fn set_login(&mut self, login: zk_sasl::ClientLogin) {
        self.sasl = Some(login);
    }

    pub(crate) const fn has_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Makes the TLS handshake with the server at `host`, if the client uses TLS.
    pub(crate) async fn secure(
        &self,
        stream: ServerStream,
        host: &str,
    ) -> io::Result<ServerStream> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            let reloading = Arc::clone(tls);
            if let Err(error) = spawn_blocking(move || reloading.reload()).await? {
                tracing::warn!(target: "zk_client", %error, "keeping the old TLS stores");
            }
            let stream = tls.connect(host, stream.into_transport()).await?;
            return Ok(ServerStream::Custom(PolledTransport::new(Box::new(stream))));
        }
        Ok(stream)
    }

    /// Gets the first token before the client opens or resumes a session. Otherwise each attempt
    /// during an outage of the KDC would extend a session that the client can neither use nor
    /// close.
    #[cfg(feature = "sasl")]
    pub(crate) async fn begin_login(&self, host: &str) -> io::Result<Option<PendingLogin>> {
        let Some(login) = self.sasl.clone() else {
            return Ok(None);
        };
        let host = host.to_owned();
        let begun = spawn_blocking(move || login.begin(zk_sasl::SaslService::Clients, &host));
        let (exchange, token) = begun.await?.map_err(io::Error::other)?;
        Ok(Some(PendingLogin::new(exchange, token)))
    }
}

/// Makes an error of a connection name its cause.
pub(crate) fn explain(error: io::Error) -> io::Error {
    #[cfg(feature = "tls")]
    let error = zk_tls::explain(error);
    error
}
