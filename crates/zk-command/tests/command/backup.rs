//! Tests of `zk backup` and `zk restore` with one server.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use procfs::process::Process;
use tempfile::TempDir;
use zk_client::Client;
use zk_proto::{EphemeralOwner, LOG_HEADER_BYTES, LogEntry, Zxid, decode_entry, encode_entry};
use zk_startup::backup::Backup;
use zk_storage::RealFileSystem;
use zk_testkit::TestServer;

use super::{ZkOutput, wait_for_output, zk_command};

const GOLDEN_DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/data");

/// A server with the directories `data` and `logs` in the working directory of zk.
pub(super) struct BackupFixture {
    pub(super) server: TestServer,
    pub(super) client: Client,
    dir: TempDir,
}

impl BackupFixture {
    pub(super) async fn start() -> Self {
        let dir = TempDir::new().unwrap();
        for (name, lines) in [
            ("zoo.cfg", "dataDir=data\ndataLogDir=logs"),
            ("other.cfg", "dataDir=other"),
        ] {
            fs::write(dir.path().join(name), format!("{lines}\nclientPort=1")).unwrap();
        }
        let server = TestServer::start_with(|config| {
            config.data_dir = dir.path().join("data");
            config.data_log_dir = dir.path().join("logs");
            config.admin.is_enabled = false;
            config.core.extended_types = true;
        });
        let server = server.await.unwrap();
        let client = server.client().await.unwrap();
        Self {
            server,
            client,
            dir,
        }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(super) async fn zk(&self, line: &str) -> ZkOutput {
        let mut command = zk_command(&self.server, &Vec::from_iter(line.split(' ')));
        wait_for_output(command.current_dir(&self.dir).spawn().unwrap()).await
    }

    /// Runs zk, which must succeed. Returns its peak memory shortly before its end, in bytes.
    async fn peak_memory_of_zk(&self, line: &str) -> u64 {
        let mut command = zk_command(&self.server, &Vec::from_iter(line.split(' ')));
        let child = command.current_dir(&self.dir).spawn().unwrap();
        let process = Process::new(child.id().unwrap().cast_signed()).unwrap();
        let mut peak_kib = 0;
        let poll_until_end = async {
            while let Some(kib) = process.status().ok().and_then(|status| status.vmhwm) {
                peak_kib = kib;
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let (output, ()) = tokio::join!(wait_for_output(child), poll_until_end);
        output.text();
        peak_kib * 1024
    }

    pub(super) async fn back_up(&self, args: &str) -> ZkOutput {
        self.zk(&format!("backup {args}")).await
    }

    async fn create(&self, path: &str, data: &'static str) -> Zxid {
        let client = self.server.client().await.unwrap();
        client.create(path, data).await.unwrap();
        client.get(path).await.unwrap().stat.czxid
    }

    /// The state that `zk restore` reads from a source.
    async fn read_state(&self, source: &str) -> Backup {
        self.zk(&format!("restore {source} --output state --overwrite"))
            .await
            .text();
        Backup::read_file(&RealFileSystem, &self.path("state")).unwrap()
    }

    fn corrupt(&self, name: &str, text: &[u8]) {
        let mut content = fs::read(self.path(name)).unwrap();
        let offset = content.windows(text.len()).position(|part| part == text);
        *content.get_mut(offset.unwrap()).unwrap() ^= 1;
        fs::write(self.path(name), content).unwrap();
    }
}

#[tokio::test]
async fn a_backup_is_private_and_only_a_complete_one_replaces_it() {
    let test = BackupFixture::start().await;
    test.create("/a", "content").await;
    assert_eq!(test.back_up("b --json").await.json()[0]["znodes"], 5);
    assert_eq!(
        fs::metadata(test.path("b")).unwrap().permissions().mode() & 0o777,
        0o600
    );
    test.back_up("b").await.assert_exit(1, "add --overwrite");
    test.back_up("b --overwrite").await.text();
    test.zk("setAcl /a digest:a:D/InIHSb7yEEbrWz8b9l71RjZJU=:r")
        .await
        .text();
    test.back_up("b --overwrite")
        .await
        .assert_exit(1, "access denied");
    assert_eq!(fs::read_dir(&test.dir).unwrap().count(), 5);
    test.zk("backup --verify b").await.text();
    test.corrupt("b", b"content");
    test.zk("backup --verify b")
        .await
        .assert_exit(1, "checksum");
    test.zk("restore b --config other.cfg")
        .await
        .assert_exit(1, "checksum");
    assert!(!test.path("other").exists());
}

#[tokio::test]
async fn a_backup_and_its_check_take_less_memory_than_the_tree() {
    const TREE_BYTES: u64 = 128 << 20;
    const ZNODE_BYTES: usize = 512 << 10;
    let test = BackupFixture::start().await;
    for znode in 0..TREE_BYTES / ZNODE_BYTES as u64 {
        let data = vec![1; ZNODE_BYTES];
        test.client.create(format!("/{znode}"), data).await.unwrap();
    }
    for line in ["backup b", "backup --verify b"] {
        let peak_bytes = test.peak_memory_of_zk(line).await;
        assert!(peak_bytes < TREE_BYTES / 2, "{line}: {peak_bytes} bytes");
    }
    // The same measurement notices a command that loads the tree.
    assert!(test.peak_memory_of_zk("restore b --output c").await > TREE_BYTES);
}

#[tokio::test]
async fn restore_points_lead_to_the_state_before_each_deleteall() {
    let test = BackupFixture::start().await;
    let search = "files restore-points data --logs logs --deleted /app --json";
    let other = test.server.client().await.unwrap();
    test.create("/apple", "").await;
    test.create("/apple/core", "").await;
    other.delete("/apple/core").await.unwrap();
    test.zk(search).await.assert_exit(1, "has deleted /app");
    for child in ["/app/a", "/app/b"] {
        for path in ["/app", child, &format!("{child}/leaf")] {
            test.create(path, "").await;
        }
        // One session deletes the subtree, and another one writes meanwhile.
        for path in [&format!("{child}/leaf"), child, "/app"] {
            test.client.delete(path).await.unwrap();
            other.set("/apple", "changed").await.unwrap();
        }
    }
    let lines = test.zk(search).await.json();
    let [oldest, _newest, first, second] = &lines[..] else {
        panic!("expected two deletions: {lines:?}");
    };
    for (deletion, leaf) in [(first, "/app/a/leaf"), (second, "/app/b/leaf")] {
        let zxid = deletion["to_zxid"].as_str().unwrap();
        test.read_state(&format!("data --logs logs --to-zxid {zxid}"))
            .await;
        assert!(test.zk("files snapshot state").await.text().contains(leaf));
    }
    let time = oldest["time"].as_str().unwrap();
    test.read_state(&format!("data --logs logs --to-time {time}"))
        .await;
}

#[tokio::test]
async fn restore_points_show_a_deleteall_that_was_interrupted() {
    let test = BackupFixture::start().await;
    let search = "files restore-points data --logs logs --deleted /app --json";
    for path in ["/app", "/app/a", "/app/b"] {
        test.create(path, "").await;
    }
    test.zk("create -e /app/ephemeral").await.text();
    test.zk("delete /app/a").await.text();
    let partial = test.zk(search).await.json().split_off(2);
    assert_eq!(partial.len(), 1, "{partial:?}");
    assert_eq!(partial[0]["only_descendants"], true);

    test.zk("deleteall /app").await.text();
    let both = test.zk(search).await.json().split_off(2);
    assert_eq!(both.len(), 2, "{both:?}");
    assert_eq!(both[0], partial[0]);
    assert_eq!(both[1]["only_descendants"], false);
    let zxid = both[0]["to_zxid"].as_str().unwrap();
    let source = format!("data --logs logs --to-zxid {zxid}");
    let state = test.read_state(&source).await;
    assert!(state.tree().get("/app/a").is_some());
}

#[tokio::test]
async fn zxids_grow_when_one_backup_is_restored_twice_on_empty_disks() {
    let mut test = BackupFixture::start().await;
    test.back_up("b").await.text();
    let mut last = test.create("/lock", "").await;
    for _ in 0..2 {
        test.server.stop().await.unwrap();
        for name in ["data", "logs"] {
            fs::remove_dir_all(test.path(name)).unwrap();
        }
        test.zk("restore b --config zoo.cfg --start-delay 0")
            .await
            .text();
        test.server.resume().await.unwrap();
        let zxid = test.create("/lock", "").await;
        assert!(zxid.epoch() > last.epoch(), "{zxid} follows {last}");
        last = zxid;
    }
    let run = test
        .zk("restore b --config other.cfg --above-zxid 7000000000000001 --json")
        .await;
    assert_eq!(run.json()[0]["first_zxid"], "0x7001000000000001");
}

#[tokio::test]
async fn a_restored_server_refuses_clients_for_the_printed_time() {
    let mut test = BackupFixture::start().await;
    test.back_up("b").await.text();
    test.server.stop().await.unwrap();
    let config = "dataDir=data\ndataLogDir=logs\nclientPort=1\nmaxSessionTimeout=3600000";
    fs::write(test.path("zoo.cfg"), config).unwrap();
    // The first restore sees a short session. The second one cannot know the old sessions.
    for delay_ms in [40_000, 3_600_000] {
        let run = test
            .zk("restore b --config zoo.cfg --overwrite --json")
            .await;
        assert_eq!(run.json()[0]["start_delay_ms"], delay_ms);
    }
    // A lower limit of the timeouts does not shorten the wait for the earlier sessions.
    let shorter = config.replace("3600000", "40000");
    fs::write(test.path("zoo.cfg"), shorter).unwrap();
    let run = test.zk("restore b --config zoo.cfg --overwrite --json");
    let delay_ms = run.await.json()[0]["start_delay_ms"].as_u64().unwrap();
    assert!(delay_ms > 3_000_000, "{delay_ms}");
    test.server.resume().await.unwrap();
    let srvr = test.server.send_four_letter_word("srvr").await.unwrap();
    assert!(srvr.contains("not currently serving"), "{srvr}");
}

#[tokio::test]
async fn a_restore_overwrites_only_on_request_and_keeps_the_old_data() {
    let mut test = BackupFixture::start().await;
    test.back_up("b").await.text();
    test.create("/later", "").await;
    let target = "--config zoo.cfg";
    let overwrite = format!("restore b {target} --overwrite");
    test.zk(&overwrite).await.assert_exit(1, "is locked");
    test.server.stop().await.unwrap();
    test.zk(&format!("restore b {target}"))
        .await
        .assert_exit(1, "add --overwrite");
    let ticket = test.zk(&overwrite).await.text().trim().to_owned();
    let copy = "version-2/quarantine.1.overwritten";
    let undo = format!("restore data/{copy} --logs logs/{copy} {target} --overwrite");
    test.zk(&format!("{undo} --ticket {ticket}"))
        .await
        .assert_exit(1, "other data");
    test.zk(&format!("{undo} --start-delay 0")).await.text();
    test.zk(&format!("{overwrite} --ticket {ticket}"))
        .await
        .assert_exit(1, "newer than");
    test.server.resume().await.unwrap();
    test.zk("get /later").await.text();
}

#[tokio::test]
async fn a_replay_ends_exactly_at_the_requested_zxid_or_fails() {
    let mut test = BackupFixture::start().await;
    test.back_up("b").await.text();
    let zxid = test.create("/kept", "").await;
    test.create("/later", "content").await;
    test.server.stop().await.unwrap();
    for (source, error) in [
        ("data", "has no txn logs"),
        ("data --logs logs --to-zxid ffff", "the logs end at"),
        (
            "data --logs logs --to-time 2001-01-01T00:00:00Z",
            "begins after",
        ),
        ("b --logs logs --to-zxid 1", "begins after"),
    ] {
        test.zk(&format!("restore {source} --output x"))
            .await
            .assert_exit(1, error);
    }
    test.corrupt("logs/version-2/log.1", b"content");
    test.zk("restore data --logs logs --output x")
        .await
        .assert_exit(1, "corrupt");
    for source in ["data", "b"] {
        let state = test
            .read_state(&format!("{source} --logs logs --to-zxid {zxid}"))
            .await;
        assert_eq!(state.zxid(), zxid);
        assert!(state.tree().get("/kept").is_some() && state.tree().get("/later").is_none());
    }
}

#[tokio::test]
async fn files_of_apache_are_a_source_and_foreign_logs_are_detected() {
    let test = BackupFixture::start().await;
    std::os::unix::fs::symlink(GOLDEN_DATA, test.path("golden")).unwrap();
    assert_eq!(
        test.read_state("golden/many-files --to-zxid 80")
            .await
            .zxid(),
        Zxid(0x80)
    );
    for method in ["gz", "snappy"] {
        let file = format!("golden/{method}/version-2/snapshot.b4.{method}");
        fs::copy(test.path(&file), test.path(method)).unwrap();
        assert_eq!(test.read_state(method).await.zxid(), Zxid(0xb4));
    }
    test.zk("restore gz --logs logs --output x")
        .await
        .assert_exit(1, "no transaction after");
    test.create("/foreign", "").await;
    test.back_up("b").await.text();
    let mixed = "restore b --logs golden/many-files --output x";
    test.zk(mixed).await.assert_exit(1, "inconsistent");
    test.zk(&format!("{mixed} --allow-inconsistent"))
        .await
        .assert_exit(0, "inconsistent");
}

#[tokio::test]
async fn a_subtree_returns_with_its_kinds_acls_and_sequence_numbers() {
    let test = BackupFixture::start().await;
    let zk = &test.client;
    zk.create("/q", "").container().await.unwrap();
    zk.create("/q/ttl", "")
        .ttl(Duration::from_secs(3600))
        .await
        .unwrap();
    zk.create("/q/owner", "").ephemeral().await.unwrap();
    for line in ["create -s /q/item- x world:anyone:ra", "create /other"] {
        test.zk(line).await.text();
    }
    test.back_up("b").await.text();
    test.zk("restore b --subtree /q")
        .await
        .assert_exit(1, "see --existing");
    test.zk("restore b --subtree /none")
        .await
        .assert_exit(1, "has no znode");
    test.zk("restore b --subtree /q/")
        .await
        .assert_exit(2, "ends with /");
    for line in ["deleteall /q", "delete /other", "restore b --subtree /q"] {
        test.zk(line).await.text();
    }
    assert_eq!(
        test.zk("create -s /q/item-").await.text(),
        "Created /q/item-0000000005\n"
    );
    test.back_up("after").await.text();
    let (before, after) = (test.read_state("b").await, test.read_state("after").await);
    for path in ["/q", "/q/ttl", "/q/item-0000000002"] {
        let [before, after] = [&before, &after].map(|state| {
            state
                .tree()
                .get(path)
                .map(|node| (node.owner(), node.data(), node.acl()))
                .unwrap()
        });
        assert_eq!(before, after, "{path}");
    }
    let tree = after.tree();
    assert_eq!(tree.get("/q").unwrap().owner(), EphemeralOwner::Container);
    assert!(tree.get("/q/owner").is_none() && tree.get("/other").is_none());
}

/// Like Apache's server, the listener holds no lock on the directories.
#[tokio::test]
async fn a_restore_changes_nothing_while_another_server_has_the_client_port() {
    let test = BackupFixture::start().await;
    test.back_up("b").await.text();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    for address in ["", "clientPortAddress=127.0.0.1"] {
        let config = format!("dataDir=other\nclientPort={port}\n{address}");
        fs::write(test.path("zoo.cfg"), config).unwrap();
        test.zk("restore b --config zoo.cfg")
            .await
            .assert_exit(1, "still listens");
        assert!(!test.path("other").exists());
    }
}

#[tokio::test]
async fn a_replay_to_a_time_is_refused_only_if_the_log_goes_back_across_it() {
    /// The position of the time in a transaction's header.
    const TIME_BYTES: std::ops::Range<usize> = 20..28;
    let mut test = BackupFixture::start().await;
    test.create("/a", "").await;
    test.server.stop().await.unwrap();
    let line = "restore data --logs logs --to-time 2090-01-01T00:00:00Z --output x --overwrite";
    test.zk(line).await.assert_exit(1, "the logs end at");

    let path = test.path("logs/version-2/log.1");
    let log = fs::read(&path).unwrap();
    let (header, entries) = log.split_at(LOG_HEADER_BYTES);
    let LogEntry::Complete { body, consumed } = decode_entry(entries) else {
        panic!("the log is empty");
    };
    let mut first_txn = body.to_vec();
    let far_future_ms = 4_000_000_000_000_i64;
    first_txn.splice(TIME_BYTES, far_future_ms.to_be_bytes());
    let mut changed = header.to_vec();
    encode_entry(&first_txn, &mut changed);
    changed.extend(entries.split_at(consumed).1);
    fs::write(path, changed).unwrap();
    test.zk(line)
        .await
        .assert_exit(1, "state with --to-zxid 0x");
}
