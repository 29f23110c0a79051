//! The content of `<path>/staged`.
//!
//! ```text
//!  {"share": 0.1, "value": {"limit": 200}}        a value in JSON
//!  {"share": 0.1, "base64": "bGltaXQgPSAyMDA="}   a value in any other format
//! ```

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use zk_client::CodecError;

use crate::error::Result;

pub(super) struct StagedValue {
    /// The share of the clients that use the value, from 0 to 1.
    pub(super) share: f64,
    pub(super) data: Bytes,
}

#[derive(Serialize, Deserialize)]
struct JsonRecord<'a> {
    share: f64,
    #[serde(borrow)]
    value: &'a RawValue,
}

#[derive(Serialize, Deserialize)]
struct BinaryRecord {
    share: f64,
    base64: String,
}

impl StagedValue {
    pub(super) fn encode(&self) -> Result<Bytes> {
        let share = self.share;
        let json = match serde_json::from_slice::<&RawValue>(&self.data) {
            // White space around the value would be lost.
            Ok(value) if value.get() == self.data => {
                serde_json::to_vec(&JsonRecord { share, value })
            }
            _ => {
                let base64 = BASE64_STANDARD.encode(&self.data);
                serde_json::to_vec(&BinaryRecord { share, base64 })
            }
        };
        Ok(json.map_err(CodecError::new)?.into())
    }

    pub(super) fn decode(json: &[u8]) -> Result<Self> {
        if let Ok(BinaryRecord { share, base64 }) = serde_json::from_slice(json) {
            let data = BASE64_STANDARD.decode(base64);
            let data = data
                .map_err(|_| CodecError::new("the field base64 is not valid base64"))?
                .into();
            return Ok(Self { share, data });
        }
        let JsonRecord { share, value } = serde_json::from_slice(json).map_err(CodecError::new)?;
        let data = value.get().to_owned().into();
        Ok(Self { share, data })
    }
}
