//! Paths of znodes (`PathUtils.validatePath`, 3.9.5).
//!
//! [`Path`] is a checked path. The functions work on plain text and do not check it.

use alloc::borrow::ToOwned;
use alloc::string::String;
use core::fmt;

/// A valid absolute path. It is either `/`, or `/` followed by parts that are separated by `/`. No
/// part is empty, `.` or `..`. Control, surrogate, private-use and special characters are not
/// allowed.
///
/// ```
/// # use zk_proto::{Path, PathError};
/// assert_eq!(Path::parse("/app/config").map(Path::name), Ok("config"));
/// assert!(matches!(Path::parse("/app/"), Err(PathError::TrailingSlash(_))));
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Path<'a>(&'a str);

/// Why a text is not a valid path.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PathError {
    /// The text is empty.
    #[error("path is empty, expected one that starts with /")]
    Empty,
    /// The text does not start with `/`.
    #[error("path {0:?} does not start with /")]
    Relative(String),
    /// The text ends with `/`.
    #[error("path {0:?} ends with /")]
    TrailingSlash(String),
    /// There are two slashes in a row.
    #[error("path {0:?} has an empty part")]
    EmptyPart(String),
    /// A part is `.` or `..`.
    #[error("path {0:?} has a relative part")]
    RelativePart(String),
    /// The path contains a character that is not allowed.
    #[error("path {path:?} has the character {character:?} at byte {at}")]
    #[non_exhaustive]
    BadCharacter {
        /// The text.
        path: String,
        /// The first invalid character.
        character: char,
        /// Its offset in the text, in bytes.
        at: usize,
    },
}

impl<'a> Path<'a> {
    /// The root.
    pub const ROOT: Path<'static> = Path("/");

    /// Checks a text.
    ///
    /// # Errors
    /// [`PathError`], which describes the first fault.
    pub fn parse(text: &'a str) -> Result<Self, PathError> {
        let owned = || text.to_owned();
        let Some(relative) = text.strip_prefix('/') else {
            return Err(if text.is_empty() {
                PathError::Empty
            } else {
                PathError::Relative(owned())
            });
        };
        if relative.is_empty() {
            return Ok(Self(text));
        }
        if relative.ends_with('/') {
            return Err(PathError::TrailingSlash(owned()));
        }
        // Most paths are printable ASCII, and have no part that is empty or begins with a dot.
        // Without an early exit, the compiler checks many bytes at once.
        let is_plain = |(before, byte)| {
            matches!(byte, b' '..=b'~') & ((before != b'/') | !matches!(byte, b'.' | b'/'))
        };
        if text
            .bytes()
            .zip(relative.bytes())
            .fold(true, |all, pair| all & is_plain(pair))
        {
            return Ok(Self(text));
        }
        for part in relative.split('/') {
            match part {
                "" => return Err(PathError::EmptyPart(owned())),
                "." | ".." => return Err(PathError::RelativePart(owned())),
                _ => {}
            }
        }
        match text
            .char_indices()
            .find(|&(_, character)| !is_path_character(character))
        {
            Some((at, character)) => Err(PathError::BadCharacter {
                path: owned(),
                character,
                at,
            }),
            None => Ok(Self(text)),
        }
    }

    /// The path as text.
    #[must_use]
    pub const fn as_str(self) -> &'a str {
        self.0
    }

    /// Whether this is `/`.
    #[must_use]
    pub fn is_root(self) -> bool {
        self.0 == "/"
    }

    /// The path without its last part. `None` for the root.
    #[must_use]
    pub fn parent(self) -> Option<Self> {
        split(self.0).map(|(parent, _)| Self(parent))
    }

    /// The last part. It is empty for the root.
    #[must_use]
    pub fn name(self) -> &'a str {
        self.0.rsplit('/').next().unwrap_or("")
    }

    /// The parts, from the root downwards. The root has none.
    pub fn parts(self) -> impl Iterator<Item = &'a str> {
        self.0.split('/').filter(|part| !part.is_empty())
    }

    /// Whether this path is `other` or below it.
    #[must_use]
    pub fn is_at_or_below(self, other: Path<'_>) -> bool {
        match self.0.strip_prefix(other.0) {
            Some(rest) => other.is_root() || rest.is_empty() || rest.starts_with('/'),
            None => false,
        }
    }
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

