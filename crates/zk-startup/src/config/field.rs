//! The link between a key and the field of the configuration that it sets.
//!
//! The link works in both directions. So the defaults exist only in the fields, and the reference
//! and `zk-server check` read them from there.

use super::address::ListenAddress;
use super::format::{DIGEST_ALGORITHMS, SettingValue};
use super::four_letter::FourLetterWords;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;
use zk_server_core::DigestAlgorithm;

/// A field of the configuration. The variant decides how a value of the key is converted.
#[derive(Debug)]
pub(super) enum ConfigField<'a> {
    Switch(&'a mut bool),
    Port(&'a mut u16),
    Count(&'a mut u32),
    PositiveCount(&'a mut NonZeroU32),
    /// Zero and negative numbers become `None`.
    OptionalCount(&'a mut Option<NonZeroU32>),
    Size(&'a mut NonZeroUsize),
    /// Zero and negative numbers mean no limit, and become `usize::MAX`.
    Limit(&'a mut usize),
    /// The key has kilobytes, and the field has bytes. Zero and negative numbers become `None`.
    Kilobytes(&'a mut Option<u64>),
    Millis(&'a mut Duration),
    /// Zero becomes `None`.
    OptionalMillis(&'a mut Option<Duration>),
    /// Negative numbers become `None`.
    Share(&'a mut Option<f64>),
    Phrase(&'a mut String),
    List(&'a mut Vec<String>),
    Address(&'a mut ListenAddress),
    Words(&'a mut FourLetterWords),
    Algorithm(&'a mut DigestAlgorithm),
}

impl ConfigField<'_> {
    /// Writes a value into the field.
    ///
    /// # Panics
    ///
    /// If the key's format does not fit the field. A test of the key table rules this out.
    pub(super) fn set(self, value: &SettingValue) {
        const ABOVE_ZERO: &str = "the format keeps the number above zero";
        match (self, value) {
            (Self::Switch(field), SettingValue::Bool(is_on)) => *field = *is_on,
            (Self::Port(field), _) => *field = value.number(),
            (Self::Count(field), _) => *field = value.number(),
            (Self::PositiveCount(field), _) => *field = value.positive().expect(ABOVE_ZERO),
            (Self::OptionalCount(field), _) => *field = value.positive(),
            (Self::Size(field), _) => *field = value.positive().expect(ABOVE_ZERO),
            (Self::Limit(field), _) => *field = value.positive().unwrap_or(NonZeroUsize::MAX).get(),
            (Self::Kilobytes(field), _) => *field = value.kilobytes_to_bytes().map(u64::from),
            (Self::Millis(field), _) => *field = value.millis(),
            (Self::OptionalMillis(field), _) => *field = (value.int() > 0).then(|| value.millis()),
            (Self::Share(field), SettingValue::Float(it)) => *field = (*it >= 0.0).then_some(*it),
            (Self::Phrase(field), SettingValue::Text(text)) => field.clone_from(text),
            (Self::List(field), SettingValue::Names(names)) => field.clone_from(names),
            (Self::Address(field), SettingValue::Host(address)) => field.clone_from(address),
            (Self::Words(field), SettingValue::Text(text)) => *field = FourLetterWords::parse(text),
            (Self::Algorithm(field), SettingValue::DigestAlgorithm(hash)) => *field = *hash,
            (field, _) => panic!("{value:?} does not fit {field:?}"),
        }
    }

    /// The text that would give the field its value. `None` if there is no such text.
    pub(super) fn to_text(&self) -> Option<String> {
        Some(match self {
            Self::Switch(is_on) => is_on.to_string(),
            Self::Port(port) => port.to_string(),
            Self::Count(count) => count.to_string(),
            Self::PositiveCount(count) => count.to_string(),
            Self::OptionalCount(count) => count.map_or(0, NonZeroU32::get).to_string(),
            Self::Size(bytes) => bytes.to_string(),
            Self::Limit(limit) if **limit == usize::MAX => "0".to_owned(),
            Self::Limit(limit) => limit.to_string(),
            Self::Kilobytes(bytes) => (bytes.unwrap_or(0) / 1024).to_string(),
            Self::Millis(time) => time.as_millis().to_string(),
            Self::OptionalMillis(time) => time.unwrap_or_default().as_millis().to_string(),
            Self::Share(share) => share.unwrap_or(-1.0).to_string(),
            Self::Phrase(text) => (*text).clone(),
            Self::List(names) if names.is_empty() => return None,
            Self::List(names) => names.join(", "),
            Self::Address(ListenAddress::Any) => "0.0.0.0".to_owned(),
            Self::Address(ListenAddress::Host(host)) => host.clone(),
            Self::Address(_) => return None,
            Self::Words(words) => words.to_string(),
            Self::Algorithm(hash) => {
                let (name, _) = DIGEST_ALGORITHMS
                    .iter()
                    .find(|(_, algorithm)| algorithm == *hash)?;
                (*name).to_owned()
            }
        })
    }
}
