//! Certificates that no tool writes. A CA may have copied their fields from a hostile request.

use std::fs;

use rustls::SignatureScheme;
use x509_parser::parse_x509_certificate;
use zk_tls::{CertificateDer, CertificateInfo, TlsConfig, TlsContext};

use crate::support::*;

const COMMON_NAME: &[u8] = b"\x55\x04\x03";
const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
const KEY_IDENTIFIER: u8 = 14;
const KEY_USAGE: u8 = 15;
const ALTERNATIVE_NAMES: u8 = 17;
const BASIC_CONSTRAINTS: u8 = 19;
const DELTA_LIST: u8 = 27;
const LIST_SCOPE: u8 = 28;
const NAME_CONSTRAINTS: u8 = 30;
const DISTRIBUTION_POINTS: u8 = 31;
const CA_KEY_IDENTIFIER: u8 = 35;
const EXTENDED_KEY_USAGE: u8 = 37;
const MAILBOX: u8 = 0x81;
const URI: u8 = 0x86;
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;
const PAST: &[u8] = b"\x17\x0d200101000000Z";
const FUTURE: &[u8] = b"\x18\x0f21260101000000Z";

#[test]
fn a_subject_with_a_malformed_part_has_no_id() {
    let root = attribute(COMMON_NAME, 0x0c, b"super");
    let guest = attribute(b"\x55\x04\x0b", 0x0c, b"guest");
    for (case, parts) in [
        ("empty part", vec![set(&[&root]), set(&[]), set(&[&guest])]),
        ("no attribute", vec![set(&[&root, b"\x05\0", &guest])]),
        ("no set", vec![set(&[&root]), guest.clone()]),
        ("padded OID", vec![part(b"\x55\x04\x80\x03", 0x0c)]),
        ("unfinished OID", vec![part(b"\x55\x04\x83", 0x0c)]),
    ] {
        let leaf = forge(&sequence(&[&parts.concat()]), &name("ca-true"), &[]);
        assert_eq!(CertificateInfo::parse(&leaf), None, "{case}");
        assert_result(verify(leaf), "is malformed", case);
    }
}

#[test]
fn only_a_string_appears_as_text_in_an_id() {
    for (tag, id) in [(0x0c, "CN=super"), (0x8c, "CN=#8c057375706572")] {
        let leaf = forge(&sequence(&[&part(COMMON_NAME, tag)]), &name("a"), &[]);
        assert_eq!(CertificateInfo::parse(&leaf).unwrap().subject, id);
    }
}

#[test]
fn a_repeated_or_malformed_extension_is_refused() {
    let names = extension(ALTERNATIVE_NAMES, b"\x30\x03\x82\x01a");
    let usage = extension(KEY_USAGE, b"\x03\x02\x07\x80");
    let malformed = "is malformed";
    for (extensions, expected) in [
        ([&*names, &usage].concat(), ACCEPTED),
        (names.repeat(2), malformed),
        (usage.repeat(2), malformed),
        (extension(99, b"").repeat(2), malformed),
        (extension(KEY_USAGE, b"\x05\0"), malformed),
        (extension(EXTENDED_KEY_USAGE, b"\x05\0"), malformed),
        (extension(ALTERNATIVE_NAMES, b"\x05\0"), malformed),
        (
            extension(ALTERNATIVE_NAMES, b"\x30\x03\x87\x01a"),
            malformed,
        ),
    ] {
        let leaf = forge(&name("a"), &name("ca-true"), &extensions);
        assert_result(verify(leaf), expected, &format!("{extensions:x?}"));
    }
}

#[test]
fn a_certificate_with_bytes_behind_its_signature_is_refused() {
    let leaf = forge(&name("a"), &name("ca-true"), &[]);
    let header_bytes = 2 + usize::from(leaf[1] - 0x80);
    let longer = sequence(&[&leaf[header_bytes..], b"\x05\0"]);
    assert_result(verify(longer.into()), "is malformed", "");
}

/// An attacker chooses the names and the constraints, and comparing them can take seconds.
#[test]
fn the_constraints_of_an_untrusted_ca_are_never_compared() {
    let excluded = value(0xa1, &sequence(&[&value(0xa4, &name("a"))]));
    let extensions = [
        is_ca(),
        extension(NAME_CONSTRAINTS, &sequence(&[&excluded])),
    ];
    let ca = forge(&name("attacker"), &name("nobody"), &extensions.concat());
    let leaf = forge(&name("a"), &name("attacker"), &[]);
    let result = load(config("server")).verify_client(&[leaf, ca]);
    assert_result(result, "has an unknown CA", "");
}

