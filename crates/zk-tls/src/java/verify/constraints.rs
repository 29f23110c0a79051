//! Name constraints: a CA may be limited to some names (RFC 5280 §4.2.1.10).

use std::mem::discriminant;
use std::net::IpAddr;

use rustls::CertificateError;
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{GeneralName, GeneralSubtree, NameConstraints, X509Certificate};

use super::{is_self_issued, other_problem, well_formed};
use crate::CertificateInfo;
use crate::certificate_info::matches_host;
use crate::java::der::{DerError, DerReader, SEQUENCE};
use crate::java::subject::format_subject;

/// The most comparisons of a name with a constraint, for one certificate and one CA.
const COMPARISONS_MAX: usize = 4096;
const PERMITTED_SUBTREES: u8 = 0xa0;
const EXCLUDED_SUBTREES: u8 = 0xa1;

/// Checks that `issuer` may have all names in `chain` below it.
pub(super) fn check_names(
    issuer: &X509Certificate<'_>,
    chain: &[&X509Certificate<'_>],
) -> Result<(), CertificateError> {
    let Some(constraints) = well_formed(issuer.name_constraints())? else {
        return Ok(());
    };
    well_formed(check_encoding(issuer, constraints.value))?;
    for (depth, certificate) in chain.iter().enumerate() {
        // A CA may sign its own next key.
        if depth > 0 && is_self_issued(certificate) {
            continue;
        }
        let alternatives = well_formed(certificate.subject_alternative_name())?;
        let mut names =
            alternatives.map_or_else(Vec::new, |extension| extension.value.general_names.clone());
        names.push(GeneralName::DirectoryName(certificate.subject().clone()));
        // An unreadable address becomes an empty one, which no constraint allows.
        let mailboxes = certificate.subject().iter_email();
        names.extend(
            mailboxes.map(|mailbox| GeneralName::RFC822Name(mailbox.as_str().unwrap_or(""))),
        );
        // The common name of the peer can serve as its host name or address.
        let info = CertificateInfo::of(certificate)?;
        let addresses: Vec<_> = info.addresses.iter().map(address_bytes).collect();
        if depth == 0 {
            // The name of a person matches no host.
            let hosts = info.host_names.iter().filter(|host| !host.contains(' '));
            names.extend(hosts.map(|host| GeneralName::DNSName(host)));
            names.extend(
                addresses
                    .iter()
                    .map(|address| GeneralName::IPAddress(address)),
            );
        }
        if !allows_all(constraints.value, &names) {
            return Err(other_problem("has a name that its CA may not sign"));
        }
    }
    Ok(())
}

/// Checks that `parsed` has all constraints of `issuer`. The parser skips a malformed list.
fn check_encoding(
    issuer: &X509Certificate<'_>,
    parsed: &NameConstraints<'_>,
) -> Result<(), DerError> {
    let extension = issuer.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS);
    let extension = extension.ok().flatten().ok_or(DerError)?;
    let mut fields = DerReader(extension.value).enter(SEQUENCE)?;
    for (tag, subtrees) in [
        (PERMITTED_SUBTREES, &parsed.permitted_subtrees),
        (EXCLUDED_SUBTREES, &parsed.excluded_subtrees),
    ] {
        let Some(subtrees) = subtrees else { continue };
        fields.read(tag)?;
        let mut bases = subtrees.iter().map(|subtree| &subtree.base);
        if bases.any(|base| matches!(base, GeneralName::Invalid(..))) {
            return Err(DerError);
        }
    }
    fields.is_empty().then_some(()).ok_or(DerError)
}

/// A constraint of an unsupported type allows no name of that type.
fn allows_all(constraints: &NameConstraints<'_>, names: &[GeneralName<'_>]) -> bool {
    let permitted = constraints.permitted_subtrees.as_deref().unwrap_or(&[]);
    let excluded = constraints.excluded_subtrees.as_deref().unwrap_or(&[]);
    let is_allowed = |name: &GeneralName<'_>| {
        let has_type =
            |subtree: &&GeneralSubtree<'_>| discriminant(&subtree.base) == discriminant(name);
        let mut permitted = permitted.iter().filter(has_type).peekable();
        let mut excluded = excluded.iter().filter(has_type);
        (permitted.peek().is_none()
            || permitted.any(|subtree| is_within(name, &subtree.base) == Some(true)))
            && !excluded.any(|subtree| may_overlap(name, &subtree.base))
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

/// Returns `None` if a name is malformed, ambiguous, or of a type that is not supported.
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
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base))
            if matches!(base.len(), 8 | 32) =>
        {
            let (network, mask) = base.split_at(base.len() / 2);
            let mut bytes = address.iter().zip(network).zip(mask);
            Some(address.len() == mask.len() && bytes.all(|((a, b), mask)| a & mask == b & mask))
        }
        (GeneralName::RFC822Name(name), GeneralName::RFC822Name(base)) => {
            is_mailbox_within(name, base)
        }
        (GeneralName::URI(uri), GeneralName::URI(base)) => is_host_within(parse_host(uri)?, base),
        _ => None,
    }
}

/// `base` is one mailbox, or the hosts of mailboxes.
fn is_mailbox_within(mailbox: &str, base: &str) -> Option<bool> {
    let (user, host) = mailbox.split_once('@')?;
    let Some((base_user, base_host)) = base.split_once('@') else {
        return is_host_within(host, base);
    };
    // Quotes or another case may or may not give the same mailbox.
    let has_quotes = mailbox.contains(['"', '\\']) || base.contains(['"', '\\']);
    if user != base_user && (has_quotes || user.eq_ignore_ascii_case(base_user)) {
        return None;
    }
    Some(is_host_within(host, base_host)? && user == base_user)
}

/// `base` is one host. With a leading dot, it stands for all hosts below that domain.
fn is_host_within(host: &str, base: &str) -> Option<bool> {
    let (host, base) = (host.to_ascii_lowercase(), base.to_ascii_lowercase());
    let (domain, is_match) = match base.strip_prefix('.') {
        Some(domain) => (domain, host.ends_with(&base)),
        None => (&*base, host == base),
    };
    (is_domain_name(&host) && is_domain_name(domain)).then_some(is_match)
}

fn is_domain_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |label: &str| !label.is_empty() && label.bytes().all(is_allowed);
    text.split('.').all(is_label) && text.parse::<IpAddr>().is_err()
}

/// The host in `scheme://user@host:port/path`.
fn parse_host(uri: &str) -> Option<&str> {
    let (_scheme, rest) = uri.split_once(':')?;
    let authority = rest.strip_prefix("//")?.split(['/', '?', '#']).next()?;
    authority.rsplit('@').next()?.split(':').next()
}

fn address_bytes(address: &IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
    }
}
