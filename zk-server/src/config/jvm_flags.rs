//! Reads `SERVER_JVMFLAGS` and `JVMFLAGS`, the environment variables with which operators pass
//! settings to a JVM.
//!
//! This module knows how a shell splits words, and which words are `-D` settings. It does not know
//! any key.

use thiserror::Error;

/// The settings in such a variable, in the order of the text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct JvmFlags {
    /// The `-Dkey=value` settings. The value of `-Dkey` is empty.
    pub(super) properties: Vec<(String, String)>,
    /// All other words, such as `-Xmx1g`. Each is cut off before its `=`, because the rest may be a
    /// secret.
    pub(super) options: Vec<String>,
}

/// A quote that is never closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a {0} that is never closed")]
pub(super) struct UnclosedQuoteError(char);

impl JvmFlags {
    /// Splits `text` into words as a POSIX shell does. Blanks separate words. Single quotes
    /// preserve everything. Double quotes and a backslash preserve blanks and quotes. The function
    /// expands nothing.
    ///
    /// # Errors
    ///
    /// [`UnclosedQuoteError`] if a quote is never closed.
    pub(super) fn parse(text: &str) -> Result<Self, UnclosedQuoteError> {
        let mut flags = Self::default();
        for word in split_words(text)? {
            match word.strip_prefix("-D") {
                Some(setting) => {
                    let (key, value) = setting.split_once('=').unwrap_or((setting, ""));
                    flags.properties.push((key.to_owned(), value.to_owned()));
                }
                None => {
                    let name = word.split('=').next();
                    flags.options.extend(name.map(str::to_owned));
                }
            }
        }
        Ok(flags)
    }
}

fn split_words(text: &str) -> Result<Vec<String>, UnclosedQuoteError> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            blank if blank.is_ascii_whitespace() => words.extend(word.take()),
            '\\' => word.get_or_insert_default().extend(characters.next()),
            quote @ ('"' | '\'') => {
                read_quoted(&mut characters, quote, word.get_or_insert_default())?
            }
            other => word.get_or_insert_default().push(other),
        }
    }
    words.extend(word);
    Ok(words)
}

/// Appends the text before the closing `quote`.
fn read_quoted(
    characters: &mut impl Iterator<Item = char>,
    quote: char,
    word: &mut String,
) -> Result<(), UnclosedQuoteError> {
    while let Some(character) = characters.next() {
        match character {
            _ if character == quote => return Ok(()),
            '\\' if quote == '"' => match characters.next() {
                Some(escaped @ ('"' | '\\' | '$' | '`')) => word.push(escaped),
                other => word.extend(['\\'].into_iter().chain(other)),
            },
            other => word.push(other),
        }
    }
    Err(UnclosedQuoteError(quote))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_as_in_a_shell() {
        let text =
            r#"-Xmx1g -javaagent:a.jar=secret  -Da=1 '-Db=x y' -Dc="p \"q\"" -Dd=a\ b -De -Df=1=2"#;
        let flags = JvmFlags::parse(text).unwrap();
        assert_eq!(flags.options, ["-Xmx1g", "-javaagent:a.jar"]);
        let expected = [
            ("a", "1"),
            ("b", "x y"),
            ("c", "p \"q\""),
            ("d", "a b"),
            ("e", ""),
            ("f", "1=2"),
        ];
        assert_eq!(
            flags.properties,
            expected.map(|(k, v)| (k.to_owned(), v.to_owned()))
        );
    }

    #[test]
    fn blank_text_contains_no_words() {
        assert_eq!(JvmFlags::parse(" \n\t").unwrap(), JvmFlags::default());
    }

    #[test]
    fn an_open_quote_is_an_error() {
        assert_eq!(JvmFlags::parse("-Da='b"), Err(UnclosedQuoteError('\'')));
        assert_eq!(
            JvmFlags::parse("\"").unwrap_err().to_string(),
            "a \" that is never closed"
        );
    }
}
