//! Checks for an ensemble that has recovered from faults.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, io};

use zk_proto::{Request, Zxid};

use crate::ensemble::{Ensemble, copy_files, remove_epoch_files, version_directory};
use crate::java::java_command;
use crate::load::WriteLedger;
use crate::process::{ServerKind, ServerProcess, ServerSettings, reserve_address};
use crate::tree::{SUPER_DIGEST, TreeDump, assert_same_tree, become_super_user, read_tree};
use crate::{APACHE_CLASS_PATH, RawClient, binary_path};

const SESSION_TIMEOUT: Duration = Duration::from_secs(30);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Each server writes the ensemble's configuration into this znode itself, at its own time. A
/// standalone server has none.
const CONFIG_PATH: &str = "/zookeeper/config";

/// Compares the trees of all members with each other and with the ledgers of the writers. Returns
/// the tree. All members must serve, and nobody may write meanwhile.
///
/// # Panics
/// If an acknowledged write is missing at a member, if the trees of members differ, or if a member
/// has found a digest mismatch.
pub fn check_members(ensemble: &Ensemble, ledgers: &[WriteLedger]) -> TreeDump {
    let trees: Vec<_> = ensemble
        .sids()
        .into_iter()
        .map(|sid| (sid, read_synced_tree(ensemble.address(sid))))
        .collect();
    let (_, first) = trees.first().expect("an ensemble has members");
    for (sid, tree) in &trees {
        let member = format!("member {sid}, {:?}", ensemble.server_kind(*sid));
        for ledger in ledgers {
            ledger.check(&member, tree);
        }
        assert_same_tree(&member, tree, first, &[CONFIG_PATH]);
        if !ensemble.has_faulty_links() {
            let config = |tree: &TreeDump| tree.get(CONFIG_PATH).map(|znode| znode.data.clone());
            assert_eq!(config(tree), config(first), "{member}: {CONFIG_PATH}");
        }
    }
    check_zxids(ensemble);
    // Apache's servers find digest mismatches among themselves after they were killed and
    // synchronized.
    let is_apaches = |sid: &u8| ensemble.server_kind(*sid) == ServerKind::Apache;
    let apaches = ensemble.sids().into_iter().filter(is_apaches).count();
    for sid in ensemble.sids() {
        if apaches < 2 || !is_apaches(&sid) {
            let stats = ensemble.mntr_stats(sid);
            assert_eq!(stats.number("digest_mismatches_count"), 0, "member {sid}");
        }
    }
    trees
        .into_iter()
        .next()
        .map(|(_, tree)| tree)
        .expect("an ensemble has members")
}

/// The tree of a member, once the member has all committed transactions.
///
/// # Panics
/// If the member does not serve, or if its super user differs from [`SUPER_DIGEST`].
#[must_use]
pub fn read_synced_tree(member: SocketAddr) -> TreeDump {
    let tree = || -> io::Result<TreeDump> {
        let mut client = RawClient::connect(member, SESSION_TIMEOUT)?;
        become_super_user(&mut client)?;
        let path = String::from("/");
        client.call_ok(Request::Sync { path })?;
        let tree = read_tree(&mut client)?;
        client.call_ok(Request::CloseSession)?;
        Ok(tree)
    };
    tree().unwrap_or_else(|error| panic!("the tree of {member}: {error}"))
}

