//! File systems with a journal, on loop devices. They need root.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::read_output;

/// The image is sparse. It has this length, unless its own disk has too little space for that.
const IMAGE_BYTES_MAX: u64 = 128 << 30;
/// The position of the completed flushes in a device's `stat` (Linux, `block/stat.rst`).
const FLUSHES_FIELD: usize = 15;

/// A file system with a journal.
#[derive(Debug, Clone, Copy)]
pub(crate) enum JournaledFileSystem {
    Ext4,
    Xfs,
}

impl JournaledFileSystem {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }

    const fn mkfs_options(self) -> &'static str {
        match self {
            // Otherwise the kernel initializes the file system during the measurement.
            Self::Ext4 => "-q -j -J size=128 -N 200000 -E lazy_itable_init=0,lazy_journal_init=0",
            Self::Xfs => "-q",
        }
    }
}

/// A mounted, empty file system. Dropping this unmounts and deletes it.
#[derive(Debug)]
pub(crate) struct LoopDisk {
    directory: PathBuf,
}

impl LoopDisk {
    /// Creates the directory `name` in `parent`, with its image beside it. Replaces the disk that
    /// an interrupted run has left there.
    pub(crate) fn mount(parent: &Path, name: &str, kind: JournaledFileSystem) -> Result<Self> {
        let directory = parent.join(name);
        remove_disk(&directory)?;
        fs::create_dir_all(&directory)?;
        let disk = Self { directory };
        let image = image_path(&disk.directory);
        let volume = rustix::fs::statvfs(parent)?;
        let free_bytes = volume.f_bavail * volume.f_frsize;
        fs::File::create(&image)?.set_len(IMAGE_BYTES_MAX.min(free_bytes / 4 * 3))?;
        let mut mkfs = Command::new(format!("mkfs.{}", kind.name()));
        read_output(mkfs.args(kind.mkfs_options().split(' ')).arg(&image))?;
        // Without direct I/O, the page cache would hold all data twice.
        let mut attach = Command::new("losetup");
        attach.args(["--find", "--show", "--direct-io=on"]);
        let device = read_output(attach.arg(&image))?;
        let mounted = read_output(Command::new("mount").arg(&device).arg(&disk.directory));
        // The kernel detaches a device that is in use when it is unmounted.
        read_output(Command::new("losetup").args(["--detach", &device]))?;
        mounted.map(|_| disk)
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The number of flushes that the block device has completed.
    pub(crate) fn count_flushes(&self) -> Result<u64> {
        let counters = fs::read_to_string(device_directory(&self.directory)?.join("stat"))?;
        let flushes = counters.split_whitespace().nth(FLUSHES_FIELD);
        Ok(flushes.context("flushes need Linux 5.5")?.parse()?)
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if let Err(error) = remove_disk(&self.directory) {
            eprintln!("{} stays: {error}", self.directory.display());
        }
    }
}

/// Whether the directory is on XFS, or on ext4 with a journal.
pub(crate) fn has_journal(directory: &Path) -> Result<bool> {
    Ok(match file_system_type(directory)?.as_str() {
        "xfs" => true,
        "ext4" => {
            let device = device_directory(directory)?;
            let name = device.file_name().unwrap_or_default();
            let settings = Path::new("/sys/fs/ext4").join(name);
            fs::read_to_string(settings.join("journal_task"))?.trim() != "<none>"
        }
        _ => false,
    })
}

/// Describes the file system of a directory for a report.
pub(crate) fn describe_file_system(directory: &Path) -> Result<String> {
    let mut text = file_system_type(directory)?;
    if text == "ext4" {
        let with = if has_journal(directory)? {
            "with"
        } else {
            "without"
        };
        text = format!("ext4 {with} a journal");
    }
    if device_directory(directory).is_ok_and(|device| device.join("loop").exists()) {
        text.push_str(" on a loop device");
    }
    Ok(text)
}

fn file_system_type(directory: &Path) -> Result<String> {
    let table = read_output(Command::new("df").arg("--output=fstype").arg(directory))?;
    Ok(table.lines().last().unwrap_or_default().trim().to_owned())
}

/// The directory in `/sys` of the block device that holds `directory`.
fn device_directory(directory: &Path) -> Result<PathBuf> {
    let device = fs::metadata(directory)?.dev();
    let major = rustix::fs::major(device);
    let minor = rustix::fs::minor(device);
    Ok(fs::canonicalize(format!("/sys/dev/block/{major}:{minor}"))?)
}

fn image_path(directory: &Path) -> PathBuf {
    directory.with_extension("img")
}

fn remove_disk(directory: &Path) -> Result<()> {
    if !directory.exists() {
        return Ok(());
    }
    if fs::metadata(directory)?.dev() != fs::metadata(directory.join(".."))?.dev() {
        read_output(Command::new("umount").arg(directory))?;
    }
    if image_path(directory).exists() {
        fs::remove_file(image_path(directory))?;
    }
    Ok(fs::remove_dir(directory)?)
}
