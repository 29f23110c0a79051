//! A reconfig survives a restart although the server cannot replace `zoo.cfg`.

use std::any::Any;
use std::io;

use zk_storage::{DirEntry, DiskSpace, File, FileId, OpenMode};

use super::*;

const FIRST_VERSION: i64 = 0x1_0000_0000;
const DISKS: [RestrictedDisk; 3] = [
    RestrictedDisk::MountedFile,
    RestrictedDisk::Directory(ErrorKind::ReadOnlyFilesystem),
    RestrictedDisk::Directory(ErrorKind::PermissionDenied),
];

fn four_servers() -> EnsembleConfig {
    parse_members(FOUR_SERVERS, FIRST_VERSION + 5)
}

fn dir_with_overlay(active: &EnsembleConfig, proposed: Option<&EnsembleConfig>) -> ConfigDir {
    let home = ConfigDir::new(STATIC_CONFIG);
    let mut files = home.open_on(Arc::new(RestrictedDisk::MountedFile));
    files.save(active, proposed).unwrap();
    home
}

fn edit_file(home: &ConfigDir, suffix: &str, old: &str, new: &str) {
    let text = home.read_text(suffix).unwrap();
    std::fs::write(home.path(suffix), text.replace(old, new)).unwrap();
}

#[test]
fn each_step_of_a_reconfig_survives_a_restart_with_a_read_only_file() {
    let without_own = parse_members("server.1=a:1:2\nserver.3=c:1:2", FIRST_VERSION + 6);
    for disk in DISKS {
        let home = ConfigDir::new(STATIC_CONFIG);
        let before = home.read_text("");
        for (active, proposed, port) in [
            (three_servers(FIRST_VERSION), Some(four_servers()), 2181),
            (four_servers(), None, 2182),
            (four_servers(), Some(without_own.clone()), 2182),
            (four_servers(), None, 2182),
            (without_own.clone(), None, 2182),
        ] {
            let mut files = home.open_on(Arc::new(disk));
            files.save(&active, proposed.as_ref()).unwrap();
            let known = KnownMemberships::new(active, proposed);
            assert_eq!(home.membership().to_known(), known, "{disk:?}");
            assert_eq!(home.load().config.client_port.port, port);
        }
        assert_eq!(home.read_text(""), before);
    }
}

#[test]
fn without_a_reconfig_a_start_reads_only_the_read_only_file() {
    let first = three_servers(FIRST_VERSION);
    for disk in DISKS {
        let home = ConfigDir::new(STATIC_CONFIG);
        let configured = home.membership();
        let mut files = home.open_on(Arc::new(disk));
        files.save(&three_servers(0), Some(&first)).unwrap();
        files.save(&first, None).unwrap();
        assert_eq!(home.membership(), configured, "{disk:?}");
        files.save(&first, Some(&four_servers())).unwrap();
        files.save(&first, None).unwrap();
        assert_eq!(home.membership(), configured, "{disk:?}");
    }
}

/// Otherwise a copy of `dataDir` on other machines would pose as a member of the original ensemble.
#[test]
fn only_other_configured_members_end_the_overlay() {
    let home = dir_with_overlay(&four_servers(), None);
    edit_file(&home, "", "reconfigEnabled=true", "reconfigEnabled=false");
    assert_eq!(home.membership().ensemble, four_servers());
    edit_file(&home, "", ":2888", ".staging:2888");
    assert_eq!(home.membership().ensemble.version(), Zxid::ZERO);
}

#[test]
fn the_members_move_into_a_file_that_has_become_writable_unless_one_is_proposed() {
    for proposed in [None, Some(three_servers(FIRST_VERSION + 6))] {
        let home = dir_with_overlay(&four_servers(), proposed.as_ref());
        home.membership_files();
        assert_eq!(home.read_text(".members").is_some(), proposed.is_some());
        let known = KnownMemberships::new(four_servers(), proposed);
        assert_eq!(home.membership().to_known(), known);
    }
}

#[test]
fn the_overlay_matches_its_golden_file() {
    let proposed = three_servers(FIRST_VERSION + 6);
    dir_with_overlay(&four_servers(), Some(&proposed)).assert_golden(".members");
}

#[test]
fn an_incomplete_overlay_prevents_the_start() {
    let home = dir_with_overlay(&four_servers(), None);
    edit_file(&home, ".members", "[own]", "");
    let error = Config::load(&home.path(""), &[], &[]).unwrap_err();
    assert!(error.to_string().contains("zoo.cfg.members"), "{error}");
}

#[test]
fn a_failed_write_of_the_overlay_is_an_error() {
    let home = ConfigDir::new(STATIC_CONFIG);
    let mut files = home.open_on(Arc::new(RestrictedDisk::MountedFile));
    std::fs::create_dir(home.path(".members")).unwrap();
    files.save(&four_servers(), None).unwrap_err();
}

/// The real disk, with restrictions that also hold for root.
#[derive(Debug, Clone, Copy)]
enum RestrictedDisk {
    /// Only `zoo.cfg` cannot be replaced.
    MountedFile,
    /// Only the overlay can be replaced.
    Directory(ErrorKind),
}

impl FileSystem for RestrictedDisk {
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match *self {
            Self::MountedFile if to.ends_with("zoo.cfg") => Err(ErrorKind::ResourceBusy.into()),
            Self::Directory(kind) if !to.ends_with(MEMBERSHIP_OVERLAY_FILE) => Err(kind.into()),
            _ => RealFileSystem.rename(from, to),
        }
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        RealFileSystem.open(path, mode)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealFileSystem.create_dir_all(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        RealFileSystem.exists(path)
    }

    fn file_id_at(&self, path: &Path) -> io::Result<Option<FileId>> {
        RealFileSystem.file_id_at(path)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        RealFileSystem.list(dir)
    }

    fn list_dirs(&self, dir: &Path) -> io::Result<Vec<String>> {
        RealFileSystem.list_dirs(dir)
    }

    fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        RealFileSystem.remove_dir(dir)
    }

    fn copy_permissions(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealFileSystem.copy_permissions(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        RealFileSystem.remove(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        RealFileSystem.sync_dir(dir)
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Any + Send + Sync>>> {
        RealFileSystem.lock(path)
    }

    fn disk_space(&self, dir: &Path) -> io::Result<DiskSpace> {
        RealFileSystem.disk_space(dir)
    }

    fn reads_ahead(&self) -> bool {
        false
    }
}
