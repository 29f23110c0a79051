//! Name constraints: a CA may be limited to some names (RFC 5280 §4.2.1.10).

use std::mem::discriminant;
use std::net::IpAddr;

use rustls::CertificateError;
use x509_parser::prelude::{GeneralName, GeneralSubtree, NameConstraints, X509Certificate};

use super::{other_problem, well_formed};
use crate::CertificateInfo;
use crate::java::certificate::matches_host;
use crate::java::subject::format_subject;

/// The most comparisons of a name with a constraint, for one certificate and one CA.
const COMPARISONS_MAX: usize = 4096;

/// Checks that `issuer` may have all names in `chain` below it.
pub(super) fn check_names(
    issuer: &X509Certificate<'_>,
    chain: &[&X509Certificate<'_>],
) -> Result<(), CertificateError> {
    let Some(constraints) = well_formed(issuer.name_constraints())? else {
        return Ok(());
    };
    for (depth, certificate) in chain.iter().enumerate() {
        let alternatives = well_formed(certificate.subject_alternative_name())?;
        let mut names = alternatives.map_or_else(Vec::new, |it| it.value.general_names.clone());
        names.push(GeneralName::DirectoryName(certificate.subject().clone()));
        // The common name of the peer can serve as its host name or address.
        let info = CertificateInfo::of(certificate)?;
        let addresses: Vec<_> = info.addresses.iter().map(address_bytes).collect();
        if depth == 0 {
            // The name of a person matches no host.
            let hosts = info.host_names.iter().filter(|it| !it.contains(' '));
            names.extend(hosts.map(|it| GeneralName::DNSName(it)));
            names.extend(addresses.iter().map(|it| GeneralName::IPAddress(it)));
        }
        if !allows_all(constraints.value, &names) {
            return Err(other_problem("has a name that its CA may not sign"));
        }
    }
    Ok(())
}

/// A constraint of an unsupported type allows no name of that type.
fn allows_all(constraints: &NameConstraints<'_>, names: &[GeneralName<'_>]) -> bool {
    let permitted = constraints.permitted_subtrees.as_deref().unwrap_or(&[]);
    let excluded = constraints.excluded_subtrees.as_deref().unwrap_or(&[]);
    let is_allowed = |name: &GeneralName<'_>| {
        let has_type = |it: &&GeneralSubtree<'_>| discriminant(&it.base) == discriminant(name);
        let mut permitted = permitted.iter().filter(has_type).peekable();
        let mut excluded = excluded.iter().filter(has_type);
        (permitted.peek().is_none() || permitted.any(|it| is_within(name, &it.base) == Some(true)))
            && !excluded.any(|it| may_overlap(name, &it.base))
    };
    names.len() * (permitted.len() + excluded.len()) <= COMPARISONS_MAX
        && names.iter().all(is_allowed)
}

fn may_overlap(name: &GeneralName<'_>, base: &GeneralName<'_>) -> bool {
    match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) if matches_host(name, base) => {
            true
        }
        _ => is_within(name, base) != Some(false),
    }
}

/// Returns `None` for a type of name that is not supported.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    // Names are equal if they differ only in case and blanks.
    let normalize = |text: &str| text.trim_end_matches('.').replace(' ', "").to_lowercase();
    let has_suffix = |name: &str, base: &str, separator: char| {
        let (name, base) = (normalize(name), normalize(base));
        name.strip_suffix(&base).is_some_and(|rest| {
            // An id escapes each `=` in a value, so a comma before `base` is a separator.
            let is_separated = rest.ends_with(separator);
            rest.is_empty() || base.is_empty() || base.starts_with('.') || is_separated
        })
    };
    match (name, base) {
        (GeneralName::DNSName(name), GeneralName::DNSName(base)) => {
            Some(has_suffix(name, base, '.'))
        }
        (GeneralName::DirectoryName(name), GeneralName::DirectoryName(base)) => Some(has_suffix(
            &format_subject(name),
            &format_subject(base),
            ',',
        )),
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = address.iter().zip(network).zip(mask);
            Some(address.len() == mask.len() && bytes.all(|((a, b), mask)| a & mask == b & mask))
        }
        _ => None,
    }
}

fn address_bytes(address: &IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}
