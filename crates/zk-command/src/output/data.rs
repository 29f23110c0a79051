//! Prints the data of a znode: unchanged, in base64, as a hex dump, or in JSON.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The format of data in text output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DataEncoding {
    /// Unchanged.
    Raw,
    Base64,
    /// Offsets, bytes and characters, like `get -x` of zkCli.
    Hex,
}

impl DataEncoding {
    /// Writes the data and a line end.
    pub(crate) fn write(self, data: &[u8], out: &mut dyn Write) -> io::Result<()> {
        match self {
            Self::Raw => {
                out.write_all(data)?;
                writeln!(out)
            }
            Self::Base64 => writeln!(out, "{}", STANDARD.encode(data)),
            Self::Hex => write_hex(data, out),
        }
    }
}

fn write_hex(data: &[u8], out: &mut dyn Write) -> io::Result<()> {
    const HEX_TABLE_BORDER: &str =
        "+--------+-------------------------------------------------+----------------+";
    writeln!(
        out,
        "         +-------------------------------------------------+"
    )?;
    writeln!(
        out,
        "         |  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |"
    )?;
    writeln!(out, "{HEX_TABLE_BORDER}")?;
    for (row, bytes) in data.chunks(16).enumerate() {
        let hex: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let text: String = bytes.iter().map(|&byte| to_printable_char(byte)).collect();
        writeln!(out, "|{:08x}|{hex:<48} |{text:<16}|", row * 16)?;
    }
    writeln!(out, "{HEX_TABLE_BORDER}")
}

fn to_printable_char(byte: u8) -> char {
    match byte {
        b' '..=b'~' => char::from(byte),
        _ => '.',
    }
}

/// Data in JSON. The field is `"data"` if the data is UTF-8, and `"data_base64"` otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct JsonData {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    data: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    data_base64: Option<String>,
}

impl JsonData {
    pub(crate) fn new(data: &[u8]) -> Self {
        match std::str::from_utf8(data) {
            Ok(text) => Self {
                data: Some(text.to_owned()),
                data_base64: None,
            },
            Err(_) => Self {
                data: None,
                data_base64: Some(STANDARD.encode(data)),
            },
        }
    }

    /// Returns the data. It is empty if both fields are missing.
    pub(crate) fn bytes(&self) -> Result<Vec<u8>, String> {
        match (&self.data, &self.data_base64) {
            (Some(_), Some(_)) => Err("both data and data_base64".to_owned()),
            (Some(text), None) => Ok(text.clone().into_bytes()),
            (None, Some(encoded)) => decode_base64(encoded),
            (None, None) => Ok(Vec::new()),
        }
    }
}

/// Adds data to a JSON object. The field is `name` for UTF-8, and `<name>_base64` otherwise.
pub(crate) fn with_data_field(mut json: Value, name: &str, data: &[u8]) -> Value {
    if let Value::Object(fields) = &mut json {
        match str::from_utf8(data) {
            Ok(text) => fields.insert(name.to_owned(), text.into()),
            Err(_) => fields.insert(format!("{name}_base64"), STANDARD.encode(data).into()),
        };
    }
    json
}

/// Reads base64, which may have several lines.
pub(crate) fn decode_base64(text: &str) -> Result<Vec<u8>, String> {
    STANDARD
        .decode(String::from_iter(text.split_ascii_whitespace()))
        .map_err(|error| format!("the data is not base64: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hex_dump_has_sixteen_bytes_in_each_row() {
        let mut out = Vec::new();
        DataEncoding::Hex
            .write(b"0123456789abcdef\x00~\xff", &mut out)
            .unwrap();
        let text = String::from_utf8(out).unwrap();
        let rows: Vec<&str> = text.lines().collect();
        assert_eq!(rows.len(), 6);
        assert_eq!(
            rows[3],
            "|00000000| 30 31 32 33 34 35 36 37 38 39 61 62 63 64 65 66 |0123456789abcdef|"
        );
        assert_eq!(
            rows[4],
            "|00000010| 00 7e ff                                        |.~.             |"
        );
    }

    #[test]
    fn any_data_is_the_same_after_conversion_to_json_and_back() {
        for data in [
            &b""[..],
            b"text \xc3\xa9 \"quoted\"\n",
            b"\xff\x00",
            b"\xed\xa0\x80",
        ] {
            let json = serde_json::to_string(&JsonData::new(data)).unwrap();
            let fields: JsonData = serde_json::from_str(&json).unwrap();
            assert_eq!(fields.bytes().unwrap(), data, "{json}");
        }
    }
}
