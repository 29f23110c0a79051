//! Decides whether a peer's certificate is trusted (RFC 5280 §6, as Java applies it).
//!
//! A certificate is trusted if it is in the trust store, or if a chain of CAs leads from it to a CA
//! in the trust store. An entry of the trust store is a CA only if it says so, or if it is a
//! self-signed certificate of version 1. So a trusted client cannot sign further certificates.

mod constraints;
mod handshake;
#[cfg(test)]
mod pkits;
mod policies;
mod revocation;
mod scope;
mod signature;

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Version};

use crate::CertificateInfo;
use crate::java::certificate::parse_certificate;
pub(crate) use handshake::{ClientVerifier, ServerVerifier};
pub(crate) use revocation::RevocationList;

/// The most certificates that a peer may send besides its own.
const INTERMEDIATES_MAX: usize = 10;
/// The most issuers that the search for one chain tries. Each costs the check of a signature.
const ISSUERS_MAX: usize = 24;

/// The side of the connection that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PeerRole {
    Server,
    Client,
}

/// The times at which the parts of a check must be valid, in seconds since the Unix epoch.
#[derive(Debug, Clone, Copy)]
struct CheckTime {
    certificates_s: i64,
    /// `None` accepts revocation lists of any date.
    lists_s: Option<i64>,
}

#[derive(Debug, Default)]
pub(crate) struct TrustStore {
    /// Each certificate with its encoded subject.
    entries: Vec<(Vec<u8>, CertificateDer<'static>)>,
    /// `None` if revocation is not checked.
    revocation_lists: Option<Arc<[RevocationList]>>,
}

impl TrustStore {
    /// Leaves out malformed certificates.
    pub(crate) fn new(
        certificates: impl IntoIterator<Item = CertificateDer<'static>>,
        revocation_lists: Option<Arc<[RevocationList]>>,
    ) -> Self {
        let with_subject = |der: CertificateDer<'static>| {
            let subject = parse_certificate(&der).ok()?.subject().as_raw().to_vec();
            Some((subject, der))
        };
        Self {
            entries: certificates.into_iter().filter_map(with_subject).collect(),
            revocation_lists,
        }
    }

    pub(crate) fn certificates(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.entries.iter().map(|(_, der)| der)
    }

    /// Checks a peer's certificate, except for its host. `others` may be in any order.
    pub(crate) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: PeerRole,
        now: UnixTime,
    ) -> Result<(), CertificateError> {
        let time = CheckTime {
            certificates_s: to_seconds(now),
            lists_s: Some(to_seconds(now)),
        };
        self.verify_at(leaf, others, role, time)
    }

    /// Checks the certificate of an open connection, which was valid at `valid_at`. A certificate
    /// or a list that has expired since is no reason to fail. Otherwise the renewal of any file
    /// would end connections that it does not concern.
    pub(crate) fn verify_again(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: PeerRole,
        valid_at: UnixTime,
    ) -> Result<(), CertificateError> {
        let time = CheckTime {
            certificates_s: to_seconds(valid_at),
            lists_s: None,
        };
        self.verify_at(leaf, others, role, time)
    }

    fn verify_at(
        &self,
        leaf: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        role: PeerRole,
        time: CheckTime,
    ) -> Result<(), CertificateError> {
        let certificate = parse_certificate(leaf)?;
        check_dates(&certificate, time.certificates_s)?;
        if self.certificates().any(|trusted| trusted == leaf) {
            revocation::check_not_listed(self.revocation_lists.as_deref(), &certificate)?;
        } else {
            self.verify_chain(&certificate, others, role, time)?;
        }
        // A server reads the names later, and must not mistake a failure for an anonymous client.
        CertificateInfo::of(&certificate).map(drop)
    }

    fn verify_chain(
        &self,
        leaf: &X509Certificate<'_>,
        others: &[CertificateDer<'_>],
        role: PeerRole,
        time: CheckTime,
    ) -> Result<(), CertificateError> {
        check_extensions(leaf)?;
        check_usage(leaf, role)?;
        if others.len() > INTERMEDIATES_MAX {
            return Err(other_problem("has too long a chain"));
        }
        let others: Result<Vec<_>, _> = others.iter().map(|der| parse_certificate(der)).collect();
        let mut search = ChainSearch {
            store: self,
            intermediates: &others?,
            time,
            issuers_left: ISSUERS_MAX,
        };
        search.complete(&[leaf])
    }
}

