//! The formats of configuration values, and how the server reads their text.
//!
//! This module knows how Java reads numbers and booleans, and which texts each format accepts. It
//! does not know which key has which format.

use super::address::ListenAddress;
use std::fmt;
use std::num::NonZeroU64;
use std::time::Duration;
use zk_proto::quorum::EnsembleServer;
use zk_server_core::DigestAlgorithm;

/// The minimum length of a secret. An attacker sees values that are derived from the secret, and
/// could guess a shorter one.
const SECRET_CHARS_MIN: usize = 16;

/// The hashes of `digest` identities, with their names in Java's `MessageDigest`.
pub const DIGEST_ALGORITHMS: [(&str, DigestAlgorithm); 7] = [
    ("SHA1", DigestAlgorithm::Sha1),
    ("SHA", DigestAlgorithm::Sha1),
    ("SHA-1", DigestAlgorithm::Sha1),
    ("SHA-224", DigestAlgorithm::Sha224),
    ("SHA-256", DigestAlgorithm::Sha256),
    ("SHA-384", DigestAlgorithm::Sha384),
    ("SHA-512", DigestAlgorithm::Sha512),
];

/// The format of a value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum ValueFormat {
    /// `true` or `false`, in any case.
    Bool,
    /// `yes` or `no`, in lower case. Every other text means the default, and the server warns.
    YesNo { default: bool },
    /// An integer between two bounds, which are included.
    Int { min: i64, max: i64 },
    /// An integer of 32 bits. If it is below the floor, the server uses the floor and warns.
    AtLeast { floor: i64 },
    /// A decimal fraction.
    Float,
    /// Any text.
    Text,
    /// Any text. No output shows it.
    Secret,
    /// A text that is too long to guess. No output shows it.
    LongSecret,
    /// A file or directory.
    Path,
    /// The path of a URL below the root, without a final slash.
    UrlPath,
    /// One of these words, in any case.
    OneOf(&'static [&'static str]),
    /// A host name, an IPv4 or an IPv6 address.
    Host,
    /// Hours, or a number with the unit `ms`, `s`, `m`, `h` or `d`. Zero and negative numbers mean
    /// never.
    Interval,
    /// The hash algorithm of `digest` identities.
    DigestAlgorithm,
    /// `user:hash` of the super user.
    SuperDigest,
    /// Four-letter words, separated by commas, or `*`.
    FourLetterWords,
    /// Names separated by commas.
    Names,
    /// A member of an ensemble.
    Server,
    /// Server ids separated by colons.
    ServerIds,
}

/// A value that was read from a text of the right format.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum SettingValue {
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(String),
    Host(ListenAddress),
    Interval(Option<Duration>),
    DigestAlgorithm(DigestAlgorithm),
    Names(Vec<String>),
}

/// The notation of an integer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IntegerNotation {
    /// Decimal, as in Java's `Integer.parseInt`. `QuorumPeerConfig` reads its own keys like this.
    Decimal,
    /// As in Java's `Integer.decode`: `0x`, `0X` and `#` begin a hexadecimal number, and a leading
    /// `0` begins an octal number. `Integer.getInteger` reads system properties like this.
    RadixPrefixed,
}

/// Every 32-bit integer.
pub(super) const ANY_INT: ValueFormat = between(i32::MIN as i64, i32::MAX as i64);
/// A count, a duration or a size. It is never negative.
pub(super) const NON_NEGATIVE: ValueFormat = between(0, i32::MAX as i64);
/// A count, a duration or a size. It is never zero.
pub(super) const POSITIVE: ValueFormat = between(1, i32::MAX as i64);
/// A natural number, or −1 for "not set".
pub(super) const NON_NEGATIVE_OR_UNSET: ValueFormat = between(-1, i32::MAX as i64);
/// An integer of 64 bits that does not overflow when it is multiplied by 1024.
pub(super) const KILOBYTES: ValueFormat = between(i64::MIN / 1024, i64::MAX / 1024);
/// A TCP port. If it is 0, the system chooses one.
pub(super) const PORT: ValueFormat = between(0, u16::MAX as i64);

/// An integer between two bounds, which are included.
pub(super) const fn between(min: i64, max: i64) -> ValueFormat {
    ValueFormat::Int { min, max }
}

