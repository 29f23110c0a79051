//! Converts the BER of NSS and Bouncy Castle, so that the reader of DER accepts it.

use x509_parser::asn1_rs::{Any, FromBer as _};

use crate::java::der::{DerError, OCTET_STRING, encode_value};

/// The bit of a tag whose content consists of further values.
const CONSTRUCTED: u8 = 0x20;
/// The structures of PKCS12 have about ten levels.
const DEPTH_MAX: usize = 32;

/// Encodes the first value with definite lengths, and each of its octet strings in one piece.
pub(super) fn to_der(mut ber: &[u8]) -> Result<Vec<u8>, DerError> {
    let (tag, content) = convert_next(&mut ber, DEPTH_MAX)?;
    Ok(encode_value(tag, &content))
}

/// Takes one value from `input`. Returns its tag and its converted content.
fn convert_next(input: &mut &[u8], depth_max: usize) -> Result<(u8, Vec<u8>), DerError> {
    let tag = *input.first().ok_or(DerError)?;
    let (rest, value) = Any::from_ber(input).map_err(|_| DerError)?;
    *input = rest;
    if tag & CONSTRUCTED == 0 {
        return Ok((tag, value.data.to_vec()));
    }
    let depth_max = depth_max.checked_sub(1).ok_or(DerError)?;
    let is_string = tag == OCTET_STRING | CONSTRUCTED;
    let (mut parts, mut content) = (value.data, Vec::new());
    while !parts.is_empty() {
        let (part_tag, part) = convert_next(&mut parts, depth_max)?;
        content.extend(if is_string {
            part
        } else {
            encode_value(part_tag, &part)
        });
    }
    Ok((if is_string { OCTET_STRING } else { tag }, content))
}