#[test]
fn cas_that_all_sign_each_other_end_the_search() {
    let checker = load(config("server"));
    for (count, expected) in [(11, "has an unknown CA"), (12, "too long a chain")] {
        let ca = |index| {
            let extensions = [is_ca(), extension(99, &[index])].concat();
            forge(&name("a"), &name("a"), &extensions)
        };
        let chain: Vec<_> = (0..count).map(ca).collect();
        assert_result(checker.verify_client(&chain), expected, "");
    }
}

#[test]
fn an_ambiguous_mailbox_or_uri_passes_no_constraint() {
    for (tag, base, shown, passed) in [
        (MAILBOX, "a.org", "me@A.org", Some(PERMITTED)),
        (MAILBOX, "me@a.org", "me@a.org", Some(PERMITTED)),
        (MAILBOX, "me@a.org", "you@a.org", Some(EXCLUDED)),
        (MAILBOX, "me@a.org", "ME@a.org", None),
        (MAILBOX, "me@a.org", "\"me\"@a.org", None),
        (MAILBOX, ".a.org", "me@b.org@x.a.org", None),
        (MAILBOX, "a.org", "a.org", None),
        (URI, "a.org", "spiffe://a.org/app", Some(PERMITTED)),
        (URI, ".a.org", "ftp://me@x.a.org:21", Some(PERMITTED)),
        (URI, "a.org", "ftp://a.org:x@b.org", Some(EXCLUDED)),
        (URI, "a.org", "ftp://b.org#@a.org", Some(EXCLUDED)),
        (URI, "a.org", "ftp://%61.org", None),
        (URI, "a.org", "ftp://a.org.", None),
        (URI, "a.org", "ftp://10.0.0.1", None),
        (URI, "a.org", "urn:x://a.org", None),
    ] {
        let [base, names] = [base, shown].map(|text| sequence(&[&value(tag, text.as_bytes())]));
        for kind in [PERMITTED, EXCLUDED] {
            let ca = extension(NAME_CONSTRAINTS, &sequence(&[&value(kind, &base)]));
            let result = verify_below_root(&ca, &extension(ALTERNATIVE_NAMES, &names), None);
            assert_eq!(result.is_ok(), passed == Some(kind), "{shown} {kind:x}");
        }
    }
}

#[test]
fn a_malformed_name_constraint_is_never_skipped() {
    for subtrees in [&b""[..], b"\x05\0", b"\x30\x03\x82\x01\xff"] {
        for kind in [PERMITTED, EXCLUDED] {
            let ca = extension(NAME_CONSTRAINTS, &sequence(&[&value(kind, subtrees)]));
            let case = format!("{kind:x} {subtrees:x?}");
            assert_result(verify_below_root(&ca, &[], None), "is malformed", &case);
        }
    }
}

#[test]
fn a_trusted_ca_may_have_critical_extensions_except_key_identifiers() {
    for (number, content, expected) in [
        (KEY_IDENTIFIER, &b"\x04\x01a"[..], "critical key identifier"),
        (
            CA_KEY_IDENTIFIER,
            b"\x30\x03\x80\x01a",
            "critical key identifier",
        ),
        (99, b"\x05\0", ACCEPTED),
    ] {
        let oid = value(6, &[0x55, 0x1d, number]);
        let ca = sequence(&[&oid, b"\x01\x01\xff", &value(4, content)]);
        assert_result(
            verify_below_root(&ca, &[], None),
            expected,
            &number.to_string(),
        );
    }
}

#[test]
fn a_revocation_list_counts_only_within_its_scope_and_time() {
    let point = |uri: &[u8]| sequence(&[&value(0xa0, &value(0xa0, &value(URI, uri)))]);
    let scope = |content: &[u8]| extension(LIST_SCOPE, content);
    let (own, other) = (point(b"http://ca/1.crl"), point(b"http://ca/2.crl"));
    let leaf = extension(DISTRIBUTION_POINTS, &sequence(&[&own]));
    let (no_list, partial) = ("without a current revocation list", "complete list");
    for (start, extensions, expected) in [
        (PAST, scope(&own), ACCEPTED),
        (FUTURE, scope(&own), no_list),
        (PAST, scope(&other), no_list),
        (PAST, [scope(&other), scope(&own)].concat(), "twice"),
        (PAST, scope(b"\x30\x02\xa0\0"), partial),
        (PAST, extension(DELTA_LIST, b"\x02\x01\x01"), partial),
    ] {
        let result = verify_below_root(&[], &leaf, Some(&forge_list(start, &extensions)));
        assert_result(result, expected, &format!("{extensions:x?}"));
    }
}

