//! Reads the memory that this process may use: that of the machine, or the lowest limit of its
//! cgroup and of the ancestors of that cgroup.
//!
//! A read can fail for a moment, for example while the process has no free file descriptor. Such a
//! failure says nothing about the limit, so each of the two sources keeps its last value.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use sysinfo::{MemoryRefreshKind, System};

use crate::mutex::lock;

/// The files with the limits of a cgroup, in version 2 and in version 1. Above `memory.high`, the
/// kernel stalls the process for so long that its sessions expire.
const LIMIT_FILES: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];
/// Version 1 shows a number just below 2^63 in place of "no limit".
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;
const NO_LIMIT: u64 = u64::MAX;

static KNOWN_LIMITS: Mutex<KnownLimits> = Mutex::new(KnownLimits::NONE);

/// The memory that this process may use now. `None` if no read has ever found a limit.
pub(crate) fn memory_limit_bytes() -> Option<u64> {
    let machine_bytes = read_machine_bytes();
    let cgroup_bytes = read_cgroup_bytes(Path::new("/proc/self"));
    lock(&KNOWN_LIMITS).update(machine_bytes, cgroup_bytes)
}

/// The result of the last successful read of each source.
#[derive(Debug)]
struct KnownLimits {
    machine_bytes: u64,
    cgroup_bytes: u64,
}

impl KnownLimits {
    const NONE: Self = Self {
        machine_bytes: NO_LIMIT,
        cgroup_bytes: NO_LIMIT,
    };

    /// Returns the lower limit. An argument is `None` if its read has failed.
    fn update(&mut self, machine_bytes: Option<u64>, cgroup_bytes: Option<u64>) -> Option<u64> {
        self.machine_bytes = machine_bytes.unwrap_or(self.machine_bytes);
        self.cgroup_bytes = cgroup_bytes.unwrap_or(self.cgroup_bytes);
        Some(self.machine_bytes.min(self.cgroup_bytes)).filter(|&bytes| bytes != NO_LIMIT)
    }
}

/// Returns `None` if the read fails, which `sysinfo` reports as 0 bytes.
fn read_machine_bytes() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    Some(system.total_memory()).filter(|&bytes| bytes > 0)
}

/// Returns [`NO_LIMIT`] if no cgroup has a limit, and `None` if any read fails. `process` is a
/// directory of `/proc`.
fn read_cgroup_bytes(process: &Path) -> Option<u64> {
    let cgroups = fs::read_to_string(process.join("cgroup")).ok()?;
    let cgroup = MemoryCgroup::parse(&cgroups)?;
    let mounts = read_lossy(&process.join("mountinfo"))?;
    let mut lowest_bytes = None;
    for (mount_point, directory) in mounts.lines().filter_map(|mount| cgroup.locate(mount)) {
        // Another mount may cover this one.
        if !directory.try_exists().ok()? {
            continue;
        }
        let ancestors = directory.ancestors();
        for ancestor in ancestors.take_while(|ancestor| ancestor.starts_with(&mount_point)) {
            for name in LIMIT_FILES {
                let bytes = read_limit_file(&ancestor.join(name))?;
                lowest_bytes = Some(bytes.min(lowest_bytes.unwrap_or(NO_LIMIT)));
            }
        }
    }
    lowest_bytes
}

/// The path of an unrelated mount need not be UTF-8.
#[expect(clippy::disallowed_methods, reason = "it reads a file of the kernel")]
fn read_lossy(path: &Path) -> Option<String> {
    Some(String::from_utf8_lossy(&fs::read(path).ok()?).into_owned())
}

/// A cgroup has only the files of its version, and none without the memory controller.
fn read_limit_file(path: &Path) -> Option<u64> {
    let text = match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Some(NO_LIMIT),
        text => text.ok()?,
    };
    if text.trim() == "max" {
        return Some(NO_LIMIT);
    }
    match text.trim().parse().ok()? {
        // No process runs in 0 bytes. Tools write this value for a moment, to drop caches.
        0 => None,
        UNLIMITED_BYTES_MIN.. => Some(NO_LIMIT),
        bytes => Some(bytes),
    }
}

/// The cgroup that accounts for the memory of a process.
#[derive(Debug)]
struct MemoryCgroup<'a> {
    path: &'a Path,
    is_version_1: bool,
}

impl<'a> MemoryCgroup<'a> {
    /// Parses lines of the form `ID:CONTROLLERS:PATH`. The line of version 2 has no controllers,
    /// and counts only if version 1 lacks the memory controller.
    fn parse(cgroups: &'a str) -> Option<Self> {
        let parse_line = |line: &'a str| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            let is_version_1 = has_memory_controller(controllers);
            let path = Path::new(path);
            (is_version_1 || controllers.is_empty()).then_some(Self { path, is_version_1 })
        };
        let candidates = cgroups.lines().filter_map(parse_line);
        candidates.max_by_key(|cgroup| cgroup.is_version_1)
    }

    /// Returns the mount point and the cgroup's directory, if this line of `mountinfo` shows the
    /// cgroup. The line is `ID PARENT DEVICE ROOT MOUNT_POINT … - TYPE SOURCE OPTIONS` (proc(5)).
    fn locate(&self, mount: &str) -> Option<(PathBuf, PathBuf)> {
        let (location, file_system) = mount.split_once(" - ")?;
        let is_same_hierarchy = match Vec::from_iter(file_system.split(' '))[..] {
            ["cgroup", _, options] => self.is_version_1 && has_memory_controller(options),
            ["cgroup2", ..] => !self.is_version_1,
            _ => false,
        };
        if !is_same_hierarchy {
            return None;
        }
        let mut paths = location.split(' ').skip(3).map(unescape_path);
        let (root, mount_point) = (paths.next()?, paths.next()?);
        let directory = mount_point.join(self.path.strip_prefix(root).ok()?);
        Some((mount_point, directory))
    }
}

