//! The servers exchange data directories. Our server serves Apache's data with equal znodes,
//! Stats and ACLs, and Apache's server serves ours.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use tempfile::TempDir;
use zk_proto::{Acl, CreateMode, ErrorCode, Id, MultiOp, Perms, Request, Response, Stat};
use zk_testkit::raw::{delete, get_data, set_acl, set_data};
use zk_tests::{
    GoldenAcl, GoldenNode, GoldenStat, RawClient, ServerKind, ServerMessage, ServerProcess,
    become_super_user, create, create_op, golden_directory, golden_nodes, remove_epoch_files,
    wait_until,
};

use crate::common::{
    SESSION_TIMEOUT, WAIT_MAX, connect, create_persistent, golden_settings, unhex,
};

/// A copy of `tests/golden/data/NAME`, for a server to use.
fn copy_golden_data(name: &str) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    let to = copy.path().join("version-2");
    fs::create_dir(&to).unwrap();
    for file in fs::read_dir(golden_directory().join("data").join(name).join("version-2")).unwrap()
    {
        let file = file.unwrap();
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
    copy
}

/// A client to which no ACL applies.
fn super_client(server: &ServerProcess) -> RawClient {
    let mut client = connect(server.address());
    become_super_user(&mut client).unwrap();
    client
}

/// All znodes of a server, in the order of their paths.
fn read_all_znodes(client: &mut RawClient) -> BTreeMap<String, GoldenNode> {
    let mut nodes = BTreeMap::new();
    let mut paths = vec![String::from("/")];
    while let Some(path) = paths.pop() {
        let (node, children) = read_znode(client, &path);
        let parent = path.trim_end_matches('/');
        paths.extend(children.iter().map(|child| format!("{parent}/{child}")));
        nodes.insert(path, node);
    }
    nodes
}

fn read_znode(client: &mut RawClient, path: &str) -> (GoldenNode, Vec<String>) {
    let path = || path.to_owned();
    let list = Request::GetChildren2 {
        path: path(),
        watch: false,
    };
    let requests = [get_data(&path()), Request::GetAcl { path: path() }, list];
    client.send(&requests).unwrap();
    let mut next = || client.receive().unwrap().response.unwrap();
    let (Response::Data(data, stat), Response::Acl(acl, _), Response::ChildrenAndStat(names, _)) =
        (next(), next(), next())
    else {
        panic!("{}: replies of another kind", path())
    };
    let data = data.map(|data| STANDARD.encode(data));
    let node = GoldenNode {
        path: path(),
        data,
        stat: golden_stat(&stat),
        acl: golden_acl(&acl),
    };
    (node, names.iter().map(ToString::to_string).collect())
}

fn golden_stat(stat: &Stat) -> GoldenStat {
    GoldenStat {
        czxid: stat.czxid.0,
        mzxid: stat.mzxid.0,
        ctime: stat.ctime,
        mtime: stat.mtime,
        version: stat.version,
        cversion: stat.cversion,
        aversion: stat.aversion,
        ephemeral_owner: stat.ephemeral_owner,
        data_length: stat.data_length,
        num_children: stat.num_children,
        pzxid: stat.pzxid.0,
    }
}

fn golden_acl(acl: &[Acl]) -> Vec<GoldenAcl> {
    let entry = |acl: &Acl| GoldenAcl {
        perms: acl.perms.0,
        scheme: acl.id.scheme.clone(),
        id: acl.id.id.clone(),
    };
    let mut entries: Vec<_> = acl.iter().map(entry).collect();
    entries.sort();
    entries
}

fn assert_same_znodes(
    seen: &BTreeMap<String, GoldenNode>,
    expected: &BTreeMap<String, GoldenNode>,
) {
    for (path, node) in expected {
        assert_eq!(seen.get(path), Some(node), "{path}");
    }
    for path in seen.keys() {
        assert!(expected.contains_key(path), "{path} must not exist");
    }
}

/// The configuration of an ensemble is not part of the data. The leader writes it again.
const CONFIG_PATH: &str = "/zookeeper/config";

