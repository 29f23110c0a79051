//! An atomic change of the history that consists of many steps. The file `intent` in
//! `dataDir/version-2` describes it.
//!
//! ```text
//! intent = int "ZKIN", int 2, int kind, change, files snapshots, files logs,
//!          long Adler-32 of all bytes before
//! change = truncation (kind 1) | installation (kind 2) | nothing (kind 3)
//! files  = int n, (long zxid, long bytes)[n]
//! ```
//!
//! Version 1 differs only in the installation: see [`InstallationLayout`].
//!
//! The server writes the file when all data for the change is on disk, and removes it after the
//! last step. If a start finds the file, it completes the change. The file lists all files to
//! remove. If the directory contains other files, another server wrote them in the meantime, and
//! the start fails.

mod installation;
mod member_files;
mod truncation;

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use zk_proto::{DecodeError, Reader, Record, Writer, Zxid};

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::fs::stream::{INITIAL_CHECKSUM, extend_checksum};
use crate::names::DataFile;
use crate::recovery::format_versions::FileFormat;
use crate::{IoError, IoOp, OpenMode, RecoverError, atomic, names};
pub(crate) use installation::install_snapshot;
use installation::{Installation, InstallationLayout};
pub(crate) use member_files::MemberFiles;
pub(crate) use truncation::{LastKeptLog, Truncation};

pub(crate) const FORMAT: FileFormat = FileFormat {
    file_name: names::INTENT_FILE,
    version: VERSION,
    find_unknown_version,
};

const MAGIC: i32 = i32::from_be_bytes(*b"ZKIN");
const VERSION: i32 = 2;
const TRUNCATE_TAG: i32 = 1;
const INSTALL_TAG: i32 = 2;
const AWAIT_RESTORE_TAG: i32 = 3;
/// Long zxid, long bytes.
const FILE_ENTRY_BYTES: usize = 16;
/// Stands for "any length".
const ANY_FILE_LENGTH: u64 = i64::MAX.unsigned_abs();
/// An intent has the lengths of this many of the newest logs, and of as many snapshots. Each length
/// costs a sync, and another server changes no older file.
const EXACT_LENGTHS_MAX: usize = 8;
/// No server writes an intent that is longer than this.
const INTENT_BYTES_MAX: usize = 64 << 20;

/// A change of the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ChangeIntent {
    change: HistoryChange,
    snapshots_to_remove: ListedFiles,
    logs_to_remove: ListedFiles,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HistoryChange {
    /// The history loses its newest transactions.
    Truncate(Truncation),
    /// A snapshot replaces the history.
    Install(Installation),
    /// A restore is writing its snapshot into directories without data. A start cannot complete
    /// this change, and must not take the directories for those of a new server.
    AwaitRestore,
}

