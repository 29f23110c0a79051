//! The files of a pod: its volumes, and those of the chart's ConfigMap.
#![expect(clippy::disallowed_methods, reason = "it reads and writes files")]

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use zk_proto::quorum::EnsembleConfig;
use zk_storage::{RealFileSystem, atomic};

use super::decisions::VolumeContent;
use super::names::{PodId, PodIds, list_members};

/// While this file exists, the data is incomplete.
const BACKUP_NAME: &str = "restore.zk";
/// The name is hidden, so the volume still counts as empty.
const RESTORE_LOCK_NAME: &str = ".restore.lock";
/// With this file, the server accepts an empty `dataDir` although `db.autocreate` is false.
const INITIALIZE_NAME: &str = "initialize";
/// The entries that a volume without data can have, besides hidden ones.
const BLANK_NAMES: [&str; 3] = ["lost+found", "conf", INITIALIZE_NAME];

#[derive(Debug, Clone, clap::Args)]
pub(super) struct PodFiles {
    /// The directory of the ConfigMap
    #[arg(long, default_value = "/chart")]
    chart_dir: PathBuf,
    /// The dataDir
    #[arg(long, default_value = "/data")]
    pub(super) data_dir: PathBuf,
    /// The dataLogDir
    #[arg(long, env = "LOG_DIR", default_value = "/data")]
    pub(super) log_dir: PathBuf,
}

impl PodFiles {
    /// The server rewrites this file, so it is on the volume.
    pub(super) fn config_path(&self) -> PathBuf {
        self.config_dir().join("zoo.cfg")
    }

    pub(super) fn backup_path(&self) -> PathBuf {
        self.data_dir.join(BACKUP_NAME)
    }

    /// Excludes other restores until the file is dropped. A restore outlives its `kubectl exec`,
    /// and would start the server in the middle of the next one.
    pub(super) fn lock_restore(&self) -> Result<File> {
        let path = self.data_dir.join(RESTORE_LOCK_NAME);
        let describe_failure = || format!("cannot lock {}", path.display());
        let file = File::create(&path).with_context(describe_failure)?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::WouldBlock) => {
                bail!("an earlier restore still runs: wait for it, or delete this pod to end it")
            }
            Err(TryLockError::Error(error)) => Err(error).with_context(describe_failure),
        }
    }

    pub(super) fn inspect_volumes(&self) -> Result<VolumeContent> {
        // A restore writes the membership before it removes the backup.
        let is_restoring = self.backup_path().try_exists()?;
        if self.config_path().try_exists()? {
            return Ok(VolumeContent::Member);
        }
        if is_restoring {
            return Ok(VolumeContent::Restoring);
        }
        if has_server_file(&self.data_dir, "snapshot.")? {
            return Ok(if has_server_file(&self.log_dir, "log.")? {
                VolumeContent::EarlierServer
            } else {
                VolumeContent::OnlySnapshots
            });
        }
        for dir in [&self.data_dir, &self.log_dir] {
            let is_blank = |name: &str| name.starts_with('.') || BLANK_NAMES.contains(&name);
            if let Some(name) = list_names(dir)?.iter().find(|name| !is_blank(name)) {
                return Ok(VolumeContent::Unknown(dir.join(name).display().to_string()));
            }
        }
        Ok(VolumeContent::Empty)
    }

    /// Kubernetes updates this file without a restart of the pod.
    pub(super) fn awaits_restore(&self) -> Result<bool> {
        Ok(self.chart_dir.join("await-restore").try_exists()?)
    }

    /// Kubernetes updates this file without a restart of the pod.
    pub(super) fn read_earlier_servers(&self) -> Result<u8> {
        let text = read_if_exists(&self.chart_dir.join("take-over-servers"))?;
        let count = text.map_or(Ok(0), |text| text.trim().parse());
        count.context("takeOverServers is not valid")
    }

    pub(super) fn read_chart_setting(&self, key: &str) -> Result<Option<String>> {
        let settings = read_text(&self.chart_dir.join("zoo.cfg"))?;
        Ok(find_setting(&settings, key).map(str::to_owned))
    }

    /// The last members that the server has received from a leader, if any.
    pub(super) fn read_members(&self) -> Result<PodIds> {
        let config = read_if_exists(&self.config_path())?.unwrap_or_default();
        Ok(
            read_dynamic_config(&config)?
                .map_or_else(PodIds::new, |members| list_members(&members)),
        )
    }

    /// The `server.N` lines of `zoo.cfg`, and those of its `dynamicConfigFile`.
    pub(super) fn read_memberships(&self) -> Result<Vec<EnsembleConfig>> {
        let config = read_if_exists(&self.config_path())?.unwrap_or_default();
        let lines: Vec<_> = config.lines().filter(|line| is_server_line(line)).collect();
        let members = lines.join("\n").parse();
        let describe_failure = || format!("cannot parse {}", self.config_path().display());
        let mut memberships = vec![members.with_context(describe_failure)?];
        memberships.extend(read_dynamic_config(&config)?);
        Ok(memberships)
    }

    /// The members of a reconfig that is not known to be committed.
    pub(super) fn read_proposed_membership(&self) -> Result<Option<EnsembleConfig>> {
        let path = self.proposal_path();
        let members = read_if_exists(&path)?.map(|text| text.parse()).transpose();
        members.with_context(|| format!("cannot parse {}", path.display()))
    }

    /// Replaces the `server.N` line in the files of a lone member. Each membership keeps its
    /// version, so the reconfigs in the server's history do not undo the change.
    pub(super) fn replace_server_lines(&self, own_line: &str) -> Result<()> {
        // No later start could correct a line that it cannot read.
        let parsed = own_line.parse::<EnsembleConfig>();
        parsed.with_context(|| format!("cannot store {own_line}"))?;
        let config = read_text(&self.config_path())?;
        let dynamic = find_setting(&config, "dynamicConfigFile").map(PathBuf::from);
        // The proposal comes first, so that the next start repeats an interrupted change.
        let paths = [
            Some(self.proposal_path()),
            dynamic,
            Some(self.config_path()),
        ];
        for path in paths.into_iter().flatten() {
            let Some(text) = read_if_exists(&path)? else {
                continue;
            };
            let replace = |line| if is_server_line(line) { own_line } else { line };
            let lines: Vec<_> = text.lines().map(replace).collect();
            replace_text(&path, &lines.join("\n"))?;
        }
        Ok(())
    }

    /// Writes the first members. Only with `begins_history` may the server vote without data.
    pub(super) fn write_members(&self, lines: &[String], begins_history: bool) -> Result<()> {
        fs::create_dir_all(self.config_dir())?;
        let initialize = self.data_dir.join(INITIALIZE_NAME);
        if begins_history {
            fs::write(initialize, "")?;
        } else {
            atomic::remove_if_exists(&RealFileSystem, &initialize)?;
        }
        atomic::sync_dir(&RealFileSystem, &self.data_dir)?;
        replace_text(&self.config_path(), &lines.join("\n"))
    }

    /// Replaces all settings by those of the chart, and keeps the members.
    pub(super) fn prepare_start(&self, id: PodId) -> Result<()> {
        let (config, settings) = (self.config_path(), self.chart_dir.join("zoo.cfg"));
        let (config, settings) = (read_text(&config)?, read_text(&settings)?);
        let is_about_members =
            |line: &&str| is_server_line(line) || line.starts_with("dynamicConfigFile=");
        let members = config.lines().filter(is_about_members);
        let lines: Vec<_> = settings.lines().chain(members).collect();
        replace_text(&self.config_path(), &lines.join("\n"))?;
        let myid = format!("{id}\n");
        atomic::replace_file(&RealFileSystem, &self.data_dir, "myid", myid.as_bytes())?;
        Ok(())
    }

    fn config_dir(&self) -> PathBuf {
        self.data_dir.join("conf")
    }

    fn proposal_path(&self) -> PathBuf {
        self.config_dir().join("zoo.cfg.dynamic.next")
    }
}

