//! The tokens of DIGEST-MD5: `name=value`, separated by commas or blanks (RFC 2831 §7).

use crate::SaslError;

/// The longest token (RFC 2831 §2.1.2).
const TOKEN_BYTES_MAX: usize = 4096;

/// The names are in lower case.
pub(crate) struct Directives(Vec<(String, String)>);

impl Directives {
    pub(crate) fn parse(token: &[u8]) -> Result<Self, SaslError> {
        let malformed = || SaslError::new("the token is not one of DIGEST-MD5");
        let text = str::from_utf8(token).ok();
        let text = text.filter(|text| text.len() <= TOKEN_BYTES_MAX);
        let (mut rest, mut directives) = (text.ok_or_else(malformed)?, Vec::new());
        loop {
            rest = rest.trim_start_matches(is_separator);
            if rest.is_empty() {
                return Ok(Self(directives));
            }
            let (name, after) = rest.split_once('=').ok_or_else(malformed)?;
            let (value, after) = split_value(after.trim_start()).ok_or_else(malformed)?;
            directives.push((name.trim_end().to_ascii_lowercase(), value));
            rest = after;
        }
    }

    pub(crate) fn optional(&self, name: &str) -> Result<Option<&str>, SaslError> {
        let mut found = self.0.iter().filter(|(known, _)| known == name);
        match (found.next(), found.next()) {
            (first, None) => Ok(first.map(|(_, value)| value.as_str())),
            _ => Err(SaslError::new(format!("the token repeats {name}"))),
        }
    }

    pub(crate) fn required(&self, name: &str) -> Result<&str, SaslError> {
        let missing = || SaslError::new(format!("the token lacks {name}"));
        self.optional(name)?.ok_or_else(missing)
    }
}

pub(crate) fn quote(value: &str) -> String {
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

fn is_separator(character: char) -> bool {
    character == ',' || character.is_ascii_whitespace()
}

fn split_value(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let (value, rest) = text.split_once(is_separator).unwrap_or((text, ""));
        return Some((value.to_owned(), rest));
    };
    let (mut characters, mut value) = (quoted.chars(), String::new());
    loop {
        match characters.next()? {
            '"' => return Some((value, characters.as_str())),
            '\\' => value.push(characters.next()?),
            other => value.push(other),
        }
    }
}
