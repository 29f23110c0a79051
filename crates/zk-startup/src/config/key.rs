//! The description of one configuration key.

use super::Config;
use super::field::ConfigField;
use super::format::{IntegerNotation, SettingValue, ValueFormat};
use super::origin::SettingOrigin;

/// One row of the key table.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConfigKey {
    /// The name in `zoo.cfg`. If it ends with a dot, the row describes every key that begins with
    /// it.
    pub(super) name: &'static str,
    /// The locations from which Apache ZooKeeper reads the key.
    pub(super) source: KeySource,
    /// The format of its value.
    pub(super) format: ValueFormat,
    /// How this server treats the key.
    pub(super) status: KeyHandling,
    /// The field that receives the value. The field's default is the key's default.
    pub(super) field: Option<FieldSelector>,
    /// Makes changes that are more than a write to one field. It runs after that write.
    pub(super) setter: Option<ConfigSetter>,
    /// The default of a key without a field, as text of the key's format.
    default: Option<&'static str>,
    /// The unit, the special values and the behaviour at a limit, or the reason why the server does
    /// not support the key. The operators' guides contain this text.
    pub(super) description: &'static str,
}

/// Selects the field that a key sets.
pub(super) type FieldSelector = fn(&mut Config) -> ConfigField<'_>;

/// Writes a value of the key's format into the configuration.
pub(super) type ConfigSetter = fn(&mut Config, &SettingValue);

/// The locations from which Apache ZooKeeper reads a key. They decide the precedence.
///
/// `QuorumPeerConfig` reads its own keys from the file alone. It turns every other line of the file
/// into the system property `zookeeper.<key>`. The line replaces a `-D` of that name, so the file
/// wins. The file cannot set system properties without that prefix. For them, `-D` wins over a line
/// of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeySource {
    /// A line of the file.
    File,
    /// A line of the file or `-Dzookeeper.<key>`.
    Property,
    /// A line of the file, `-Dzookeeper.<key>` or `-D<key>`.
    PropertyOrFlag,
    /// `-D<key>`.
    Flag,
    /// No location, because only this server has the key.
    Extension,
}

/// How this server treats a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyHandling {
    /// The server applies the value.
    Supported,
    /// A member of an ensemble applies the value. A server that runs alone only checks its format.
    EnsembleOnly,
    /// The server rejects all values except these, which describe what it does in any case.
    Refused(&'static [&'static str]),
    /// The server warns about all values except these, which describe what it does in any case.
    NoEffect(&'static [&'static str]),
}

/// The prefix of Apache ZooKeeper's system properties.
pub(super) const PROPERTY_PREFIX: &str = "zookeeper.";

/// Keys without effect that have the same reason. Each key has its name, its source, its format,
/// and the values that describe what the server does in any case.
pub(super) type KeysWithoutEffect = (
    &'static str,
    &'static [(
        &'static str,
        KeySource,
        ValueFormat,
        &'static [&'static str],
    )],
);

/// Begins a row of the key table.
pub(super) const fn key(name: &'static str, source: KeySource, format: ValueFormat) -> ConfigKey {
    ConfigKey {
        name,
        source,
        format,
        status: KeyHandling::Supported,
        field: None,
        setter: None,
        default: None,
        description: "",
    }
}

/// Begins the row of a key that only the members of an ensemble apply.
pub(super) const fn ensemble_key(
    name: &'static str,
    source: KeySource,
    format: ValueFormat,
) -> ConfigKey {
    let mut row = key(name, source, format);
    row.status = KeyHandling::EnsembleOnly;
    row
}

impl ConfigKey {
    /// Completes the row of a key that sets one field.
    pub(super) const fn field(mut self, field: FieldSelector, description: &'static str) -> Self {
        self.field = Some(field);
        self.described(None, description)
    }

    /// Completes the row of a key that sets one field, on which other fields depend.
    pub(super) const fn field_and_setter(
        mut self,
        field: FieldSelector,
        setter: ConfigSetter,
        description: &'static str,
    ) -> Self {
        self.setter = Some(setter);
        self.field(field, description)
    }

    /// Completes the row of a key that has no field of its own. If the key is not set, the setter
    /// receives the default.
    pub(super) const fn setter(
        mut self,
        default: Option<&'static str>,
        setter: ConfigSetter,
        description: &'static str,
    ) -> Self {
        self.setter = Some(setter);
        self.described(default, description)
    }

    /// Completes the row of a key that sets nothing, or that `resolve` reads by name.
    pub(super) const fn described(
        mut self,
        default: Option<&'static str>,
        description: &'static str,
    ) -> Self {
        self.default = default;
        self.description = description;
        self
    }

