//! Creates a configuration from settings, and checks the rules between keys.

use super::effective::EffectiveConfig;
use super::error::{ConfigError, invalid};
use super::format::ValueFormat;
use super::key::KeyHandling;
use super::load::{ConfigSources, LoadedConfig};
use super::membership_files::{own_line_path, parse_own_line, proposed_file_path};
use super::membership_overlay::{MEMBERSHIP_OVERLAY_FILE, apply_overlay};
use super::origin::SettingOrigin;
use super::port_settings::PortSettings;
use super::properties::{explain_repeated_key, parse_members};
use super::settings::{self, CollectedSettings, Setting};
use super::table;
use super::{Config, ListenAddress, Membership, ServerId};
use std::io;
use std::path::Path;
use std::time::Duration;
use zk_proto::Zxid;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer};

/// The file in the data directory that contains the server's number.
pub(super) const MY_ID_FILE: &str = "myid";
/// The families of lines that define the members.
const MEMBER_KEY_PREFIXES: [&str; 3] = ["server.", "group.", "weight."];

/// Returns the content of a file, or `None` if it does not exist.
type FileReader<'a> = &'a dyn Fn(&Path) -> io::Result<Option<String>>;

/// Creates a configuration from its sources. `read_file` returns the content of `myid` and of the
/// dynamic configuration file.
pub(super) fn resolve(
    sources: &ConfigSources<'_>,
    read_file: FileReader<'_>,
) -> Result<LoadedConfig, ConfigError> {
    let mut warnings = Vec::new();
    let collected = settings::collect_settings(sources, &mut warnings)?;
    // A key that has no effect is often the reason why another one is missing.
    resolve_settings(sources, read_file, collected, warnings.clone())
        .map_err(|error| error.with_warnings(warnings))
}

fn resolve_settings(
    sources: &ConfigSources<'_>,
    read_file: FileReader<'_>,
    collected: CollectedSettings,
    mut warnings: Vec<String>,
) -> Result<LoadedConfig, ConfigError> {
    let settings = SettingsResolver {
        sources,
        read_file,
        list: collected.effective,
    };
    let mut config = settings.to_config();
    config.ignored_protections = collected.ignored_protections.into_iter().collect();
    settings.require("dataDir", "the directory of snapshots")?;
    config.my_id = settings.read_my_id(&config.data_dir)?;
    let ensemble = settings.read_ensemble()?;
    config.membership = settings.membership(&config, ensemble.as_ref())?;
    if config.membership.is_none() {
        // A server that runs alone does not keep its `server.N` line, but browsers can open the web
        // console at the host in this line.
        let lines = ensemble
            .iter()
            .flat_map(|ensemble| ensemble.servers().values());
        let hosts = lines.flat_map(|line| line.addresses());
        let names = hosts.map(|address| address.host.to_string());
        config.admin.host_names.extend(names);
        settings.warn_of_ensemble_keys(&mut warnings);
    }
    settings.warn_of_membership(&config, &mut warnings);
    warnings.extend(settings.explain_repeated_member()?);
    let own_line = match (&config.membership, &ensemble) {
        (Some(membership), _) => Some((membership.id, membership.own_server().clone())),
        // A server that runs alone uses the line of the only server.
        (None, Some(ensemble)) => ensemble.servers().clone().pop_first(),
        (None, None) => None,
    };
    settings.apply_client_ports(own_line.as_ref(), &mut config, &mut warnings)?;
    let line_with_port = own_line.filter(|(_, line)| line.client_address().is_some());
    let client_origin = line_with_port.map(|(id, _)| settings.server_origin(id));
    settings.check_timeouts(&mut config)?;
    settings.apply_protection(&mut config, &mut warnings)?;
    settings.warn_of_unsafe_settings(&mut warnings);
    settings.warn_of_metrics(&config, &mut warnings);
    let given = settings.list.iter();
    let given = given.map(|setting| (setting.name.clone(), setting.shown_value()));
    config.explicit_settings = given.collect();
    let effective =
        EffectiveConfig::new(&settings.list, &config, client_origin.as_ref(), &warnings);
    Ok(LoadedConfig {
        config,
        warnings,
        effective,
    })
}

