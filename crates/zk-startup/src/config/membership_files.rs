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
//!
//! If these files are read-only, the server writes [an overlay](super::membership_overlay) instead,
//! until its next start.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use tracing::{info, warn};
use zk_proto::quorum::{EnsembleConfig, EnsembleServer};
use zk_proto::{ServerId, Zxid};
use zk_server_core::membership::KnownMemberships;
use zk_storage::{FileSystem, IoError, atomic};

use super::Membership;
use super::key::PROPERTY_PREFIX;
use super::membership_overlay::{MEMBERSHIP_OVERLAY_FILE, format_overlay};
use super::port_settings::is_replaced;
use super::properties::{self, PropertyError};
use super::resolve::MY_ID_FILE;

const DYNAMIC_FILE_KEY: &str = "dynamicConfigFile";
/// The beginnings of the keys that define the members. The server removes these keys from
/// `zoo.cfg`.
const MEMBER_KEY_PREFIXES: [&str; 5] = ["server.", "group", "weight", DYNAMIC_FILE_KEY, "peerType"];

/// Why the server could not write a membership.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipFileError {
    /// Someone changed the configuration file, and it now has an entry that cannot be read.
    #[error("{}:{}: {source}", path.display(), source.line)]
    InvalidProperty {
        /// The file.
        path: PathBuf,
        /// The line.
        source: PropertyError,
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

impl MembershipFileError {
    /// Whether the system forbids the change. A file that is a mount point is "busy".
    fn is_read_only(&self) -> bool {
        let Self::Io(error) = self else {
            return false;
        };
        matches!(
            error.source.kind(),
            ErrorKind::PermissionDenied
                | ErrorKind::ReadOnlyFilesystem
                | ErrorKind::ResourceBusy
                | ErrorKind::CrossesDevices
        )
    }
}

/// The files, and the memberships in them.
#[derive(Debug)]
pub(crate) struct MembershipFiles {
    file_system: Arc<dyn FileSystem>,
    /// `zoo.cfg`.
    path: PathBuf,
    data_dir: PathBuf,
    id: ServerId,
    /// The last line of this server.
    own_server: EnsembleServer,
    /// The members that `zoo.cfg` or its `dynamicConfigFile` lists.
    configured: EnsembleConfig,
    /// The version in `zoo.cfg.dynamic.next`.
    proposed: Option<Zxid>,
    uses_overlay: bool,
}

impl MembershipFiles {
    /// Opens the files of a server whose configuration file is `path`. `membership` was read from
    /// the same files. If they have become writable, the members move back from the overlay.
    ///
    /// # Errors
    /// Any [`MembershipFileError`].
    pub(crate) fn open(
        file_system: Arc<dyn FileSystem>,
        path: &Path,
        data_dir: &Path,
        membership: &Membership,
    ) -> Result<Self, MembershipFileError> {
        let overlaid = membership.overlaid_ensemble.as_ref();
        let mut files = Self {
            file_system,
            path: path.to_owned(),
            data_dir: data_dir.to_owned(),
            id: membership.id,
            own_server: membership.own_server().clone(),
            configured: overlaid.unwrap_or(&membership.ensemble).clone(),
            proposed: membership.proposed.as_ref().map(EnsembleConfig::version),
            // A move back takes several steps, and a crash between them would lose the proposal.
            uses_overlay: overlaid.is_some() && membership.proposed.is_some(),
        };
        files.write_unless_read_only(|files| {
            files.back_up()?;
            files.remove_stale_proposal()?;
            if overlaid.is_some() {
                files.write_config_files(&membership.ensemble, None)?;
            }
            Ok(())
        })?;
        Ok(files)
    }

    /// Stores the memberships for the next start.
    ///
    /// # Errors
    /// Any [`MembershipFileError`]. It is final, because only a restart shows which membership is
    /// on disk.
    pub(crate) fn save(
        &mut self,
        active: &EnsembleConfig,
        proposed: Option<&EnsembleConfig>,
    ) -> Result<(), MembershipFileError> {
        self.write_unless_read_only(|files| files.write_config_files(active, proposed))?;
        if self.uses_overlay {
            self.write_overlay(&KnownMemberships::new(active.clone(), proposed.cloned()))?;
        }
        Ok(())
    }

    /// Changes to the overlay at the first write that the system forbids.
    fn write_unless_read_only(
        &mut self,
        write: impl FnOnce(&mut Self) -> Result<(), MembershipFileError>,
    ) -> Result<(), MembershipFileError> {
        if self.uses_overlay {
            return Ok(());
        }
        match write(self) {
            Err(error) if error.is_read_only() => {
                warn!(
                    %error,
                    "cannot replace {}: the server stores the members of a reconfig in {}",
                    self.path.display(),
                    self.overlay_path().display()
                );
                self.uses_overlay = true;
                Ok(())
            }
            result => result,
        }
    }

    fn write_overlay(&mut self, known: &KnownMemberships) -> Result<(), MembershipFileError> {
        if let Some(own) = known.active().servers().get(&self.id) {
            self.own_server = own.clone();
        }
        if self.configured.participants().count() == 1 && known.active().participants().count() > 1
        {
            warn!(
                "{} lists only one voter: copy the current server.N lines into it, or that voter \
                 begins a second ensemble if it loses dataDir",
                self.path.display()
            );
        }
        if known.has_reconfig() {
            let text = format_overlay(&self.configured, known, self.id, &self.own_server);
            // Each user who loads the configuration reads both this file and `myid`.
            atomic::replace_with_mode_of(
                &*self.file_system,
                &self.data_dir,
                MEMBERSHIP_OVERLAY_FILE,
                text.as_bytes(),
                &self.data_dir.join(MY_ID_FILE),
            )?;
        } else {
            // Until the first reconfig, each start takes the members from the operator's file.
            self.remove(&self.overlay_path())?;
        }
        // The directory of a mounted file can be writable, and have an earlier proposal.
        match self.remove(&proposed_file_path(&self.path)) {
            Err(error) if error.is_read_only() => Ok(()),
            result => result,
        }
    }

    fn overlay_path(&self) -> PathBuf {
        self.data_dir.join(MEMBERSHIP_OVERLAY_FILE)
    }

    /// Copies a configuration file that lists the members itself, before the first rewrite.
    fn back_up(&self) -> Result<(), MembershipFileError> {
        let content = self.read_static_config()?;
        let properties =
            properties::parse(&content).map_err(|source| self.invalid_property_error(source))?;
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
    fn remove_stale_proposal(&self) -> Result<(), MembershipFileError> {
        match self.proposed {
            None => self.remove(&proposed_file_path(&self.path)),
            Some(_) => Ok(()),
        }
    }

    /// Writes the memberships: first the active one, then the proposed one. In the other order, a
    /// crash could leave a proposal without the membership before it.
    fn write_config_files(
        &mut self,
        active: &EnsembleConfig,
        proposed: Option<&EnsembleConfig>,
    ) -> Result<(), MembershipFileError> {
        if active.version() != self.configured.version() {
            self.write_active(active)?;
        }
        let version = proposed.map(EnsembleConfig::version);
        if let Some(config) = proposed.filter(|_| version != self.proposed) {
            self.write_proposed(config)?;
        }
        if proposed.is_none() {
            self.remove(&proposed_file_path(&self.path))?;
        }
        self.proposed = version;
        self.remove(&self.overlay_path())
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
        let mut kept = kept.map_err(|source| self.invalid_property_error(source))?;
        kept.extend_from_slice(properties::format_line(DYNAMIC_FILE_KEY, pointer).as_bytes());
        self.write(&path, format_membership(config, false).as_bytes())?;
        // A start must find this server's line after every step.
        if let Some(own) = own {
            self.own_server = own.clone();
        } else {
            let line = format!("server.{}={}\n", self.id, self.own_server);
            self.write(&own_line_path(&self.path), line.as_bytes())?;
        }
        self.write(&self.path, &kept)?;
        self.configured = config.clone();
        if own.is_some() {
            self.remove(&own_line_path(&self.path))?;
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
            directory_of(path),
            named,
            content,
            &self.path,
        )?)
    }

    fn remove(&self, path: &Path) -> Result<(), MembershipFileError> {
        if atomic::remove_if_exists(&*self.file_system, path)? {
            atomic::sync_dir(&*self.file_system, directory_of(path))?;
        }
        Ok(())
    }

    fn invalid_property_error(&self, source: PropertyError) -> MembershipFileError {
        MembershipFileError::InvalidProperty {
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

/// Reads a `server.N` line. `None` if `text` is not a line of the server `id`.
pub(super) fn parse_own_line(
    text: &str,
    id: ServerId,
) -> Result<Option<EnsembleServer>, <EnsembleServer as FromStr>::Err> {
    let line = text.trim().strip_prefix(&format!("server.{id}="));
    line.map(str::parse).transpose()
}

fn directory_of(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("/"))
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

pub(super) fn format_membership(config: &EnsembleConfig, with_version: bool) -> String {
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
