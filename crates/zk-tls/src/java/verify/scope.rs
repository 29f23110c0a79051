//! The certificates that a revocation list covers (RFC 5280 §5.2.5 and §6.3.3).
//!
//! This module reads the extensions itself. x509-parser skips a field that it cannot read, and a
//! list would then cover too much.

use x509_parser::oid_registry::OID_X509_EXT_CRL_DISTRIBUTION_POINTS;
use x509_parser::prelude::X509Certificate;

use crate::java::der::{DerError, DerReader, EXPLICIT_0, SEQUENCE, SET, encode_value};

const FULL_NAME: u8 = 0xa0;
const RELATIVE_NAME: u8 = 0xa1;
const DIRECTORY_NAME: u8 = 0xa4;
const ONLY_USERS: u8 = 0x81;
const ONLY_CAS: u8 = 0x82;

/// The default covers all certificates of a CA.
#[derive(Debug, Default)]
pub(super) struct ListScope {
    /// The encoded names of the list's distribution point, if it has one.
    point_names: Option<Vec<Vec<u8>>>,
    has_only_users: bool,
    has_only_cas: bool,
}

impl ListScope {
    /// Reads an issuing distribution point. Fails for an indirect list, and for a list that has
    /// only some reasons or only attribute certificates.
    pub(super) fn parse(extension: &[u8], issuer: &[u8]) -> Result<Self, DerError> {
        let mut fields = DerReader(extension).enter(SEQUENCE)?;
        let scope = Self {
            point_names: read_point_names(&mut fields, issuer)?,
            has_only_users: fields.read(ONLY_USERS).is_ok_and(|flag| flag != [0]),
            has_only_cas: fields.read(ONLY_CAS).is_ok_and(|flag| flag != [0]),
        };
        fields.is_empty().then_some(scope).ok_or(DerError)
    }

    pub(super) fn covers(&self, certificate: &X509Certificate<'_>) -> bool {
        let is_ca = certificate.is_ca();
        if (self.has_only_users && is_ca) || (self.has_only_cas && !is_ca) {
            return false;
        }
        self.point_names.as_ref().is_none_or(|names| {
            let wanted = list_point_names(certificate).unwrap_or_default();
            names.iter().any(|name| wanted.contains(name))
        })
    }
}

/// The names of the distribution points that have all revocations for the certificate.
fn list_point_names(certificate: &X509Certificate<'_>) -> Result<Vec<Vec<u8>>, DerError> {
    let issuer = certificate.issuer().as_raw();
    let mut names = vec![encode_value(DIRECTORY_NAME, issuer)];
    let extension = certificate.get_extension_unique(&OID_X509_EXT_CRL_DISTRIBUTION_POINTS);
    let Some(extension) = extension.or(Err(DerError))? else {
        return Ok(names);
    };
    let mut points = DerReader(extension.value).enter(SEQUENCE)?;
    while !points.is_empty() {
        let mut fields = points.enter(SEQUENCE)?;
        let point_names = read_point_names(&mut fields, issuer)?;
        // Further fields limit the reasons, or name another signer.
        if fields.is_empty() {
            names.extend(point_names.unwrap_or_default());
        }
    }
    Ok(names)
}

fn read_point_names(
    fields: &mut DerReader<'_>,
    issuer: &[u8],
) -> Result<Option<Vec<Vec<u8>>>, DerError> {
    let Ok(mut point) = fields.enter(EXPLICIT_0) else {
        return Ok(None);
    };
    if let Ok(last_part) = point.read(RELATIVE_NAME) {
        let parts = DerReader(issuer).read(SEQUENCE)?;
        let name = encode_value(SEQUENCE, &[parts, &encode_value(SET, last_part)].concat());
        return Ok(Some(vec![encode_value(DIRECTORY_NAME, &name)]));
    }
    point.enter(FULL_NAME)?.into_values().map(Some)
}