fn check_zxids(ensemble: &Ensemble) {
    let began = Instant::now();
    loop {
        let zxid = |sid: u8| ensemble.status(sid).map(|status| status.zxid);
        let zxids: Vec<Option<Zxid>> = ensemble.sids().into_iter().map(zxid).collect();
        if zxids
            .iter()
            .all(|zxid| zxid.is_some() && Some(zxid) == zxids.first())
        {
            return;
        }
        assert!(
            began.elapsed() < CATCH_UP_TIMEOUT,
            "the last zxids of the members differ: {zxids:?}"
        );
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Checks the files of members that have stopped. The tools of each kind in `readers` must read
/// all of them, and a server of that kind that runs alone on a copy must show `tree`.
///
/// An Apache server before 3.9.3 that loses its leader during synchronization forgets the
/// transactions that it has not logged yet. It continues with its memory, and leaves a gap in its
/// log (ZOOKEEPER-4712). On the data of such a member, and only there, our server must refuse to
/// serve, and name the gap. If the gap is at the end of an epoch, only the digests show it. Our
/// server must then report the mismatch, and Apache's server must read the same incomplete tree.
///
/// # Panics
/// If a file cannot be read, or a tree differs.
pub fn check_files(ensemble: &Ensemble, tree: &TreeDump, readers: &[ServerKind]) {
    let classpath = readers
        .contains(&ServerKind::Apache)
        .then_some(APACHE_CLASS_PATH);
    for sid in ensemble.sids() {
        let data_dir = ensemble.data_dir(sid);
        check_files_with_tools(sid, ensemble.server_kind(sid), data_dir, classpath);
        let copy = |kind| ensemble.directory().join(format!("copy-{sid}-{kind:?}"));
        let same = |kind, seen: &TreeDump, expected: &TreeDump| {
            let what = format!("the data of member {sid} seen by a server of {kind:?}");
            assert_same_tree(&what, seen, expected, &[CONFIG_PATH]);
        };
        let lost_its_leader = ensemble.server_kind(sid) == ServerKind::Apache
            && ensemble.output(sid).contains(LEADER_LOST_MESSAGE);
        let read = read_tree_from_copy(data_dir, &copy(ServerKind::Ours), ServerKind::Ours);
        let log = ServerSettings::new(&copy(ServerKind::Ours)).read_server_output();
        let expected = match read {
            Ok(seen) if lost_its_leader && log.contains("digest mismatch") => {
                println!("the data of member {sid}, as Apache left it, contradicts its digests");
                seen
            }
            Ok(seen) => {
                same(ServerKind::Ours, &seen, tree);
                seen
            }
            Err(refusal) => {
                let named = lost_its_leader && refusal.contains("(ZOOKEEPER-4712)");
                assert!(named, "the data of member {sid}: {refusal}");
                println!("the data of member {sid}, as Apache left it: {refusal}");
                continue;
            }
        };
        if classpath.is_some() {
            let seen = read_tree_from_copy(data_dir, &copy(ServerKind::Apache), ServerKind::Apache);
            let seen = seen.unwrap_or_else(|refusal| panic!("the data of member {sid}: {refusal}"));
            same(ServerKind::Apache, &seen, &expected);
        }
    }
}

/// The log message of Apache's server when it leaves its leader.
const LEADER_LOST_MESSAGE: &str = "Exception when following the leader";

/// Reads all logs and snapshots of a member with `zk`, and with Apache's tools if `classpath`
/// is given.
fn check_files_with_tools(sid: u8, kind: ServerKind, data_dir: &Path, classpath: Option<&str>) {
    let logs = list_data_files(data_dir, "log.");
    let snapshots = list_data_files(data_dir, "snapshot.");
    assert!(
        !logs.is_empty() && !snapshots.is_empty(),
        "member {sid}: {logs:?} {snapshots:?}"
    );
    for (tool, class, files) in [
        ("txnlog", TXN_LOG_TOOL, &logs),
        ("snapshot", SNAPSHOT_TOOL, &snapshots),
    ] {
        for file in files {
            let mut read = Command::new(binary_path("zk"));
            read.args(["files", tool]).arg(file);
            if kind == ServerKind::Apache && has_torn_log_tail(&mut read) {
                continue;
            }
            run_tool(&mut read);
            if let Some(classpath) = classpath {
                let printed = run_tool(java_command(classpath).arg(class).arg(file));
                assert!(!printed.contains("CRC ERROR"), "{file:?}: {printed}");
            }
        }
    }
}

/// Whether a log ends in the middle of a transaction. Apache's server leaves such a log if it is
/// stopped while it writes.
fn has_torn_log_tail(read_log: &mut Command) -> bool {
    let output = read_log.output().expect("zk can be started");
    String::from_utf8_lossy(&output.stderr).contains("a crash can leave this")
}

const TXN_LOG_TOOL: &str = "org.apache.zookeeper.server.persistence.TxnLogToolkit";
const SNAPSHOT_TOOL: &str = "org.apache.zookeeper.server.SnapshotFormatter";

fn list_data_files(data_dir: &Path, prefix: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(version_directory(data_dir)).expect("the member has data");
    let paths = entries.map(|entry| entry.expect("the directory can be listed").path());
    let named = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with(prefix))
    };
    let mut files: Vec<_> = paths.filter(named).collect();
    files.sort();
    files
}

fn run_tool(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(
        output.status.success(),
        "{command:?}: {}: {}{printed}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
    printed
}

/// The tree of a server on a copy of a member's data, or its output if it refuses to serve.
fn read_tree_from_copy(data_dir: &Path, copy: &Path, kind: ServerKind) -> Result<TreeDump, String> {
    copy_files(&version_directory(data_dir), &version_directory(copy));
    remove_epoch_files(copy);
    let mut settings = ServerSettings::new(copy);
    settings = settings.with_system_property(
        "zookeeper.DigestAuthenticationProvider.superDigest",
        SUPER_DIGEST,
    );
    let server = ServerProcess::try_start_at(kind, &settings, reserve_address())?;
    let tree = || -> io::Result<TreeDump> {
        let mut client = RawClient::connect(server.address(), SESSION_TIMEOUT)?;
        become_super_user(&mut client)?;
        read_tree(&mut client)
    };
    tree().map_err(|error| format!("{kind:?} on {copy:?}: {error}"))
}
