//! Apache's own tools read our files: `TxnLogToolkit` every log, and `SnapshotFormatter` every
//! snapshot. Apache's server replays all our logs, and computes the same digests as they contain.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use zk_proto::{Acl, CreateMode, Id, MultiOp, Perms, Request, Zxid};
use zk_testkit::raw::{delete, set_acl, set_data};
use zk_tests::{
    APACHE_CLASS_PATH, MntrStats, RawClient, ServerKind, ServerProcess, ServerSettings, create,
    create_op, java_command,
};

use crate::common::{connect, run_command};

const WRITE_COUNT: usize = 900;

#[test]
fn apaches_tools_read_our_logs_and_snapshots() {
    let directory = tempfile::tempdir().unwrap();
    let settings = ServerSettings::new(directory.path())
        .set("snapCount", "100")
        .set("autopurge.purgeInterval", "0");
    let server = ServerProcess::start(ServerKind::Ours, &settings);
    let mut writer = RecordingWriter::new(&server);
    for number in 0..WRITE_COUNT {
        writer.write(number);
    }
    let last = writer.last;
    assert_eq!(server.stop(), Some(0));

    let printed_by = |tool: &str, file: &Path| {
        let mut command = java_command(APACHE_CLASS_PATH);
        run_command(command.args([tool, "-d"]).arg(file), "").0
    };
    let logs = data_files(directory.path(), "log.");
    assert!(logs.len() > 5, "{logs:?}");
    let mut zxids = Vec::new();
    for (_, log) in &logs {
        let printed = printed_by("org.apache.zookeeper.server.persistence.TxnLogToolkit", log);
        assert!(!printed.contains("CRC ERROR"), "{printed}");
        assert!(printed.contains("EOF reached after"), "{printed}");
        let of_line = |line: &str| {
            let zxid = line.split_once(" zxid 0x")?.1.split(' ').next()?;
            line.contains(" session 0x")
                .then(|| i64::from_str_radix(zxid, 16).unwrap())
        };
        zxids.extend(printed.lines().filter_map(of_line));
    }
    assert_eq!(zxids, (1..=last.0).collect::<Vec<_>>());

    let snapshots = data_files(directory.path(), "snapshot.");
    assert!(snapshots.len() > 5, "{snapshots:?}");
    for (zxid, snapshot) in &snapshots {
        let printed = printed_by("org.apache.zookeeper.server.SnapshotFormatter", snapshot);
        assert!(
            printed.contains(&format!("Last zxid: {:#x}", zxid.0)),
            "{printed}"
        );
        let znodes = parse_formatted_znodes(&printed);
        assert_eq!(znodes, writer.tree_at(*zxid), "{snapshot:?}");
    }
}

#[test]
fn apaches_server_computes_the_digests_of_our_logs() {
    let directory = tempfile::tempdir().unwrap();
    let settings = ServerSettings::new(directory.path());
    let server = ServerProcess::start(ServerKind::Ours, &settings);
    let mut writer = RecordingWriter::new(&server);
    for number in 0..300 {
        writer.write(number);
    }
    let stats = |server: &ServerProcess| MntrStats::parse(&server.send_word("mntr").unwrap());
    let counts =
        |stats: MntrStats| ["znode_count", "ephemerals_count"].map(|key| stats.number(key));
    let seen = counts(stats(&server));
    // Without newer snapshots, the server replays every transaction and compares its digest.
    server.kill();
    for (zxid, snapshot) in data_files(directory.path(), "snapshot.") {
        if zxid != Zxid(0) {
            fs::remove_file(snapshot).unwrap();
        }
    }
    let apache = ServerProcess::start(ServerKind::Apache, &settings);
    assert_eq!(stats(&apache).number("digest_mismatches_count"), 0);
    assert_eq!(counts(stats(&apache)), seen);
    let mut client = connect(apache.address());
    let request = RecordingWriter::create_request("/tools/after", CreateMode::Persistent);
    let after = client.call(request).unwrap();
    assert_eq!(after.header.zxid, Zxid(writer.last.0 + 2));
}

/// Makes writes of every kind, and remembers the tree that results.
struct RecordingWriter {
    client: RawClient,
    last: Zxid,
    /// The changes of znodes in the order of their zxids: the data, or `None` after a deletion.
    history: Vec<(Zxid, String, Option<Bytes>)>,
}