    /// Completes the row of a key that has an effect together with other keys, in `resolve`.
    pub(super) const fn combined(
        self,
        default: Option<&'static str>,
        description: &'static str,
    ) -> Self {
        self.setter(default, |_, _| {}, description)
    }

    pub(super) const fn refused(
        mut self,
        accepted: &'static [&'static str],
        reason: &'static str,
    ) -> Self {
        self.status = KeyHandling::Refused(accepted);
        self.described(accepted.first().copied(), reason)
    }

    /// The default, as text of the key's format. `None` if there is no default, or if it depends on
    /// other keys or on the machine.
    pub(super) fn default_text(&self) -> Option<String> {
        let Some(field) = self.field else {
            return self.default.map(str::to_owned);
        };
        match (self.format, field(&mut Config::default())) {
            (ValueFormat::YesNo { .. }, ConfigField::Switch(true)) => Some("yes".to_owned()),
            (ValueFormat::YesNo { .. }, ConfigField::Switch(false)) => Some("no".to_owned()),
            (_, field) => field.to_text(),
        }
    }

    /// Writes the value into the configuration. `None` if the key is not set.
    pub(super) fn apply(&self, config: &mut Config, value: Option<&SettingValue>) {
        let default = self.default.and_then(|text| self.parse_value(text));
        let Some(value) = value.or(default.as_ref()) else {
            return;
        };
        if let Some(field) = self.field {
            field(config).set(value);
        }
        if let Some(setter) = self.setter {
            setter(config, value);
        }
    }

    /// Whether the row describes every key that begins with its name.
    pub(super) fn is_prefix(&self) -> bool {
        self.name.ends_with('.')
    }

    /// Whether `name` is this key or belongs to its family. `name` has no prefix of system
    /// properties.
    pub(super) fn matches(&self, name: &str) -> bool {
        if self.is_prefix() {
            name.len() > self.name.len() && name.starts_with(self.name)
        } else {
            name == self.name
        }
    }

    /// The notation of this key's integers.
    pub(super) fn integer_notation(&self) -> IntegerNotation {
        match self.source {
            KeySource::File => IntegerNotation::Decimal,
            KeySource::Property
            | KeySource::PropertyOrFlag
            | KeySource::Flag
            | KeySource::Extension => IntegerNotation::RadixPrefixed,
        }
    }

    /// Reads a value. The text has no blanks around it.
    pub(super) fn parse_value(&self, text: &str) -> Option<SettingValue> {
        self.format.parse_value(text, self.integer_notation())
    }

    /// Whether `value` describes what the server does in any case.
    pub(super) fn matches_fixed_behavior(&self, value: &SettingValue) -> bool {
        match self.status {
            KeyHandling::Supported | KeyHandling::EnsembleOnly => true,
            KeyHandling::Refused(accepted) | KeyHandling::NoEffect(accepted) => accepted
                .iter()
                .any(|text| self.parse_value(text).as_ref() == Some(value)),
        }
    }

    /// Whether every output must hide the value of `name`. The server does not know the keys of a
    /// family without effect, so each of them may be a secret.
    pub(super) fn is_secret(&self, name: &str) -> bool {
        let is_unknown = self.is_prefix() && matches!(self.status, KeyHandling::NoEffect(_));
        is_unknown || self.format.is_secret() || name.to_ascii_lowercase().ends_with("password")
    }

    /// Whether Apache ZooKeeper reads this key from `origin`, with or without the prefix of system
    /// properties.
    pub(super) fn is_read_by_apache(&self, origin: &SettingOrigin, has_prefix: bool) -> bool {
        match (origin, self.source) {
            (SettingOrigin::Default | SettingOrigin::CommandLine, _)
            | (_, KeySource::Extension) => true,
            (SettingOrigin::File { .. }, KeySource::Flag) => false,
            (SettingOrigin::File { .. }, _) => !has_prefix,
            (SettingOrigin::Environment(_), KeySource::File) => false,
            (SettingOrigin::Environment(_), KeySource::Property) => has_prefix,
            (SettingOrigin::Environment(_), KeySource::PropertyOrFlag) => true,
            (SettingOrigin::Environment(_), KeySource::Flag) => !has_prefix,
        }
    }

    /// Describes where Apache ZooKeeper reads `name`, for messages.
    pub(super) fn describe_apache_source(&self, name: &str) -> String {
        match self.source {
            KeySource::File | KeySource::Extension => format!("{name} in the file"),
            KeySource::Property => format!("{name} in the file or -D{PROPERTY_PREFIX}{name}"),
            KeySource::PropertyOrFlag => {
                format!("{name} in the file, -D{PROPERTY_PREFIX}{name} or -D{name}")
            }
            KeySource::Flag => format!("-D{name}"),
        }
    }
}
