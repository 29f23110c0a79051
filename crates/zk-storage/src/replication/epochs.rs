//! The epoch files, which a member of an ensemble needs after a restart:
//!
//! - `acceptedEpoch` is the newest epoch that this server has promised to a leader. It follows no
//!   leader of an older epoch.
//! - `currentEpoch` is the newest epoch whose leader's history this server has.
//!
//! The files contain decimal text and are in `dataDir/version-2`, as in Apache's server
//! (`QuorumPeer`, 3.9.5). A standalone server neither reads nor writes them.
//!
//! The empty file `no-apache-members` beside them is ours. While it exists, a member of an unknown
//! kind counts as this server: see `docs/adr/0001-session-passwords.md`.

use std::sync::Arc;

use zk_proto::Zxid;
use zk_proto::quorum::{ClusterId, HistoryStage, HistoryStatus, HistoryTag};

use crate::directories::DataDirectories;
use crate::replication::history_files;
use crate::{EpochError, IoError, atomic, names};

/// Only this many bytes are read. An epoch has at most ten digits.
const EPOCH_FILE_BYTES_MAX: usize = 64;

/// The epoch files before they are read. A standalone server does not read them.
#[derive(Debug)]
pub struct EpochFiles {
    dirs: Arc<DataDirectories>,
    last_zxid: Zxid,
}

/// The accepted and the current epoch. A new value is durable before this type returns it.
///
/// Set an epoch before you send another server a message that contains it.
#[derive(Debug)]
pub struct Epochs {
    dirs: Arc<DataDirectories>,
    accepted: u32,
    current: u32,
    history: HistoryStatus,
    presumes_our_members: bool,
}

impl EpochFiles {
    pub(crate) fn new(dirs: Arc<DataDirectories>, last_zxid: Zxid) -> Self {
        Self { dirs, last_zxid }
    }

    /// Whether a member of an ensemble has used the directory. Only members write epoch files.
    ///
    /// # Errors
    /// [`EpochError`] if a file is unreadable or does not contain a number.
    pub fn exist(&self) -> Result<bool, EpochError> {
        for name in [names::CURRENT_EPOCH_FILE, names::ACCEPTED_EPOCH_FILE] {
            if read_epoch_file(&self.dirs, name)?.is_some() {
                return Ok(true);
            }
        }
        Ok(history_files::read_status(&self.dirs)?.is_incomplete)
    }

    /// Returns the id of a standalone server's history. Data without an id gets `unused_id`. So
    /// does the data of an ensemble, because the two histories differ from now on.
    ///
    /// # Errors
    /// [`EpochError`] if the file with the id is corrupt or cannot be written.
    pub fn tag_as_standalone(&self, unused_id: ClusterId) -> Result<ClusterId, EpochError> {
        let (id, stage) = (unused_id, HistoryStage::Unreplicated);
        if let Some(tag) = history_files::read_tag(&self.dirs)?.filter(|tag| tag.stage == stage) {
            return Ok(tag.id);
        }
        history_files::write_tag(&self.dirs, &HistoryTag::new(id, stage))?;
        Ok(id)
    }

    /// Reads both files. A member of an ensemble does this before it votes.
    ///
    /// A missing file is created with the epoch of the newest transaction. This is the case in the
    /// directory of a standalone server. If the history contains transactions of a newer epoch,
    /// `currentEpoch` is raised to it: see `docs/adr/0003-epoch-behind-the-history.md`. If the
    /// directory was copied from a running server, `acceptedEpoch` is raised too.
    ///
    /// # Errors
    /// [`EpochError`]. The server must not vote.
    pub fn load(self) -> Result<Epochs, EpochError> {
        let mark = self.dirs.snap_dir.join(names::NO_APACHE_MEMBERS_FILE);
        let presumes_our_members = self.dirs.exists(&mark)?;
        if let Some(repair) = &*self.dirs.pending_repair() {
            return Ok(Epochs {
                dirs: Arc::clone(&self.dirs),
                accepted: repair.accepted_epoch,
                current: 0,
                history: repair.history.clone(),
                presumes_our_members,
            });
        }
        let of_history = self.last_zxid.epoch();
        let current = self.load_or_create(names::CURRENT_EPOCH_FILE, of_history)?;
        let mut accepted = self.load_or_create(names::ACCEPTED_EPOCH_FILE, of_history)?;
        let newest = current.max(of_history);
        if self.dirs.is_live_copy() && accepted < newest {
            // The file `acceptedEpoch` was copied before an election, and the other files after it.
            write_epoch_file(&self.dirs, names::ACCEPTED_EPOCH_FILE, newest)?;
            accepted = newest;
        }
        let dir = || self.dirs.snap_dir.clone();
        if accepted < current {
            return Err(EpochError::CurrentAboveAccepted {
                accepted,
                current,
                dir: dir(),
            });
        }
        if accepted < of_history {
            return Err(EpochError::HistoryAboveAccepted {
                accepted,
                last_zxid: self.last_zxid,
                dir: dir(),
            });
        }
        let mut epochs = Epochs {
            history: history_files::read_status(&self.dirs)?,
            dirs: self.dirs,
            accepted,
            current,
            presumes_our_members,
        };
        history_files::tag_log_dir(&epochs.dirs, epochs.history.tag.as_ref())?;
        if current < of_history {
            tracing::warn!(
                "raising currentEpoch from {current} to the epoch of the newest transaction, {}: a \
                 crash has interrupted the change",
                self.last_zxid
            );
            write_epoch_file(&epochs.dirs, names::CURRENT_EPOCH_FILE, of_history)?;
            epochs.current = of_history;
        }
        Ok(epochs)
    }

