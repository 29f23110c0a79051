//! Keeps stored text from controlling the terminal.
//!
//! All output passes through this module, except for data that goes into a pipe or a file. A whole
//! answer has line ends and tabs of its own, so they stay. A row of a listing must therefore wrap
//! each field that can contain any text in [`Escaped`]. Paths and names cannot contain them.

use std::borrow::Cow;

pub(crate) use zk_client::__private::Escaped;
use zk_client::__private::is_control_character;

/// Escapes the bytes that are not UTF-8, and all control characters except line ends and tabs.
pub(crate) fn escape_lines(text: &[u8]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            if is_control_character(character) && !matches!(character, '\n' | '\t') {
                escaped.extend(character.escape_default());
            } else {
                escaped.push(character);
            }
        }
        escaped.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    escaped
}

/// Escapes data for one field of a row.
pub(crate) fn escape_field(data: &[u8]) -> String {
    Escaped(escape_lines(data)).to_string()
}

/// Escapes the control characters that JSON allows in a string. The value stays the same.
pub(crate) fn escape_json(json: &str) -> Cow<'_, str> {
    let is_unescaped = |character| character > ' ' && is_control_character(character);
    if !json.contains(is_unescaped) {
        return json.into();
    }
    let escape = |character| match is_unescaped(character) {
        true => format!("\\u{:04x}", u32::from(character)),
        false => character.to_string(),
    };
    json.chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_keep_their_ends_and_fields_do_not() {
        let data = b"Zo\xc3\xab\t\x1b[2J\r\n\xc2\x9b\x9b\\";
        assert_eq!(escape_lines(data), "Zoë\t\\u{1b}[2J\\r\n\\u{9b}\\x9b\\");
        assert_eq!(escape_field(data), r"Zoë\t\u{1b}[2J\r\n\u{9b}\x9b\");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let text = "Zoë\x1b\x7f\u{9b}\\\u{2028}";
        let json = serde_json::to_string(text).unwrap();
        let escaped = escape_json(&json);
        assert_eq!(escaped, r#""Zoë\u001b\u007f\u009b\\\u2028""#);
        assert_eq!(serde_json::from_str::<String>(&escaped).unwrap(), text);
    }
}