fn assert_serves_golden_data(name: &str) {
    let copy = copy_golden_data(name);
    if name == "quorum-of-one" {
        remove_epoch_files(copy.path());
    }
    let server = ServerProcess::start(ServerKind::Ours, &golden_settings(copy.path()));
    let mut expected = BTreeMap::new();
    for mut node in golden_nodes(name) {
        node.acl.sort();
        expected.insert(node.path.clone(), node);
    }
    let mut seen = read_all_znodes(&mut super_client(&server));
    if name == "quorum-of-one" {
        assert!(expected.remove(CONFIG_PATH).is_some() && seen.remove(CONFIG_PATH).is_some());
    }
    assert_same_znodes(&seen, &expected);
}

macro_rules! assert_ours_serves {
    ($($test:ident: $name:literal;)*) => { $(
        #[test]
        fn $test() {
            assert_serves_golden_data($name);
        }
    )* };
}

assert_ours_serves! {
    ours_serves_an_empty_tree_of_apache: "fresh";
    ours_serves_one_log_of_apache: "one-log";
    ours_serves_many_snapshots_and_logs_of_apache: "many-files";
    ours_serves_a_directory_without_digests: "old-style";
    ours_serves_a_directory_after_containers_were_reaped: "reaped";
    ours_serves_a_thousand_sessions_of_apache: "sessions";
    ours_serves_the_directory_of_a_replicated_server: "quorum-of-one";
    ours_serves_snapshots_compressed_by_gzip: "gz";
    ours_serves_snapshots_compressed_by_snappy: "snappy";
}

/// Creates a tree with every kind of znode, and also sends writes and multis that are refused. The
/// session stays open.
fn fill_tree(client: &mut RawClient) {
    for (path, data, mode) in [
        ("/a", Some(&b"data"[..]), CreateMode::Persistent),
        ("/a/null", None, CreateMode::Persistent),
        ("/a/empty", Some(&b""[..]), CreateMode::Persistent),
        ("/a/s-", None, CreateMode::PersistentSequential),
        ("/a/s-", None, CreateMode::PersistentSequential),
        ("/a/e", None, CreateMode::Ephemeral),
        ("/a/e-", None, CreateMode::EphemeralSequential),
        ("/c", None, CreateMode::Container),
        ("/c/child", None, CreateMode::Persistent),
        ("/ttl", None, CreateMode::PersistentWithTtl),
        (
            "/\u{e9}\u{4e2d}",
            Some(&[0, 255, 1][..]),
            CreateMode::Persistent,
        ),
    ] {
        client.call_ok(create(path, data, mode)).unwrap();
    }
    let path = String::from;
    let refused = client.call(delete("/a", 7)).unwrap();
    assert!(!refused.header.err.is_ok());
    for data in [&b"one"[..], b"two"] {
        client.call_ok(set_data("/a", data)).unwrap();
    }
    client.call_ok(delete("/a/null", 0)).unwrap();
    let acl = vec![Acl::new(Perms::READ, Id::new("ip", "127.0.0.1"))];
    client.call_ok(set_acl("/c/child", acl, -1)).unwrap();
    let ops = |last: MultiOp| {
        vec![
            MultiOp::Create(create_op("/m", Some(b"m"), CreateMode::Persistent)),
            MultiOp::Check {
                path: path("/a"),
                version: 2,
            },
            last,
        ]
    };
    let failing = MultiOp::Delete {
        path: path("/none"),
        version: -1,
    };
    client.call_ok(Request::Multi(ops(failing))).unwrap();
    let working = MultiOp::SetData {
        path: path("/a"),
        data: Some(Bytes::from_static(b"3")),
        version: 2,
    };
    client.call_ok(Request::Multi(ops(working))).unwrap();
}

#[test]
fn a_directory_goes_from_ours_to_apache_and_back() {
    let directory = tempfile::tempdir().unwrap();
    let settings = golden_settings(directory.path());
    let settings = settings.set("sessionPasswords.apacheCompatible", "true");

    let server = ServerProcess::start(ServerKind::Ours, &settings);
    let mut client = super_client(&server);
    fill_tree(&mut client);
    let written = read_all_znodes(&mut client);
    let session = client.session().clone();
    server.kill();

    let mut seen_by = Vec::new();
    for server_kind in [ServerKind::Apache, ServerKind::Ours, ServerKind::Apache] {
        let server = ServerProcess::start(server_kind, &settings);
        let (id, password) = (session.session_id, &session.password);
        let resumed = RawClient::resume(server.address(), SESSION_TIMEOUT, id, password);
        assert_eq!(resumed.unwrap().session().session_id, id, "{server_kind:?}");
        seen_by.push((server_kind, read_all_znodes(&mut super_client(&server))));
        let figures = server.send_word("mntr").unwrap();
        let mismatches = figures
            .lines()
            .find(|line| line.starts_with("zk_digest_mismatches"));
        assert!(
            mismatches.is_none_or(|line| line.ends_with("\t0")),
            "{server_kind:?} {mismatches:?}"
        );
        _ = server.stop();
    }
    for (server_kind, seen) in seen_by {
        println!("read by {server_kind:?}");
        assert_same_znodes(&seen, &written);
    }
}

