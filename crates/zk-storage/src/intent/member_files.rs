//! The small files that an installation writes together with its snapshot.

use zk_proto::quorum::{HistoryStatus, HistoryTag};
use zk_proto::{DecodeError, Reader, Record, Writer};

use crate::directories::DataDirectories;
use crate::replication::epochs::{read_epoch_file, write_epoch_file};
use crate::replication::history_files;
use crate::{EpochError, IoError, atomic, names};

/// Stands for "no epoch file".
const NO_EPOCH: i64 = -1;

/// The content of the files that say which history a server has. `None` is a missing file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MemberFiles {
    pub(crate) accepted_epoch: Option<u32>,
    pub(crate) current_epoch: Option<u32>,
    pub(crate) history: HistoryStatus,
}

impl MemberFiles {
    pub(crate) fn read(dirs: &DataDirectories) -> Result<Self, EpochError> {
        Ok(Self {
            accepted_epoch: read_epoch_file(dirs, names::ACCEPTED_EPOCH_FILE)?,
            current_epoch: read_epoch_file(dirs, names::CURRENT_EPOCH_FILE)?,
            history: history_files::read_status(dirs)?,
        })
    }

    /// Gives the files this content, durably. The present files may be corrupt.
    pub(super) fn write(&self, dirs: &DataDirectories) -> Result<(), IoError> {
        for (name, epoch) in [
            (names::CURRENT_EPOCH_FILE, self.current_epoch),
            (names::ACCEPTED_EPOCH_FILE, self.accepted_epoch),
        ] {
            match epoch {
                Some(epoch) => write_epoch_file(dirs, name, epoch)?,
                None => _ = atomic::remove_if_exists(&*dirs.fs, &dirs.snap_dir.join(name))?,
            }
        }
        match &self.history.tag {
            Some(tag) => history_files::write_tag(dirs, tag)?,
            None => history_files::remove_tag(dirs)?,
        }
        if !self.history.is_incomplete {
            history_files::mark_complete(dirs)?;
        }
        // An earlier process may have removed files without this sync.
        dirs.sync_dir(&dirs.snap_dir)
    }
}

/// Layout: long accepted epoch or −1, long current epoch or −1, bool is incomplete, bool has tag,
/// and the tag if there is one.
impl Record for MemberFiles {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let accepted_epoch = u32::try_from(reader.i64()?).ok();
        let current_epoch = u32::try_from(reader.i64()?).ok();
        let is_incomplete = reader.bool()?;
        let tag = reader.bool()?.then(|| HistoryTag::decode(reader));
        let tag = tag.transpose()?;
        Ok(Self {
            accepted_epoch,
            current_epoch,
            history: HistoryStatus { tag, is_incomplete },
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_long(self.accepted_epoch.map_or(NO_EPOCH, i64::from));
        out.put_long(self.current_epoch.map_or(NO_EPOCH, i64::from));
        out.put_bool(self.history.is_incomplete);
        out.put_bool(self.history.tag.is_some());
        if let Some(tag) = &self.history.tag {
            tag.encode(out);
        }
    }
}