/// A depth-first search for a chain. Several CAs can have the same subject.
struct ChainSearch<'a> {
    store: &'a TrustStore,
    intermediates: &'a [X509Certificate<'a>],
    time: CheckTime,
    issuers_left: usize,
}

impl ChainSearch<'_> {
    /// Continues `chain`, which begins with the peer's certificate, up to a trusted CA.
    fn complete(&mut self, chain: &[&X509Certificate<'_>]) -> Result<(), CertificateError> {
        let wanted = chain.last().expect("a chain has a leaf").issuer().as_raw();
        let anchors = self.store.entries.iter().filter(|entry| entry.0 == wanted);
        let anchors: Vec<_> = anchors
            .flat_map(|entry| parse_certificate(&entry.1))
            .collect();
        let intermediates = self.intermediates.iter().filter(|candidate| {
            candidate.subject().as_raw() == wanted
                && chain.iter().all(|used| used.as_raw() != candidate.as_raw())
        });
        let anchors = anchors.iter().map(|anchor| (anchor, true));
        let mut problem = CertificateError::UnknownIssuer;
        for (issuer, is_anchor) in
            anchors.chain(intermediates.map(|intermediate| (intermediate, false)))
        {
            let Some(left) = self.issuers_left.checked_sub(1) else {
                break;
            };
            self.issuers_left = left;
            match self.complete_with(chain, issuer, is_anchor) {
                Ok(()) => return Ok(()),
                Err(CertificateError::UnknownIssuer) => {}
                Err(error) => problem = error,
            }
        }
        Err(problem)
    }

    fn complete_with(
        &mut self,
        chain: &[&X509Certificate<'_>],
        issuer: &X509Certificate<'_>,
        is_anchor: bool,
    ) -> Result<(), CertificateError> {
        let last = chain.last().expect("a chain has a leaf");
        match signature::check_certificate(last, issuer) {
            Err(CertificateError::BadSignature) => Err(CertificateError::UnknownIssuer),
            checked => checked,
        }?;
        check_may_issue(issuer, is_anchor, chain)?;
        if is_anchor {
            revocation::check_not_listed(self.store.revocation_lists.as_deref(), issuer)?;
            check_anchor_extensions(issuer)?;
            policies::check_policies(chain)?;
        } else {
            check_dates(issuer, self.time.certificates_s)?;
            check_extensions(issuer)?;
            self.complete(&[chain, &[issuer]].concat())?;
        }
        // The issuer is trusted here. An attacker's constraints could cost seconds.
        constraints::check_names(issuer, chain)?;
        match &self.store.revocation_lists {
            Some(lists) => revocation::check(lists, last, issuer, self.time.lists_s),
            None => Ok(()),
        }
    }
}

fn check_dates(certificate: &X509Certificate<'_>, now_s: i64) -> Result<(), CertificateError> {
    let validity = certificate.validity();
    if now_s < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now_s > validity.not_after.timestamp() {
        Err(CertificateError::Expired)
    } else {
        Ok(())
    }
}

/// Refuses repeated extensions, and critical extensions that this module does not apply.
fn check_extensions(certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
    well_formed(certificate.extensions_map())?;
    let is_known = |extension: &ParsedExtension<'_>| {
        matches!(
            extension,
            ParsedExtension::BasicConstraints(_)
                | ParsedExtension::KeyUsage(_)
                | ParsedExtension::ExtendedKeyUsage(_)
                | ParsedExtension::SubjectAlternativeName(_)
                | ParsedExtension::NameConstraints(_)
                | ParsedExtension::CertificatePolicies(_)
                | ParsedExtension::PolicyConstraints(_)
                | ParsedExtension::PolicyMappings(_)
                | ParsedExtension::InhibitAnyPolicy(_)
        )
    };
    let mut critical = certificate
        .iter_extensions()
        .filter(|extension| extension.critical);
    let is_handled = critical.all(|extension| is_known(extension.parsed_extension()));
    is_handled
        .then_some(())
        .ok_or(CertificateError::UnhandledCriticalExtension)
}

