//! The effective configuration, which `zk-server check` prints for people and scripts.

use super::format::SettingValue;
use super::key::{ConfigKey, KeySupport};
use super::origin::SettingOrigin;
use super::settings::Setting;
use super::table;
use super::warning::ConfigWarning;
use super::{Config, ListenAddress};
use serde::Serialize;
use std::fmt;

/// Every key that the server applies or that was given, with its value and origin, and every
/// warning.
///
/// The text form has one line for each key, with key, value and origin in columns. The warnings
/// follow. The keys have the order of `docs/operators/configuration.md`. The value of a secret key
/// is `(hidden)`. The serialized form is:
///
/// ```text
/// {"settings": [{"key", "value", "origin"}, …], "warnings": ["…", …]}
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct EffectiveConfig {
    /// Every key that the server applies or that was given.
    pub settings: Vec<EffectiveSetting>,
    /// The warnings of the configuration.
    pub warnings: Vec<String>,
}

/// One key of the effective configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct EffectiveSetting {
    /// The key, without the prefix of system properties.
    pub key: String,
    /// The effective value. `None` if the key is not set and has no default.
    pub value: Option<String>,
    /// The origin of the value, such as `zoo.cfg:3`, or `default`.
    pub origin: String,
}

impl EffectiveConfig {
    /// `client_origin` is the place of a server line that contains the client port.
    pub(super) fn new(
        settings: &[Setting],
        config: &Config,
        client_origin: Option<&SettingOrigin>,
        warnings: &[ConfigWarning],
    ) -> Self {
        let mut rows = Vec::new();
        for key in table::keys() {
            let given: Vec<_> = settings
                .iter()
                .filter(|s| std::ptr::eq(s.key, key))
                .collect();
            let used = effective_value(key, config);
            let value = |name, text| {
                used.clone()
                    .unwrap_or_else(|| redacted_value(key, name, text))
            };
            rows.extend(given.iter().map(|setting| EffectiveSetting {
                key: setting.name.clone(),
                value: Some(value(&setting.name, &setting.text)),
                origin: setting.origin.to_string(),
            }));
            if given.is_empty() && key.status == KeySupport::Supported {
                rows.push(EffectiveSetting {
                    key: key.name.to_owned(),
                    value: used.or_else(|| key.default_text()),
                    origin: SettingOrigin::Default.to_string(),
                });
            }
        }
        if let Some(origin) = client_origin {
            let command_line = SettingOrigin::CommandLine.to_string();
            for row in &mut rows {
                let is_client = matches!(row.key.as_str(), "clientPort" | "clientPortAddress");
                if is_client && row.origin != command_line {
                    row.origin = origin.to_string();
                }
            }
        }
        Self {
            settings: rows,
            warnings: warnings.iter().map(ConfigWarning::to_string).collect(),
        }
    }
}

/// The effective value of a key, if it can differ from the text that was given.
fn effective_value(key: &ConfigKey, config: &Config) -> Option<String> {
    match key.name {
        "dataLogDir" => Some(config.data_log_dir.display().to_string()),
        "minSessionTimeout" => Some(config.core.session_timeout_min.as_millis().to_string()),
        "maxSessionTimeout" => Some(config.core.session_timeout_max.as_millis().to_string()),
        "clientPort" if config.client_port.address == ListenAddress::Nowhere => None,
        "clientPort" => Some(config.client_port.port.to_string()),
        "clientPortAddress" => Some(config.client_port.address.to_string()),
        "4lw.commands.whitelist" => Some(config.client_port.four_letter_words.to_string()),
        "jute.maxbuffer.extrasize" => {
            let extra = config.core.limits.txn_bytes_max - config.limits.frame_bytes_max.get();
            Some(extra.to_string())
        }
        _ => None,
    }
}

/// The value of a key as text. A secret value is hidden.
pub(super) fn redacted_value(key: &ConfigKey, name: &str, text: &str) -> String {
    match key.parse_value(text) {
        _ if key.is_secret(name) => "(hidden)".to_owned(),
        Some(SettingValue::Int(number)) => number.to_string(),
        _ => text.to_owned(),
    }
}

impl fmt::Display for EffectiveConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const VALUE_WIDTH_MAX: usize = 40;
        let value = |row: &EffectiveSetting| row.value.clone().unwrap_or_else(|| "-".to_owned());
        let key_width = self
            .settings
            .iter()
            .map(|row| row.key.len())
            .max()
            .unwrap_or(0);
        let value_width = self
            .settings
            .iter()
            .map(|row| value(row).len())
            .max()
            .unwrap_or(0);
        let value_width = value_width.min(VALUE_WIDTH_MAX);
        for row in &self.settings {
            let (key, value, origin) = (&row.key, value(row), &row.origin);
            writeln!(f, "{key:key_width$}  {value:value_width$}  {origin}")?;
        }
        self.warnings
            .iter()
            .try_for_each(|warning| writeln!(f, "warning: {warning}"))
    }
}
