//! Describes why JSON cannot be decoded, without quoting it.
//!
//! The data of a znode can be a secret, and an error ends up in a log that more people can read.
//! `serde` quotes the value that it refuses, and offers only the finished text. So this module
//! recognizes the texts of `serde`, and keeps the parts that come from the type. Any other text is
//! from an implementation of `Deserialize`, which can quote anything.

/// The errors that name only parts of the type, by their first words.
const ERRORS_WITHOUT_DATA: [&str; 4] = [
    "missing field `",
    "duplicate field `",
    "invalid length ",
    "data did not match any variant of untagged enum ",
];

/// The errors that quote data, and then name what the type expects.
const ERRORS_WITH_DATA: [&str; 4] = [
    "invalid type",
    "invalid value",
    "unknown variant",
    "unknown field",
];

/// The words with which `serde` introduces a value that it quotes.
const VALUE_KINDS: [&str; 8] = [
    "boolean",
    "integer",
    "floating point",
    "character",
    "string",
    "null",
    "sequence",
    "map",
];

/// Returns the kind and the position of an error, and what the type expects.
#[must_use]
pub fn describe_json_error(error: &serde_json::Error) -> String {
    let text = error.to_string();
    if !error.is_data() {
        // The texts about the syntax are fixed.
        return text;
    }
    let position = match error.line() {
        0 => String::new(),
        line => format!(" at line {line} column {}", error.column()),
    };
    let message = text.strip_suffix(&position).unwrap_or(&text);
    let description = remove_data(message);
    let description = description.as_deref().unwrap_or("the type refuses a value");
    format!("{description}{position}")
}

/// Returns `None` if the message is not one of `serde`.
fn remove_data(message: &str) -> Option<String> {
    let has_no_data = |start| message.starts_with(start);
    if ERRORS_WITHOUT_DATA.into_iter().any(has_no_data) {
        return Some(message.to_owned());
    }

    let (problem, rest) = ERRORS_WITH_DATA
        .into_iter()
        .find_map(|problem| Some((problem, message.strip_prefix(problem)?)))?;
    if rest.ends_with(", there are no variants") || rest.ends_with(", there are no fields") {
        return Some(problem.to_owned());
    }
    // The data can contain these words too, but the type has the last word.
    let (found, expected) = rest.rsplit_once(", expected ")?;
    let found = found.strip_prefix(": ").unwrap_or_default();
    match VALUE_KINDS.iter().find(|kind| found.starts_with(**kind)) {
        Some(kind) => Some(format!("{problem}: {kind}, expected {expected}")),
        None => Some(format!("{problem}, expected {expected}")),
    }
}

#[cfg(test)]
mod tests {
    use std::error::Error;

    use serde::Deserialize;
    use serde::de::DeserializeOwned;

    use crate::{Decoder, Json};

    #[derive(Debug, Deserialize)]
    enum Mode {
        Fast,
    }

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Login {
        #[serde(rename = "user")]
        _user: String,
    }

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct NoFields {}

    #[derive(Debug, Deserialize)]
    #[serde(try_from = "String")]
    struct Url;

    impl TryFrom<String> for Url {
        type Error = String;

        fn try_from(text: String) -> Result<Self, String> {
            Err(format!("{text} is no URL"))
        }
    }

    #[track_caller]
    fn assert_error<T: DeserializeOwned + std::fmt::Debug>(json: &str, expected: &str) {
        let error = Decoder::<T>::decode(&Json, json.as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), format!("not a valid value: {expected}"));
        let details = format!("{error:?} {:?}", error.source());
        assert!(!details.contains("4711"), "{details}");
    }

    #[test]
    fn an_error_has_its_kind_and_position_but_no_data() {
        assert_error::<Login>(
            r#""4711, expected 4711""#,
            "invalid type: string, expected struct Login at line 1 column 21",
        );
        assert_error::<u8>(
            "4711",
            "invalid value: integer, expected u8 at line 1 column 4",
        );
        assert_error::<Mode>(
            r#""4711\n""#,
            "unknown variant, expected `Fast` at line 1 column 8",
        );
        assert_error::<Login>(
            r#"{"4711":1}"#,
            "unknown field, expected `user` at line 1 column 7",
        );
        assert_error::<NoFields>(
            r#"{"a, expected 4711":1}"#,
            "unknown field at line 1 column 19",
        );
        assert_error::<Vec<Url>>(r#"["4711"]"#, "the type refuses a value at line 1 column 8");
        assert_error::<Login>("{}", "missing field `user` at line 1 column 2");
        assert_error::<Vec<u32>>("[4711,]", "trailing comma at line 1 column 7");
    }
}