/// Everything that a tree can contain, and a thousand sessions, are in a snapshot of ours.
#[test]
fn apache_serves_our_snapshots() {
    for name in ["one-log", "sessions"] {
        let copy = copy_golden_data(name);
        let before = newest_snapshot_zxid(copy.path());
        let settings = golden_settings(copy.path()).with_config_line("snapCount=2");
        let server = ServerProcess::start(ServerKind::Ours, &settings);
        let mut client = super_client(&server);
        for path in ["/more", "/more/still"] {
            create_persistent(&mut client, path, None);
        }
        wait_for_snapshot_after(copy.path(), before);
        let written = read_all_znodes(&mut client);
        server.kill();
        let server = ServerProcess::start(ServerKind::Apache, &settings);
        assert_same_znodes(&read_all_znodes(&mut super_client(&server)), &written);
    }
}

/// Apache's 3.8 uses up a zxid for a multi with a null path, but logs nothing for it.
fn create_zxid_gap(server: &ServerProcess) {
    let mut wire = connect(server.address());
    let recorded = "000000010000000e0000000100ffffffffffffffff0000000000000001\
        0000001f00000005776f726c6400000006616e796f6e6500000000ffffffff01ffffffff";
    wire.send_frame(&unhex(recorded)).unwrap();
    let ServerMessage::Reply(_, header, ..) = wire.receive_message().unwrap() else {
        panic!("the multi has no reply");
    };
    assert_eq!(header.err, ErrorCode::MARSHALLING_ERROR);
}

#[test]
fn ours_handles_the_gaps_that_apache_leaves_in_its_logs() {
    for digest in [true, false] {
        let directory = tempfile::tempdir().unwrap();
        let mut settings =
            golden_settings(directory.path()).with_config_line(&format!("digest.enabled={digest}"));
        // 3.9.5 logs an error for that request, and so leaves no gap.
        settings.jars_directory = None;
        let server = ServerProcess::start(ServerKind::Apache, &settings);
        let mut client = super_client(&server);
        fill_tree(&mut client);
        create_zxid_gap(&server);
        create_persistent(&mut client, "/behind", None);
        let written = read_all_znodes(&mut client);
        server.kill();

        if !digest {
            let (code, words) = ServerProcess::run_until_exit(ServerKind::Ours, &settings);
            assert_eq!(code, Some(1), "{words}");
            assert!(words.contains("txnLog.acceptHoles=true"), "{words}");
            let accepting = settings.clone().with_config_line("txnLog.acceptHoles=true");
            let server = ServerProcess::start(ServerKind::Ours, &accepting);
            let served = read_all_znodes(&mut super_client(&server));
            assert_same_znodes(&served, &written);
            wait_for_snapshot_after(directory.path(), 0);
            server.kill();
        }
        let server = ServerProcess::start(ServerKind::Ours, &settings);
        assert_same_znodes(&read_all_znodes(&mut super_client(&server)), &written);
    }
}

/// The zxid in the name of the newest snapshot.
fn newest_snapshot_zxid(data_dir: &Path) -> u64 {
    let files = fs::read_dir(data_dir.join("version-2")).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let zxid = |name: String| u64::from_str_radix(name.strip_prefix("snapshot.")?, 16).ok();
    names.filter_map(zxid).max().unwrap_or(0)
}

fn wait_for_snapshot_after(data_dir: &Path, before: u64) {
    let has_newer = || newest_snapshot_zxid(data_dir) > before;
    wait_until("there is a newer snapshot", WAIT_MAX, has_newer);
}
