//! The verifiers that rustls calls. They also check that the peer has the key of its certificate.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::signature::{ALGORITHMS, check_signature};
use super::{PeerRole, TrustStore};
use crate::java::certificate::parse_certificate;
use crate::{CertificateInfo, ClientAuth};

/// With a larger trust store, a server does not list its CAs. Java limits the size of that message.
const HINTED_ENTRIES_MAX: usize = 32;

/// Checks a server.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trust_store: Arc<TrustStore>,
    pub(crate) verifies_host_name: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.trust_store
            .verify(leaf, others, PeerRole::Server, now)?;
        let info = CertificateInfo::of(&parse_certificate(leaf)?)?;
        if self.verifies_host_name && !info.names_host(&host.to_str()) {
            return Err(Error::from(CertificateError::NotValidForNameContext {
                expected: host.to_owned(),
                presented: info.hosts(),
            }));
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Checks a client.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    trust_store: Arc<TrustStore>,
    client_auth: ClientAuth,
    /// Java's clients present only a certificate whose chain has one of these issuers.
    hints: Vec<DistinguishedName>,
}

impl ClientVerifier {
    pub(crate) fn new(trust_store: Arc<TrustStore>, client_auth: ClientAuth) -> Self {
        let mut names = Vec::new();
        if trust_store.entries.len() <= HINTED_ENTRIES_MAX {
            for entry in trust_store
                .certificates()
                .flat_map(|der| parse_certificate(der))
            {
                names.extend([entry.subject(), entry.issuer()].map(|name| name.as_raw().to_vec()));
            }
        }
        names.dedup();
        Self {
            trust_store,
            client_auth,
            hints: names.into_iter().map(DistinguishedName::from).collect(),
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.client_auth != ClientAuth::None
    }

    fn client_auth_mandatory(&self) -> bool {
        self.client_auth == ClientAuth::Need
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.trust_store
            .verify(leaf, others, PeerRole::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_tls12_signature(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// In TLS 1.2, a scheme fixes the hash and leaves the curve open.
fn check_tls12_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let schemes = ALGORITHMS
        .mapping
        .iter()
        .filter(|entry| entry.0 == signed.scheme);
    let candidates = schemes.flat_map(|(_, algorithms)| algorithms.iter().copied());
    let signer = parse_certificate(leaf)?;
    check_signature(candidates, &signer, message, signed.signature())?;
    Ok(HandshakeSignatureValid::assertion())
}

fn check_tls13_signature(
    message: &[u8],
    leaf: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let signer = parse_certificate(leaf)?;
    let key = signer.public_key().raw.into();
    verify_tls13_signature_with_raw_key(message, &key, signed, &ALGORITHMS)
}