impl RecordingWriter {
    fn new(server: &ServerProcess) -> Self {
        let client = connect(server.address());
        let mut writer = Self {
            client,
            last: Zxid(1),
            history: Vec::new(),
        };
        writer.call(&Self::create_request("/tools", CreateMode::Persistent));
        writer.record_data("/tools", Some(Bytes::from_static(b"/tools")));
        writer
    }

    /// Makes one write. The server refuses some of them, and logs the refusals.
    fn write(&mut self, number: usize) {
        let path = format!("/tools/{number}");
        let data = Bytes::from(path.clone());
        match number % 9 {
            0 => self.create_and_record(&path, CreateMode::Persistent),
            1 => self.create_and_record(&path, CreateMode::Ephemeral),
            2 => self.create_and_record(&path, CreateMode::Container),
            3 => self.create_and_record(&path, CreateMode::PersistentWithTtl),
            4 => {
                let path = format!("/tools/{}", number - 4);
                self.call(&delete(&path, -1));
                self.record_data(&path, None);
            }
            5 => {
                let path = format!("/tools/{}", number - 3);
                let data = vec![b'x'; number];
                self.call(&set_data(&path, &data));
                self.record_data(&path, Some(data.into()));
            }
            6 => {
                let create = create_op(&path, Some(&data), CreateMode::Persistent);
                let version = 0;
                let set = MultiOp::SetData {
                    path: path.clone(),
                    data: None,
                    version,
                };
                self.call(&Request::Multi(vec![MultiOp::Create(create), set]));
                self.record_data(&path, Some(Bytes::new()));
            }
            7 => {
                let user = Id::new("digest", format!("user{}:hash", number % 5));
                let acl = vec![Acl::open(), Acl::new(Perms::READ, user)];
                self.call(&set_acl("/tools", acl, -1));
            }
            _ => {
                let path = String::from("/none/at/all");
                let refused = self.client.call(Request::SetData {
                    path,
                    data: Some(data),
                    version: 3,
                });
                self.last = refused.unwrap().header.zxid;
            }
        }
    }

    fn create_and_record(&mut self, path: &str, mode: CreateMode) {
        self.call(&Self::create_request(path, mode));
        self.record_data(path, Some(Bytes::from(path.to_owned())));
    }

    fn call(&mut self, request: &Request) {
        let header = self.client.call(request.clone()).unwrap().header;
        assert!(header.err.is_ok(), "{request:?}: {}", header.err);
        self.last = header.zxid;
    }

    fn record_data(&mut self, path: &str, data: Option<Bytes>) {
        self.history.push((self.last, path.to_owned(), data));
    }

    fn create_request(path: &str, mode: CreateMode) -> Request {
        create(path, Some(path.as_bytes()), mode)
    }

    fn tree_at(&self, zxid: Zxid) -> BTreeMap<String, Bytes> {
        let mut tree = BTreeMap::new();
        for (at, path, data) in &self.history {
            match data {
                _ if *at > zxid => break,
                Some(data) => _ = tree.insert(path.clone(), data.clone()),
                None => _ = tree.remove(path),
            }
        }
        tree
    }
}

/// Files of `version-2` in order of the zxids in their names.
fn data_files(data_dir: &Path, prefix: &str) -> BTreeSet<(Zxid, PathBuf)> {
    let entries = fs::read_dir(data_dir.join("version-2")).unwrap();
    let zxid_and_path = |path: PathBuf| {
        let zxid = path.file_name()?.to_str()?.strip_prefix(prefix)?;
        let zxid = Zxid(i64::from_str_radix(zxid, 16).unwrap());
        Some((zxid, path))
    };
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter_map(zxid_and_path).collect()
}

/// The paths and the data below `/tools`, as `SnapshotFormatter -d` prints them.
fn parse_formatted_znodes(printed: &str) -> BTreeMap<String, Bytes> {
    let mut nodes = BTreeMap::new();
    let mut path = "";
    for line in printed.lines() {
        if line.starts_with('/') {
            path = line;
        } else if let Some(data) = line.trim().strip_prefix("data =")
            && path.starts_with("/tools")
        {
            let data = BASE64_STANDARD.decode(data.trim()).unwrap();
            nodes.insert(path.to_owned(), data.into());
        }
    }
    nodes
}