impl ValueFormat {
    /// Reads `text`, which has no blanks around it. Returns `None` if the text does not have this
    /// format.
    pub(super) fn parse_value(self, text: &str, digits: IntegerNotation) -> Option<SettingValue> {
        let text_if = |is_valid: bool| is_valid.then(|| SettingValue::Text(text.to_owned()));
        match self {
            Self::Bool => text
                .to_ascii_lowercase()
                .parse()
                .ok()
                .map(SettingValue::Bool),
            Self::YesNo { default: true } => Some(SettingValue::Bool(text != "no")),
            Self::YesNo { default: false } => Some(SettingValue::Bool(text == "yes")),
            Self::Int { min, max } => parse_integer(text, digits)
                .filter(|n| (min..=max).contains(n))
                .map(SettingValue::Int),
            Self::AtLeast { floor } => parse_integer(text, digits)
                .filter(|&n| i32::try_from(n).is_ok())
                .map(|n| SettingValue::Int(n.max(floor))),
            Self::Float => text
                .parse()
                .ok()
                .filter(|n: &f64| n.is_finite())
                .map(SettingValue::Float),
            Self::Text | Self::Secret | Self::FourLetterWords => text_if(true),
            Self::LongSecret => text_if(text.chars().count() >= SECRET_CHARS_MIN),
            Self::Path => text_if(!text.is_empty()),
            Self::UrlPath => text_if(is_url_path(text)),
            Self::OneOf(words) => words
                .iter()
                .find(|word| word.eq_ignore_ascii_case(text))
                .map(|&word| SettingValue::Text(word.to_owned())),
            Self::Host => ListenAddress::parse(text).map(SettingValue::Host),
            Self::Interval => parse_interval(text).map(SettingValue::Interval),
            Self::DigestAlgorithm => DIGEST_ALGORITHMS
                .iter()
                .find(|(name, _)| name.eq_ignore_ascii_case(text))
                .map(|&(_, hash)| SettingValue::DigestAlgorithm(hash)),
            // No login could match a digest with an empty part.
            Self::SuperDigest => {
                let (user, hash) = text.split_once(':')?;
                text_if(!user.is_empty() && !hash.is_empty())
            }
            Self::Names => Some(SettingValue::Names(split_names(text).collect())),
            Self::Server => text_if(text.parse::<EnsembleServer>().is_ok()),
            Self::ServerIds => text_if(text.split(':').all(|id| id.parse::<i64>().is_ok())),
        }
    }

    /// Describes this format, for the error message about `text`.
    pub(super) fn describe_expected(self, text: &str) -> String {
        match (self, text.parse::<EnsembleServer>()) {
            (Self::Server, Err(error)) if error.seen != text => {
                format!("{}, not {:?}", error.expected, error.seen)
            }
            _ => self.to_string(),
        }
    }

    /// Whether every output must hide the value.
    pub(super) fn is_secret(self) -> bool {
        matches!(self, Self::Secret | Self::LongSecret | Self::SuperDigest)
    }

    /// A text of this format. It differs from most defaults.
    #[cfg(test)]
    pub(super) fn sample_text(self) -> String {
        match self {
            Self::Bool => "true".to_owned(),
            Self::YesNo { .. } => "no".to_owned(),
            Self::Int { min, max } => 7_000.clamp(min, max).to_string(),
            Self::AtLeast { floor } => (floor + 1).to_string(),
            Self::Float => "0.5".to_owned(),
            Self::Text | Self::Secret | Self::Names => "digest".to_owned(),
            Self::LongSecret => "0123456789abcdef".to_owned(),
            Self::Path => "./data".to_owned(),
            Self::UrlPath => "/zk/commands".to_owned(),
            Self::OneOf(words) => words.last().unwrap().to_string(),
            Self::Host => "127.0.0.1".to_owned(),
            Self::Interval => "90m".to_owned(),
            Self::DigestAlgorithm => "SHA-256".to_owned(),
            Self::SuperDigest => "super:D/InIHSb7yEEbrWz8b9l71RjZJU=".to_owned(),
            Self::FourLetterWords => "ruok,stat".to_owned(),
            Self::Server => "localhost:2888:3888".to_owned(),
            Self::ServerIds => "1:2".to_owned(),
        }
    }
}

