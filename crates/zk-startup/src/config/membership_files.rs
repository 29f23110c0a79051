//! The files that store a membership that can change while the server runs.
//!
//! ```text
//! zoo.cfg                   all settings, and dynamicConfigFile=<the file below> for the members
//! zoo.cfg.dynamic.<version> the active members: an EnsembleConfig, sorted, without its version
//! zoo.cfg.dynamic.next      the proposed members, with their version, if there are any
//! zoo.cfg.own               this server's server.N line, while the active members lack it
//! zoo.cfg.bak               a copy of zoo.cfg from before the members moved out of it
//! ```
//!
//! Names and content are the same as in Apache's server (`QuorumPeerConfig.writeDynamicConfig`,
//! `editStaticConfig`, `QuorumPeer.setQuorumVerifier`, 3.9.5), but this server preserves the
//! comments in `zoo.cfg`. It replaces each file atomically. It writes the file of the members
//! before the setting that names this file. So if the server crashes between the two, the earlier
//! membership is still active, and the newer one is still proposed.
//!
//! Apache's server has no `zoo.cfg.own`. With this file, a server that is not a member can restart,
//! and can vote in a reconfig that adds it (ADR 11).

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tracing::info;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer};
use zk_proto::{ServerId, Zxid};
use zk_storage::{FileSystem, IoError, atomic};

use super::Membership;
use super::key::PROPERTY_PREFIX;
use super::port_settings::is_replaced;
use super::properties::{self, InvalidEscapeError};

const DYNAMIC_FILE_KEY: &str = "dynamicConfigFile";
/// The beginnings of the keys that define the members. The server removes these keys from
/// `zoo.cfg`.
const MEMBER_KEY_PREFIXES: [&str; 5] = ["server.", "group", "weight", DYNAMIC_FILE_KEY, "peerType"];

/// Why the server could not write a membership.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipFileError {
    /// Someone changed the configuration file, and it now has an invalid escape.
    #[error("{}:{}: {source}", path.display(), source.line)]
    InvalidEscape {
        /// The file.
        path: PathBuf,
        /// The line.
        source: InvalidEscapeError,
    },
    /// The configuration file no longer exists.
    #[error("{} no longer exists", path.display())]
    FileMissing {
        /// The file.
        path: PathBuf,
    },
    /// A path is not valid UTF-8, so the configuration file cannot contain it.
    #[error("{} is not valid UTF-8, so the configuration file cannot contain it", path.display())]
    NonUtf8Path {
        /// The file with this path.
        path: PathBuf,
    },
    /// The disk reported an error.
    #[error(transparent)]
    Io(#[from] IoError),
}

/// The files, and the versions of the memberships in them.
#[derive(Debug)]
pub(crate) struct MembershipFiles {
    file_system: Arc<dyn FileSystem>,
    /// `zoo.cfg`.
    path: PathBuf,
    id: ServerId,
    /// The last line of this server.
    own_server: EnsembleServer,
    active: Zxid,
    proposed: Option<Zxid>,
}

impl MembershipFiles {
    /// Creates the value for a server whose configuration file is `path`. `membership` was read
    /// from the same files.
    pub(crate) fn new(
        file_system: Arc<dyn FileSystem>,
        path: &Path,
        membership: &Membership,
    ) -> Self {
        Self {
            file_system,
            path: path.to_owned(),
            id: membership.id,
            own_server: membership.own_server().clone(),
            active: membership.ensemble.version(),
            proposed: membership.proposed.as_ref().map(EnsembleConfig::version),
        }
    }

    /// Copies a configuration file that lists the members itself. The server calls this before it
    /// rewrites the file for the first time.
    ///
    /// # Errors
    /// Any [`MembershipFileError`].
    pub(crate) fn back_up(&self) -> Result<(), MembershipFileError> {
        let content = self.read_static_config()?;
        let properties =
            properties::parse(&content).map_err(|source| self.invalid_escape_error(source))?;
        if properties
            .iter()
            .any(|property| strip_property_prefix(&property.key) == DYNAMIC_FILE_KEY)
        {
            return Ok(());
        }
        self.write(&with_suffix(&self.path, ".bak"), &content)
    }

    /// Removes the file of the proposed membership if no membership is proposed. The file can
    /// remain if the server crashed after it wrote the active membership and before it removed
    /// the proposal.
    ///
    /// # Errors
    /// Any [`MembershipFileError`].
    pub(crate) fn remove_stale_proposal(&self) -> Result<(), MembershipFileError> {
        match self.proposed {
            None => self.remove(&proposed_file_path(&self.path)),
            Some(_) => Ok(()),
        }
    }

