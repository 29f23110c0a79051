//! The whitelist of four-letter words.

use super::format::split_names;
use std::collections::BTreeSet;
use std::fmt;

/// All words that the server knows.
pub const FOUR_LETTER_WORDS: [&str; 21] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "hist", "isro", "link", "load",
    "mntr", "ruok", "srst", "srvr", "stat", "stmk", "wchc", "wchp", "wchs",
];

/// The entries of a whitelist that allow nothing.
pub(super) fn find_unknown_words(text: &str) -> impl Iterator<Item = String> {
    split_names(text).filter(|word| word != "*" && !FOUR_LETTER_WORDS.contains(&&**word))
}

/// The four-letter words that the client port answers (`FourLetterCommands.java`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FourLetterWords {
    /// Whether the server answers every word.
    allows_all: bool,
    words: BTreeSet<String>,
}

impl FourLetterWords {
    /// Reads words separated by commas. A `*` among them allows all words. `srvr` is always
    /// allowed, because `zkServer.sh status` depends on it.
    #[must_use]
    pub fn parse(text: &str) -> Self {
        let mut words: BTreeSet<_> = split_names(text).collect();
        let allows_all = words.remove("*");
        words.insert("srvr".to_owned());
        Self { allows_all, words }
    }

    /// Whether the server answers `word`.
    #[must_use]
    pub fn allows(&self, word: &str) -> bool {
        self.allows_all || self.words.contains(word)
    }

    /// Allows a word.
    pub(super) fn allow(&mut self, word: &str) {
        self.words.insert(word.to_owned());
    }
}

/// The default of `4lw.commands.whitelist`. It allows only `srvr`.
impl Default for FourLetterWords {
    fn default() -> Self {
        Self::parse("")
    }
}

/// The notation of `4lw.commands.whitelist`.
impl fmt::Display for FourLetterWords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.allows_all {
            return f.write_str("*");
        }
        let words: Vec<_> = self.words.iter().map(String::as_str).collect();
        f.write_str(&words.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn srvr_is_always_allowed() {
        for text in ["", "ruok", " , ruok ,mntr"] {
            let words = FourLetterWords::parse(text);
            assert!(words.allows("srvr"), "{text:?}");
            assert_eq!(words.allows("ruok"), text.contains("ruok"), "{text:?}");
            assert!(!words.allows("dump"), "{text:?}");
        }
    }

    #[test]
    fn a_star_allows_all() {
        let words = FourLetterWords::parse("stat, *");
        assert!(words.allows("wchp"));
        assert_eq!(words.to_string(), "*");
    }
}