/// The path of the child `name` of `parent`.
#[must_use]
pub fn join(parent: &str, name: &str) -> String {
    [if parent == "/" { "" } else { parent }, "/", name].concat()
}

/// Splits a path into its parent's path and its name. `None` if no name follows a slash, as in `/`.
#[must_use]
pub fn split(path: &str) -> Option<(&str, &str)> {
    let (parent, name) = split_at_last_slash(path).filter(|(_, name)| !name.is_empty())?;
    Some((if parent.is_empty() { "/" } else { parent }, name))
}

/// The text before the last slash, or `/` if there is none. So the root is its own parent.
#[must_use]
#[inline]
pub fn parent_of(path: &str) -> &str {
    match split_at_last_slash(path) {
        None | Some(("", _)) => "/",
        Some((parent, _)) => parent,
    }
}

/// `str::rsplit_once` takes three times as many instructions for a usual name.
#[inline]
fn split_at_last_slash(path: &str) -> Option<(&str, &str)> {
    let slash = memchr::memrchr(b'/', path.as_bytes())?;
    Some((path.get(..slash)?, path.get(slash + 1..)?))
}

/// Java checks UTF-16 units, so it rejects every character above U+FFFF as a surrogate.
#[must_use]
pub const fn is_path_character(character: char) -> bool {
    !matches!(character,
        '\u{0}'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;

    #[test]
    fn valid_paths_are_accepted() {
        for text in [
            "/",
            "/a",
            "/a/b",
            "/a.b",
            "/...",
            "/a/..b",
            "/\u{e9}\u{4e2d}",
            "/a b",
        ] {
            assert_eq!(Path::parse(text).unwrap().as_str(), text);
        }
    }

    #[test]
    fn invalid_paths_are_rejected() {
        for text in [
            "",
            "a",
            "//",
            "/a/",
            "/a//b",
            "/.",
            "/..",
            "/a/./b",
            "/a/..",
            "/a\0",
            "/\u{1}",
            "/\u{1f}",
            "/\u{7f}",
            "/\u{9f}",
            "/\u{e000}",
            "/\u{f8ff}",
            "/\u{fff0}",
            "/\u{ffff}",
            "/\u{1f600}",
        ] {
            assert!(Path::parse(text).is_err(), "{text:?}");
        }
    }

    #[test]
    fn a_path_has_a_parent_a_name_and_parts() {
        let path = Path::parse("/a/b/c").unwrap();
        assert_eq!(path.parent().unwrap().as_str(), "/a/b");
        assert_eq!(path.name(), "c");
        assert_eq!(path.parts().collect::<Vec<_>>(), ["a", "b", "c"]);
        assert_eq!(Path::parse("/a").unwrap().parent(), Some(Path::ROOT));
        assert_eq!(Path::ROOT.parent(), None);
        assert_eq!(Path::ROOT.parts().count(), 0);
    }

    #[test]
    fn split_and_parent_of_undo_join() {
        for (parent, path) in [("/", "/b"), ("/a", "/a/b")] {
            assert_eq!(join(parent, "b"), path);
            assert_eq!(split(path), Some((parent, "b")));
            assert_eq!(parent_of(path), parent);
        }
        assert_eq!(["/", "/a/", "a"].map(split), [None; 3]);
        assert_eq!(["/", "/a/", "a"].map(parent_of), ["/", "/a", "/"]);
    }

    #[test]
    fn a_common_prefix_does_not_make_a_path_a_descendant() {
        let below = |a, b| {
            Path::parse(a)
                .unwrap()
                .is_at_or_below(Path::parse(b).unwrap())
        };
        assert!(below("/a/b", "/a") && below("/a", "/a") && below("/a", "/"));
        assert!(!below("/ab", "/a") && !below("/a", "/a/b"));
    }
}
