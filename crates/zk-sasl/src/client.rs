//! The side that authenticates.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::digest_md5::DigestClient;
use crate::kerberos::KerberosClient;
use crate::{SaslError, SaslService};

/// The credentials with which a client or a server authenticates. `Debug` hides the password.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mechanism", rename_all = "kebab-case", deny_unknown_fields)]
#[non_exhaustive]
pub enum ClientLogin {
    /// DIGEST-MD5 (RFC 2831).
    #[non_exhaustive]
    DigestMd5 {
        /// The name of the user.
        user: String,
        /// The password.
        password: String,
    },
    /// GSSAPI (RFC 4752). It needs the feature `kerberos`.
    Kerberos(KerberosLogin),
}

/// The source of Kerberos tickets. By default, it is the ticket cache that `kinit` fills.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct KerberosLogin {
    /// The own principal. By default, it is that of the ticket cache or the first in the keytab.
    pub principal: Option<String>,
    /// A keytab. With it, each login gets new tickets when it needs them.
    pub keytab: Option<PathBuf>,
    /// Another ticket cache than the default one.
    pub ticket_cache: Option<PathBuf>,
    /// The principal of the servers, in which `_HOST` stands for the host of each. By default, it
    /// is `zookeeper/_HOST`.
    pub server_principal: Option<String>,
}

impl ClientLogin {
    /// A login with a password.
    pub fn digest_md5(user: impl Into<String>, password: impl Into<String>) -> Self {
        let (user, password) = (user.into(), password.into());
        Self::DigestMd5 { user, password }
    }

    /// A login with the tickets of `kinit`.
    #[must_use]
    pub fn kerberos_ticket_cache() -> Self {
        Self::Kerberos(KerberosLogin::default())
    }

    /// A login with a keytab.
    pub fn kerberos_keytab(principal: impl Into<String>, keytab: impl Into<PathBuf>) -> Self {
        Self::Kerberos(KerberosLogin {
            principal: Some(principal.into()),
            keytab: Some(keytab.into()),
            ..KerberosLogin::default()
        })
    }

    /// Checks that this build has the mechanism, and that the keytab can be read.
    ///
    /// # Errors
    /// The text says what is missing.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), SaslError> {
        match self {
            Self::DigestMd5 { .. } => Ok(()),
            Self::Kerberos(login) => KerberosClient::check(login),
        }
    }

    /// Begins a login to the server at `host`, and returns the first token. With Kerberos, this
    /// blocks while it waits for the KDC. The later calls do not block.
    ///
    /// # Errors
    /// If there is no ticket for the server.
    #[doc(hidden)]
    pub fn begin(
        &self,
        service: SaslService,
        host: &str,
    ) -> Result<(ClientExchange, Vec<u8>), SaslError> {
        let (mechanism, token) = match self {
            Self::DigestMd5 { user, password } => {
                let client = DigestClient::new(service, user, password);
                (ClientMechanism::DigestMd5(client), Vec::new())
            }
            Self::Kerberos(login) => {
                let (client, token) = KerberosClient::begin(login, host)?;
                (ClientMechanism::Kerberos(client), token)
            }
        };
        Ok((ClientExchange(mechanism), token))
    }
}

impl fmt::Debug for ClientLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DigestMd5 { user, .. } => write!(f, "DigestMd5({user:?}, redacted)"),
            Self::Kerberos(login) => login.fmt(f),
        }
    }
}

/// A client's login in progress.
pub struct ClientExchange(ClientMechanism);

enum ClientMechanism {
    DigestMd5(DigestClient),
    Kerberos(KerberosClient),
}

impl ClientExchange {
    /// Answers a token of the server. Returns `None` when the server has accepted the client, and
    /// has proved its own identity.
    ///
    /// # Errors
    /// If the token is invalid. The login has then failed.
    pub fn evaluate(&mut self, token: Option<&[u8]>) -> Result<Option<Vec<u8>>, SaslError> {
        let required = token.ok_or_else(|| {
            SaslError::new("the server has ended the login: it has no SASL, or refuses this user")
        });
        match &mut self.0 {
            ClientMechanism::DigestMd5(client) => client.evaluate(required?),
            ClientMechanism::Kerberos(client) if client.is_complete() => Ok(None),
            ClientMechanism::Kerberos(client) => client.evaluate(required?).map(Some),
        }
    }
}

impl fmt::Debug for ClientExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientExchange")
    }
}
