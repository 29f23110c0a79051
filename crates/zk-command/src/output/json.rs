//! Prints a user's JSON. A `Value` would round long numbers, so the JSON stays text.

use serde_json::value::{RawValue, to_raw_value};

use super::escape_json;

/// Returns JSON without control characters. Data that is not JSON becomes a JSON string.
pub(crate) fn to_json_line(data: &str) -> Box<RawValue> {
    let line = match serde_json::from_str::<&RawValue>(data) {
        // Valid JSON has these characters only between its tokens.
        Ok(json) => RawValue::from_string(json.get().replace(['\n', '\r', '\t'], " ")),
        Err(_) => to_raw_value(data),
    };
    let line = line.and_then(|line| RawValue::from_string(escape_json(line.get()).into_owned()));
    line.expect("each step produces valid JSON")
}