/// The effective settings, the path of the configuration file, and access to the other files.
pub(super) struct SettingsResolver<'a> {
    sources: &'a ConfigSources<'a>,
    read_file: FileReader<'a>,
    pub(super) list: Vec<Setting>,
}

impl SettingsResolver<'_> {
    pub(super) fn get(&self, name: &str) -> Option<&Setting> {
        self.list.iter().find(|setting| setting.name == name)
    }

    pub(super) fn origin(&self, name: &str) -> SettingOrigin {
        self.get(name)
            .map_or(SettingOrigin::Default, |setting| setting.origin.clone())
    }

    /// The setting of a boolean key, if it is `true`.
    pub(super) fn switched_on(&self, name: &str) -> Option<&Setting> {
        self.get(name).filter(|setting| setting.value.bool())
    }

    pub(super) fn is_on(&self, name: &str) -> bool {
        self.switched_on(name).is_some()
    }

    pub(super) fn text_or<'b>(&'b self, name: &str, default: &'b str) -> &'b str {
        self.get(name).map_or(default, |setting| &setting.text)
    }

    pub(super) fn system_property(&self, name: &str) -> Option<String> {
        settings::system_property(self.sources, name)
    }

    fn require(&self, key: &'static str, expected: &'static str) -> Result<(), ConfigError> {
        if self.get(key).is_some() {
            return Ok(());
        }
        let message = format!("{key} is not set: {expected}");
        Err(invalid(self.sources.path.display(), message))
    }

    pub(super) fn read(&self, path: &Path) -> Result<Option<String>, ConfigError> {
        (self.read_file)(path).map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })
    }

    /// The membership in a file. `None` if there is no such file.
    fn read_members(&self, path: &Path) -> Result<Option<EnsembleConfig>, ConfigError> {
        let members = self
            .read(path)?
            .map(|text| parse_members(&text))
            .transpose();
        members.map_err(|error| invalid(path.display(), error))
    }

    fn read_my_id(&self, data_dir: &Path) -> Result<Option<ServerId>, ConfigError> {
        let path = data_dir.join(MY_ID_FILE);
        let Some(text) = self.read(&path)? else {
            return Ok(None);
        };
        let line = text.trim_start().lines().next().unwrap_or_default();
        let Ok(id) = line.trim().parse() else {
            let message = format!("{line:?} is not a server id: expected an integer of 64 bits");
            return Err(invalid(path.display(), message));
        };
        Ok(Some(ServerId(id)))
    }

    /// Applies the settings to the defaults, in the order of the key table.
    fn to_config(&self) -> Config {
        let mut config = Config::default();
        for key in table::keys() {
            key.apply(
                &mut config,
                self.get(key.name).map(|setting| &setting.value),
            );
        }
        config
    }

    /// The servers in the configuration file or in the dynamic configuration file. `None` if there
    /// are none.
    fn read_ensemble(&self) -> Result<Option<EnsembleConfig>, ConfigError> {
        let is_line = |setting: &&Setting| MEMBER_KEY_PREFIXES.contains(&setting.key.name);
        let lines: Vec<&Setting> = self.list.iter().filter(is_line).collect();
        for line in &lines {
            let family = line.key.name;
            let number = line.name.strip_prefix(family);
            if number.is_none_or(|number| number.parse::<i64>().is_err()) {
                return Err(line.conflict(&format!("expected {family}N with an integer N")));
            }
        }
        let has_server = lines
            .iter()
            .any(|line| line.key.format == ValueFormat::Server);
        let ensemble = match (self.get("dynamicConfigFile"), lines.first()) {
            (Some(_), Some(line)) => {
                return Err(line.conflict("it belongs in the dynamicConfigFile"));
            }
            (Some(file), None) => self.read_dynamic_config(Path::new(file.value.text()))?,
            (None, Some(first)) if has_server => {
                let entries = lines.iter().map(|l| (l.name.as_str(), l.text.as_str()));
                EnsembleConfig::from_entries(entries)
                    .map_err(|error| invalid(&first.origin, error))?
            }
            (None, _) => return Ok(None),
        };
        self.check_addresses(&ensemble)?;
        Ok(Some(ensemble).filter(|ensemble| !ensemble.servers().is_empty()))
    }

    /// The servers of a dynamic configuration file. The version is the hexadecimal number at the
    /// end of its name, if there is one (`QuorumPeerConfig.getVersionFromFilename`, 3.9.5).
    fn read_dynamic_config(&self, path: &Path) -> Result<EnsembleConfig, ConfigError> {
        let ensemble = self.read_members(path)?.ok_or_else(|| ConfigError::Read {
            path: path.to_owned(),
            source: io::ErrorKind::NotFound.into(),
        })?;
        let suffix = path.extension().and_then(|suffix| suffix.to_str());
        let version = suffix.and_then(|suffix| u64::from_str_radix(suffix, 16).ok());
        Ok(match version {
            Some(version) => ensemble.with_version(Zxid(version.cast_signed())),
            None => ensemble,
        })
    }

    fn explain_repeated_member(&self) -> Result<Option<String>, ConfigError> {
        let Some(file) = self.get("dynamicConfigFile") else {
            return Ok(None);
        };
        let path = file.value.text();
        let text = self.read(Path::new(path))?.unwrap_or_default();
        let cause = explain_repeated_key(&text);
        Ok(cause.map(|cause| format!("{path}: {cause}, so its earlier line has no effect")))
    }

    fn check_addresses(&self, ensemble: &EnsembleConfig) -> Result<(), ConfigError> {
        if self.is_on("multiAddress.enabled") {
            return Ok(());
        }
        let mut servers = ensemble.servers().iter();
        let Some((&id, server)) = servers.find(|(_, server)| server.addresses().len() > 1) else {
            return Ok(());
        };
        let message = "several addresses need multiAddress.enabled=true";
        Err(self.server_conflict(id, server, message))
    }

    /// The location of a server's line.
    fn server_origin(&self, id: ServerId) -> SettingOrigin {
        let name = format!("server.{id}");
        match self.get("dynamicConfigFile") {
            Some(file) => file.origin.clone(),
            None => self.origin(&name),
        }
    }

    fn server_conflict(&self, id: ServerId, server: &EnsembleServer, message: &str) -> ConfigError {
        let name = format!("server.{id}");
        match self.get(&name) {
            Some(line) => line.conflict(message),
            None => invalid(
                self.server_origin(id),
                format!("{name}={server}: {message}"),
            ),
        }
    }

    /// The membership of this server. `None` if the server runs alone
    /// (`QuorumPeerConfig.isDistributed`, 3.9.5).
    fn membership(
        &self,
        config: &Config,
        ensemble: Option<&EnsembleConfig>,
    ) -> Result<Option<Membership>, ConfigError> {
        let may_be_alone = config.quorum.may_run_alone;
        let Some(ensemble) = ensemble else {
            return match self.get("standaloneEnabled") {
                Some(setting) if !may_be_alone => Err(setting.conflict("expected lines server.N")),
                _ => Ok(None),
            };
        };
        let participants = ensemble.participants().count();
        if may_be_alone && participants == 1 {
            if let Some((id, observer)) = ensemble.observers().next() {
                let message = "an observer of a single participant needs standaloneEnabled=false";
                return Err(self.server_conflict(id, observer, message));
            }
            let is_other = |id| config.my_id.is_some_and(|my_id| my_id != id);
            if let Some((id, other)) = ensemble.participants().find(|&(id, _)| is_other(id)) {
                let message = "it is the only server, and myid names another one: this server \
                               would run alone beside it, and accept writes that the other does \
                               not have";
                return Err(self.server_conflict(id, other, message));
            }
            return Ok(None);
        }
        for key in ["initLimit", "syncLimit"] {
            self.require(key, "a member of an ensemble needs it")?;
            if let Some(limit) = self.get(key).filter(|limit| limit.value.int() == 0) {
                return Err(limit.conflict("a member of an ensemble needs at least 1"));
            }
        }
        let path = config.data_dir.join(MY_ID_FILE);
        let Some(id) = config.my_id else {
            let missing = format!("{} is missing", path.display());
            let message = "write the number N of this server's server.N line into it";
            return Err(invalid(missing, message));
        };
        let proposed = if config.core.reconfig_enabled {
            self.check_members_are_in_file()?;
            self.read_proposed_membership(ensemble)?
        } else {
            None
        };
        let own_line = if config.core.reconfig_enabled && !ensemble.servers().contains_key(&id) {
            self.read_own_line(id)?
        } else {
            None
        };
        let membership = Membership::from_files(id, ensemble.clone(), proposed, own_line);
        let membership = membership.ok_or_else(|| {
            let message = format!("{id} is not a member: expected the number N of a server.N line");
            invalid(path.display(), message)
        })?;
        self.read_overlay(config, membership).map(Some)
    }

    /// Applies the reconfigs that the server could not write into the configuration file.
    fn read_overlay(
        &self,
        config: &Config,
        configured: Membership,
    ) -> Result<Membership, ConfigError> {
        let path = config.data_dir.join(MEMBERSHIP_OVERLAY_FILE);
        let text = self.read(&path)?.unwrap_or_default();
        let mut membership =
            apply_overlay(&text, configured).map_err(|error| invalid(path.display(), error))?;
        if !config.core.reconfig_enabled {
            membership.proposed = None;
        }
        Ok(membership)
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
            Err(setting.conflict(message))
        })
    }

    /// The proposed membership, if it is newer than the active one (`QuorumPeerConfig.parse`,
    /// 3.9.5).
    fn read_proposed_membership(
        &self,
        active: &EnsembleConfig,
    ) -> Result<Option<EnsembleConfig>, ConfigError> {
        let Some(proposed) = self.read_members(&proposed_file_path(self.sources.path))? else {
            return Ok(None);
        };
        self.check_addresses(&proposed)?;
        Ok(Some(proposed).filter(|proposed| proposed.version() > active.version()))
    }

    /// The line that this server saved when it stored a membership without this line.
    fn read_own_line(&self, id: ServerId) -> Result<Option<EnsembleServer>, ConfigError> {
        let path = own_line_path(self.sources.path);
        let text = self.read(&path)?.unwrap_or_default();
        parse_own_line(&text, id).map_err(|error| invalid(path.display(), error))
    }

    fn warn_of_ensemble_keys(&self, warnings: &mut Vec<String>) {
        let is_tuning = |setting: &&Setting| {
            setting.key.status == KeyHandling::EnsembleOnly
                && setting.key.format != ValueFormat::Server
        };
        let keys: Vec<_> = self
            .list
            .iter()
            .filter(is_tuning)
            .map(|setting| setting.name.clone())
            .collect();
        if !keys.is_empty() {
            let keys = keys.join(", ");
            warnings.push(format!(
                "these settings have an effect only in an ensemble: {keys}"
            ));
        }
    }

    fn warn_of_membership(&self, config: &Config, warnings: &mut Vec<String>) {
        let membership = config.membership.as_ref();
        let role = membership.map_or("participant", |member| member.own_server().role().as_str());
        if let Some(given) = self
            .get("peerType")
            .filter(|setting| setting.value.text() != role)
        {
            let (origin, peer_type) = (&given.origin, given.value.text());
            let server = membership.map(|member| format!("server.{}", member.id));
            let server = server.as_deref().unwrap_or("a server that runs alone");
            warnings.push(format!(
                "{origin}: peerType={peer_type} is not used: {server} is a {role}"
            ));
        }
        let participants = membership.map(|member| member.ensemble.participants().count());
        if let Some(participants) =
            participants.filter(|&count| count < 3 || count.is_multiple_of(2))
        {
            let tolerated = participants.saturating_sub(1) / 2;
            warnings.push(format!(
                "the ensemble tolerates the loss of only {tolerated} of {participants} \
                 participants: use an odd number of at least 3"
            ));
        }
    }

    /// Computes both client ports from their settings and from this server's own line.
    fn apply_client_ports(
        &self,
        own_line: Option<&(ServerId, EnsembleServer)>,
        config: &mut Config,
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        let mut settings = PortSettings::new(&self.list, self.is_on("java.net.preferIPv4Stack"));
        if let Some((id, line)) = own_line {
            let membership = config.membership.as_ref();
            match membership.and_then(|member| member.overlaid_ensemble.as_ref()) {
                // A rewrite of the file would have deleted these settings.
                Some(configured) => {
                    settings.remove_replaced([configured.servers().get(id).unwrap_or(line), line]);
                }
                None => self.compare_port_with_line(&settings, *id, line, warnings)?,
            }
        }
        let ports = &mut config.client_port;
        let plain = settings.plain_endpoint(own_line.map(|(_, line)| line));
        ports.set_endpoints([plain, settings.secure_endpoint()]);
        ports.port_settings = settings;
        let has_secure_port = ports.secure.is_some();
        if ports.address == ListenAddress::Nowhere {
            let may_lack_port = config.membership.is_some() || has_secure_port;
            // A reconfig can remove the port and leave its address on the command line.
            let can_lose_port = config.membership.is_some() && config.core.reconfig_enabled;
            if !may_lack_port || self.get("clientPortAddress").is_some() && !can_lose_port {
                self.require("clientPort", "the port that clients connect to")?;
            }
            let warning = "clientPort is not set: this member votes and can lead, and clients \
                           cannot connect to it";
            warnings.extend((!has_secure_port).then(|| warning.to_owned()));
        }
        match self
            .get("secureClientPortAddress")
            .filter(|_| !has_secure_port)
        {
            Some(address) => Err(address.conflict("expected a secureClientPort")),
            None => Ok(()),
        }
    }

    /// Refuses a port in the file that contradicts this server's line. Warns of other settings that
    /// the line replaces with another value.
    fn compare_port_with_line(
        &self,
        settings: &PortSettings,
        id: ServerId,
        line: &EnsembleServer,
        warnings: &mut Vec<String>,
    ) -> Result<(), ConfigError> {
        let Some(in_line) = line.client_address() else {
            return Ok(());
        };
        let (set_address, set_port) = settings.plain_endpoint(None);
        let address = ListenAddress::from(&in_line.host);
        let port = in_line.port;
        let is_everywhere = matches!(set_address, ListenAddress::Any | ListenAddress::AnyIpv4);
        let fits_address = is_everywhere || set_address == address;
        let replaced = match self.get("clientPort") {
            Some(setting) => (set_port != port || !fits_address).then_some(setting),
            None if address != ListenAddress::Any => None,
            None => self
                .get("clientPortAddress")
                .filter(|setting| ListenAddress::parse(&setting.text) != Some(ListenAddress::Any)),
        };
        let Some(Setting { name, origin, .. }) = replaced else {
            return Ok(());
        };
        if name == "clientPort" && matches!(origin, SettingOrigin::File { .. }) {
            let message = format!(
                "its client part {address}:{port} differs from {name} \
                     {set_address}:{set_port} at {origin}"
            );
            return Err(self.server_conflict(id, line, &message));
        }
        if *origin != SettingOrigin::CommandLine {
            let line_origin = self.server_origin(id);
            warnings.push(format!(
                "{origin}: {name} has no effect: {line_origin} replaces it"
            ));
        }
        Ok(())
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
        Err(invalid(origin, message))
    }

    fn warn_of_metrics(&self, config: &Config, warnings: &mut Vec<String>) {
        let given = self
            .get("metricsProvider.httpPort")
            .or(self.get("metricsProvider.httpsPort"))
            .or(self.get("metricsProvider.httpHost"));
        if let Some(port) = given.filter(|_| !config.metrics.is_enabled) {
            warnings.push(format!(
                "{}: {} is not used: the port for Prometheus is open only if \
                 metricsProvider.className names PrometheusMetricsProvider",
                port.origin, port.name
            ));
        }
    }

    fn warn_of_unsafe_settings(&self, warnings: &mut Vec<String>) {
        for (key, unsafe_value, consequence) in [
            ("forceSync", false, "a power cut loses acknowledged writes"),
            (
                "skipACL",
                true,
                "every client may read and change everything",
            ),
            (
                "snapshot.trust.empty",
                true,
                "a lost snapshot goes unnoticed",
            ),
            ("txnLog.acceptHoles", true, "a lost txn goes unnoticed"),
        ] {
            if let Some(setting) = self
                .get(key)
                .filter(|setting| setting.value.bool() == unsafe_value)
            {
                warnings.push(format!("{}: {key}: {consequence}", setting.origin));
            }
        }
    }
}
