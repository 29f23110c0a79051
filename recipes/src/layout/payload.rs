//! The bytes of an application as a field of JSON or of a configuration file.
//!
//! ```text
//!  "from A to B"          UTF-8, so that operators can read and edit it
//!  {"base64": "/wA="}     any other bytes
//! ```

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "expected a text, or an object with the field base64"
)]
enum StoredPayload {
    Text(String),
    Binary { base64: String },
}

pub(crate) fn serialize<S: Serializer>(payload: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    let stored = match str::from_utf8(payload) {
        Ok(text) => StoredPayload::Text(text.to_owned()),
        Err(_) => StoredPayload::Binary {
            base64: BASE64_STANDARD.encode(payload),
        },
    };
    stored.serialize(serializer)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
    match StoredPayload::deserialize(deserializer)? {
        StoredPayload::Text(text) => Ok(text.into()),
        StoredPayload::Binary { base64 } => {
            let payload = BASE64_STANDARD.decode(base64).map_err(D::Error::custom)?;
            Ok(payload.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_readable_and_other_bytes_stay_unchanged() {
        for (payload, json) in [
            (&b""[..], r#""""#),
            ("Zoë".as_bytes(), r#""Zoë""#),
            (br#"{"base64":"/wA="}"#, r#""{\"base64\":\"/wA=\"}""#),
            (b"\xff\0", r#"{"base64":"/wA="}"#),
        ] {
            let stored = serialize(&Bytes::from_static(payload), serde_json::value::Serializer);
            let stored = stored.unwrap();
            assert_eq!(stored.to_string(), json);
            assert_eq!(deserialize(stored).unwrap(), payload);
        }
    }
}