/// The format in words. Messages and the documentation show it after "expected".
impl fmt::Display for ValueFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            _ if *self == ANY_INT => "an integer of 32 bits",
            _ if *self == KILOBYTES => "an integer",
            Self::Bool => "true or false",
            Self::YesNo { .. } => "yes or no",
            Self::Int { min, max } => return write!(f, "an integer from {min} to {max}"),
            Self::AtLeast { floor } => return write!(f, "an integer of at least {floor}"),
            Self::Float => "a decimal number",
            Self::Text | Self::Secret => "text",
            Self::LongSecret => return write!(f, "at least {SECRET_CHARS_MIN} characters"),
            Self::Path => "a path",
            Self::UrlPath => "the path of a URL, such as /commands",
            Self::OneOf(words) => {
                for (index, word) in words.iter().enumerate() {
                    let separator = if index == 0 { "" } else { " or " };
                    let word = if word.is_empty() { "nothing" } else { word };
                    write!(f, "{separator}{word}")?;
                }
                return Ok(());
            }
            Self::Host => "a host name or an IP address",
            Self::Interval => "hours, or a number with the unit ms, s, m, h or d",
            Self::DigestAlgorithm => "SHA1, SHA-224, SHA-256, SHA-384 or SHA-512",
            Self::SuperDigest => "user:hash",
            Self::FourLetterWords => "words separated by commas, or *",
            Self::Names => "names separated by commas",
            Self::Server => "host:port:port[:participant|observer][|…][;[host:]port]",
            Self::ServerIds => "server ids separated by colons",
        };
        f.write_str(text)
    }
}

/// Accessors for the setters of the key table. The format of the key decides which variant they
/// get.
impl SettingValue {
    /// # Panics
    ///
    /// This accessor and the following ones panic if the key's format produces another variant. A
    /// test of the key table checks that this cannot happen.
    pub(super) fn bool(&self) -> bool {
        match self {
            Self::Bool(value) => *value,
            other => panic!("{other:?} is not a boolean"),
        }
    }

    pub(super) fn int(&self) -> i64 {
        match self {
            Self::Int(value) => *value,
            other => panic!("{other:?} is not an integer"),
        }
    }

    pub(super) fn text(&self) -> &str {
        match self {
            Self::Text(value) => value,
            other => panic!("{other:?} is not text"),
        }
    }

    pub(super) fn names(&self) -> Vec<String> {
        match self {
            Self::Names(names) => names.clone(),
            other => panic!("{other:?} is not a list"),
        }
    }

    /// A number that the format limits to the range of `T`.
    pub(super) fn number<T: TryFrom<i64>>(&self) -> T {
        let number = T::try_from(self.int()).ok();
        number.expect("the format bounds the number")
    }

    /// A duration in milliseconds.
    pub(super) fn millis(&self) -> Duration {
        Duration::from_millis(self.number())
    }

    /// A positive number. `None` for zero and negative numbers, which mean "no limit" or "off" in
    /// Apache ZooKeeper.
    pub(super) fn positive<T: TryFrom<NonZeroU64>>(&self) -> Option<T> {
        let number = u64::try_from(self.int()).ok().and_then(NonZeroU64::new)?;
        let number = T::try_from(number).ok();
        Some(number.expect("the format bounds the number"))
    }

    /// Converts a number of [`KILOBYTES`] to bytes. `None` for zero and negative numbers.
    pub(super) fn kilobytes_to_bytes(&self) -> Option<NonZeroU64> {
        Self::Int(self.int() * 1024).positive()
    }
}

fn parse_integer(text: &str, digits: IntegerNotation) -> Option<i64> {
    let (sign, magnitude) = match text.split_at_checked(1) {
        Some(("-", rest)) => ("-", rest),
        Some(("+", rest)) => ("", rest),
        _ => ("", text),
    };
    let (radix, number) = match digits {
        IntegerNotation::Decimal => (10, magnitude),
        IntegerNotation::RadixPrefixed => match magnitude.as_bytes() {
            [b'0', b'x' | b'X', ..] => (16, magnitude.get(2..)?),
            [b'#', ..] => (16, magnitude.get(1..)?),
            [b'0', _, ..] => (8, magnitude.get(1..)?),
            _ => (10, magnitude),
        },
    };
    if !number.starts_with(|first: char| first.is_ascii_hexdigit()) {
        return None;
    }
    i64::from_str_radix(&format!("{sign}{number}"), radix).ok()
}

