//! The users as whom a client has authenticated.
//!
//! The request whoAmI returns them, but Apache's server before 3.7 closes the connection when it
//! receives one. So the client sends it only if its own settings do not show all logins.

use std::collections::BTreeSet;
use std::sync::{MutexGuard, PoisonError};

use bytes::Bytes;
use zk_proto::{Acl, Id};

use crate::config::{AnyCredentials, ValidatedConfig};
use crate::error::{ErrorKind, Result};
use crate::handle::Handle;

/// The logins that follow from the credentials of a client.
#[derive(Default)]
pub(crate) struct KnownLogins {
    /// Each is `user:password`.
    digest_proofs: BTreeSet<Bytes>,
    has_sasl: bool,
    /// Whether the connection can have other identities, such as that of a certificate.
    may_have_others: bool,
    /// Whether a server has refused whoAmI.
    is_server_too_old: bool,
}

impl KnownLogins {
    pub(crate) fn new(settings: &ValidatedConfig) -> Self {
        let dialer = &settings.dialer;
        let mut logins = Self {
            #[cfg(feature = "sasl")]
            has_sasl: dialer.login.is_some(),
            may_have_others: dialer.has_tls() || dialer.connector.is_some(),
            ..Self::default()
        };
        for (scheme, proof) in &settings.auths {
            logins.add(scheme, proof);
        }
        logins
    }

    pub(crate) fn add(&mut self, scheme: &str, proof: &Bytes) {
        if scheme == "digest" {
            self.digest_proofs.insert(proof.clone());
        } else {
            self.may_have_others = true;
        }
    }

    /// Records credentials that apply from the next connection on.
    pub(crate) fn replace(&mut self, credentials: &AnyCredentials) {
        // Only the server knows which credentials the present connection has.
        self.may_have_others = true;
        match credentials {
            AnyCredentials::Auth(identity) if identity.scheme == "digest" => {
                self.digest_proofs = [identity.auth.clone().into()].into();
            }
            AnyCredentials::Auth(_) => {}
            #[cfg(feature = "sasl")]
            AnyCredentials::Sasl(_) => self.has_sasl = true,
        }
    }

    /// Returns `None` if the client should request its logins from the server.
    fn ids(&self) -> Option<Vec<Id>> {
        if self.may_have_others && !self.is_server_too_old {
            return None;
        }
        let digests = self.digest_proofs.iter().map(|proof| {
            let proof = String::from_utf8_lossy(proof);
            Id::new("digest", proof.split(':').next().unwrap_or_default())
        });
        // Servers hide no SASL user in an ACL, so its name does not matter.
        let sasl = self.has_sasl.then(|| Id::new("sasl", ""));
        Some(digests.chain(sasl).collect())
    }
}

impl Handle {
    /// Returns the identities that the client has proved, without their hashes.
    pub(super) async fn read_logins(&self) -> Result<Vec<Id>> {
        loop {
            if let Some(ids) = self.known_logins().ids() {
                return Ok(ids);
            }
            match self.who_am_i().await {
                Ok(ids) => return Ok(ids.into_iter().filter(|id| id.scheme != "ip").collect()),
                Err(error) if error.kind() == ErrorKind::Unimplemented => {
                    self.known_logins().is_server_too_old = true;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the logins only if one of these entries has a hidden hash, which they can explain.
    pub(super) async fn read_logins_for(&self, acl: &[Acl]) -> Result<Vec<Id>> {
        if acl.iter().any(|entry| entry.id.has_hidden_hash()) {
            return self.read_logins().await;
        }
        Ok(Vec::new())
    }

    pub(crate) fn known_logins(&self) -> MutexGuard<'_, KnownLogins> {
        let logins = &self.shared_state().known_logins;
        logins.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
