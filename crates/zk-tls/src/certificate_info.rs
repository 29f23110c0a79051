//! The names and dates of a certificate, and the hosts that they match.

use std::net::IpAddr;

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

/// One `*` in the first of several labels stands for any part of that label.
pub(crate) fn matches_host(pattern: &str, host: &str) -> bool {
    let [pattern, host] =
        [pattern, host].map(|name| name.trim_end_matches('.').to_ascii_lowercase());
    let (Some((first, domain)), Some((label, host_domain))) =
        (pattern.split_once('.'), host.split_once('.'))
    else {
        return pattern == host;
    };
    let matches_label = match first.split_once('*') {
        Some((start, end)) => label
            .strip_prefix(start)
            .is_some_and(|rest| rest.ends_with(end)),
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
