//! Certificates that no tool writes. A CA may have copied their fields from a hostile request.

use rustls::SignatureScheme;
use x509_parser::parse_x509_certificate;
use zk_tls::{CertificateDer, CertificateInfo};

use crate::support::*;

const COMMON_NAME: &[u8] = b"\x55\x04\x03";
const ECDSA_WITH_SHA256: &[u8] = b"\x30\x0a\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";
const KEY_USAGE: u8 = 15;
const ALTERNATIVE_NAMES: u8 = 17;
const BASIC_CONSTRAINTS: u8 = 19;
const NAME_CONSTRAINTS: u8 = 30;
const EXTENDED_KEY_USAGE: u8 = 37;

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

/// A stranger chooses the names and the constraints, and comparing them can take seconds.
#[test]
fn the_constraints_of_an_untrusted_ca_are_never_compared() {
    let excluded = value(0xa1, &sequence(&[&value(0xa4, &name("a"))]));
    let extensions = [
        is_ca(),
        extension(NAME_CONSTRAINTS, &sequence(&[&excluded])),
    ];
    let ca = forge(&name("stranger"), &name("nobody"), &extensions.concat());
    let leaf = forge(&name("a"), &name("stranger"), &[]);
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
        &sequence(&[b"\x17\x0d200101000000Z\x18\x0f21260101000000Z"]),
        subject,
        parse_x509_certificate(&ca).unwrap().1.public_key().raw,
        &value(0xa3, &sequence(&[extensions])),
    ]);
    let signer = key("ca-true").choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256]);
    let signature = [vec![0], signer.unwrap().sign(&content).unwrap()].concat();
    sequence(&[&content, ECDSA_WITH_SHA256, &value(3, &signature)]).into()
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
