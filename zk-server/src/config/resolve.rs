//! Creates a configuration from settings, and checks the rules between keys.

use super::effective::{EffectiveConfig, redacted_value};
use super::error::ConfigError;
use super::format::ValueFormat;
use super::key::KeySupport;
use super::load::{ConfigSources, LoadedConfig};
use super::membership_files::{own_line_path, proposed_file_path};
use super::origin::SettingOrigin;
use super::settings::{self, Setting};
use super::table;
use super::warning::ConfigWarning;
use super::{Config, ListenAddress, Membership, ServerId};
use std::io;
use std::path::Path;
use std::time::Duration;
use zk_proto::Zxid;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer};

/// The file in the data directory that contains the server's number.
const MY_ID_FILE: &str = "myid";
/// The families of lines that define the members.
const MEMBER_KEY_PREFIXES: [&str; 3] = ["server.", "group.", "weight."];

/// Creates a configuration from its sources. `read_file` returns the content of `myid` and of the
/// dynamic configuration file.
pub(super) fn resolve(
    sources: &ConfigSources<'_>,
    read_file: impl Fn(&Path) -> io::Result<Option<String>>,
) -> Result<LoadedConfig, ConfigError> {
    let mut warnings = Vec::new();
    let settings = SettingsResolver {
        path: sources.path,
        list: settings::collect_settings(sources, &mut warnings)?,
    };
    let mut config = settings.to_config();
    settings.require("dataDir", "the directory of snapshots")?;
    config.my_id = read_my_id(&config.data_dir, &read_file)?;
    let ensemble = settings.read_ensemble(&read_file)?;
    config.membership = settings.membership(&config, ensemble.as_ref(), &read_file)?;
    if config.membership.is_none() {
        // A server that runs alone does not keep its `server.N` line, but browsers can open the web
        // console at the host in this line.
        let lines = ensemble.iter().flat_map(|it| it.servers().values());
        let hosts = lines.flat_map(|line| line.addresses());
        let names = hosts.map(|address| address.host.to_string());
        config.admin.host_names.extend(names);
        settings.warn_of_ensemble_keys(&mut warnings);
    }
    settings.warn_of_membership(&config, &mut warnings);
    let client_origin =
        settings.apply_client_port_of_server_line(ensemble.as_ref(), &mut config, &mut warnings)?;
    if client_origin.is_none() && settings.get("clientPort").is_none() {
        if config.membership.is_none() || settings.get("clientPortAddress").is_some() {
            settings.require("clientPort", "the port that clients connect to")?;
        }
        config.client_port.address = ListenAddress::Nowhere;
        warnings.push(ConfigWarning::NoClientPort);
    }
    settings.check_timeouts(&mut config)?;
    settings.check_enforced_auth(&config)?;
    settings.warn_of_unsafe_settings(&config, &mut warnings);
    settings.warn_of_metrics(&config, &mut warnings);
    let given = settings.list.iter();
    let given = given.map(|it| (it.name.clone(), redacted_value(it.key, &it.name, &it.text)));
    config.explicit_settings = given.collect();
    let effective =
        EffectiveConfig::new(&settings.list, &config, client_origin.as_ref(), &warnings);
    Ok(LoadedConfig {
        config,
        warnings,
        effective,
    })
}

fn read_my_id(
    data_dir: &Path,
    read_file: impl Fn(&Path) -> io::Result<Option<String>>,
) -> Result<Option<ServerId>, ConfigError> {
    let path = data_dir.join(MY_ID_FILE);
    let text = match read_file(&path) {
        Ok(Some(text)) => text,
        Ok(None) => return Ok(None),
        Err(source) => return Err(ConfigError::Read { path, source }),
    };
    let first_line = text.lines().next().unwrap_or_default();
    match first_line.trim().parse() {
        Ok(id) => Ok(Some(ServerId(id))),
        Err(_) => Err(ConfigError::InvalidMyId {
            path,
            text: first_line.to_owned(),
        }),
    }
}

/// The effective settings, and the path of the configuration file.
struct SettingsResolver<'a> {
    path: &'a Path,
    list: Vec<Setting>,
}

