//! The side that checks logins.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use crate::digest_md5::DigestServer;
use crate::kerberos::KerberosServer;
use crate::{SaslError, SaslService, TOKEN_BYTES_MAX};

/// The credentials with which a server checks logins. `Debug` hides the passwords.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum ServerLogin {
    /// DIGEST-MD5, with the password of each user.
    DigestMd5(Arc<BTreeMap<String, String>>),
    /// GSSAPI. It needs the feature `kerberos`.
    Kerberos {
        /// The server accepts tickets only for this principal. `*` stands for all in the keytab.
        principal: String,
        /// The keytab, if it is not the system's. Each login reads it again.
        keytab: Option<PathBuf>,
    },
}

impl ServerLogin {
    /// Accepts these users, each with its password.
    pub fn digest_md5<T: Into<String>>(users: impl IntoIterator<Item = (T, T)>) -> Self {
        let users = users
            .into_iter()
            .map(|(user, password)| (user.into(), password.into()));
        Self::DigestMd5(Arc::new(users.collect()))
    }

    /// Checks that this build has the mechanism, and that the keytab has a key of the principal.
    ///
    /// # Errors
    /// The text says what is missing.
    pub fn check(&self) -> Result<(), SaslError> {
        match self {
            Self::DigestMd5(_) => Ok(()),
            Self::Kerberos { principal, keytab } => {
                KerberosServer::new(principal, keytab.as_deref()).map(drop)
            }
        }
    }

    /// Begins to check one login.
    #[must_use]
    pub fn begin(&self, service: SaslService) -> ServerExchange {
        ServerExchange(ServerStage::New(self.clone(), service))
    }
}

impl fmt::Debug for ServerLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DigestMd5(users) => write!(f, "DigestMd5({:?}, redacted)", users.keys()),
            Self::Kerberos { principal, keytab } => write!(f, "Kerberos({principal}, {keytab:?})"),
        }
    }
}

/// One login at a server. After its success or its first error, every further token is an error.
pub struct ServerExchange(ServerStage);

enum ServerStage {
    New(ServerLogin, SaslService),
    DigestMd5(DigestServer),
    Kerberos(KerberosServer),
    Ended,
}

/// The server's answer to a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerAnswer {
    /// The token for the client.
    pub token: Option<Vec<u8>>,
    /// The user or the whole principal that the client has proved. Only the last answer has it.
    pub name: Option<String>,
}

impl ServerAnswer {
    pub(crate) fn challenge(token: Vec<u8>) -> Self {
        let (token, name) = (Some(token), None);
        Self { token, name }
    }
}

impl ServerExchange {
    /// Answers a token of the client. With Kerberos, this reads and writes files.
    ///
    /// # Errors
    /// If the login has failed. The text is for the server's log, and not for the client.
    pub fn evaluate(&mut self, token: &[u8]) -> Result<ServerAnswer, SaslError> {
        let stage = std::mem::replace(&mut self.0, ServerStage::Ended);
        if token.len() > TOKEN_BYTES_MAX {
            return Err(SaslError::new("the token is too long"));
        }
        let mut kerberos = match stage {
            ServerStage::New(ServerLogin::DigestMd5(users), service) => {
                let server = DigestServer::new(service, users);
                let challenge = server.challenge();
                self.0 = ServerStage::DigestMd5(server);
                return Ok(ServerAnswer::challenge(challenge));
            }
            ServerStage::DigestMd5(server) => return server.check_response(token),
            ServerStage::New(ServerLogin::Kerberos { principal, keytab }, _) => {
                KerberosServer::new(&principal, keytab.as_deref())?
            }
            ServerStage::Kerberos(server) => server,
            ServerStage::Ended => return Err(SaslError::new("a connection has only one login")),
        };
        let answer = kerberos.evaluate(token)?;
        if answer.name.is_none() {
            self.0 = ServerStage::Kerberos(kerberos);
        }
        Ok(answer)
    }
}

impl fmt::Debug for ServerExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerExchange")
    }
}
