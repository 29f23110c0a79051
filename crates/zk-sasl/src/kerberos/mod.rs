//! The mechanism GSSAPI without a security layer (RFC 4752), on the system's library.
//!
//! ```text
//! client ── ticket (AP-REQ) ────────────────> server
//!        <─ the server's proof (AP-REP) ─────          only if the client requests it
//!        ── empty ──────────────────────────>          only after that proof
//!        <─ offered layers, wrapped ─────────
//!        ── chosen layer, authzid, wrapped ─>
//! ```

mod credentials;

use std::fs::File;
use std::path::Path;

use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext as _, ServerCtx};
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_HOSTBASED_SERVICE, GSS_NT_KRB5_PRINCIPAL};

use crate::{KerberosLogin, Principal, SaslError, ServerAnswer};
use credentials::{CredentialUse, acquire};

const NO_SECURITY_LAYER: u8 = 1;
/// The layers, and a buffer size of 65,536 as in Java.
const LAYER_MESSAGE: [u8; 4] = [NO_SECURITY_LAYER, 1, 0, 0];

/// The default realm of `krb5.conf`, if it has one.
#[must_use]
pub fn default_realm() -> Option<String> {
    let name = Name::new(b"any", Some(GSS_NT_KRB5_PRINCIPAL)).ok()?;
    let name = to_text(&name.canonicalize(Some(GSS_MECH_KRB5)).ok()?).ok()?;
    Some(Principal::parse(&name)?.realm.to_owned())
}

pub(crate) struct KerberosClient {
    context: ClientCtx,
    is_complete: bool,
}

impl KerberosClient {
    #[expect(clippy::disallowed_methods, reason = "GSSAPI reads this file too")]
    pub(crate) fn check(login: &KerberosLogin) -> Result<(), SaslError> {
        let Some(path) = &login.keytab else {
            return Ok(());
        };
        let unreadable = |error| SaslError::new(format!("{}: {error}", path.display()));
        File::open(path).map(drop).map_err(unreadable)
    }

    pub(crate) fn begin(login: &KerberosLogin, host: &str) -> Result<(Self, Vec<u8>), SaslError> {
        let principal = login.principal.as_deref();
        let mut store = Vec::new();
        if let Some(keytab) = &login.keytab {
            // The library renews the tickets in this cache from the keytab.
            let cache = format!("MEMORY:{}:{}", keytab.display(), principal.unwrap_or(""));
            store.push((c"client_keytab", keytab.display().to_string()));
            store.push((c"ccache", cache));
        } else if let Some(cache) = &login.ticket_cache {
            store.push((c"ccache", cache.display().to_string()));
        }
        let credentials = acquire(principal, CredentialUse::Initiate, &store)?;
        let server = login.server_principal.as_deref();
        let server = server.unwrap_or("zookeeper/_HOST");
        let server = server.replace("_HOST", &host.to_ascii_lowercase());
        // Without a realm, `krb5.conf` decides about the realm and the canonical host name.
        let target = match server.split_once('/').filter(|_| !server.contains('@')) {
            Some((service, host)) => {
                let name = format!("{service}@{host}");
                Name::new(name.as_bytes(), Some(GSS_NT_HOSTBASED_SERVICE))?
            }
            None => Name::new(server.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL))?,
        };
        let flags = CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_INTEG_FLAG;
        let mut context = ClientCtx::new(Some(credentials), target, flags, Some(GSS_MECH_KRB5));
        let no_ticket = |error| SaslError::new(format!("no ticket for {server}: {error}"));
        let token = context.step(None, None).map_err(no_ticket)?;
        let token = token.map_or_else(Vec::new, |token| token.to_vec());
        let is_complete = false;
        let client = Self {
            context,
            is_complete,
        };
        Ok((client, token))
    }

    /// Whether the client has sent its last token.
    pub(crate) const fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(crate) fn evaluate(&mut self, token: &[u8]) -> Result<Vec<u8>, SaslError> {
        if !self.context.is_complete() {
            let answer = self.context.step(Some(token), None)?;
            return Ok(answer.map_or_else(Vec::new, |answer| answer.to_vec()));
        }
        let offer = self.context.unwrap(token)?;
        if offer
            .first()
            .is_none_or(|layers| layers & NO_SECURITY_LAYER == 0)
        {
            return Err(SaslError::new("the server requires a SASL security layer"));
        }
        self.is_complete = true;
        Ok(self.context.wrap(false, &LAYER_MESSAGE)?.to_vec())
    }
}

pub(crate) struct KerberosServer {
    context: ServerCtx,
    has_offered_layers: bool,
}

impl KerberosServer {
    pub(crate) fn new(principal: &str, keytab: Option<&Path>) -> Result<Self, SaslError> {
        let store = keytab.map(|path| (c"keytab", path.display().to_string()));
        let principal = Some(principal).filter(|principal| *principal != "*");
        let credentials = acquire(principal, CredentialUse::Accept, store.as_slice())?;
        Ok(Self {
            context: ServerCtx::new(Some(credentials)),
            has_offered_layers: false,
        })
    }

    pub(crate) fn evaluate(&mut self, token: &[u8]) -> Result<ServerAnswer, SaslError> {
        if self.has_offered_layers {
            return self.check_choice(token);
        }
        if !self.context.is_complete() {
            let proof = self.context.step(token, None)?;
            if !self.context.is_complete() {
                return Err(SaslError::new("the token is not a valid Kerberos ticket"));
            }
            if let Some(proof) = proof.filter(|proof| !proof.is_empty()) {
                return Ok(ServerAnswer::challenge(proof.to_vec()));
            }
        }
        self.has_offered_layers = true;
        let offer = self.context.wrap(false, &LAYER_MESSAGE)?;
        Ok(ServerAnswer::challenge(offer.to_vec()))
    }

    fn check_choice(&mut self, token: &[u8]) -> Result<ServerAnswer, SaslError> {
        let name = to_text(&self.context.source_name()?)?;
        let choice = self.context.unwrap(token)?;
        let Some(([NO_SECURITY_LAYER, ..], authzid)) = choice.split_first_chunk::<4>() else {
            return Err(SaslError::new("the client requires a SASL security layer"));
        };
        if !authzid.is_empty() && authzid != name.as_bytes() {
            return Err(SaslError::new(format!("{name:?} claims another identity")));
        }
        let (token, name) = (None, Some(name));
        Ok(ServerAnswer { token, name })
    }
}

fn to_text(name: &Name) -> Result<String, SaslError> {
    let text = String::from_utf8(name.display_name()?.to_vec());
    text.map_err(|_| SaslError::new("the principal is not in UTF-8"))
}

impl From<libgssapi::error::Error> for SaslError {
    fn from(error: libgssapi::error::Error) -> Self {
        Self::new(format!("Kerberos: {error}"))
    }
}
