//! Creates a configuration from files and texts.

#![expect(
    clippy::disallowed_methods,
    reason = "the configuration files and myid are read here"
)]

use super::data_directories::check_data_directories;
use super::effective::EffectiveConfig;
use super::error::ConfigError;
use super::{Config, ListenAddress, resolve, table};
use std::io;
use std::path::{Path, PathBuf};

/// The texts from which a configuration is created.
#[derive(Debug, Clone, Copy)]
pub struct ConfigSources<'a> {
    /// The configuration file's name, for messages.
    pub path: &'a Path,
    /// The configuration file's content.
    pub text: &'a [u8],
    /// The names and contents of the [`JVM_VARIABLES`](super::JVM_VARIABLES), in their order.
    pub jvm_flags: &'a [(&'static str, &'a str)],
    /// The `key=value` arguments of `--set`, in their order.
    pub overrides: &'a [String],
}

impl ConfigSources<'_> {
    /// Whether an argument of `--set` may contain a secret. That includes each unknown key.
    #[must_use]
    pub fn is_secret_override(text: &str) -> bool {
        let name = text.split_once('=').map_or(text, |(name, _)| name).trim();
        table::find(name).is_none_or(|(key, _)| key.is_secret(name))
    }
}

/// A valid configuration, with its warnings and the origins of its values.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LoadedConfig {
    /// The configuration.
    pub config: Config,
    /// Warnings about settings whose effect may surprise the operator, in the order of the sources.
    /// Each is one line, and never contains a secret. Log them once, when the server starts.
    pub warnings: Vec<String>,
    /// Every key with its value and origin, at the time of loading.
    pub effective: EffectiveConfig,
}

impl Config {
    /// Reads the configuration file at `path`. Then it reads `myid` in the data directory and the
    /// dynamic configuration file, if the configuration names one.
    ///
    /// [`ConfigSources`] describes `jvm_flags` and `overrides`.
    ///
    /// # Errors
    ///
    /// A [`ConfigError`] names the setting that must change, or the file that cannot be read.
    pub fn load(
        path: &Path,
        jvm_flags: &[(&'static str, &str)],
        overrides: &[String],
    ) -> Result<LoadedConfig, ConfigError> {
        let text = std::fs::read(path).map_err(|source| ConfigError::Read {
            path: path.to_owned(),
            source,
        })?;
        let sources = ConfigSources {
            path,
            text: &text,
            jvm_flags,
            overrides,
        };
        let corrections = check_data_directories(&sources)?.into_iter();
        let (corrected, warnings): (Vec<_>, Vec<_>) = corrections
            .map(|correction| (correction.setting, correction.warning))
            .unzip();
        let overrides = [corrected, overrides.to_vec()].concat();
        let sources = ConfigSources {
            overrides: &overrides,
            ..sources
        };
        let mut loaded = Self::parse(&sources, read_file)?;
        loaded.effective.warnings.extend_from_slice(&warnings);
        loaded.warnings.extend(warnings);
        loaded.config.file = Some(absolute_path(path)?);
        Ok(loaded)
    }

    /// Does the same as [`Config::load`] without access to the disk. It calls `read_file` with the
    /// paths of `myid`, the dynamic configuration file and the JAAS file. It returns the content of
    /// the file, or `None` if the file does not exist.
    ///
    /// # Errors
    ///
    /// A [`ConfigError`] names the setting that must change.
    pub fn parse(
        sources: &ConfigSources<'_>,
        read_file: impl Fn(&Path) -> io::Result<Option<String>>,
    ) -> Result<LoadedConfig, ConfigError> {
        resolve::resolve(sources, &read_file)
    }

    /// Returns the configuration of a development server. A tick is 2 s, all four-letter words are
    /// allowed, and only clients on this machine can connect, in any number. There is no admin
    /// server, so that many servers can run in one process. Everything else has its default. If
    /// `port` is 0, the system chooses one.
    #[must_use]
    pub fn dev(data_dir: &Path, port: u16) -> Self {
        let loaded = Self::dev_with_lines(data_dir, port, "");
        loaded
            .expect("the settings of a development server are valid")
            .config
    }

    /// Like [`dev`](Self::dev), with further lines of `zoo.cfg`. A later line replaces an earlier
    /// one.
    ///
    /// # Errors
    ///
    /// A [`ConfigError`] names the setting that must change.
    pub fn dev_with_lines(
        data_dir: &Path,
        port: u16,
        lines: &str,
    ) -> Result<LoadedConfig, ConfigError> {
        let settings = format!("dataDir=.\nclientPort={port}\n{DEV_SETTINGS}{lines}");
        let sources = ConfigSources {
            path: Path::new("dev"),
            text: settings.as_bytes(),
            jvm_flags: &[],
            overrides: &[],
        };
        let is_own_file = |path: &Path| path.ends_with("myid");
        let mut loaded = Self::parse(&sources, |path| match is_own_file(path) {
            true => Ok(None),
            false => read_file(path),
        })?;
        let config = &mut loaded.config;
        config.data_dir = data_dir.to_owned();
        config.data_log_dir = data_dir.to_owned();
        config.client_port.address = ListenAddress::Loopback;
        config.metrics.address = ListenAddress::Loopback;
        Ok(loaded)
    }
}

/// Returns the absolute path of the file, with the links in its directory resolved. If the file
/// itself is a link, the link stays in the path, because a new file may replace it.
fn absolute_path(path: &Path) -> Result<PathBuf, ConfigError> {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    let directory = std::fs::canonicalize(parent.unwrap_or(Path::new(".")));
    let directory = directory.map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    Ok(directory.join(path.file_name().unwrap_or_default()))
}

/// The settings of [`Config::dev`] that differ from the defaults.
const DEV_SETTINGS: &str = "tickTime=2000\ninitLimit=10\nsyncLimit=5\nmaxClientCnxns=0\n\
    4lw.commands.whitelist=*\nadmin.enableServer=false\n";

/// The content of a file. `None` if there is no such file.
fn read_file(path: &Path) -> io::Result<Option<String>> {
    match std::fs::read(path) {
        Ok(content) => Ok(Some(zk_text::decode(&content))),
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::NotFound
                    | io::ErrorKind::NotADirectory
                    | io::ErrorKind::IsADirectory
            ) =>
        {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}
