//! The raw bytes of DER values, which the parser of certificates does not keep.

use x509_parser::asn1_rs::{Any, FromDer as _};

pub(crate) const SEQUENCE: u8 = 0x30;

/// The content of the value with which `input` begins, and the bytes after the value.
pub(crate) fn split_value(input: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, value) = Any::from_der(input).ok()?;
    Some((value.data, rest))
}

/// Encodes one value.
pub(crate) fn encode_value(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits: Vec<u8> = length.into_iter().skip_while(|&digit| digit == 0).collect();
    let mut value = vec![tag];
    match u8::try_from(content.len()) {
        Ok(short @ ..0x80) => value.push(short),
        _ => {
            value.push(0x80 | u8::try_from(digits.len()).expect("a length has few digits"));
            value.extend(digits);
        }
    }
    value.extend(content);
    value
}
