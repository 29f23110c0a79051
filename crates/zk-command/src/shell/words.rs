//! Splits a line of the shell into words, and writes a word so that it can be typed.
//!
//! Blanks and tabs separate words. A word that begins with `"` or `'` ends at the next such quote.
//! As in zkCli, there are no escapes. Two things may directly follow a closing quote: more text in
//! the other kind of quotes, and the rest of a path. Anything else is probably a quote that was
//! meant as text, so it is an error.

const QUOTES: [char; 2] = ['"', '\''];

/// Why a line has no clear words.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum QuoteError {
    #[error("a quote is never closed; a value with several lines needs --file")]
    Unclosed,
    #[error(
        r#"text follows a closing quote; quotes have no escapes, so write JSON as '{{"a": 1}}'"#
    )]
    TextAfterQuote,
}

pub(super) fn split(line: &str) -> Result<Vec<String>, QuoteError> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let (word, after) = read_word(rest)?;
        words.push(word);
        rest = after.trim_ascii_start();
    }
    Ok(words)
}

/// Returns the word that the user is typing at the end of `line`, and where it begins.
pub(super) fn last_word(line: &str) -> Option<(usize, String)> {
    let mut rest = line.trim_ascii_start();
    loop {
        let start = line.len() - rest.len();
        match read_word(rest) {
            Ok((word, "")) => return Some((start, word)),
            Ok((_, after)) => rest = after.trim_ascii_start(),
            Err(_) => {
                let read_closed = |quote| Some(read_word(&format!("{rest}{quote}")).ok()?.0);
                return Some((start, QUOTES.into_iter().find_map(read_closed)?));
            }
        }
    }
}

/// Whether [`split`] would not read the text as this one word.
pub(super) fn needs_quotes(word: &str) -> bool {
    word.is_empty() || word.starts_with(QUOTES) || word.contains(is_blank)
}

/// Returns the text that [`split`] and a POSIX shell read as this word.
pub(super) fn quote(word: &str) -> String {
    format!("'{}'", word.replace('\'', r#"'"'"'"#))
}

/// Returns a word for a command that the user may copy into this shell or into a POSIX shell.
pub(crate) fn as_argument(word: &str) -> String {
    let is_plain = |character: char| character.is_alphanumeric() || "/._-:@+,".contains(character);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => quote(word),
    }
}

/// Returns the word at the start of `text`, and the rest.
fn read_word(text: &str) -> Result<(String, &str), QuoteError> {
    let mut word = String::new();
    let mut rest = text;
    let mut next_quote = QUOTES.into_iter().find(|quote| text.starts_with(*quote));
    let is_quoted = next_quote.is_some();
    while let Some(quote) = next_quote
        && let Some(opened) = rest.strip_prefix(quote)
    {
        let (inside, after) = opened.split_once(quote).ok_or(QuoteError::Unclosed)?;
        word.push_str(inside);
        (rest, next_quote) = (after, Some(other_quote(quote)));
    }
    let (tail, rest) = rest.split_at(rest.find(is_blank).unwrap_or(rest.len()));
    let is_rest_of_path = word.starts_with('/') && tail.starts_with('/') && !tail.contains(QUOTES);
    if is_quoted && !tail.is_empty() && !is_rest_of_path {
        return Err(QuoteError::TextAfterQuote);
    }
    Ok((word + tail, rest))
}

const fn other_quote(quote: char) -> char {
    if quote == '"' { '\'' } else { '"' }
}

/// Other white space, such as the wide blank of Chinese, is text.
const fn is_blank(character: char) -> bool {
    character.is_ascii_whitespace()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn quoted_text_is_one_word() {
        for (line, words) in [
            ("", &[][..]),
            ("  ls   /a ", &["ls", "/a"]),
            ("set 'b  c' \"d\" e'f", &["set", "b  c", "d", "e'f"]),
            ("create /a ''", &["create", "/a", ""]),
            ("ls '/a b'/c", &["ls", "/a b/c"]),
            ("set 你好\u{3000}世界", &["set", "你好\u{3000}世界"]),
        ] {
            assert_eq!(split(line).unwrap(), words, "{line:?}");
        }
    }

    #[test]
    fn a_quote_that_may_be_meant_as_text_is_an_error() {
        assert_eq!(split("set /a 'b c"), Err(QuoteError::Unclosed));
        for value in [r#""{\"a\": 1}""#, r#""{"a":1}""#, r#""{"":1}""#, "'it's'"] {
            assert_eq!(split(value), Err(QuoteError::TextAfterQuote), "{value}");
        }
    }

    #[test]
    fn the_last_word_may_lack_its_closing_quote() {
        for (line, start, word) in [
            ("ls /a/b", 3, "/a/b"),
            ("l", 0, "l"),
            ("ls ", 3, ""),
            ("ls '/a b", 3, "/a b"),
            ("ls \"/a b\"/", 3, "/a b/"),
        ] {
            assert_eq!(last_word(line), Some((start, word.to_owned())), "{line}");
        }
    }

    #[test]
    fn an_argument_has_quotes_if_any_shell_needs_them() {
        assert_eq!(as_argument("/app/lock-1.é"), "/app/lock-1.é");
        assert_eq!(as_argument("/a "), "'/a '");
        assert_eq!(as_argument("/it's$(x)"), r#"'/it'"'"'s$(x)'"#);
    }

    proptest! {
        #[test]
        fn printed_words_are_read_as_the_same_words(
            words in prop::collection::vec("[a/ '\"\\\\\t\u{3000}]{0,6}", 0..4),
        ) {
            let print = |word: &String| if needs_quotes(word) { quote(word) } else { word.clone() };
            let line = Vec::from_iter(words.iter().map(print)).join(" ");
            prop_assert_eq!(split(&line), Ok(words));
        }
    }
}
