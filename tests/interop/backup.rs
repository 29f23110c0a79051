//! A backup of a million znodes under writes has exactly the writes up to its zxid. The restored
//! ensemble and Apache's server both serve it.

use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use zk_proto::{
    Acl, Id, Perms, Request, Response, SnapshotNode, SnapshotSession, Stat, StatPersisted, Zxid,
};
use zk_storage::{SnapshotSource, SnapshotTrailer, encode_snapshot_file};
use zk_testkit::raw::{get_data, set_data};
use zk_tests::{
    Ensemble, EnsembleSettings, RawClient, ServerKind, ServerProcess, become_super_user,
    binary_path,
};

use crate::common::{connect, golden_settings, run_command};

const ZNODES: i32 = 1_000_000;
/// A parent and its children.
const GROUP_ZNODES: i32 = 1000;
/// A quorum of the three members. Each further member would load the tree several times.
const RUNNING_SIDS: [u8; 2] = [1, 2];
const LOAD_TIMEOUT: Duration = Duration::from_secs(300);
const ACLS: i32 = 97;
const FIRST_ZXID: Zxid = Zxid(0x1_1000_0000);
const BUILT_IN_PATHS: [&str; 4] = ["", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"];

/// The data and the Stat of changed znodes, by their numbers.
type ChangedZnodes = BTreeMap<i32, (String, Stat)>;

#[test]
fn a_million_znodes_survive_a_backup_under_writes() {
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3]).set("initLimit", "150");
    let mut original = Ensemble::new(&settings);
    let dir = tempfile::tempdir().unwrap();
    let (first, backup) = (dir.path().join("first"), dir.path().join("backup"));
    let mut file = fs::File::create(&first).unwrap();
    encode_snapshot_file(&FirstTree, SnapshotTrailer::default(), |chunk| {
        file.write_all(chunk)
    })
    .unwrap();
    for sid in RUNNING_SIDS {
        link_snapshot(&first, original.data_dir(sid), FIRST_ZXID);
        original.spawn(sid);
    }
    let leader = original.wait_until_serving(&RUNNING_SIDS, LOAD_TIMEOUT);
    let follower = original.address(if leader == 1 { 2 } else { 1 });
    let (zxid, changed) = back_up_under_writes(original.address(leader), follower, &backup);
    drop(original);

    let restored = start_restored(&settings, &backup);
    compare_znodes(restored.address(2), &Vec::from_iter(0..ZNODES), &changed);
    drop(restored);

    link_snapshot(&backup, dir.path(), zxid);
    let apache = ServerProcess::start(ServerKind::Apache, &golden_settings(dir.path()));
    let sample = (0..ZNODES).step_by(101).chain(changed.keys().copied());
    compare_znodes(apache.address(), &Vec::from_iter(sample), &changed);
}

/// Returns the zxid of the backup, and the writes up to it.
fn back_up_under_writes(
    leader: SocketAddr,
    follower: SocketAddr,
    file: &Path,
) -> (Zxid, ChangedZnodes) {
    let (mut client, mut writes) = (connect_super_user(leader), Vec::new());
    let mut write = || {
        let (number, data) = (rand::random_range(0..ZNODES), writes.len().to_string());
        let reply = client
            .call_ok(set_data(&path_of(number), data.as_bytes()))
            .unwrap();
        let Response::Stat(stat) = reply else {
            panic!("{reply:?}")
        };
        writes.push((number, (data, stat)));
        stat.mzxid
    };
    let acknowledged = write();
    let mut command = Command::new(binary_path("zk"));
    command.args([
        "--auth",
        "digest:super:golden",
        "--server",
        &follower.to_string(),
    ]);
    let mut child = command
        .arg("backup")
        .arg(file)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    while child.try_wait().unwrap().is_none() {
        write();
    }
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success());
    let (_, digits) = str::from_utf8(&output.stdout)
        .unwrap()
        .trim()
        .rsplit_once("0x")
        .unwrap();
    let zxid = Zxid(i64::from_str_radix(digits, 16).unwrap());
    assert!(zxid >= acknowledged);
    writes.retain(|(_, (_, stat))| stat.mzxid <= zxid);
    (zxid, writes.into_iter().collect())
}

