//! DER values that the parser of certificates does not keep or does not know.

use x509_parser::asn1_rs::{Any, FromDer as _, Oid};

pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
pub(crate) const IMPLICIT_0: u8 = 0x80;
pub(crate) const EXPLICIT_0: u8 = 0xa0;

/// The input is not DER, or has another value than the expected one.
pub(crate) struct DerError;

/// Reads values one after the other. The field has the unread bytes.
#[derive(Clone, Copy)]
pub(crate) struct DerReader<'a>(pub(crate) &'a [u8]);

impl<'a> DerReader<'a> {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the content of the next value, which must have this tag.
    pub(crate) fn read(&mut self, tag: u8) -> Result<&'a [u8], DerError> {
        if self.0.first() != Some(&tag) {
            return Err(DerError);
        }
        let (content, rest) = split_value(self.0).ok_or(DerError)?;
        self.0 = rest;
        Ok(content)
    }

    /// Returns a reader for the values inside the next value.
    pub(crate) fn enter(&mut self, tag: u8) -> Result<Self, DerError> {
        self.read(tag).map(Self)
    }

    /// Returns all unread values, each with its tag and length.
    pub(crate) fn into_values(mut self) -> Result<Vec<Vec<u8>>, DerError> {
        let mut values = Vec::new();
        while let Some(&tag) = self.0.first() {
            values.push(encode_value(tag, self.read(tag)?));
        }
        Ok(values)
    }

    /// Returns an object identifier as numbers with dots.
    pub(crate) fn read_oid(&mut self) -> Result<String, DerError> {
        let (rest, oid) = Oid::from_der(self.0).map_err(|_| DerError)?;
        self.0 = rest;
        Ok(oid.to_id_string())
    }

    pub(crate) fn read_u32(&mut self) -> Result<u32, DerError> {
        let (rest, number) = u32::from_der(self.0).map_err(|_| DerError)?;
        self.0 = rest;
        Ok(number)
    }
}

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
