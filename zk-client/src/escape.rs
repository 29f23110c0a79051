//! Makes stored text safe to show in a log or at a terminal.
//!
//! Any client can store text that ends a line, or that a terminal takes for a command. An escape
//! shows such a character as in Rust, for example as `\n` or `\u{1b}`. A backslash stays as it is,
//! so escaping a text twice changes nothing more.

use std::fmt::{self, Write};

/// Whether a character can end a line or a column, control a terminal, or reorder the text after
/// it.
#[must_use]
pub fn is_control_character(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Shows a value in one line, with its [control characters](is_control_character) escaped.
#[derive(Debug, Clone, Copy)]
pub struct Escaped<T>(pub T);

impl<T: fmt::Display> fmt::Display for Escaped<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for character in self.0.to_string().chars() {
            if is_control_character(character) {
                write!(f, "{}", character.escape_default())?;
            } else {
                f.write_char(character)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        let escaped = Escaped("a\n\r\t\x1b[2J\x7f\u{9b}\u{2028}\u{202e}").to_string();
        assert_eq!(escaped, r"a\n\r\t\u{1b}[2J\u{7f}\u{9b}\u{2028}\u{202e}");
        for text in [&escaped, r#"Zoë's "東京" C:\temp 👩‍💻"#] {
            assert_eq!(Escaped(text).to_string(), text);
        }
    }
}