    fn load_or_create(&self, name: &str, epoch: u32) -> Result<u32, EpochError> {
        if let Some(epoch) = read_epoch_file(&self.dirs, name)? {
            return Ok(epoch);
        }
        write_epoch_file(&self.dirs, name, epoch)?;
        Ok(epoch)
    }
}

impl Epochs {
    /// The newest epoch that this server has promised to a leader.
    #[must_use]
    pub fn accepted(&self) -> u32 {
        self.accepted
    }

    /// The newest epoch whose leader's history this server has. The server's votes contain this
    /// epoch.
    #[must_use]
    pub fn current(&self) -> u32 {
        self.current
    }

    /// The history to which the data belongs, and whether the data may be incomplete.
    #[must_use]
    pub fn history(&self) -> HistoryStatus {
        self.history.clone()
    }

    /// Stores the tag, and marks the data as incomplete if `history` reports that. Only
    /// [`set_current`](Self::set_current) removes this mark.
    ///
    /// # Errors
    /// [`IoError`], which is final, as for [`set_accepted`](Self::set_accepted).
    pub fn set_history(&mut self, history: HistoryStatus) -> Result<(), IoError> {
        if history.is_incomplete && !self.history.is_incomplete {
            history_files::mark_incomplete(&self.dirs)?;
            self.history.is_incomplete = true;
        }
        if let Some(tag) = history.tag {
            history_files::write_tag(&self.dirs, &tag)?;
            self.history.tag = Some(tag);
        }
        Ok(())
    }

    /// Whether a member of an unknown kind counts as this server, and not as Apache's.
    #[must_use]
    pub const fn presumes_our_members(&self) -> bool {
        self.presumes_our_members
    }

    /// Stores the value of [`presumes_our_members`](Self::presumes_our_members).
    ///
    /// # Errors
    /// [`IoError`], which is final, as for [`set_accepted`](Self::set_accepted).
    pub fn set_presumption(&mut self, presumes_ours: bool) -> Result<(), IoError> {
        let (dir, name) = (&self.dirs.snap_dir, names::NO_APACHE_MEMBERS_FILE);
        if presumes_ours {
            self.dirs.replace_file(dir, name, b"")?;
        } else {
            atomic::remove_if_exists(&*self.dirs.fs, &dir.join(name))?;
            self.dirs.sync_dir(dir)?;
        }
        self.presumes_our_members = presumes_ours;
        Ok(())
    }

    /// Notes the tag that the installation of a snapshot has written.
    pub(crate) fn on_tag_installed(&mut self, tag: HistoryTag) {
        self.history.tag = Some(tag);
    }

    /// Promises to follow no leader of an epoch older than `epoch`.
    ///
    /// # Errors
    /// [`IoError`], which is final: only a restart can find out which epoch is on disk.
    ///
    /// # Panics
    /// If a newer epoch was accepted before.
    pub fn set_accepted(&mut self, epoch: u32) -> Result<(), IoError> {
        assert!(
            epoch >= self.accepted,
            "cannot accept epoch {epoch}: epoch {} was accepted before",
            self.accepted
        );
        if epoch > self.accepted {
            write_epoch_file(&self.dirs, names::ACCEPTED_EPOCH_FILE, epoch)?;
            self.accepted = epoch;
        }
        Ok(())
    }

    /// Records that the history of the leader of `epoch` is on disk. The data is then complete.
    ///
    /// # Errors
    /// [`IoError`], which is final, as for [`set_accepted`](Self::set_accepted).
    ///
    /// # Panics
    /// If `epoch` is older than the current epoch or newer than the accepted one.
    pub fn set_current(&mut self, epoch: u32) -> Result<(), IoError> {
        assert!(
            (self.current..=self.accepted).contains(&epoch),
            "currentEpoch is {} and acceptedEpoch is {}, so {epoch} cannot become current",
            self.current,
            self.accepted
        );
        if epoch > self.current {
            write_epoch_file(&self.dirs, names::CURRENT_EPOCH_FILE, epoch)?;
            self.current = epoch;
        }
        if std::mem::take(&mut self.history.is_incomplete) {
            history_files::mark_complete(&self.dirs)?;
        }
        Ok(())
    }
}

pub(crate) fn write_epoch_file(
    dirs: &DataDirectories,
    name: &str,
    epoch: u32,
) -> Result<(), IoError> {
    dirs.replace_file(&dirs.snap_dir, name, epoch.to_string().as_bytes())
}

/// Parses the first line as a number, as Apache's server does.
pub(crate) fn read_epoch_file(
    dirs: &DataDirectories,
    name: &str,
) -> Result<Option<u32>, EpochError> {
    let path = dirs.snap_dir.join(name);
    let Some(content) = atomic::read_if_exists(&*dirs.fs, &path, EPOCH_FILE_BYTES_MAX)? else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(&content);
    let line = text
        .lines()
        .next()
        .filter(|line| line.len() < EPOCH_FILE_BYTES_MAX);
    match line.map(str::parse) {
        Some(Ok(epoch)) => Ok(Some(epoch)),
        Some(Err(_)) | None => Err(EpochError::Unreadable {
            path,
            content: text.into_owned(),
        }),
    }
}
