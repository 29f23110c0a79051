//! Selects the effective settings from all sources.
//!
//! This module knows the precedence and the status of each key. It does not know how the server
//! uses a value.

use super::error::{ConfigError, invalid};
use super::format::{ANY_INT, SettingValue, ValueFormat};
use super::four_letter::find_unknown_words;
use super::jvm_flags::{JvmFlags, hide_value_in_key};
use super::key::{ConfigKey, KeyHandling, KeySource, PROPERTY_PREFIX};
use super::load::ConfigSources;
use super::origin::SettingOrigin;
use super::properties;
use super::table;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use zk_server_core::DigestAlgorithm;

const HIDDEN_VALUE: &str = "(hidden)";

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
    /// The location of the setting.
    pub(super) origin: SettingOrigin,
}

impl Setting {
    /// The value for outputs. An integer is decimal, and a secret is hidden.
    pub(super) fn shown_value(&self) -> String {
        match self.value {
            _ if self.key.is_secret(&self.name) => HIDDEN_VALUE.to_owned(),
            SettingValue::Int(number) => number.to_string(),
            SettingValue::Bool(is_on) if matches!(self.key.format, ValueFormat::YesNo { .. }) => {
                if is_on { "yes" } else { "no" }.to_owned()
            }
            SettingValue::Bool(is_on) => is_on.to_string(),
            _ => self.text.clone(),
        }
    }