    /// Writes the memberships: first the active one, then the proposed one. In the other order, a
    /// crash could leave a proposal without the membership before it.
    ///
    /// # Errors
    /// Any [`MembershipFileError`]. It is final, because only a restart shows which membership is
    /// on disk.
    pub(crate) fn save(
        &mut self,
        active: &EnsembleConfig,
        proposed: Option<&EnsembleConfig>,
    ) -> Result<(), MembershipFileError> {
        if active.version() != self.active {
            self.write_active(active)?;
        }
        let version = proposed.map(EnsembleConfig::version);
        if let Some(config) = proposed.filter(|_| version != self.proposed) {
            self.write_proposed(config)?;
        }
        if proposed.is_none() {
            self.remove(&proposed_file_path(&self.path))?;
        }
        self.active = active.version();
        self.proposed = version;
        Ok(())
    }

    fn write_proposed(&self, config: &EnsembleConfig) -> Result<(), MembershipFileError> {
        let text = format_membership(config, true);
        self.write(&proposed_file_path(&self.path), text.as_bytes())
    }

    fn write_active(&mut self, config: &EnsembleConfig) -> Result<(), MembershipFileError> {
        let version = config.version().0;
        let path = with_suffix(&self.path, &format!(".dynamic.{version:x}"));
        let Some(pointer) = path.to_str() else {
            return Err(MembershipFileError::NonUtf8Path { path });
        };
        let own = config.servers().get(&self.id);
        let keeps = |key: &str| {
            let key = strip_property_prefix(key);
            let is_member = MEMBER_KEY_PREFIXES
                .iter()
                .any(|begin| key.starts_with(begin));
            !(is_member || own.is_some_and(|own| is_replaced(key, [&self.own_server, own])))
        };
        let content = self.read_static_config()?;
        let kept = properties::retain_keys(&content, keeps);
        let mut kept = kept.map_err(|source| self.invalid_escape_error(source))?;
        kept.extend_from_slice(properties::format_line(DYNAMIC_FILE_KEY, pointer).as_bytes());
        self.write(&path, format_membership(config, false).as_bytes())?;
        // A start must find this server's line after every step.
        if let Some(own) = own {
            self.own_server = own.clone();
            self.write(&self.path, &kept)?;
            self.remove(&own_line_path(&self.path))?;
        } else {
            let line = format!("server.{}={}\n", self.id, self.own_server);
            self.write(&own_line_path(&self.path), line.as_bytes())?;
            self.write(&self.path, &kept)?;
        }
        info!(path = %path.display(), "wrote the current membership");
        Ok(())
    }

    fn read_static_config(&self) -> Result<Vec<u8>, MembershipFileError> {
        let content = atomic::read_if_exists(&*self.file_system, &self.path, usize::MAX)?;
        content.ok_or_else(|| MembershipFileError::FileMissing {
            path: self.path.clone(),
        })
    }

    fn write(&self, path: &Path, content: &[u8]) -> Result<(), MembershipFileError> {
        let named = path.file_name().and_then(|name| name.to_str());
        let Some(named) = named else {
            let path = path.to_owned();
            return Err(MembershipFileError::NonUtf8Path { path });
        };
        Ok(atomic::replace_with_mode_of(
            &*self.file_system,
            self.directory(),
            named,
            content,
            &self.path,
        )?)
    }

    fn remove(&self, path: &Path) -> Result<(), MembershipFileError> {
        if atomic::remove_if_exists(&*self.file_system, path)? {
            atomic::sync_dir(&*self.file_system, self.directory())?;
        }
        Ok(())
    }

    fn directory(&self) -> &Path {
        self.path.parent().unwrap_or(Path::new("/"))
    }

    fn invalid_escape_error(&self, source: InvalidEscapeError) -> MembershipFileError {
        MembershipFileError::InvalidEscape {
            path: self.path.clone(),
            source,
        }
    }
}

/// The path of the file with the proposed membership.
pub(super) fn proposed_file_path(path: &Path) -> PathBuf {
    with_suffix(path, ".dynamic.next")
}

/// The path of the file with the line of a server that is not a member.
pub(super) fn own_line_path(path: &Path) -> PathBuf {
    with_suffix(path, ".own")
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(suffix);
    PathBuf::from(name)
}

/// The key without the prefix of system properties.
fn strip_property_prefix(key: &str) -> &str {
    key.strip_prefix(PROPERTY_PREFIX).unwrap_or(key)
}

fn format_membership(config: &EnsembleConfig, with_version: bool) -> String {
    let text = config.to_string();
    let mut lines: Vec<&str> = text
        .lines()
        .filter(|line| with_version || !line.starts_with("version="))
        .collect();
    lines.sort_unstable();
    lines.join("\n")
}

#[cfg(test)]
mod tests;