/// Writes `text` and a line end, atomically and durably.
fn replace_text(path: &Path, text: &str) -> Result<()> {
    let name = path.file_name().and_then(|name| name.to_str());
    let (Some(dir), Some(name)) = (path.parent(), name) else {
        bail!("{} is not the path of a file", path.display());
    };
    atomic::replace_file(&RealFileSystem, dir, name, format!("{text}\n").as_bytes())?;
    Ok(())
}

fn is_server_line(line: &str) -> bool {
    line.starts_with("server.")
}

/// Returns `None` if `config`, the text of `zoo.cfg`, names no `dynamicConfigFile`.
fn read_dynamic_config(config: &str) -> Result<Option<EnsembleConfig>> {
    let Some(path) = find_setting(config, "dynamicConfigFile") else {
        return Ok(None);
    };
    let members = read_text(path.as_ref())?.parse();
    Ok(Some(
        members.with_context(|| format!("cannot parse {path}"))?,
    ))
}

/// The chart and the server write each setting as `key=value`. The last one counts.
fn find_setting<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut lines = text.lines().rev();
    lines.find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
}

fn has_server_file(dir: &Path, prefix: &str) -> Result<bool> {
    let dir = dir.join("version-2");
    let names = if dir.try_exists()? {
        list_names(&dir)?
    } else {
        Vec::new()
    };
    Ok(names.iter().any(|name| name.starts_with(prefix)))
}

fn list_names(dir: &Path) -> Result<Vec<String>> {
    let read_name =
        |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    let names: io::Result<_> =
        fs::read_dir(dir).and_then(|entries| entries.map(read_name).collect());
    names.with_context(|| format!("cannot list {}", dir.display()))
}

pub(super) fn read_text(path: &Path) -> Result<String> {
    read_if_exists(path)?.with_context(|| format!("{} does not exist", path.display()))
}

fn read_if_exists(path: &Path) -> Result<Option<String>> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