fn has_memory_controller(list: &str) -> bool {
    list.split(',').any(|name| name == "memory")
}

/// The kernel writes these characters in octal. The names of systemd's units have backslashes.
fn unescape_path(field: &str) -> PathBuf {
    let text = field.replace(r"\040", " ").replace(r"\011", "\t");
    text.replace(r"\012", "\n").replace(r"\134", r"\").into()
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the tests create cgroup files")]
mod tests {
    use tempfile::TempDir;

    use super::*;

    const VERSION_2: &str = "30 25 0:26 / @/fs rw shared:4 - cgroup2 cgroup2 rw";

    /// `@` stands for the directory of the files.
    fn create_files(cgroups: &str, mounts: &str, limits: &[(&str, &str)]) -> TempDir {
        let directory = tempfile::tempdir().unwrap();
        let mounts = mounts.replace('@', directory.path().to_str().unwrap());
        let mounts = format!("25 1 8:1 / / rw - ext4 /dev/sda1 rw\n{mounts}");
        for (name, text) in [("cgroup", cgroups), ("mountinfo", &mounts)]
            .iter()
            .chain(limits)
        {
            let path = directory.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        directory
    }

    #[test]
    fn a_failed_read_keeps_the_last_limit_of_its_source() {
        let mut known = KnownLimits::NONE;
        for (machine_bytes, cgroup_bytes, expected) in [
            (None, None, None),
            (None, Some(NO_LIMIT), None),
            (Some(900), None, Some(900)),
            (None, Some(NO_LIMIT), Some(900)),
            (Some(900), Some(200), Some(200)),
            (Some(900), None, Some(200)),
            (None, None, Some(200)),
            (None, Some(300), Some(300)),
            (Some(800), Some(NO_LIMIT), Some(800)),
        ] {
            assert_eq!(known.update(machine_bytes, cgroup_bytes), expected);
        }
    }

    #[test]
    fn each_limit_of_the_cgroup_and_of_its_ancestors_counts() {
        let names = ["fs/a/b", "fs/a", "fs"]
            .map(|cgroup| ["max", "high"].map(|kind| format!("{cgroup}/memory.{kind}")));
        let names = names.as_flattened();
        for lowest in names {
            for other_text in ["max", "900"] {
                let text_of = |name| if name == lowest { "200" } else { other_text };
                let mut limits = Vec::from_iter(names.iter().map(|name| (&**name, text_of(name))));
                limits.extend([("fs/a/other/memory.max", "100"), ("memory.max", "100")]);
                let files = create_files("0::/a/b", VERSION_2, &limits);
                assert_eq!(read_cgroup_bytes(files.path()), Some(200), "{lowest}");
            }
        }
        let files = create_files("0::/a", VERSION_2, &[("fs/a/memory.max", "max")]);
        assert_eq!(read_cgroup_bytes(files.path()), Some(NO_LIMIT));
    }

    #[test]
    fn a_container_finds_its_cgroup_at_the_root_of_a_mount() {
        let cgroups = "5:cpu:/\n4:blkio,memory:/a\\x2db c\n0::/";
        let memory = r"31 25 0:27 /a\134x2db\040c @/memory rw - cgroup cgroup rw,blkio,memory";
        let mounts = format!("{VERSION_2}\n{memory}");
        for (text, expected) in [("200", 200), ("9223372036854771712", NO_LIMIT)] {
            let limits = [
                ("memory/memory.limit_in_bytes", text),
                ("fs/memory.max", "100"),
            ];
            let files = create_files(cgroups, &mounts, &limits);
            assert_eq!(read_cgroup_bytes(files.path()), Some(expected));
        }
    }

    #[test]
    fn a_file_that_cannot_be_read_is_no_higher_limit() {
        let parent_limit = ("fs/memory.max", "900");
        for broken in [
            ("fs/a/memory.max", ""),
            ("fs/a/memory.high", "0"),
            ("fs/a/memory.max/makes-it-a-directory", ""),
            ("fs/renamed/memory.max", "200"),
        ] {
            let files = create_files("0::/a", VERSION_2, &[parent_limit, broken]);
            assert_eq!(read_cgroup_bytes(files.path()), None, "{broken:?}");
        }
        for missing in ["cgroup", "mountinfo"] {
            let files = create_files("0::/", VERSION_2, &[parent_limit]);
            assert_eq!(read_cgroup_bytes(files.path()), Some(900));
            fs::remove_file(files.path().join(missing)).unwrap();
            assert_eq!(read_cgroup_bytes(files.path()), None, "{missing}");
        }
    }
}