impl ChangeIntent {
    /// Plans a change that removes these files, and makes their lengths durable.
    pub(crate) fn new<'a>(
        dirs: &DataDirectories,
        change: HistoryChange,
        snapshots: impl IntoIterator<Item = &'a DataFile>,
        logs: impl IntoIterator<Item = &'a DataFile>,
    ) -> Result<Self, IoError> {
        Ok(Self {
            change,
            snapshots_to_remove: ListedFiles::sync_and_list(dirs, snapshots)?,
            logs_to_remove: ListedFiles::sync_and_list(dirs, logs)?,
        })
    }

    /// Writes the intent to disk. It replaces an earlier one.
    pub(crate) fn persist(&self, dirs: &DataDirectories) -> Result<(), IoError> {
        let content = self.encode();
        atomic::replace_file(&*dirs.fs, &dirs.snap_dir, names::INTENT_FILE, &content)
    }

    /// Writes the intent to disk and then carries it out. All data for the change must be durable
    /// already.
    ///
    /// After an error, the history is either the old one or the new one. The next start finds out
    /// which.
    pub(crate) fn persist_and_apply(&self, dirs: &DataDirectories) -> Result<(), RecoverError> {
        dirs.advance_history_generation();
        self.persist(dirs)?;
        self.apply(dirs)
    }

    fn apply(&self, dirs: &DataDirectories) -> Result<(), RecoverError> {
        let path = intent_path(dirs);
        match &self.change {
            HistoryChange::Truncate(truncation) => truncation.apply(dirs, self)?,
            HistoryChange::Install(installation) => installation.apply(dirs, self)?,
            HistoryChange::AwaitRestore => return Err(RecoverError::UnfinishedRestore { path }),
        }
        dirs.remove_file(&path)?;
        dirs.sync_dir(&dirs.snap_dir)?;
        Ok(())
    }

    /// Fails if the directories have files to remove that this intent does not list.
    fn check_listed(
        &self,
        dirs: &DataDirectories,
        snapshots: &[DataFile],
        logs: &[DataFile],
    ) -> Result<(), RecoverError> {
        let unlisted_snapshot = self.snapshots_to_remove.find_unlisted(snapshots);
        let unlisted_log = self.logs_to_remove.find_unlisted(logs);
        match unlisted_snapshot.or(unlisted_log) {
            Some(file) => Err(unlisted_file_error(dirs, &file.path)),
            None => Ok(()),
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_int(MAGIC);
        out.put_int(VERSION);
        match &self.change {
            HistoryChange::Truncate(truncation) => {
                out.put_int(TRUNCATE_TAG);
                truncation.encode(&mut out);
            }
            HistoryChange::Install(installation) => {
                out.put_int(INSTALL_TAG);
                installation.encode(&mut out);
            }
            HistoryChange::AwaitRestore => out.put_int(AWAIT_RESTORE_TAG),
        }
        self.snapshots_to_remove.encode(&mut out);
        self.logs_to_remove.encode(&mut out);
        let sum = extend_checksum(INITIAL_CHECKSUM, &out);
        out.put_long(i64::from(sum));
        out
    }

    /// Verifies the checksum first. So [`DecodeError::BadValue`] shows the format of a later
    /// version, and never corruption.
    fn decode(content: &[u8]) -> Result<Self, DecodeError> {
        let mut body = Bytes::copy_from_slice(content);
        let seal = body.split_off(content.len().saturating_sub(size_of::<i64>()));
        let seen = Reader::new(&seal).i64()?.cast_unsigned();
        let computed = u64::from(extend_checksum(INITIAL_CHECKSUM, &body));
        if seen != computed {
            return Err(DecodeError::BadChecksum {
                what: "intent",
                seen,
                computed,
            });
        }
        let mut reader = Reader::new(&body);
        let magic = reader.i32()?;
        let version = reader.i32()?;
        let layouts = match (magic, version) {
            (MAGIC, VERSION) => &[InstallationLayout::Complete][..],
            (MAGIC, 1) => &InstallationLayout::ALL,
            _ => &[],
        };
        let content = body.slice(reader.position()..);
        let intent = layouts
            .iter()
            .find_map(|&layout| Self::decode_as(&content, layout));
        intent.ok_or(DecodeError::BadValue {
            what: "intent of version",
            seen: version.into(),
        })
    }

    /// Reads the bytes between the version and the checksum. Returns `None` unless they have
    /// exactly this layout.
    fn decode_as(content: &Bytes, layout: InstallationLayout) -> Option<Self> {
        let mut reader = Reader::new(content);
        let change = match reader.i32().ok()? {
            TRUNCATE_TAG => HistoryChange::Truncate(Truncation::decode(&mut reader).ok()?),
            INSTALL_TAG => HistoryChange::Install(Installation::decode(&mut reader, layout).ok()?),
            AWAIT_RESTORE_TAG => HistoryChange::AwaitRestore,
            _ => return None,
        };
        let intent = Self {
            change,
            snapshots_to_remove: ListedFiles::decode(&mut reader).ok()?,
            logs_to_remove: ListedFiles::decode(&mut reader).ok()?,
        };
        (reader.position() == content.len()).then_some(intent)
    }
}

/// The version of a file whose checksum matches, but whose version or kind of change is unknown.
fn find_unknown_version(content: &[u8]) -> Option<i32> {
    let Err(DecodeError::BadValue { .. }) = ChangeIntent::decode(content) else {
        return None;
    };
    let version = content.get(size_of_val(&MAGIC)..)?.first_chunk()?;
    Some(i32::from_be_bytes(*version))
}

