//! The options for TLS and SASL, and connections that are not sessions.
#![expect(
    clippy::disallowed_methods,
    reason = "it reads secrets, and opens sockets"
)]

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use tokio::net::TcpStream;
use zk_client::{ClientConfig, ClientLogin, StoreFile, TlsConfig};
use zk_tls::{CertificateInfo, MaybeTlsStream, TlsContext};

use crate::client_config::ClientProperties;
use crate::credentials::{SASL_PASSWORD_VARIABLE, TLS_PASSWORD_VARIABLE};
use crate::error::{CliError, Result};

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "TLS and SASL")]
pub(crate) struct SecurityOptions {
    /// Connect with TLS, and trust the CAs of the system. Each other --tls option implies this
    #[arg(long, global = true)]
    tls: bool,
    /// Trust only the CAs in this file: PEM, PKCS12 or JKS
    #[arg(long, global = true, env = "ZK_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Present the certificate in this file. ZK_TLS_PASSWORD has the password of all files
    #[arg(long, global = true, env = "ZK_TLS_CERT", value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// The private key, if it is not in the file of the certificate
    #[arg(long, global = true, env = "ZK_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// Expect this name in the certificates of the servers, instead of their hosts
    #[arg(long, global = true, value_name = "NAME")]
    tls_server_name: Option<String>,
    /// Authenticate with DIGEST-MD5. ZK_SASL_PASSWORD has the password
    #[arg(long, global = true, env = "ZK_SASL_USER", value_name = "USER")]
    sasl_user: Option<String>,
    /// Authenticate with the tickets of kinit
    #[arg(long, global = true, conflicts_with = "sasl_user")]
    kerberos: bool,
    /// Authenticate as the section Client of this JAAS file describes
    #[arg(long, global = true, conflicts_with_all = ["sasl_user", "kerberos"], value_name = "FILE")]
    jaas: Option<PathBuf>,
}

impl SecurityOptions {
    /// Whether one of these options turns TLS on.
    pub(crate) const fn uses_tls(&self) -> bool {
        let has_file = self.tls_ca.is_some() || self.tls_cert.is_some();
        self.tls || has_file || self.tls_server_name.is_some()
    }

    /// Applies the settings for zkCli, and the options on top of them.
    pub(crate) fn apply(&self, properties: ClientProperties, config: &mut ClientConfig) -> Result {
        // clap cannot check this, because the two options may be on different sides of the command.
        if self.tls_key.is_some() && self.tls_cert.is_none() {
            return Err(CliError::Usage("--tls-key needs --tls-cert".to_owned()));
        }
        if self.uses_tls() {
            config.java_tls = Some(TlsConfig::default());
        }
        properties.apply(self.jaas.as_deref(), config)?;
        if let Some(tls) = &mut config.java_tls {
            let password = std::env::var(TLS_PASSWORD_VARIABLE).unwrap_or_default();
            let store = |path: &PathBuf| StoreFile::new(path).password(&password);
            if let Some(path) = &self.tls_ca {
                tls.trust_store = Some(store(path));
            }
            if let Some(path) = &self.tls_cert {
                tls.key_store
                    .insert(store(path))
                    .key_file
                    .clone_from(&self.tls_key);
            }
            tls.server_name.clone_from(&self.tls_server_name);
        }
        if let Some(user) = &self.sasl_user {
            let missing = format!("--sasl-user needs a password in {SASL_PASSWORD_VARIABLE}");
            let password = std::env::var(SASL_PASSWORD_VARIABLE).or(Err(CliError::Usage(missing)));
            config.sasl = Some(ClientLogin::digest_md5(user, password?));
        } else if self.kerberos {
            config.sasl = Some(ClientLogin::kerberos_ticket_cache());
        }
        Ok(())
    }
}

/// Opens connections for four-letter words and benchmarks.
#[derive(Debug, Clone)]
pub(crate) struct Connector(Option<Arc<TlsContext>>);

impl Connector {
    pub(crate) fn new(tls: Option<TlsConfig>) -> Result<Self> {
        let tls = tls.map(TlsContext::load).transpose();
        let tls = tls.map_err(|error| CliError::Usage(error.to_string()))?;
        Ok(Self(tls.map(Arc::new)))
    }

    pub(crate) const fn has_tls(&self) -> bool {
        self.0.is_some()
    }

    /// The certificate that expires first in the chain that zk presents.
    pub(crate) fn own_certificate(&self) -> Option<CertificateInfo> {
        let chain = self.0.as_ref()?.own_chain();
        let certificates = chain.iter().filter_map(|der| CertificateInfo::parse(der));
        certificates.min_by_key(|certificate| certificate.not_after_s)
    }

    pub(crate) async fn connect(&self, host: &str, port: u16) -> io::Result<MaybeTlsStream> {
        self.secure(TcpStream::connect((host, port)).await?, host)
            .await
    }

    /// Makes the TLS handshake, if the options ask for it.
    pub(crate) async fn secure(&self, stream: TcpStream, host: &str) -> io::Result<MaybeTlsStream> {
        stream.set_nodelay(true)?;
        match &self.0 {
            Some(tls) => Ok(tls.connect(host, stream).await?.into()),
            None => Ok(MaybeTlsStream::Plain(stream)),
        }
    }
}
