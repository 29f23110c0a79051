//! The one or two volumes that hold the directories of a server.

use std::ops::Add;
use std::path::{Path, PathBuf};

use crate::directories::DataDirectories;
use crate::error::IoContext;
use crate::{DiskSpace, IoError, IoOp};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum VolumeRole {
    /// The volume of the snapshots. It usually has the logs too.
    Data,
    /// The volume of the logs, if it is another one.
    Logs,
}

/// The volumes and their space at one moment.
#[derive(Debug)]
pub(super) struct Volumes {
    data: (PathBuf, DiskSpace),
    logs: Option<(PathBuf, DiskSpace)>,
}

impl Volumes {
    pub(super) fn measure(dirs: &DataDirectories) -> Result<Self, IoError> {
        let data = measure(dirs, &dirs.snap_dir)?;
        let logs = measure(dirs, &dirs.log_dir)?;
        Ok(Self {
            data: (dirs.snap_dir.clone(), data),
            logs: (logs.device != data.device).then(|| (dirs.log_dir.clone(), logs)),
        })
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (VolumeRole, &Path, DiskSpace)> {
        let (dir, space) = &self.data;
        let logs = self.logs.iter();
        std::iter::once((VolumeRole::Data, &**dir, *space))
            .chain(logs.map(|(dir, space)| (VolumeRole::Logs, &**dir, *space)))
    }

    pub(super) fn volume_of(&self, path: &Path) -> VolumeRole {
        match &self.logs {
            Some((dir, _)) if path.starts_with(dir) => VolumeRole::Logs,
            _ => VolumeRole::Data,
        }
    }

    pub(super) fn free(&self) -> VolumeBytes {
        self.sum(self.iter().map(|(_, dir, space)| (dir, space.free_bytes)))
    }

    /// The space that this many directories or short files take beside the snapshots.
    pub(super) const fn blocks(&self, count: u64) -> VolumeBytes {
        VolumeBytes {
            data: self.data.1.block_bytes.saturating_mul(count),
            logs: 0,
        }
    }

    /// Adds up the lengths of files, for each volume.
    pub(super) fn sum<'a>(&self, files: impl IntoIterator<Item = (&'a Path, u64)>) -> VolumeBytes {
        let mut sum = VolumeBytes::default();
        for (path, bytes) in files {
            let total = match self.volume_of(path) {
                VolumeRole::Data => &mut sum.data,
                VolumeRole::Logs => &mut sum.logs,
            };
            *total = total.saturating_add(bytes);
        }
        sum
    }
}

/// A number of bytes for each volume.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct VolumeBytes {
    pub(super) data: u64,
    pub(super) logs: u64,
}

impl VolumeBytes {
    /// No byte on the volume `full`, and any number on the other one.
    pub(super) const fn unlimited_except(full: VolumeRole) -> Self {
        match full {
            VolumeRole::Data => Self {
                data: 0,
                logs: u64::MAX,
            },
            VolumeRole::Logs => Self {
                data: u64::MAX,
                logs: 0,
            },
        }
    }

    pub(super) const fn on(self, volume: VolumeRole) -> u64 {
        match volume {
            VolumeRole::Data => self.data,
            VolumeRole::Logs => self.logs,
        }
    }

    pub(super) const fn divide(self, divisor: u64) -> Self {
        Self {
            data: self.data / divisor,
            logs: self.logs / divisor,
        }
    }

    /// `None` if `other` is larger on a volume.
    pub(super) fn checked_sub(self, other: Self) -> Option<Self> {
        Some(Self {
            data: self.data.checked_sub(other.data)?,
            logs: self.logs.checked_sub(other.logs)?,
        })
    }
}

impl Add for VolumeBytes {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            data: self.data.saturating_add(other.data),
            logs: self.logs.saturating_add(other.logs),
        }
    }
}

pub(super) fn measure(dirs: &DataDirectories, dir: &Path) -> Result<DiskSpace, IoError> {
    dirs.fs.disk_space(dir).context(IoOp::MeasureSpace, dir)
}