/// Completes a change that an earlier process began. After that, the history can be read.
pub(crate) fn complete_interrupted_change(dirs: &DataDirectories) -> Result<(), RecoverError> {
    let path = intent_path(dirs);
    let Some(content) = atomic::read_if_exists(&*dirs.fs, &path, INTENT_BYTES_MAX)? else {
        return Ok(());
    };
    let intent = ChangeIntent::decode(&content)
        .map_err(|source| RecoverError::UnreadableIntent { path, source })?;
    // The intent itself may be in the page cache only. It must be durable before its steps are.
    dirs.sync_dir(&dirs.snap_dir)?;
    tracing::info!(
        "completing a change of the data files that a crash has interrupted: {:?}",
        intent.change
    );
    intent.apply(dirs)
}

/// Logs or snapshots by zxid and length, oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
struct ListedFiles(Vec<(Zxid, u64)>);

impl ListedFiles {
    fn sync_and_list<'a>(
        dirs: &DataDirectories,
        files: impl IntoIterator<Item = &'a DataFile>,
    ) -> Result<Self, IoError> {
        let files = Vec::from_iter(files);
        let (older, newest) = files.split_at(files.len().saturating_sub(EXACT_LENGTHS_MAX));
        let mut listed = Vec::from_iter(older.iter().map(|file| (file.zxid, ANY_FILE_LENGTH)));
        for file in newest {
            listed.push((file.zxid, sync_length(dirs, file)?));
        }
        Ok(Self(listed))
    }

    fn find_unlisted<'a>(&self, files: &'a [DataFile]) -> Option<&'a DataFile> {
        files.iter().find(|file| {
            !self.0.contains(&(file.zxid, file.bytes))
                && !self.0.contains(&(file.zxid, ANY_FILE_LENGTH))
        })
    }
}

impl Record for ListedFiles {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let files = reader.vec(FILE_ENTRY_BYTES, |reader| {
            Ok((Zxid(reader.i64()?), reader.i64()?.cast_unsigned()))
        })?;
        Ok(Self(files))
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_length(self.0.len());
        for (zxid, bytes) in &self.0 {
            out.put_long(zxid.0);
            out.put_long(bytes.cast_signed());
        }
    }
}

/// Makes the length of a file durable, so that a restart finds the same length after any crash. For
/// this, it writes the last byte again. A sync alone is not enough: after a failed sync, Linux
/// marks the pages as clean and does not write them.
///
/// Returns [`ANY_FILE_LENGTH`] for a file that the server may not change, and for a file with an
/// unreadable end. The change removes the file, so neither matters.
fn sync_length(dirs: &DataDirectories, file: &DataFile) -> Result<u64, IoError> {
    let DataFile { path, bytes, .. } = file;
    let file = match dirs.fs.open(path, OpenMode::Write) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            return Ok(ANY_FILE_LENGTH);
        }
        opened => opened.context(IoOp::Open, path)?,
    };
    if let Some(at) = bytes.checked_sub(1) {
        let mut last = [0];
        if let Err(error) = file.read_at(&mut last, at) {
            tracing::warn!("{} is corrupt: {error}", path.display());
            return Ok(ANY_FILE_LENGTH);
        }
        file.write_all_at(&last, at).context(IoOp::Write, path)?;
    }
    file.set_len(*bytes).context(IoOp::SetLength, path)?;
    file.sync_data().context(IoOp::Sync, path)?;
    Ok(*bytes)
}

fn intent_path(dirs: &DataDirectories) -> PathBuf {
    dirs.snap_dir.join(names::INTENT_FILE)
}

fn unlisted_file_error(dirs: &DataDirectories, file: &Path) -> RecoverError {
    RecoverError::FileNotInIntent {
        file: file.to_owned(),
        intent: intent_path(dirs),
    }
}

fn remove_files<'a>(
    dirs: &DataDirectories,
    dir: &Path,
    files: impl IntoIterator<Item = &'a DataFile>,
) -> Result<(), IoError> {
    for file in files {
        dirs.remove_file(&file.path)?;
    }
    // An earlier process may have removed files without this sync.
    dirs.sync_dir(dir)
}

#[cfg(test)]
mod tests {
    use zk_proto::quorum::{ClusterId, EpochStart, HistoryStage, HistoryStatus, HistoryTag};
    use zk_proto::{OpCode, SessionId, TxnHeader, Xid};

    use super::*;
    use crate::QuarantineKind;
    use crate::quarantine::CopyId;