/// As in Java, a CA in the trust store may have unknown critical extensions. A key identifier must
/// never be critical (RFC 5280 §4.2.1.1 and §4.2.1.2).
fn check_anchor_extensions(anchor: &X509Certificate<'_>) -> Result<(), CertificateError> {
    let mut critical = anchor
        .iter_extensions()
        .filter(|extension| extension.critical);
    let has_identifier = critical.any(|extension| {
        matches!(
            extension.parsed_extension(),
            ParsedExtension::AuthorityKeyIdentifier(_) | ParsedExtension::SubjectKeyIdentifier(_)
        )
    });
    if has_identifier {
        return Err(other_problem("has a CA with a critical key identifier"));
    }
    Ok(())
}

fn check_usage(leaf: &X509Certificate<'_>, role: PeerRole) -> Result<(), CertificateError> {
    let may_sign =
        well_formed(leaf.key_usage())?.is_none_or(|usage| usage.value.digital_signature());
    let fits_role = well_formed(leaf.extended_key_usage())?.is_none_or(|usage| match role {
        PeerRole::Server => usage.value.any || usage.value.server_auth,
        PeerRole::Client => usage.value.any || usage.value.client_auth,
    });
    ((may_sign && fits_role).then_some(())).ok_or(CertificateError::InvalidPurpose)
}

/// Checks that `issuer` is a CA that may have `chain` below it.
fn check_may_issue(
    issuer: &X509Certificate<'_>,
    is_anchor: bool,
    chain: &[&X509Certificate<'_>],
) -> Result<(), CertificateError> {
    let intermediates = chain
        .iter()
        .skip(1)
        .filter(|certificate| !is_self_issued(certificate))
        .count();
    let is_ca = match well_formed(issuer.basic_constraints())? {
        Some(constraints) => {
            let length_max = constraints.value.path_len_constraint;
            constraints.value.ca && length_max.is_none_or(|max| intermediates <= max as usize)
        }
        None => {
            let is_old_root = is_anchor && issuer.version() == X509Version::V1;
            is_old_root && is_signed_by(issuer, issuer.as_raw())
        }
    };
    let may_sign = well_formed(issuer.key_usage())?.is_none_or(|usage| usage.value.key_cert_sign());
    let problem = || other_problem("is signed by a certificate that is no CA for it");
    ((is_ca && may_sign).then_some(())).ok_or_else(problem)
}

/// Whether the key of `issuer` has signed the certificate, whether or not it may do so.
pub(crate) fn is_signed_by(certificate: &X509Certificate<'_>, issuer: &[u8]) -> bool {
    parse_certificate(issuer).is_ok_and(|issuer| {
        issuer.subject().as_raw() == certificate.issuer().as_raw()
            && signature::check_certificate(certificate, &issuer).is_ok()
    })
}

fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// An extension that is malformed or repeated makes its certificate invalid.
fn well_formed<T, E>(extension: Result<T, E>) -> Result<T, CertificateError> {
    extension.or(Err(CertificateError::BadEncoding))
}

/// `text` completes a sentence that begins with "the certificate".
fn other_problem(text: &str) -> CertificateError {
    CertificateError::Other(OtherError(Arc::new(std::io::Error::other(text))))
}

pub(crate) fn to_seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}