/// Reads `autopurge.purgeInterval`. `Some(None)` means never.
#[expect(
    clippy::option_option,
    reason = "outside: not an interval; inside: never"
)]
fn parse_interval(text: &str) -> Option<Option<Duration>> {
    const HOUR_MS: u64 = 3_600_000;
    let unit_start = text
        .find(|c: char| c.is_ascii_alphabetic())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let unit_ms = match unit {
        "" | "h" => HOUR_MS,
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "d" => 24 * HOUR_MS,
        _ => return None,
    };
    let number = i32::try_from(parse_integer(number, IntegerNotation::Decimal)?).ok()?;
    let count = u64::try_from(number).unwrap_or(0);
    Some((count > 0).then(|| Duration::from_millis(count * unit_ms)))
}

fn is_url_path(text: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c);
    let is_part = |part: &str| !part.is_empty() && part.chars().all(is_plain);
    text.strip_prefix('/')
        .is_some_and(|parts| parts.split('/').all(is_part))
}

/// The names in a list with commas.
pub(super) fn split_names(text: &str) -> impl Iterator<Item = String> {
    text.split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_int_setting(text: &str, digits: IntegerNotation) -> Option<i64> {
        ANY_INT.parse_value(text, digits).map(|value| value.int())
    }

    #[test]
    fn only_system_properties_accept_hex_and_octal() {
        for (text, decimal, decoded) in [
            ("42", Some(42), Some(42)),
            ("+42", Some(42), Some(42)),
            ("-42", Some(-42), Some(-42)),
            ("010", Some(10), Some(8)),
            ("0", Some(0), Some(0)),
            ("0xfffff", None, Some(0xfffff)),
            ("-0X10", None, Some(-16)),
            ("#10", None, Some(16)),
            ("0x", None, None),
            ("--1", None, None),
            ("+-1", None, None),
            ("1 000", None, None),
            ("", None, None),
            ("-", None, None),
            ("1k", None, None),
            ("2147483647", Some(2_147_483_647), Some(2_147_483_647)),
            ("2147483648", None, None),
            ("99999999999999999999", None, None),
        ] {
            assert_eq!(
                parse_int_setting(text, IntegerNotation::Decimal),
                decimal,
                "{text:?}"
            );
            assert_eq!(
                parse_int_setting(text, IntegerNotation::RadixPrefixed),
                decoded,
                "{text:?}"
            );
        }
    }

    #[test]
    fn booleans_are_strict() {
        let read = |format: ValueFormat, text| {
            format
                .parse_value(text, IntegerNotation::Decimal)
                .map(|value| value.bool())
        };
        assert_eq!(read(ValueFormat::Bool, "True"), Some(true));
        assert_eq!(read(ValueFormat::Bool, "FALSE"), Some(false));
        assert_eq!(read(ValueFormat::Bool, "yes"), None);
        assert_eq!(read(ValueFormat::Bool, ""), None);
    }

    #[test]
    fn an_interval_is_hours_or_has_a_unit() {
        let read = |text| match ValueFormat::Interval.parse_value(text, IntegerNotation::Decimal) {
            Some(SettingValue::Interval(interval)) => Some(interval.map(|d| d.as_millis())),
            _ => None,
        };
        for (text, expected) in [
            ("1", Some(Some(3_600_000))),
            ("24h", Some(Some(86_400_000))),
            ("1d", Some(Some(86_400_000))),
            ("90m", Some(Some(5_400_000))),
            ("5s", Some(Some(5_000))),
            ("250ms", Some(Some(250))),
            ("0", Some(None)),
            ("0s", Some(None)),
            ("-1", Some(None)),
            ("1w", None),
            ("h", None),
            ("", None),
            ("1.5h", None),
        ] {
            assert_eq!(read(text), expected, "{text:?}");
        }
    }

    #[test]
    fn a_super_digest_needs_both_parts_and_hashes_have_the_names_of_java() {
        let read = |format: ValueFormat, text| format.parse_value(text, IntegerNotation::Decimal);
        for text in ["", "super", "super:", ":hash"] {
            assert_eq!(read(ValueFormat::SuperDigest, text), None, "{text}");
        }
        let sha1 = SettingValue::DigestAlgorithm(DigestAlgorithm::Sha1);
        assert_eq!(read(ValueFormat::DigestAlgorithm, "sha-1"), Some(sha1));
        assert_eq!(read(ValueFormat::DigestAlgorithm, "SHA256"), None);
    }
}