    fn sample_intents() -> [ChangeIntent; 6] {
        let truncate = |log| {
            HistoryChange::Truncate(Truncation {
                target: Zxid(0x2_0000_0007),
                snapshot: Zxid(0x1_0000_0009),
                log,
            })
        };
        let cut = Some((1234, Zxid(0x2_0000_0007)));
        let zxid = Zxid(0x2_0000_0001);
        let mut tag = HistoryTag::new(ClusterId(0xabc << 70), HistoryStage::Established);
        tag.lineage = tag.lineage.continued_by(EpochStart {
            epoch: 2,
            previous_zxid: Zxid(0x1_0000_000b),
            nonce: 0x21,
        });
        let changes = [
            truncate(None),
            truncate(Some(LastKeptLog {
                zxid,
                truncate_at: None,
            })),
            truncate(Some(LastKeptLog {
                zxid,
                truncate_at: cut,
            })),
            HistoryChange::Install(Installation {
                zxid,
                snapshot_txn: None,
                committed_zxid: Zxid::ZERO,
                copy: None,
                member_files: Some(MemberFiles::default()),
            }),
            HistoryChange::Install(Installation {
                zxid,
                snapshot_txn: Some(TxnHeader {
                    session: SessionId(0x11),
                    cxid: Xid(0x12),
                    zxid,
                    time_ms: 0x13,
                    op: OpCode::SET_DATA,
                }),
                committed_zxid: Zxid(5),
                copy: Some(CopyId {
                    number: 7,
                    kind: QuarantineKind::Committed,
                }),
                member_files: Some(MemberFiles {
                    accepted_epoch: Some(u32::MAX),
                    current_epoch: Some(0),
                    history: HistoryStatus {
                        is_incomplete: true,
                        tag: Some(tag),
                    },
                }),
            }),
            HistoryChange::AwaitRestore,
        ];
        let snapshots = vec![(Zxid(0x2_0000_0009), 100), (Zxid(0x3_0000_0000), 0)];
        changes.map(|change| ChangeIntent {
            change,
            snapshots_to_remove: ListedFiles(snapshots.clone()),
            logs_to_remove: ListedFiles(vec![(Zxid(0x2_0000_0008), 67_108_864)]),
        })
    }

    #[test]
    fn each_kind_of_change_matches_its_golden_file_and_is_read_in_each_version() {
        let names = [
            "truncation-without-log",
            "truncation-of-whole-logs",
            "truncation-within-log",
            "installation-without-options",
            "installation-with-options",
            "restore",
        ];
        for (name, intent) in names.into_iter().zip(sample_intents()) {
            FORMAT.assert_golden(name, &intent.encode());
            for version in 1..=VERSION {
                let read = ChangeIntent::decode(&FORMAT.read_golden(version, name));
                assert_eq!(read.as_ref(), Ok(&intent), "version {version}, {name}");
            }
        }
    }

    #[test]
    fn each_shorter_layout_of_an_installation_gives_all_that_it_contains() {
        let read = |name| ChangeIntent::decode(&FORMAT.read_golden(1, name)).unwrap();
        let [_, _, _, without_options, mut intent, _] = sample_intents();
        assert_eq!(read("intent"), without_options);

        let HistoryChange::Install(mut installation) = intent.change else {
            panic!("the sample is an installation");
        };
        installation.snapshot_txn = None;
        intent.change = HistoryChange::Install(installation.clone());
        assert_eq!(read("installation-without-header"), intent);

        installation.committed_zxid = Zxid::ZERO;
        installation.member_files = None;
        intent.change = HistoryChange::Install(installation);
        assert_eq!(read("installation-without-member-files"), intent);
    }

    #[test]
    fn a_corrupt_intent_is_rejected() {
        for intent in sample_intents() {
            let whole = intent.encode();
            for bit in 0..whole.len() * 8 {
                let mut corrupt = whole.clone();
                corrupt[bit / 8] ^= 1 << (bit % 8);
                assert!(ChangeIntent::decode(&corrupt).is_err(), "bit {bit}");
            }
            for length in 0..whole.len() {
                assert!(
                    ChangeIntent::decode(&whole[..length]).is_err(),
                    "cut to {length}"
                );
            }
        }
    }
}
