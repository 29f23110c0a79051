//! Selects the effective settings from all sources.
//!
//! This module knows the precedence and the status of each key. It does not know how the server
//! uses a value.

use super::error::ConfigError;
use super::format::{SettingValue, ValueFormat};
use super::jvm_flags::JvmFlags;
use super::key::{ConfigKey, KeySupport, PROPERTY_PREFIX};
use super::load::{ConfigSources, JVM_VARIABLES};
use super::origin::SettingOrigin;
use super::properties;
use super::table;
use super::warning::ConfigWarning;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// An effective setting.
#[derive(Debug, Clone)]
pub(super) struct Setting {
    /// The row of the key table.
    pub(super) key: &'static ConfigKey,
    /// The name without the prefix of system properties. In a family, it differs from the name in
    /// the row.
    pub(super) name: String,
    /// The value as the operator wrote it, without the blanks around it.
    pub(super) text: String,
    /// Its value.
    pub(super) value: SettingValue,
    /// The place of the setting.
    pub(super) origin: SettingOrigin,
}

/// A setting of a known key, as a source contains it.
#[derive(Debug)]
struct RawSetting {
    key: &'static ConfigKey,
    name: String,
    /// The key as the operator wrote it.
    spelling: String,
    has_prefix: bool,
    text: String,
    origin: SettingOrigin,
}

/// Collects the effective settings, in the order of the sources. It adds a warning for each setting
/// without effect.
pub(super) fn collect_settings(
    sources: &ConfigSources<'_>,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<Vec<Setting>, ConfigError> {
    let mut given = Vec::new();
    for (spelling, text, origin) in read_sources(sources, warnings)? {
        match RawSetting::new(&spelling, &text, &origin) {
            Some(setting) => given.push(setting),
            None => warnings.push(ConfigWarning::UnknownKey {
                origin,
                suggestion: table::find_similar(&spelling),
                key: spelling,
            }),
        }
    }
    let mut counting = Vec::new();
    for candidate in select_by_precedence(given, warnings) {
        counting.push(candidate.validate(warnings)?);
    }
    Ok(counting)
}

/// Reads every key and value of every source. The file comes first, then the environment, then the
/// command line.
fn read_sources(
    sources: &ConfigSources<'_>,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<Vec<(String, String, SettingOrigin)>, ConfigError> {
    let mut all = Vec::new();
    let path = Arc::new(sources.path.to_owned());
    let properties =
        properties::parse(sources.text).map_err(|source| ConfigError::InvalidEscape {
            path: sources.path.to_owned(),
            source,
        })?;
    for property in properties {
        let origin = SettingOrigin::File {
            path: Arc::clone(&path),
            line: property.line,
        };
        if property.has_latin1 {
            warnings.push(ConfigWarning::Latin1 {
                origin: origin.clone(),
            });
        }
        all.push((property.key, property.value, origin));
    }
    for (variable, text) in JVM_VARIABLES.into_iter().zip(sources.jvm_flags) {
        let flags = JvmFlags::parse(text)
            .map_err(|source| ConfigError::Environment { variable, source })?;
        if !flags.options.is_empty() {
            let options = flags.options;
            warnings.push(ConfigWarning::JvmOptions { variable, options });
        }
        let properties = flags.properties.into_iter();
        all.extend(properties.map(|(key, text)| (key, text, SettingOrigin::Environment(variable))));
    }
    for text in sources.overrides {
        let pair = text
            .split_once('=')
            .filter(|(key, _)| !key.trim().is_empty());
        let (key, value) =
            pair.ok_or_else(|| ConfigError::InvalidOverride { text: text.clone() })?;
        all.push((key.to_owned(), value.to_owned(), SettingOrigin::CommandLine));
    }
    Ok(all)
}

/// Selects one setting for each name, in the order of the sources. It adds a warning for each of
/// the others.
fn select_by_precedence(
    given: Vec<RawSetting>,
    warnings: &mut Vec<ConfigWarning>,
) -> Vec<RawSetting> {
    let mut by_name: BTreeMap<String, Vec<(usize, RawSetting)>> = BTreeMap::new();
    for (index, setting) in given.into_iter().enumerate() {
        by_name
            .entry(setting.name.clone())
            .or_default()
            .push((index, setting));
    }
    let mut winners = Vec::new();
    let mut losers = Vec::new();
    for mut rivals in by_name.into_values() {
        rivals.sort_by_key(|(index, setting)| Reverse((setting.precedence(), *index)));
        let mut rivals = rivals.into_iter();
        let Some((index, winner)) = rivals.next() else {
            continue;
        };
        losers.extend(rivals.map(|(index, loser)| {
            let overridden_by = winner.origin.clone();
            (
                index,
                ConfigWarning::Overridden {
                    origin: loser.origin,
                    key: loser.spelling,
                    overridden_by,
                },
            )
        }));
        winners.push((index, winner));
    }
    losers.sort_by_key(|(index, _)| *index);
    warnings.extend(losers.into_iter().map(|(_, warning)| warning));
    winners.sort_by_key(|(index, _)| *index);
    winners.into_iter().map(|(_, winner)| winner).collect()
}

