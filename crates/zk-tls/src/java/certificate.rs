//! Parses certificates.

use std::net::IpAddr;

use rustls::CertificateError;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use crate::CertificateInfo;
use crate::java::subject::{format_subject, is_well_formed};

impl CertificateInfo {
    /// Returns `None` if the certificate is malformed.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        Self::of(&parse_certificate(der).ok()?).ok()
    }

    pub(crate) fn of(certificate: &X509Certificate<'_>) -> Result<Self, CertificateError> {
        if !is_well_formed(certificate.subject()) {
            return Err(CertificateError::BadEncoding);
        }
        let (mut host_names, mut addresses) = (Vec::new(), Vec::new());
        let alternatives = certificate.subject_alternative_name();
        let alternatives = alternatives.or(Err(CertificateError::BadEncoding))?;
        for name in alternatives
            .iter()
            .flat_map(|extension| &extension.value.general_names)
        {
            match name {
                GeneralName::DNSName(name) => host_names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => addresses.push(parse_address(bytes)?),
                GeneralName::Invalid(..) => return Err(CertificateError::BadEncoding),
                _ => {}
            }
        }
        let common_name = certificate.subject().iter_common_name().last();
        let common_name = common_name.and_then(|name| name.as_str().ok());
        if let Some(name) = common_name.filter(|_| host_names.is_empty() && addresses.is_empty()) {
            match name.parse() {
                Ok(address) => addresses.push(address),
                Err(_) => host_names.push(name.to_owned()),
            }
        }
        Ok(Self {
            subject: format_subject(certificate.subject()),
            host_names,
            addresses,
            not_before_s: certificate.validity().not_before.timestamp(),
            not_after_s: certificate.validity().not_after.timestamp(),
        })
    }
}

pub(crate) fn parse_certificate(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

fn parse_address(bytes: &[u8]) -> Result<IpAddr, CertificateError> {
    let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = short.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.or(Err(CertificateError::BadEncoding))
}
