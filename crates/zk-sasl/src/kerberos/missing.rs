//! Takes the place of Kerberos in a build without it, and refuses every use.

use std::path::Path;

use crate::{KerberosLogin, SaslError, ServerAnswer};

/// The default realm of `krb5.conf`. A build without the feature `kerberos` has none.
#[must_use]
pub const fn default_realm() -> Option<String> {
    None
}

fn missing<T>() -> Result<T, SaslError> {
    let text = "this build has no Kerberos: build it with the cargo feature kerberos";
    Err(SaslError::new(text))
}

pub(crate) enum KerberosClient {}

impl KerberosClient {
    pub(crate) fn check(_: &KerberosLogin) -> Result<(), SaslError> {
        missing()
    }

    pub(crate) fn begin(_: &KerberosLogin, _: &str) -> Result<(Self, Vec<u8>), SaslError> {
        missing()
    }

    pub(crate) const fn is_complete(&self) -> bool {
        match *self {}
    }

    pub(crate) fn evaluate(&mut self, _: &[u8]) -> Result<Vec<u8>, SaslError> {
        match *self {}
    }
}

pub(crate) enum KerberosServer {}

impl KerberosServer {
    pub(crate) fn new(_: &str, _: Option<&Path>) -> Result<Self, SaslError> {
        missing()
    }

    pub(crate) fn evaluate(&mut self, _: &[u8]) -> Result<ServerAnswer, SaslError> {
        match *self {}
    }
}