impl RawSetting {
    /// Returns `None` for an unknown key.
    fn new(spelling: &str, text: &str, origin: &SettingOrigin) -> Option<Self> {
        let spelling = spelling.trim();
        let (key, has_prefix) = table::find(spelling)?;
        let name = if has_prefix {
            spelling.strip_prefix(PROPERTY_PREFIX)?
        } else {
            spelling
        };
        Some(Self {
            key,
            name: name.to_owned(),
            spelling: spelling.to_owned(),
            has_prefix,
            text: text.trim().to_owned(),
            origin: origin.clone(),
        })
    }

    /// The precedence of this setting. The highest rank wins. If two ranks are equal, the later
    /// setting wins. The last two parts matter only if Apache ZooKeeper reads both settings.
    fn precedence(&self) -> (bool, bool, bool, bool) {
        let is_environment = matches!(self.origin, SettingOrigin::Environment(_));
        (
            self.origin == SettingOrigin::CommandLine,
            self.key.is_read_by_apache(&self.origin, self.has_prefix),
            !is_environment,
            is_environment && self.has_prefix,
        )
    }

    /// Reads the value and treats it according to the key's status.
    fn validate(self, warnings: &mut Vec<ConfigWarning>) -> Result<Setting, ConfigError> {
        let Self {
            key,
            origin,
            spelling,
            ..
        } = &self;
        let value = key
            .parse_value(&self.text)
            .ok_or_else(|| ConfigError::InvalidValue {
                origin: origin.clone(),
                key: spelling.clone(),
                value: self.redacted_value(),
                expected: key.format.describe_expected(&self.text),
            })?;
        let reason = key.description;
        match key.status {
            KeySupport::Refused(_) if !key.matches_fixed_behavior(&value) => {
                return Err(ConfigError::Refused {
                    origin: origin.clone(),
                    key: spelling.clone(),
                    value: self.redacted_value(),
                    reason,
                });
            }
            KeySupport::NoEffect(_) if !key.matches_fixed_behavior(&value) => {
                let (origin, key) = (origin.clone(), spelling.clone());
                warnings.push(ConfigWarning::NoEffect {
                    origin,
                    key,
                    reason,
                });
            }
            KeySupport::Refused(_) | KeySupport::NoEffect(_) => {}
            KeySupport::Supported | KeySupport::EnsembleOnly => {
                self.warn_of_unexpected_effects(&value, warnings)
            }
        }
        Ok(Setting {
            key,
            value,
            name: self.name,
            text: self.text,
            origin: self.origin,
        })
    }

    /// Warns about a setting that has an effect, but not the one that the operator may expect.
    fn warn_of_unexpected_effects(&self, value: &SettingValue, warnings: &mut Vec<ConfigWarning>) {
        let (origin, key) = (self.origin.clone(), self.spelling.clone());
        if !self.key.is_read_by_apache(&origin, self.has_prefix) {
            let read_from = self.key.describe_apache_source(&self.name);
            let (origin, key) = (origin.clone(), key.clone());
            warnings.push(ConfigWarning::ApacheIgnores {
                origin,
                key,
                read_from,
            });
        }
        match (self.key.format, value) {
            (ValueFormat::AtLeast { floor }, SettingValue::Int(effective_value))
                if self.is_below_minimum(floor) =>
            {
                let (value, effective_value) = (self.text.clone(), *effective_value);
                warnings.push(ConfigWarning::RaisedToMinimum {
                    origin,
                    key,
                    value,
                    effective_value,
                });
            }
            (ValueFormat::Path, SettingValue::Text(path))
                if Path::new(path).is_relative() && !path.starts_with("./") =>
            {
                warnings.push(ConfigWarning::RelativePath {
                    origin,
                    key,
                    path: path.clone(),
                });
            }
            _ => {}
        }
    }

    fn is_below_minimum(&self, floor: i64) -> bool {
        let min = i64::from(i32::MIN);
        let below = ValueFormat::Int {
            min,
            max: floor - 1,
        };
        below
            .parse_value(&self.text, self.key.integer_notation())
            .is_some()
    }

    fn redacted_value(&self) -> String {
        if self.key.is_secret(&self.name) {
            "(hidden)".to_owned()
        } else {
            self.text.clone()
        }
    }
}