fn start_restored(settings: &EnsembleSettings, backup: &Path) -> Ensemble {
    let (mut ensemble, mut ticket) = (Ensemble::new(settings), None);
    for sid in RUNNING_SIDS {
        let (config, data_dir) = (
            ensemble.directory().join("restore.cfg"),
            ensemble.data_dir(sid),
        );
        fs::write(
            &config,
            format!("dataDir={}\nclientPort=1", data_dir.display()),
        )
        .unwrap();
        let mut command = Command::new(binary_path("zk"));
        command
            .args(["restore", "--start-delay", "0"])
            .arg(backup)
            .arg("--config")
            .arg(config);
        let (printed, _) = run_command(command.args(ticket), "");
        ticket = Some(format!("--ticket={printed}"));
    }
    ensemble.spawn_each(&RUNNING_SIDS);
    ensemble.wait_until_serving(&RUNNING_SIDS, LOAD_TIMEOUT);
    ensemble
}

/// Compares the number of all znodes, and the data, Stat and ACL of the given ones.
fn compare_znodes(address: SocketAddr, numbers: &[i32], changed: &ChangedZnodes) {
    let mut client = connect_super_user(address);
    let count = client.call_ok(Request::GetAllChildrenNumber { path: "/".into() });
    assert_eq!(count.unwrap(), Response::Number(ZNODES + 3));
    for batch in numbers.chunks(400) {
        let paths = batch.iter().map(|&number| path_of(number));
        let requests = paths.flat_map(|path| [get_data(&path), Request::GetAcl { path }]);
        client.send(&Vec::from_iter(requests)).unwrap();
        for &number in batch {
            let (data, stat) = changed
                .get(&number)
                .cloned()
                .unwrap_or_else(|| first_content(number));
            for expected in [
                Response::Data(Some(data.into()), stat),
                Response::Acl(acl_of(number), stat),
            ] {
                assert_eq!(
                    client.receive().unwrap().response,
                    Some(expected),
                    "znode {number}"
                );
            }
        }
    }
}

fn connect_super_user(address: SocketAddr) -> RawClient {
    let mut client = connect(address);
    become_super_user(&mut client).unwrap();
    client
}

fn link_snapshot(file: &Path, data_dir: &Path, zxid: Zxid) {
    let dir = data_dir.join("version-2");
    fs::create_dir(&dir).unwrap();
    fs::hard_link(file, dir.join(format!("snapshot.{:x}", zxid.0))).unwrap();
}

/// The tree with which the test begins. Each znode follows from its number.
struct FirstTree;

impl SnapshotSource for FirstTree {
    fn sessions(&self) -> Vec<SnapshotSession> {
        Vec::new()
    }

    fn visit_acls(&self, visit: &mut dyn FnMut(i64, &[Acl])) {
        for number in 0..ACLS {
            visit(i64::from(number) + 1, &acl_of(number));
        }
    }

    fn visit_nodes(&self, visit: &mut dyn FnMut(SnapshotNode<'_>) -> ControlFlow<()>) {
        let mut add = |path: &str, data: &str, acl, stat| {
            let data = Some(data.as_bytes());
            assert!(
                visit(SnapshotNode {
                    path,
                    data,
                    acl,
                    stat
                })
                .is_continue()
            );
        };
        for path in BUILT_IN_PATHS {
            add(path, "", -1, StatPersisted::default());
        }
        for number in 0..ZNODES {
            let acl = i64::from(number % ACLS) + 1;
            add(
                &path_of(number),
                &number.to_string(),
                acl,
                first_stat(number),
            );
        }
    }
}

fn path_of(number: i32) -> String {
    match (number / GROUP_ZNODES, number % GROUP_ZNODES) {
        (group, 0) => format!("/{group}"),
        (group, child) => format!("/{group}/{child}"),
    }
}

fn acl_of(number: i32) -> Vec<Acl> {
    vec![Acl::new(
        Perms::ALL,
        Id::new("digest", format!("user{}:hash", number % ACLS)),
    )]
}

fn first_stat(number: i32) -> StatPersisted {
    let base = i64::from(number) * 5;
    StatPersisted {
        czxid: Zxid(base + 1),
        mzxid: Zxid(base + 2),
        pzxid: Zxid(base + 3),
        ctime: base + 4,
        mtime: base + 5,
        version: number % 7,
        cversion: GROUP_ZNODES + number % 11,
        aversion: number % 13,
        ephemeral_owner: 0,
    }
}

fn first_content(number: i32) -> (String, Stat) {
    let data = number.to_string();
    let children = if number % GROUP_ZNODES == 0 {
        GROUP_ZNODES - 1
    } else {
        0
    };
    let first = first_stat(number);
    let stat = Stat {
        czxid: first.czxid,
        mzxid: first.mzxid,
        pzxid: first.pzxid,
        ctime: first.ctime,
        mtime: first.mtime,
        version: first.version,
        cversion: first.cversion * 2 - children,
        aversion: first.aversion,
        ephemeral_owner: 0,
        data_length: data.len().try_into().unwrap(),
        num_children: children,
    };
    (data, stat)
}
