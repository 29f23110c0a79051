//! The effective configuration, which `zk-server check` prints for people and scripts.

use super::key::{ConfigKey, KeyHandling};
use super::origin::SettingOrigin;
use super::settings::Setting;
use super::table;
use super::{Config, ListenAddress};
use serde::Serialize;
use std::fmt;

/// Every key that the server applies or that was given, with its value and origin, and every
/// warning.
///
/// The text form has one line for each key, with key, value and origin in columns. The warnings
/// come first. The keys have the order of `docs/operators/configuration.md`. The value of a secret
/// key is `(hidden)`. The serialized form is:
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
    /// Whether the key is not set, or is set to its default.
    #[serde(skip)]
    pub is_default: bool,
}

impl EffectiveConfig {
    /// `client_origin` is the location of a server line that contains the client port.
    pub(super) fn new(
        settings: &[Setting],
        config: &Config,
        client_origin: Option<&SettingOrigin>,
        warnings: &[String],
    ) -> Self {
        let mut rows = Vec::new();
        for key in table::keys() {
            let is_client = matches!(key.name, "clientPort" | "clientPortAddress");
            let mut add_row = |name: &str, text: Option<String>, origin: &SettingOrigin| {
                let line =
                    client_origin.filter(|_| is_client && *origin != SettingOrigin::CommandLine);
                let is_default = line.is_none() && text == key.default_text();
                rows.push(EffectiveSetting {
                    is_default,
                    key: name.to_owned(),
                    value: effective_value(key, config).or(text),
                    origin: line.unwrap_or(origin).to_string(),
                });
            };
            let mut given = settings
                .iter()
                .filter(|setting| setting.key.name == key.name)
                .peekable();
            if given.peek().is_none() && key.status == KeyHandling::Supported {
                add_row(key.name, key.default_text(), &SettingOrigin::Default);
            }
            for setting in given {
                add_row(&setting.name, Some(setting.shown_value()), &setting.origin);
            }
        }
        Self {
            settings: rows,
            warnings: warnings.to_vec(),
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

impl fmt::Display for EffectiveConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const VALUE_WIDTH_MAX: usize = 40;
        let value = |row: &EffectiveSetting| row.value.clone().unwrap_or_else(|| "-".to_owned());
        let key_width = self.settings.iter().map(|row| row.key.len()).max();
        let value_width = self.settings.iter().map(|row| value(row).len()).max();
        let key_width = key_width.unwrap_or(0);
        let value_width = value_width.unwrap_or(0).min(VALUE_WIDTH_MAX);
        for warning in &self.warnings {
            writeln!(f, "warning: {warning}")?;
        }
        for row in &self.settings {
            let (key, value, origin) = (&row.key, value(row), &row.origin);
            writeln!(f, "{key:key_width$}  {value:value_width$}  {origin}")?;
        }
        Ok(())
    }
}