    /// An error for a setting that contradicts another one.
    pub(super) fn conflict(&self, message: &str) -> ConfigError {
        invalid(
            &self.origin,
            format!("{}={}: {message}", self.name, self.text),
        )
    }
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

/// The value that a system property would have in Apache's server.
pub(super) fn system_property(sources: &ConfigSources<'_>, name: &str) -> Option<String> {
    let all = read_sources(sources, &mut Vec::new()).ok()?;
    let last = all.into_iter().rfind(|(key, _, origin)| {
        let is_line = matches!(origin, SettingOrigin::File { .. });
        key == name || is_line && name.strip_prefix(PROPERTY_PREFIX) == Some(key)
    });
    last.map(|(_, value, _)| value)
}

/// The result of [`collect_settings`].
pub(super) struct CollectedSettings {
    /// In the order of the sources.
    pub(super) effective: Vec<Setting>,
    /// See [`Config::ignored_protections`](super::Config::ignored_protections).
    pub(super) ignored_protections: BTreeSet<&'static str>,
}

/// Collects the effective settings. It adds a warning for each setting without effect.
pub(super) fn collect_settings(
    sources: &ConfigSources<'_>,
    warnings: &mut Vec<String>,
) -> Result<CollectedSettings, ConfigError> {
    let (mut given, mut misplaced) = (Vec::new(), Vec::new());
    for (spelling, text, origin) in read_sources(sources, warnings)? {
        match RawSetting::new(&spelling, &text, &origin) {
            Some(setting) if setting.is_misplaced() => misplaced.push(setting),
            Some(setting) => given.push(setting),
            None => {
                let hint = table::find_similar(&spelling);
                let hint = hint.map_or_else(String::new, |key| format!(": did you mean {key}?"));
                warnings.push(format!(
                    "{origin}: {spelling} is not a known key and has no effect{hint}"
                ));
            }
        }
    }
    remove_tls_ports(&mut given, warnings);
    resolve_empty_hosts(&mut given, warnings);
    let winners = select_by_precedence(&given, warnings);
    let mut ignored_protections = BTreeSet::new();
    for setting in misplaced {
        let (origin, spelling) = (&setting.origin, &setting.spelling);
        let place = setting.key.describe_apache_source(&setting.name);
        let mut result = "has no effect";
        let used = winners.iter().find(|winner| winner.name == setting.name);
        let used = used
            .map(|winner| winner.text.clone())
            .or(setting.key.default_text());
        if table::is_protection(setting.key) && used.as_ref() != Some(&setting.text) {
            ignored_protections.insert(setting.key.name);
            result = "has no effect and protects nothing";
        }
        warnings.push(format!(
            "{origin}: {spelling} {result}, as with Apache's server: write {place}"
        ));
    }
    let mut effective = Vec::new();
    let has_exporter = winners.iter().any(|winner| {
        winner.name == "metricsProvider.className"
            && winner.text == table::PROMETHEUS_PROVIDER_CLASS
    });
    for winner in winners {
        if winner.is_unset(has_exporter) {
            let (origin, spelling) = (&winner.origin, &winner.spelling);
            warnings.push(format!("{origin}: {spelling} is empty; using the default"));
            continue;
        }
        effective.extend(winner.validate(warnings)?);
        if winner.name == table::IGNORED_AUTH_KEY {
            ignored_protections.insert(winner.key.name);
        }
    }
    Ok(CollectedSettings {
        effective,
        ignored_protections,
    })
}

/// Removes the TLS port that Apache's 3.10 allows at the end of a `server.N` line, because 3.9 and
/// Curator cannot read a membership with it. The line stays invalid unless the keys of the secure
/// port replace its number and its host.
fn remove_tls_ports(given: &mut [RawSetting], warnings: &mut Vec<String>) {
    let is_set = |name| given.iter().any(|setting| setting.name == name);
    let [has_port, has_address] = ["secureClientPort", "secureClientPortAddress"].map(is_set);
    for setting in given {
        if setting.key.format == ValueFormat::Server
            && let Some((line, port)) = setting.text.rsplit_once(';')
            && line.contains(';')
            && has_port
            && (has_address || !port.contains(':'))
        {
            warnings.push(format!(
                "{}: the TLS port {port} of {} has no effect: secureClientPort replaces it",
                setting.origin, setting.name
            ));
            setting.text = line.trim_end_matches(';').to_owned();
        }
    }
}

/// For Java, an empty host is the loopback address. The default would open a port to all hosts.
fn resolve_empty_hosts(given: &mut [RawSetting], warnings: &mut Vec<String>) {
    const LOOPBACK: &str = "127.0.0.1";
    for setting in given {
        if setting.key.format == ValueFormat::Host && setting.text.is_empty() {
            warnings.push(format!(
                "{}: {} is empty, which means {LOOPBACK}",
                setting.origin, setting.spelling
            ));
            LOOPBACK.clone_into(&mut setting.text);
        }
    }
}

/// Reads every key and value of every source. The file comes first, then the environment, then the
/// command line.
fn read_sources(
    sources: &ConfigSources<'_>,
    warnings: &mut Vec<String>,
) -> Result<Vec<(String, String, SettingOrigin)>, ConfigError> {
    let mut all = Vec::new();
    let path = Arc::new(sources.path.to_owned());
    let location = |line| SettingOrigin::File {
        path: Arc::clone(&path),
        line,
    };
    let properties = properties::parse(sources.text);
    for property in properties.map_err(|error| invalid(location(error.line), error))? {
        let origin = location(property.line);
        if property.has_non_ascii && !zk_text::has_byte_order_mark(sources.text) {
            warnings.push(format!(
                "{origin}: bytes above 127 are read as ISO-8859-1: write \\uXXXX escapes instead"
            ));
        }
        all.push((property.key, property.value, origin));
    }
    for &(variable, text) in sources.jvm_flags {
        let flags = JvmFlags::parse(variable, text).map_err(|error| invalid(variable, error))?;
        if !flags.options.is_empty() {
            let options = flags.options.join(" ");
            warnings.push(format!(
                "{variable}: ignoring options for the JVM: {options}"
            ));
        }
        let properties = flags.properties.into_iter();
        all.extend(properties.map(|(key, text)| (key, text, SettingOrigin::Environment(variable))));
    }
    for text in sources.overrides {
        let origin = SettingOrigin::CommandLine;
        match text.split_once('=') {
            Some((key, value)) if !key.trim().is_empty() => {
                all.push((hide_value_in_key(key), value.to_owned(), origin));
            }
            _ => {
                let text = hide_value_in_key(text);
                return Err(invalid(origin, format!("{text:?} is not key=value")));
            }
        }
    }
    Ok(all)
}

/// Selects one setting for each name, in the order of the sources. It adds a warning for each of
/// the others.
fn select_by_precedence<'a>(
    given: &'a [RawSetting],
    warnings: &mut Vec<String>,
) -> Vec<&'a RawSetting> {
    let mut by_name = BTreeMap::new();
    for setting in given {
        let winner = by_name.entry(&setting.name).or_insert(setting);
        if setting.precedence() >= winner.precedence() {
            *winner = setting;
        }
    }
    let mut winners = Vec::new();
    for setting in given {
        match by_name.get(&setting.name) {
            Some(&winner) if !std::ptr::eq(winner, setting) => {
                warnings.push(format!(
                    "{}: {} has no effect: {} replaces it",
                    setting.origin, setting.spelling, winner.origin
                ));
            }
            _ => winners.push(setting),
        }
    }
    winners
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
        // Java's blanks end at U+0020. Others can be the last byte of a letter in a path.
        let is_path = key.format == ValueFormat::Path;
        let is_blank = |character: char| character <= ' ' || character.is_whitespace() && !is_path;
        Some(Self {
            key,
            name: name.to_owned(),
            spelling: spelling.to_owned(),
            has_prefix,
            text: text.trim_matches(is_blank).to_owned(),
            origin: origin.clone(),
        })
    }

    /// Whether the setting is in a place where Apache's server ignores it. A supported flag of the
    /// JVM also counts in the file, so that a server without a JVM needs no variables.
    fn is_misplaced(&self) -> bool {
        let is_read = self.key.is_read_by_apache(&self.origin, self.has_prefix);
        let is_flag = self.key.source == KeySource::Flag && !self.has_prefix;
        match self.key.status {
            KeyHandling::Supported | KeyHandling::EnsembleOnly => !is_read && !is_flag,
            KeyHandling::Refused(_) => !is_read,
            KeyHandling::NoEffect(_) => false,
        }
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

    /// Reads the value. `None` if it is invalid, and the key keeps its default.
    fn validate(&self, warnings: &mut Vec<String>) -> Result<Option<Setting>, ConfigError> {
        let (key, origin, spelling) = (self.key, &self.origin, &self.spelling);
        let mut value = key.parse_value(&self.text);
        let is_refused_by_apache = value.is_none() && key.source == KeySource::File;
        if matches!(key.status, KeyHandling::NoEffect(_)) && !is_refused_by_apache {
            if !value
                .as_ref()
                .is_some_and(|value| key.matches_fixed_behavior(value))
            {
                let reason = key.description;
                warnings.push(format!("{origin}: {spelling} has no effect: {reason}"));
            }
        } else if value.is_some() {
            self.warn_of_unexpected_effects(warnings);
        } else {
            value = self.replace_invalid_value(warnings)?;
        }
        Ok(value.map(|value| Setting {
            key,
            value,
            name: self.name.clone(),
            text: self.text.clone(),
            origin: origin.clone(),
        }))
    }

    /// Whether a template has rendered an unset variable, with which Apache's server starts.
    fn is_unset(&self, has_exporter: bool) -> bool {
        if !self.text.is_empty() || self.origin == SettingOrigin::CommandLine {
            return false;
        }
        match self.name.strip_prefix("metricsProvider.") {
            // Only the exporter reads these keys.
            Some(name) => !has_exporter && name != "className",
            None if self.is_property() => self.would_refuse_empty_value(),
            None => self.name == "oraclePath",
        }
    }

    /// `validate` reads the empty value of each other property as Java does.
    fn would_refuse_empty_value(&self) -> bool {
        let key = self.key;
        let is_required_name = key.format == ValueFormat::Text && key.default_text().is_some();
        let is_invalid = is_required_name || key.parse_value("").is_none();
        matches!(key.status, KeyHandling::Refused(_)) || table::is_protection(key) && is_invalid
    }

    /// Whether Apache's server keeps the setting as a system property, without a check.
    fn is_property(&self) -> bool {
        // Apache's parser checks this property if it is in the file.
        let is_checked = self.name == "multiAddress.enabled"
            && matches!(self.origin, SettingOrigin::File { .. });
        !is_checked && !matches!(self.key.source, KeySource::File | KeySource::Extension)
    }

    /// Java reads an invalid system property as `false`, or uses its default. So does this server,
    /// unless the key protects something.
    fn replace_invalid_value(
        &self,
        warnings: &mut Vec<String>,
    ) -> Result<Option<SettingValue>, ConfigError> {
        let (key, origin, spelling) = (self.key, &self.origin, &self.spelling);
        let is_secret = key.is_secret(&self.name);
        let text = if is_secret { HIDDEN_VALUE } else { &self.text };
        let expected = key.format.describe_expected(&self.text);
        let message = format!("{spelling}={text}: expected {expected}");
        if !self.is_property() || table::is_protection(key) || *origin == SettingOrigin::CommandLine
        {
            return Err(invalid(origin, message));
        }
        let is_switch = key.format == ValueFormat::Bool;
        let used = if is_switch { "false" } else { "the default" };
        warnings.push(format!("{origin}: {message}; using {used}"));
        Ok(is_switch.then_some(SettingValue::Bool(false)))
    }

    /// Warns about a setting that has an effect, but not the one that the operator may expect.
    fn warn_of_unexpected_effects(&self, warnings: &mut Vec<String>) {
        let (origin, key, text) = (&self.origin, &self.spelling, &self.text);
        if !self.key.is_read_by_apache(origin, self.has_prefix) {
            let read_from = self.key.describe_apache_source(&self.name);
            warnings.push(format!(
                "{origin}: {key} has an effect here, but Apache ZooKeeper reads it only as \
                 {read_from}"
            ));
        }
        match self.key.format {
            ValueFormat::AtLeast { floor } if self.is_below_minimum(floor) => {
                warnings.push(format!(
                    "{origin}: {key}={text} is too small: using {floor}"
                ));
            }
            ValueFormat::YesNo { default } if text != "yes" && text != "no" => {
                let used = if default { "yes" } else { "no" };
                warnings.push(format!(
                    "{origin}: {key}={text} is neither yes nor no: using {used}, as Apache \
                     ZooKeeper does"
                ));
            }
            ValueFormat::Path if Path::new(text).is_relative() && !text.starts_with("./") => {
                warnings.push(format!(
                    "{origin}: {key}={text} is a relative path: write ./{text} if you intend this"
                ));
            }
            ValueFormat::FourLetterWords => {
                for word in find_unknown_words(text) {
                    warnings.push(format!(
                        "{origin}: {word:?} in {key} is no four-letter word and allows nothing: \
                         write the words in lower case, with commas, and without quotes or a \
                         comment"
                    ));
                }
            }
            ValueFormat::SuperDigest if !DigestAlgorithm::is_possible_identity(text) => {
                warnings.push(format!(
                    "{origin}: no login can match {key}: it needs the hash of the password, which \
                     zk digest prints"
                ));
            }
            _ => {}
        }
    }

    fn is_below_minimum(&self, floor: i64) -> bool {
        let number = ANY_INT.parse_value(&self.text, self.key.integer_notation());
        number.is_some_and(|number| number.int() < floor)
    }
}
