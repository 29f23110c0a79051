//! Reads and prints ACLs in the format of zkCli: `scheme:id:perms`, joined by commas.

use zk_proto::{Acl, Id, Perms};
use zk_server_core::DigestAlgorithm;

/// An ACL on the command line. With a plain `Vec`, clap would expect an argument that can be
/// repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AclArgument(pub(crate) Vec<Acl>);

pub(crate) fn parse_acl_argument(text: &str) -> Result<AclArgument, String> {
    parse_acl(text).map(AclArgument)
}

/// The letters of the permissions, in the order in which they are printed.
const PERMISSION_LETTERS: [(char, Perms); 5] = [
    ('c', Perms::CREATE),
    ('d', Perms::DELETE),
    ('r', Perms::READ),
    ('w', Perms::WRITE),
    ('a', Perms::ADMIN),
];

/// Reads an ACL. An id can contain colons, because the scheme ends at the first colon and the
/// permissions begin after the last one.
/// The subject of a certificate can also contain commas.
pub(crate) fn parse_acl(text: &str) -> Result<Vec<Acl>, String> {
    let mut acl = Vec::new();
    let mut parts = text.split(',');
    while let Some(first) = parts.next() {
        let mut entry = first.trim_start().to_owned();
        while entry.starts_with("x509:")
            && parse_entry(&entry).is_err()
            && let Some(part) = parts.next()
        {
            entry = format!("{entry},{part}");
        }
        acl.push(parse_entry(&entry)?);
    }
    Ok(acl)
}

fn parse_entry(entry: &str) -> Result<Acl, String> {
    let parts = entry
        .split_once(':')
        .and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once(':')?)));
    let Some((scheme, (id, perms))) = parts else {
        return Err(format!("{entry:?} does not have the form scheme:id:perms"));
    };
    if perms.is_empty() {
        return Err("no permissions, expected some of cdrwa".to_owned());
    }
    let ends_entry = |part: &str| {
        let perms = part.rsplit_once(':').map(|(_, perms)| perms);
        perms.is_some_and(|perms| !perms.is_empty() && parse_perms(perms).is_ok())
    };
    let parts = id.split(|character: char| character == ';' || character.is_whitespace());
    if parts.rev().skip(1).any(ends_entry) {
        return Err("expected a comma between two entries".to_owned());
    }
    if id != id.trim() {
        return Err(format!("the id {id:?} begins or ends with a blank"));
    }
    if scheme == "digest" && !DigestAlgorithm::is_possible_identity(id) {
        let expected = "digest:user:hash:perms, where zk digest USER prints user:hash";
        return Err(format!(
            "no login can match this digest; expected {expected}"
        ));
    }
    Ok(Acl::new(parse_perms(perms)?, Id::new(scheme, id)))
}

/// Reads letters of `cdrwa`, or a number that [`format_perms`] has written.
pub(crate) fn parse_perms(text: &str) -> Result<Perms, String> {
    if let Ok(bits) = text.parse() {
        return Ok(Perms(bits));
    }
    let mut perms = Perms::default();
    for letter in text.chars() {
        match PERMISSION_LETTERS
            .iter()
            .find(|(known, _)| *known == letter)
        {
            Some((_, perm)) => perms |= *perm,
            None => {
                return Err(format!(
                    "{letter:?} is not a permission, expected some of cdrwa"
                ));
            }
        }
    }
    Ok(perms)
}

/// Returns letters of `cdrwa`. Servers also store bits that have no letter. In this case, the
/// result is a number.
pub(crate) fn format_perms(perms: Perms) -> String {
    if perms.0 & !Perms::ALL.0 != 0 {
        return perms.0.to_string();
    }
    let set = PERMISSION_LETTERS
        .iter()
        .filter(|(_, perm)| perms.intersects(*perm));
    set.map(|(letter, _)| *letter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_scheme_id_and_permissions() {
        let acl =
            parse_acl("world:anyone:r,digest:bob:D/InIHSb7yEEbrWz8b9l71RjZJU=:cdrwa,ip:::1:rw")
                .unwrap();
        assert_eq!(
            acl,
            [
                Acl::new(Perms::READ, Id::anyone()),
                Acl::new(
                    Perms::ALL,
                    Id::new("digest", "bob:D/InIHSb7yEEbrWz8b9l71RjZJU=")
                ),
                Acl::new(Perms::READ | Perms::WRITE, Id::new("ip", "::1")),
            ]
        );
    }

    #[test]
    fn a_subject_keeps_its_commas_and_a_blank_may_follow_an_entry() {
        let acl = parse_acl("x509:CN=ann, O=Acme,C=DE:r, world:anyone:r").unwrap();
        let ids = Vec::from_iter(acl.into_iter().map(|entry| entry.id));
        assert_eq!(ids, [Id::new("x509", "CN=ann, O=Acme,C=DE"), Id::anyone()]);
    }

    #[test]
    fn an_invalid_entry_is_named_in_the_error() {
        for (text, expected) in [
            ("world", "\"world\" does not have the form"),
            ("world:anyone", "\"world:anyone\" does not have the form"),
            ("world:anyone:x", "'x' is not a permission"),
            ("digest:ann:open-sesame:r", "no login can match"),
            ("digest:ann:x:r", "no login can match"),
            ("world:anyone:", "no permissions"),
            ("sasl:a:r;sasl:b:cdrwa", "expected a comma"),
            ("sasl:a:r world:anyone:r", "expected a comma"),
            ("sasl: a:r", "the id \" a\" begins or ends"),
            ("world:anyone:r,", "\"\" does not have the form"),
        ] {
            let error = parse_acl(text).unwrap_err();
            assert!(error.starts_with(expected), "{text:?}: {error}");
        }
    }

    #[test]
    fn letters_are_printed_in_the_order_of_zkcli() {
        assert_eq!(format_perms(Perms::ALL), "cdrwa");
        assert_eq!(format_perms(parse_perms("war").unwrap()), "rwa");
    }

    #[test]
    fn permissions_without_letters_are_preserved() {
        for bits in [0, 1, 31, 32, 63, -1] {
            let perms = Perms(bits);
            assert_eq!(parse_perms(&format_perms(perms)), Ok(perms));
        }
    }
}
