//! Certificate revocation lists (RFC 5280 §5).

use std::collections::BTreeSet;

use rustls::CertificateError;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::signature::check_signed_value;
use crate::java::store::parse_blocks;

#[derive(Debug)]
pub(crate) struct RevocationList {
    der: Vec<u8>,
    issuer: Vec<u8>,
    next_update_s: Option<i64>,
    serial_numbers: BTreeSet<BigUint>,
}

impl RevocationList {
    /// Reads lists in PEM, or one in DER. The error is a text for the operator.
    pub(crate) fn parse_all(content: &[u8]) -> Result<Vec<Self>, &'static str> {
        let blocks = parse_blocks(content)?;
        let blocks = blocks.iter().filter(|block| block.tag() == "X509 CRL");
        let mut lists: Vec<_> = blocks.map(pem::Pem::contents).collect();
        if lists.is_empty() {
            lists.push(content);
        }
        lists.into_iter().map(Self::parse).collect()
    }

    fn parse(der: &[u8]) -> Result<Self, &'static str> {
        let parsed = CertificateRevocationList::from_der(der);
        let (rest, list) = parsed.or(Err("it is not a revocation list in PEM or DER"))?;
        if list.extensions().iter().any(|it| it.critical) {
            return Err("it covers only a part of the revocations: use the CA's complete list");
        }
        let revoked = list.iter_revoked_certificates();
        Ok(Self {
            der: der.strip_suffix(rest).unwrap_or(der).to_vec(),
            issuer: list.issuer().as_raw().to_vec(),
            next_update_s: list.next_update().map(|time| time.timestamp()),
            serial_numbers: revoked.map(|it| it.serial().clone()).collect(),
        })
    }

    pub(crate) const fn next_update_s(&self) -> Option<i64> {
        self.next_update_s
    }

    fn revokes(&self, certificate: &X509Certificate<'_>) -> bool {
        self.issuer == certificate.issuer().as_raw()
            && self.serial_numbers.contains(&certificate.serial)
    }
}

/// Checks that `issuer` has a current list, and that none of its lists has the certificate.
pub(super) fn check(
    lists: &[RevocationList],
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    now_s: i64,
) -> Result<(), CertificateError> {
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
        if list.next_update_s.is_none_or(|next_s| now_s <= next_s) {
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
        .any(|it| it.revokes(certificate));
    ((!is_listed).then_some(())).ok_or(CertificateError::Revoked)
}