#[cfg(test)]
pub(super) mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::pod::names::tests::{ids, names};

    /// Blanks separate the paths of empty files.
    pub(in crate::pod) fn create_files(paths: &str) -> (TempDir, PodFiles) {
        let root = tempfile::tempdir().unwrap();
        let blank = "chart/zoo.cfg data/lost+found/1 log/.snapshot/1";
        for path in blank.split(' ').chain(paths.split_whitespace()) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        let files = PodFiles {
            chart_dir: root.path().join("chart"),
            data_dir: root.path().join("data"),
            log_dir: root.path().join("log"),
        };
        (root, files)
    }

    #[test]
    fn only_volumes_without_any_unknown_file_are_empty() {
        let unknown = |path: &str| VolumeContent::Unknown(path.to_owned());
        for (paths, expected) in [
            ("", VolumeContent::Empty),
            (
                "data/initialize data/conf/zoo.cfg.tmp",
                VolumeContent::Empty,
            ),
            ("data/conf/zoo.cfg", VolumeContent::Member),
            ("data/conf/zoo.cfg data/restore.zk", VolumeContent::Member),
            (
                "data/restore.zk data/version-2/snapshot.1",
                VolumeContent::Restoring,
            ),
            (
                "data/version-2/snapshot.0 log/version-2/log.1",
                VolumeContent::EarlierServer,
            ),
            (
                "data/version-2/snapshot.0 data/version-2/log.1",
                VolumeContent::OnlySnapshots,
            ),
            ("data/data/version-2/snapshot.0", unknown("data/data")),
            ("data/version-2/log.1", unknown("data/version-2")),
            ("log/version-2/log.1", unknown("log/version-2")),
        ] {
            let (root, files) = create_files(paths);
            let expected = match expected {
                VolumeContent::Unknown(path) => unknown(root.path().join(path).to_str().unwrap()),
                content => content,
            };
            assert_eq!(files.inspect_volumes().unwrap(), expected, "{paths}");
        }
    }

    #[test]
    fn a_second_restore_is_refused_until_the_first_has_ended() {
        let (_root, files) = create_files("");
        let first = files.lock_restore().unwrap();
        let refusal = files.lock_restore().unwrap_err().to_string();
        assert!(refusal.contains("still runs"), "{refusal}");
        assert_eq!(files.inspect_volumes().unwrap(), VolumeContent::Empty);
        first.unlock().unwrap();
        files.lock_restore().unwrap();
    }

    #[test]
    fn a_missing_volume_is_an_error() {
        let (_root, files) = create_files("");
        fs::remove_dir_all(&files.log_dir).unwrap();
        files.inspect_volumes().unwrap_err();
    }

    #[test]
    fn a_pod_that_joins_after_an_interrupted_begin_does_not_vote_without_data() {
        let (_root, files) = create_files("");
        let lines = names().server_lines(&ids(&[1]));
        for begins_history in [true, false] {
            files.write_members(&lines, begins_history).unwrap();
            assert_eq!(files.data_dir.join("initialize").exists(), begins_history);
        }
    }

    #[test]
    fn a_start_takes_the_settings_of_the_chart_and_keeps_the_members() {
        let (root, files) = create_files("data/conf/zoo.cfg");
        let dynamic = root.path().join("members");
        let pointer = format!("dynamicConfigFile={}\n", dynamic.display());
        fs::write(dynamic, "server.1=a:1:2\nserver.2=b:1:2").unwrap();
        fs::write(files.config_path(), format!("tickTime=1\n{pointer}")).unwrap();
        fs::write(files.chart_dir.join("zoo.cfg"), "tickTime=2").unwrap();
        files.prepare_start(PodId::FIRST).unwrap();
        let config = read_text(&files.config_path()).unwrap();
        assert_eq!(config, format!("tickTime=2\n{pointer}"));
        assert_eq!(read_text(&files.data_dir.join("myid")).unwrap(), "1\n");
        assert_eq!(files.read_members().unwrap(), ids(&[1, 2]));
    }

    #[test]
    fn a_lone_member_stores_its_host_in_each_file_and_keeps_the_versions() {
        let (old, new) = ("server.1=zk-0.prod:1:2", "server.1=zk-0.test:1:2");
        let (_root, files) = create_files("data/conf/zoo.cfg");
        let dynamic = files.config_dir().join("zoo.cfg.dynamic.100000005");
        let pointer = format!("dynamicConfigFile={}\n", dynamic.display());
        for config in [format!("tickTime=1\n{old}\n"), pointer] {
            fs::write(files.config_path(), &config).unwrap();
            fs::write(&dynamic, old).unwrap();
            fs::write(files.proposal_path(), format!("{old}\nversion=100000006")).unwrap();
            files.replace_server_lines(new).unwrap();
            files.replace_server_lines("server.1=a:b:1:2").unwrap_err();
            let stored = read_text(&files.config_path()).unwrap();
            assert_eq!(stored, config.replace(old, new));
            let active = files.read_memberships().unwrap().pop();
            assert_eq!(active, new.parse().ok());
            let proposed = files.read_proposed_membership().unwrap();
            assert_eq!(proposed, format!("{new}\nversion=100000006").parse().ok());
        }
    }
}