#[test]
fn a_trusted_ca_needs_the_right_to_sign_revocation_lists() {
    for (usage, expected) in [
        (b"\x03\x02\x01\x06", ACCEPTED),
        (b"\x03\x02\x02\x04", "cRLSign"),
    ] {
        let (ca, list) = (extension(KEY_USAGE, usage), forge_list(PAST, &[]));
        assert_result(verify_below_root(&ca, &[], Some(&list)), expected, "");
    }
}

/// Checks a certificate of the trusted CA `root`.
fn verify_below_root(
    root_extensions: &[u8],
    leaf_extensions: &[u8],
    list: Option<&[u8]>,
) -> Result<(), String> {
    let directory = tempfile::tempdir().unwrap();
    let write = |label: &str, der: &[u8]| {
        let path = directory.path().join(label);
        fs::write(&path, pem::encode(&pem::Pem::new(label, der))).unwrap();
        path
    };
    let root = forge(
        &name("root"),
        &name("root"),
        &[&is_ca(), root_extensions].concat(),
    );
    let mut config = TlsConfig::default().trust_store(write("CERTIFICATE", &root));
    config.crl_file = list.map(|der| write("X509 CRL", der));
    let checker = TlsContext::load(config).map_err(|error| error.to_string())?;
    checker.verify_client(&[forge(&name("a"), &name("root"), leaf_extensions)])
}

fn verify(leaf: CertificateDer<'static>) -> Result<(), String> {
    load(config("server")).verify_client(&[vec![leaf], chain("ca-true")].concat())
}

/// The certificate has the key of `ca-true.pem`, and that key signs it.
fn forge(subject: &[u8], issuer: &[u8], extensions: &[u8]) -> CertificateDer<'static> {
    let ca = chain("ca-true").remove(0);
    let content = sequence(&[
        b"\xa0\x03\x02\x01\x02\x02\x01\x01",
        ECDSA_WITH_SHA256,
        issuer,
        &sequence(&[PAST, FUTURE]),
        subject,
        parse_x509_certificate(&ca).unwrap().1.public_key().raw,
        &value(0xa3, &sequence(&[extensions])),
    ]);
    sign(&content).into()
}

/// An empty revocation list of the CA `root`.
fn forge_list(start: &[u8], extensions: &[u8]) -> Vec<u8> {
    sign(&sequence(&[
        b"\x02\x01\x01",
        ECDSA_WITH_SHA256,
        &name("root"),
        start,
        FUTURE,
        &value(0xa0, &sequence(&[extensions])),
    ]))
}

fn sign(content: &[u8]) -> Vec<u8> {
    let signer = key("ca-true").choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]);
    let signature = [vec![0], signer.unwrap().sign(content).unwrap()].concat();
    sequence(&[content, ECDSA_WITH_SHA256, &value(3, &signature)])
}

fn is_ca() -> Vec<u8> {
    extension(BASIC_CONSTRAINTS, b"\x30\x03\x01\x01\xff")
}

fn extension(number: u8, content: &[u8]) -> Vec<u8> {
    sequence(&[&value(6, &[0x55, 0x1d, number]), &value(4, content)])
}

fn name(text: &str) -> Vec<u8> {
    sequence(&[&set(&[&attribute(COMMON_NAME, 0x0c, text.as_bytes())])])
}

fn part(oid: &[u8], tag: u8) -> Vec<u8> {
    set(&[&attribute(oid, tag, b"super")])
}

fn attribute(oid: &[u8], tag: u8, text: &[u8]) -> Vec<u8> {
    sequence(&[&value(6, oid), &value(tag, text)])
}

fn sequence(items: &[&[u8]]) -> Vec<u8> {
    value(0x30, &items.concat())
}

fn set(items: &[&[u8]]) -> Vec<u8> {
    value(0x31, &items.concat())
}

fn value(tag: u8, content: &[u8]) -> Vec<u8> {
    let header = match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, short @ ..0x80] => vec![tag, short],
        [0, low] => vec![tag, 0x81, low],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header, content].concat()
}
