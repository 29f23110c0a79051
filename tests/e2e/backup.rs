//! The procedures of `docs/operators/backup-and-restore.md` work as the page shows them.

use std::fs;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use zk_proto::{CreateMode, Zxid};
use zk_tests::{
    Ensemble, EnsembleSettings, GuidePage, RawClient, ServerKind, TreeDump, assert_same_tree,
    create, read_synced_tree,
};

use super::securing::{give_files_to, prepare_curl};
use crate::common::{SESSION_TIMEOUT, WAIT_MAX, connect, create_persistent, wait_for_value};

const RESTORE_OPTIONS: &str = "zoo.cfg --overwrite";
const RESTORE_OPTIONS_WITHOUT_DELAY: &str = "zoo.cfg --overwrite --start-delay 0";

fn ensemble_settings() -> EnsembleSettings {
    EnsembleSettings::new(&[ServerKind::Ours; 3])
}

fn read_page() -> GuidePage {
    GuidePage::read("docs/operators/backup-and-restore.md")
}

fn start_with_data(settings: &EnsembleSettings) -> (Ensemble, GuidePage) {
    let mut ensemble = Ensemble::start_secured(settings);
    let mut page = read_page();
    page.run(
        "zk create /app 1; zk create /locks; \
         zk create /app/key 2 digest:a:D/InIHSb7yEEbrWz8b9l71RjZJU=:r",
        &mut ensemble,
    );
    (ensemble, page)
}

/// Follows the section "Restore". No client relies on a lock, so the test skips the wait.
pub(super) fn restore(ensemble: &mut Ensemble) {
    read_page()
        .replace(RESTORE_OPTIONS, RESTORE_OPTIONS_WITHOUT_DELAY)
        .follow("Restore", ensemble);
    ensemble.wait_until_all_serve(WAIT_MAX);
}

fn tree_of(ensemble: &Ensemble, sid: u8) -> TreeDump {
    read_synced_tree(ensemble.address(sid))
}

/// Returns the fencing token.
fn acquire_lock(client: &mut RawClient) -> Zxid {
    client
        .call_ok(create("/locks/a", None, CreateMode::Ephemeral))
        .unwrap();
    client.last_zxid_seen()
}

fn restore_and_compare(ensemble: &mut Ensemble, expected: &TreeDump) {
    restore(ensemble);
    for sid in ensemble.sids() {
        let changed = ["/locks", "/zookeeper/config"];
        assert_same_tree("restored", &tree_of(ensemble, sid), expected, &changed);
        assert!(!ensemble.data_dir(sid).join("restore.tmp").exists());
    }
}

