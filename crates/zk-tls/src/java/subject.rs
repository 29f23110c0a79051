//! The subject of a certificate as text. ACLs store this text, so it equals Java's byte for byte
//! (`X500Principal.getName`, JDK 17; RFC 2253).

use x509_parser::asn1_rs::{Class, Tag, ToDer as _};
use x509_parser::x509::{AttributeTypeAndValue, RelativeDistinguishedName, X509Name};

use crate::java::der::{SEQUENCE, encode_value};

const SET: u8 = 0x31;
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];
const STRING_TAGS: [Tag; 6] = [
    Tag::PrintableString,
    Tag::Utf8String,
    Tag::T61String,
    Tag::Ia5String,
    Tag::GeneralString,
    Tag::BmpString,
];

/// Whether the parsed parts are the whole name. The parser drops a malformed part and all parts
/// behind it, and it reads padded OIDs. Either would give the name the id of another one.
pub(crate) fn is_well_formed(name: &X509Name<'_>) -> bool {
    let encode_attribute = |attribute: &AttributeTypeAndValue<'_>| {
        let (oid, value) = (attribute.attr_type(), attribute.attr_value());
        let mut arcs = oid.as_bytes().split_inclusive(|&byte| byte < 0x80);
        let is_exact = arcs.all(|arc| !matches!(arc, [0x80, ..] | [.., 0x80..=0xff]));
        let fields = [oid.to_der_vec().ok()?, value.to_der_vec().ok()?];
        is_exact.then(|| encode_value(SEQUENCE, &fields.concat()))
    };
    let encode_part = |part: &RelativeDistinguishedName<'_>| {
        let attributes: Vec<_> = part.iter().filter_map(encode_attribute).collect();
        encode_value(SET, &attributes.concat())
    };
    let parts: Vec<_> = name.iter_rdn().map(encode_part).collect();
    encode_value(SEQUENCE, &parts.concat()) == name.as_raw()
}

/// The parts are in the reverse of their order in the certificate.
pub(crate) fn format_subject(name: &X509Name<'_>) -> String {
    let format_part = |part: &RelativeDistinguishedName<'_>| {
        let attributes: Vec<_> = part.iter().map(format_attribute).collect();
        attributes.join("+")
    };
    let mut parts: Vec<_> = name.iter_rdn().map(format_part).collect();
    parts.reverse();
    parts.join(",")
}

fn format_attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let (oid, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid);
    let is_string = value.class() == Class::Universal && STRING_TAGS.contains(&value.tag());
    match keyword {
        Some((_, keyword)) if is_string => {
            format!("{keyword}={}", escape(&String::from_utf8_lossy(value.data)))
        }
        _ => {
            let encoded = value.to_der_vec().unwrap_or_default();
            let hex: String = encoded.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{}=#{hex}", keyword.map_or(&*oid, |(_, keyword)| keyword))
        }
    }
}

fn escape(text: &str) -> String {
    let blanks = [' ', '\r'];
    let start = text.len() - text.trim_start_matches(blanks).len();
    let inner = start..text.trim_end_matches(blanks).len();
    let escape = |(index, character): (usize, char)| match character {
        '\0' => "\\00".to_owned(),
        _ if !inner.contains(&index) || ",=+<>#;\"\\".contains(character) => {
            format!("\\{character}")
        }
        _ => character.to_string(),
    };
    text.char_indices().map(escape).collect()
}