impl SettingsResolver<'_> {
    fn get(&self, name: &str) -> Option<&Setting> {
        self.list.iter().find(|setting| setting.name == name)
    }

    fn origin(&self, name: &str) -> SettingOrigin {
        self.get(name)
            .map_or(SettingOrigin::Default, |setting| setting.origin.clone())
    }

    fn require(&self, key: &'static str, expected: &'static str) -> Result<(), ConfigError> {
        match self.get(key) {
            Some(_) => Ok(()),
            None => Err(ConfigError::Missing {
                path: self.path.to_owned(),
                key,
                expected,
            }),
        }
    }

    /// Applies the settings to the defaults, in the order of the key table.
    fn to_config(&self) -> Config {
        let mut config = Config::default();
        for key in table::keys() {
            key.apply(&mut config, self.get(key.name).map(|it| &it.value));
        }
        config
    }

    /// The servers in the configuration file or in the dynamic configuration file. `None` if there
    /// are none.
    fn read_ensemble(
        &self,
        read_file: impl Fn(&Path) -> io::Result<Option<String>>,
    ) -> Result<Option<EnsembleConfig>, ConfigError> {
        let is_line = |setting: &&Setting| MEMBER_KEY_PREFIXES.contains(&setting.key.name);
        let lines: Vec<&Setting> = self.list.iter().filter(is_line).collect();
        for line in &lines {
            parse_key_number(line)?;
        }
        let ensemble = match self.get("dynamicConfigFile") {
            Some(file) => {
                if let Some(line) = lines.first() {
                    return Err(conflict_error(line, "it belongs in the dynamicConfigFile"));
                }
                read_dynamic_config(Path::new(file.value.text()), read_file)?
            }
            None if lines
                .iter()
                .any(|line| line.key.format == ValueFormat::Server) =>
            {
                let entries = lines.iter().map(|l| (l.name.as_str(), l.text.as_str()));
                EnsembleConfig::from_entries(entries).map_err(|source| {
                    let place = lines
                        .first()
                        .map_or(SettingOrigin::Default, |l| l.origin.clone());
                    let place = place.to_string();
                    ConfigError::Ensemble { place, source }
                })?
            }
            None => return Ok(None),
        };
        self.check_addresses(&ensemble)?;
        Ok(Some(ensemble).filter(|ensemble| !ensemble.servers().is_empty()))
    }

    fn check_addresses(&self, ensemble: &EnsembleConfig) -> Result<(), ConfigError> {
        if (self.get("multiAddress.enabled")).is_some_and(|setting| setting.value.bool()) {
            return Ok(());
        }
        let mut servers = ensemble.servers().iter();
        match servers.find(|(_, server)| server.addresses().len() > 1) {
            None => Ok(()),
            Some((&id, _)) => Err(self.server_conflict_error(
                id,
                Some(ensemble),
                "several addresses need multiAddress.enabled=true",
            )),
        }
    }

    /// The place of a server's line.
    fn server_origin(&self, id: ServerId) -> SettingOrigin {
        let name = format!("server.{id}");
        match self.get("dynamicConfigFile") {
            Some(file) => file.origin.clone(),
            None => self.origin(&name),
        }
    }

    fn server_conflict_error(
        &self,
        id: ServerId,
        ensemble: Option<&EnsembleConfig>,
        message: &str,
    ) -> ConfigError {
        let name = format!("server.{id}");
        let written = self.get(&name).map(|setting| setting.text.clone());
        let read = || Some(ensemble?.servers().get(&id)?.to_string());
        let value = written.or_else(read).unwrap_or_default();
        ConfigError::Conflict {
            origin: self.server_origin(id),
            message: format!("{name}={value}: {message}"),
        }
    }

    /// The membership of this server. `None` if the server runs alone
    /// (`QuorumPeerConfig.isDistributed`, 3.9.5).
    fn membership(
        &self,
        config: &Config,
        ensemble: Option<&EnsembleConfig>,
        read_file: impl Fn(&Path) -> io::Result<Option<String>>,
    ) -> Result<Option<Membership>, ConfigError> {
        let may_be_alone = config.quorum.may_run_alone;
        let Some(ensemble) = ensemble else {
            return match self.get("standaloneEnabled") {
                Some(setting) if !may_be_alone => {
                    Err(conflict_error(setting, "expected lines server.N"))
                }
                _ => Ok(None),
            };
        };
        let participants = ensemble.participants().count();
        if may_be_alone && participants == 1 {
            let other = (ensemble.participants().map(|(id, _)| id))
                .find(|&id| config.my_id.is_some_and(|my_id| my_id != id));
            return match ensemble.observers().next() {
                None => match other {
                    None => Ok(None),
                    Some(id) => Err(self.server_conflict_error(
                        id,
                        Some(ensemble),
                        "it is the only server, and myid names another one: this server would run \
                         alone beside it, and accept writes that the other does not have",
                    )),
                },
                Some((id, _)) => Err(self.server_conflict_error(
                    id,
                    Some(ensemble),
                    "an observer of a single participant needs standaloneEnabled=false",
                )),
            };
        }
        for key in ["initLimit", "syncLimit"] {
            self.require(key, "a member of an ensemble needs it")?;
            if let Some(limit) = self.get(key).filter(|limit| limit.value.int() == 0) {
                return Err(conflict_error(
                    limit,
                    "a member of an ensemble needs at least 1",
                ));
            }
        }
        let path = config.data_dir.join(MY_ID_FILE);
        let Some(id) = config.my_id else {
            return Err(ConfigError::NoMyId { path });
        };
        let proposed = if config.core.reconfig_enabled {
            self.check_members_are_in_file()?;
            self.read_proposed_membership(ensemble, &read_file)?
        } else {
            None
        };
        let own_line = if config.core.reconfig_enabled && !ensemble.servers().contains_key(&id) {
            self.read_own_line(id, read_file)?
        } else {
            None
        };
        match Membership::from_files(id, ensemble.clone(), proposed, own_line) {
            Some(membership) => Ok(Some(membership)),
            None => Err(ConfigError::NotAMember { path, id }),
        }
    }

    /// Checks that the members are defined in the configuration file. The server writes a changed
    /// membership to this file, and a setting elsewhere would override it.
    fn check_members_are_in_file(&self) -> Result<(), ConfigError> {
        let names_members = |setting: &&Setting| {
            MEMBER_KEY_PREFIXES.contains(&setting.key.name) || setting.name == "dynamicConfigFile"
        };
        let is_elsewhere =
            |setting: &&Setting| !matches!(setting.origin, SettingOrigin::File { .. });
        let mut misplaced = self.list.iter().filter(names_members).filter(is_elsewhere);
        misplaced.next().map_or(Ok(()), |setting| {
            let message = "reconfigEnabled=true needs it in the configuration file, which is \
                           rewritten when the members change";
            Err(conflict_error(setting, message))
        })
    }

    /// The proposed membership, if it is newer than the active one (`QuorumPeerConfig.parse`,
    /// 3.9.5).
    fn read_proposed_membership(
        &self,
        active: &EnsembleConfig,
        read_file: impl Fn(&Path) -> io::Result<Option<String>>,
    ) -> Result<Option<EnsembleConfig>, ConfigError> {
        let path = proposed_file_path(self.path);
        let text = match read_file(&path) {
            Ok(Some(text)) => text,
            Ok(None) => return Ok(None),
            Err(source) => return Err(ConfigError::Read { path, source }),
        };
        let proposed: EnsembleConfig = text.parse().map_err(|source| ConfigError::Ensemble {
            place: path.display().to_string(),
            source,
        })?;
        self.check_addresses(&proposed)?;
        Ok(Some(proposed).filter(|proposed| proposed.version() > active.version()))
    }

    /// The line that this server saved when it stored a membership without this line.
    fn read_own_line(
        &self,
        id: ServerId,
        read_file: impl Fn(&Path) -> io::Result<Option<String>>,
    ) -> Result<Option<EnsembleServer>, ConfigError> {
        let path = own_line_path(self.path);
        let key = format!("server.{id}=");
        let read = || {
            let text = read_file(&path)?.unwrap_or_default();
            let line = text.trim().strip_prefix(&key);
            line.map(str::parse).transpose().map_err(io::Error::other)
        };
        read().map_err(|source| ConfigError::Read { path, source })
    }

    fn warn_of_ensemble_keys(&self, warnings: &mut Vec<ConfigWarning>) {
        let is_tuning = |setting: &&Setting| {
            setting.key.status == KeySupport::EnsembleOnly
                && setting.key.format != ValueFormat::Server
        };
        let keys: Vec<_> = (self.list.iter().filter(is_tuning))
            .map(|setting| setting.name.clone())
            .collect();
        if !keys.is_empty() {
            warnings.push(ConfigWarning::EnsembleOnly { keys });
        }
    }

    fn warn_of_membership(&self, config: &Config, warnings: &mut Vec<ConfigWarning>) {
        let mut ignore = |key: &str, message: &str| {
            warnings.push(ConfigWarning::Ignored {
                origin: self.origin(key),
                message: message.to_owned(),
            });
        };
        let peer_type = self.get("peerType").map(|setting| setting.value.text());
        let Some(membership) = &config.membership else {
            if peer_type == Some("observer") {
                ignore(
                    "peerType",
                    "peerType=observer is not used: a server that runs alone is a participant",
                );
            }
            return;
        };
        let role = membership.own_server().role().as_str();
        if let Some(peer_type) = peer_type.filter(|&peer_type| peer_type != role) {
            let id = membership.id;
            ignore(
                "peerType",
                &format!("peerType={peer_type} is not used: server.{id} is a {role}"),
            );
        }
        let participants = membership.ensemble.participants().count();
        if participants < 3 || participants.is_multiple_of(2) {
            warnings.push(ConfigWarning::FewServers { participants });
        }
    }

    /// Applies the client port in this server's own line, as `QuorumPeerConfig.setupClientPort`
    /// does. A server that runs alone uses the line of the only server. Returns the place of the
    /// line.
    fn apply_client_port_of_server_line(
        &self,
        ensemble: Option<&EnsembleConfig>,
        config: &mut Config,
        warnings: &mut Vec<ConfigWarning>,
    ) -> Result<Option<SettingOrigin>, ConfigError> {
        let own = match (&config.membership, ensemble) {
            (Some(membership), _) => Some((membership.id, membership.own_server())),
            (None, Some(ensemble)) => ensemble.servers().iter().map(|(&id, s)| (id, s)).next(),
            (None, None) => None,
        };
        let Some((id, client)) =
            own.and_then(|(id, server)| Some((id, server.client_address()?.clone())))
        else {
            return Ok(None);
        };
        let (address, port) = (ListenAddress::from(&client.host), client.port);
        let origin = self.server_origin(id);
        let own = &mut config.client_port;
        let own_port = self.get("clientPort");
        let is_everywhere = matches!(own.address, ListenAddress::Any | ListenAddress::AnyIpv4);
        let is_same = own.port == port && (own.address == address || is_everywhere);
        match own_port.map(|setting| &setting.origin) {
            Some(SettingOrigin::File { .. }) if !is_same => {
                let message = format!(
                    "its client part {address}:{port} differs from clientPort {}:{} at {}",
                    own.address,
                    own.port,
                    self.origin("clientPort")
                );
                return Err(self.server_conflict_error(id, ensemble, &message));
            }
            Some(variable @ SettingOrigin::Environment(_)) if !is_same => {
                warnings.push(ConfigWarning::Overridden {
                    origin: variable.clone(),
                    key: "clientPort".to_owned(),
                    overridden_by: origin.clone(),
                });
            }
            _ => {}
        }
        if self.origin("clientPort") != SettingOrigin::CommandLine {
            own.port = port;
        }
        let has_ipv4_only = address == ListenAddress::Any && own.address == ListenAddress::AnyIpv4;
        if self.origin("clientPortAddress") != SettingOrigin::CommandLine && !has_ipv4_only {
            own.address = address;
        }
        Ok(Some(origin))
    }

    fn check_timeouts(&self, config: &mut Config) -> Result<(), ConfigError> {
        /// The protocol sends a timeout as 32 bits of milliseconds.
        const TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);
        let core = &mut config.core;
        core.session_timeout_max = core.session_timeout_max.min(TIMEOUT_MAX);
        let min = core.session_timeout_min.as_millis();
        let max = core.session_timeout_max.as_millis();
        if min <= max && max > 0 {
            return Ok(());
        }
        let given = self
            .get("maxSessionTimeout")
            .or(self.get("minSessionTimeout"));
        let origin = given
            .or(self.get("tickTime"))
            .map_or(SettingOrigin::Default, |s| s.origin.clone());
        let message = match max {
            0 => "maxSessionTimeout is 0: expected a positive number of milliseconds".to_owned(),
            _ => format!(
                "minSessionTimeout {min} ms is above maxSessionTimeout {max} ms: expected at most \
                 that"
            ),
        };
        Err(ConfigError::Conflict { origin, message })
    }

    fn check_enforced_auth(&self, config: &Config) -> Result<(), ConfigError> {
        let Some(enabled) = self.get("enforce.auth.enabled").filter(|s| s.value.bool()) else {
            return Ok(());
        };
        let schemes = &config.core.auth.enforced_schemes;
        if schemes.is_empty() {
            return Err(conflict_error(
                enabled,
                "expected schemes in enforce.auth.schemes",
            ));
        }
        let is_known = |scheme: &&String| match scheme.as_str() {
            "digest" => config.core.auth.digest_enabled,
            name => name == "ip",
        };
        match schemes.iter().find(|scheme| !is_known(scheme)) {
            None => Ok(()),
            Some(scheme) => Err(ConfigError::Conflict {
                origin: self.origin("enforce.auth.schemes"),
                message: format!("enforce.auth.schemes names {scheme}: expected ip or digest"),
            }),
        }
    }

    fn warn_of_metrics(&self, config: &Config, warnings: &mut Vec<ConfigWarning>) {
        let given = self
            .get("metricsProvider.httpPort")
            .or(self.get("metricsProvider.httpHost"));
        if let Some(port) = given.filter(|_| !config.metrics.is_enabled) {
            warnings.push(ConfigWarning::Ignored {
                origin: port.origin.clone(),
                message: format!(
                    "{} is not used: the port for Prometheus is open only if \
                     metricsProvider.className names PrometheusMetricsProvider",
                    port.name
                ),
            });
        }
    }

    fn warn_of_unsafe_settings(&self, config: &Config, warnings: &mut Vec<ConfigWarning>) {
        for (key, is_unsafe, consequence) in [
            (
                "forceSync",
                !config.storage.force_sync,
                "a power cut loses acknowledged writes",
            ),
            (
                "skipACL",
                config.core.skip_acl,
                "every client may read and change everything",
            ),
            (
                "snapshot.trust.empty",
                config.storage.trusts_empty_snapshot,
                "a lost snapshot goes unnoticed",
            ),
            (
                "txnLog.acceptHoles",
                config.storage.accepts_log_holes,
                "a lost txn goes unnoticed",
            ),
        ] {
            if is_unsafe {
                warnings.push(ConfigWarning::Unsafe {
                    origin: self.origin(key),
                    key,
                    consequence,
                });
            }
        }
    }
}