#[test]
fn an_interrupted_restore_can_be_repeated() {
    let (mut ensemble, mut page) = start_with_data(&ensemble_settings());
    let expected = tree_of(&ensemble, 1);
    page.follow("Back up", &mut ensemble);
    page.run("zk create /later", &mut ensemble);
    for command in page.commands("Restore") {
        if command.contains("--ticket") {
            page.run(&command.replace(" zk3", ""), &mut ensemble);
            break;
        }
        page.run(&command, &mut ensemble);
    }

    restore_and_compare(&mut ensemble, &expected);
    let old_data = "ssh zk1 'cd /var/lib/zk-server
        zk restore $(ls -d version-2/*.overwritten | head -1) --output old.zk
        zk files snapshot old.zk'";
    assert!(page.run(old_data, &mut ensemble).contains("/later"));
}

#[test]
fn a_restore_expires_old_sessions_and_keeps_fencing_tokens_growing() {
    let (mut ensemble, mut page) = start_with_data(&ensemble_settings().with_admin_server());
    prepare_curl(&mut ensemble);
    let expected = tree_of(&ensemble, 1);
    let mut holder = connect(ensemble.address(2));
    let mut token = acquire_lock(&mut holder);
    page.follow("Who may take a backup", &mut ensemble);
    page.follow("Back up", &mut ensemble);
    for _ in 0..2 {
        create_persistent(&mut holder, "/after-the-backup", None);
        restore_and_compare(&mut ensemble, &expected);
        let resumed = RawClient::open_or_resume(
            Some(&holder),
            ensemble.address(2),
            SESSION_TIMEOUT,
            WAIT_MAX,
        );
        assert_eq!(
            resumed.unwrap().session().timeout_ms,
            0,
            "the session has expired"
        );
        holder = connect(ensemble.address(2));
        let previous = std::mem::replace(&mut token, acquire_lock(&mut holder));
        assert!(token > previous, "{token} follows {previous}");
    }
}

#[test]
fn members_wait_after_a_restore_and_an_empty_majority_waits_with_them() {
    // An empty candidate waits 10 s for a silent voter.
    const DELAY: Duration = Duration::from_secs(13);
    let (mut ensemble, mut page) = start_with_data(&ensemble_settings());
    page.follow("Back up", &mut ensemble);
    let backup = ensemble.directory().join("backup.zk");
    ensemble.kill_each(&[1, 2, 3]);
    let before_restore = Instant::now();
    let restore = format!(
        "ssh zk1 zk restore {} --config /etc/zk-server/zoo.cfg --overwrite --start-delay {DELAY:?}",
        backup.display()
    );
    page.run(&restore, &mut ensemble);
    ensemble.spawn(1);
    let has_started = || ensemble.output(1).contains("after the restore");
    wait_for_value("the start", &true, has_started);
    for sid in [2, 3] {
        ensemble.wipe_data(sid);
        ensemble.spawn(sid);
    }
    let majority_serves = || ensemble.status(2).is_some() || ensemble.status(3).is_some();
    wait_for_value("a server of the empty majority", &true, majority_serves);
    assert!(before_restore.elapsed() >= DELAY);
    ensemble.wait_until_all_serve(WAIT_MAX);
    assert!(tree_of(&ensemble, 2).contains_key("/app/key"));
}

#[test]
fn a_restored_copy_has_its_own_members_and_repairs_an_empty_one() {
    let settings = ensemble_settings();
    let (mut original, mut page) = start_with_data(&settings);
    page.follow("Back up", &mut original);
    let mut copy = Ensemble::start_secured(&settings);
    fs::copy(
        original.directory().join("backup.zk"),
        copy.directory().join("backup.zk"),
    )
    .unwrap();
    restore_and_compare(&mut copy, &tree_of(&original, 1));
    copy.stop(1);
    copy.wipe_data(1);
    copy.spawn(1);
    copy.wait_until_all_serve(WAIT_MAX);
    let tree = tree_of(&copy, 1);
    assert!(tree.contains_key("/app/key"));
    let members = str::from_utf8(tree["/zookeeper/config"].data.as_ref().unwrap()).unwrap();
    assert!(
        members.contains(&format!("={}:", copy.address(2).ip())),
        "{members}"
    );
}

#[test]
fn a_deleteall_is_undone_while_the_ensemble_runs() {
    let (mut ensemble, page) = start_with_data(&ensemble_settings());
    let before = tree_of(&ensemble, 1);
    let time = Timestamp::from_millisecond(before["/app/key"].stat.ctime).unwrap();
    let mut page = page.replace("2030-01-31T09:30:00Z", &time.to_string());
    page.run("zk deleteall /app; zk create /later", &mut ensemble);
    assert!(!tree_of(&ensemble, 1).contains_key("/app"));
    page.follow("Undo a deleteall", &mut ensemble);
    let after = tree_of(&ensemble, 2);
    for path in ["/app", "/app/key"] {
        assert_eq!(
            (&after[path].data, &after[path].acl),
            (&before[path].data, &before[path].acl)
        );
    }
    assert!(after.contains_key("/later"));
}

#[test]
fn the_last_member_serves_alone_and_grows_to_three() {
    let settings = ensemble_settings()
        .with_joining_member(ServerKind::Ours)
        .with_joining_member(ServerKind::Ours);
    let (mut ensemble, page) = start_with_data(&settings);
    let expected = tree_of(&ensemble, 3);
    ensemble.kill_each(&[1, 2]);
    for sid in [4, 5] {
        give_files_to(&mut ensemble, sid);
    }
    // The members share one machine, so their settings name their hosts.
    let page = page.replace("sed -E '", "sed -E 's/=zk3$/=zk$id/; ");
    let survivor = ensemble.address(3).ip().to_string();
    let new_host = format!("{}$id", survivor.strip_suffix('3').unwrap());
    let printed = page
        .replace("zk$id", &new_host)
        .replace(RESTORE_OPTIONS, RESTORE_OPTIONS_WITHOUT_DELAY)
        .follow("Recover from the loss of a majority", &mut ensemble);
    assert!(printed.ends_with("loss of the quorum: 1\n"), "{printed}");
    for sid in [3, 4, 5] {
        let changed = ["/zookeeper/config"];
        assert_same_tree("recovered", &tree_of(&ensemble, sid), &expected, &changed);
    }
}
