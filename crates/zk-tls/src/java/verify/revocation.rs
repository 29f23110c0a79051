//! Certificate revocation lists (RFC 5280 §5).

use std::collections::BTreeSet;
use std::path::Path;

use rustls::CertificateError;
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::{
    OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT,
};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::scope::ListScope;
use super::signature::check_signed_value;
use super::{other_problem, well_formed};
use crate::java::store::parse_blocks;

/// How far the clock of a CA may be ahead. Java allows the same.
const CLOCK_SKEW_MAX_S: i64 = 15 * 60;
const UNSUPPORTED_SCOPE: &str =
    "it is a delta list, an indirect list, or for only some reasons: use the CA's complete list";

#[derive(Debug)]
pub(crate) struct RevocationList {
    der: Vec<u8>,
    issuer: Vec<u8>,
    scope: ListScope,
    this_update_s: i64,
    next_update_s: Option<i64>,
    serial_numbers: BTreeSet<BigUint>,
}

impl RevocationList {
    /// Reads lists in PEM, or one in DER. The error is a text for the operator.
    pub(crate) fn parse_all(path: &Path, content: &[u8]) -> Result<Vec<Self>, String> {
        let blocks = parse_blocks(path, content)?;
        let blocks = blocks.iter().filter(|block| block.tag() == "X509 CRL");
        let mut lists: Vec<_> = blocks.map(pem::Pem::contents).collect();
        if lists.is_empty() {
            lists.push(content);
        }
        let parsed: Result<_, _> = lists.into_iter().map(Self::parse).collect();
        Ok(parsed?)
    }

    fn parse(der: &[u8]) -> Result<Self, &'static str> {
        let parsed = CertificateRevocationList::from_der(der);
        let (rest, list) = parsed.or(Err("it is not a revocation list in PEM or DER"))?;
        let revoked = list.iter_revoked_certificates();
        Ok(Self {
            der: der.strip_suffix(rest).unwrap_or(der).to_vec(),
            issuer: list.issuer().as_raw().to_vec(),
            scope: read_scope(&list)?,
            this_update_s: list.last_update().timestamp(),
            next_update_s: list.next_update().map(|time| time.timestamp()),
            serial_numbers: revoked.map(|entry| entry.serial().clone()).collect(),
        })
    }

    pub(crate) const fn next_update_s(&self) -> Option<i64> {
        self.next_update_s
    }

    fn is_current(&self, now_s: i64) -> bool {
        self.this_update_s - CLOCK_SKEW_MAX_S <= now_s
            && self.next_update_s.is_none_or(|next_s| now_s <= next_s)
    }

    fn revokes(&self, certificate: &X509Certificate<'_>) -> bool {
        self.issuer == certificate.issuer().as_raw()
            && self.serial_numbers.contains(&certificate.serial)
    }
}

/// An extension that limits a list applies whether or not it is critical.
fn read_scope(list: &CertificateRevocationList<'_>) -> Result<ListScope, &'static str> {
    list.tbs_cert_list
        .extensions_map()
        .or(Err("it has an extension twice"))?;
    let mut scope = ListScope::default();
    for extension in list.extensions() {
        if extension.oid == OID_X509_EXT_ISSUER_DISTRIBUTION_POINT {
            let parsed = ListScope::parse(extension.value, list.issuer().as_raw());
            scope = parsed.or(Err(UNSUPPORTED_SCOPE))?;
        } else if extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR {
            return Err(UNSUPPORTED_SCOPE);
        } else if extension.critical {
            return Err("it has an unknown critical extension");
        }
    }
    Ok(scope)
}

/// Checks that a current list of `issuer` covers the certificate, and that no list revokes it.
/// Without `now_s`, each list counts as current.
pub(super) fn check(
    lists: &[RevocationList],
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    now_s: Option<i64>,
) -> Result<(), CertificateError> {
    if well_formed(issuer.key_usage())?.is_some_and(|usage| !usage.value.crl_sign()) {
        let problem = "has a CA that may not sign revocation lists: the CA needs cRLSign";
        return Err(other_problem(problem));
    }
    let mut result = Err(CertificateError::UnknownRevocationStatus);
    for list in lists {
        if list.issuer != issuer.subject().as_raw()
            || check_signed_value(&list.der, issuer).is_err()
        {
            continue;
        }
        if list.revokes(certificate) {
            return Err(CertificateError::Revoked);
        }
        if now_s.is_none_or(|now_s| list.is_current(now_s)) && list.scope.covers(certificate) {
            result = Ok(());
        }
    }
    result
}

/// Checks a certificate that is itself in the trust store. Its CA may be unknown.
pub(super) fn check_not_listed(
    lists: Option<&[RevocationList]>,
    certificate: &X509Certificate<'_>,
) -> Result<(), CertificateError> {
    let is_listed = lists
        .into_iter()
        .flatten()
        .any(|list| list.revokes(certificate));
    ((!is_listed).then_some(())).ok_or(CertificateError::Revoked)
}