/// The number in the name of a line.
fn parse_key_number(setting: &Setting) -> Result<i64, ConfigError> {
    let family = setting.key.name;
    let number = setting.name.strip_prefix(family).map(str::parse);
    match number {
        Some(Ok(number)) => Ok(number),
        Some(Err(_)) | None => Err(ConfigError::InvalidValue {
            origin: setting.origin.clone(),
            key: setting.name.clone(),
            value: setting.text.clone(),
            expected: format!("{family}N with an integer N"),
        }),
    }
}

/// The servers of a dynamic configuration file. The version is the hexadecimal number at the end of
/// its name, if there is one (`QuorumPeerConfig.getVersionFromFilename`, 3.9.5).
fn read_dynamic_config(
    path: &Path,
    read_file: impl Fn(&Path) -> io::Result<Option<String>>,
) -> Result<EnsembleConfig, ConfigError> {
    let missing = || io::Error::from(io::ErrorKind::NotFound);
    let text = read_file(path).and_then(|text| text.ok_or_else(missing));
    let text = text.map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    let ensemble: EnsembleConfig = text.parse().map_err(|source| ConfigError::Ensemble {
        place: path.display().to_string(),
        source,
    })?;
    let suffix = path.extension().and_then(|suffix| suffix.to_str());
    let version = suffix.and_then(|suffix| u64::from_str_radix(suffix, 16).ok());
    Ok(match version {
        Some(version) => ensemble.with_version(Zxid(version.cast_signed())),
        None => ensemble,
    })
}

fn conflict_error(setting: &Setting, message: &str) -> ConfigError {
    ConfigError::Conflict {
        origin: setting.origin.clone(),
        message: format!("{}={}: {message}", setting.name, setting.text),
    }
}
