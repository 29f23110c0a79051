//! What a certificate says about its owner.

use std::net::IpAddr;

use rustls::CertificateError;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

use crate::java::subject::{format_subject, is_well_formed};

/// The names and dates of a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateInfo {
    /// The subject in Java's form, such as `CN=app,O=Acme`. It is the id in the ACL scheme `x509`.
    pub subject: String,
    /// The host names among the subject alternative names. If these include neither a host name nor
    /// an address, it is the common name.
    pub host_names: Vec<String>,
    /// The addresses among the subject alternative names, or else in the common name.
    pub addresses: Vec<IpAddr>,
    /// The start of the validity, in seconds since the Unix epoch.
    pub not_before_s: i64,
    /// The end of the validity, in seconds since the Unix epoch.
    pub not_after_s: i64,
}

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
        for name in alternatives.iter().flat_map(|it| &it.value.general_names) {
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

    /// Whether the certificate is for this host name or address. This never uses DNS.
    #[must_use]
    pub fn names_host(&self, host: &str) -> bool {
        match host.parse::<IpAddr>() {
            Ok(address) => self.addresses.contains(&address.to_canonical()),
            Err(_) => self.host_names.iter().any(|name| matches_host(name, host)),
        }
    }

    /// All host names and addresses.
    #[must_use]
    pub fn hosts(&self) -> Vec<String> {
        let addresses = self.addresses.iter().map(IpAddr::to_string);
        self.host_names.iter().cloned().chain(addresses).collect()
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

/// One `*` in the first of several labels stands for any part of that label.
pub(crate) fn matches_host(pattern: &str, host: &str) -> bool {
    let [pattern, host] = [pattern, host].map(|it| it.trim_end_matches('.').to_ascii_lowercase());
    let (Some((first, domain)), Some((label, host_domain))) =
        (pattern.split_once('.'), host.split_once('.'))
    else {
        return pattern == host;
    };
    let matches_label = match first.split_once('*') {
        Some((start, end)) => (label.strip_prefix(start)).is_some_and(|rest| rest.ends_with(end)),
        None => first == label,
    };
    matches_label && domain == host_domain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stays_within_the_first_label() {
        for (pattern, host, expected) in [
            ("ZK1.example", "zk1.Example.", true),
            ("*.zk.svc", "zk-0.zk.svc", true),
            ("zk-*.svc", "zk-0.svc", true),
            ("zk-*.svc", "kafka-0.svc", false),
            ("*.svc", "a.b.svc", false),
            ("*.svc", "svc", false),
            ("a.*.svc", "a.b.svc", false),
            ("*", "zk1", false),
            ("*.", "zk1", false),
            ("ab*ba.svc", "aba.svc", false),
        ] {
            assert_eq!(matches_host(pattern, host), expected, "{pattern} {host}");
        }
    }
}
