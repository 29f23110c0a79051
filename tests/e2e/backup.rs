//! The procedures of `docs/operators/backup-and-restore.md` work as the page shows them.
#![expect(clippy::unwrap_used, reason = "a test")]

use jiff::Timestamp;
use zk_proto::{CreateMode, Zxid};
use zk_testkit::raw::sync;
use zk_tests::{
    Ensemble, EnsembleSettings, GuidePage, RawClient, ServerKind, TreeDump, assert_same_tree,
    become_super_user, create, read_tree,
};

use crate::common::{SESSION_TIMEOUT, WAIT_MAX, connect, create_persistent};

fn ensemble_settings() -> EnsembleSettings {
    EnsembleSettings::new(&[ServerKind::Ours; 3])
        .with_admin_server()
        .set("syncLimit", "50")
}

fn read_page(ensemble: &mut Ensemble) -> GuidePage {
    let mut page = GuidePage::read("docs/operators/backup-and-restore.md");
    page.follow("Before you begin", ensemble);
    page
}

fn start_with_data(settings: &EnsembleSettings) -> (Ensemble, GuidePage) {
    let mut ensemble = Ensemble::start(settings);
    let mut page = read_page(&mut ensemble);
    page.run(
        "zk create /app 1; zk create /locks; zk create /app/key 2 digest:a:b:r",
        &mut ensemble,
    );
    (ensemble, page)
}

fn tree_of(ensemble: &Ensemble, sid: u8) -> TreeDump {
    let mut client = connect(ensemble.address(sid));
    become_super_user(&mut client).unwrap();
    client.call_ok(sync("/")).unwrap();
    read_tree(&mut client).unwrap()
}

/// Returns the fencing token.
fn acquire_lock(client: &mut RawClient) -> Zxid {
    client
        .call_ok(create("/locks/a", None, CreateMode::Ephemeral))
        .unwrap();
    client.last_zxid_seen()
}

fn restore_and_compare(page: &mut GuidePage, ensemble: &mut Ensemble, expected: &TreeDump) {
    page.follow("Restore", ensemble);
    ensemble.wait_until_all_serve(WAIT_MAX);
    for sid in ensemble.sids() {
        let changed = ["/locks", "/zookeeper/config"];
        assert_same_tree("restored", &tree_of(ensemble, sid), expected, &changed);
    }
}

#[test]
fn a_restore_expires_old_sessions_and_keeps_fencing_tokens_growing() {
    let (mut ensemble, mut page) = start_with_data(&ensemble_settings().with_reconfig_enabled());
    let expected = tree_of(&ensemble, 1);
    let mut holder = connect(ensemble.address(2));
    let mut token = acquire_lock(&mut holder);
    page.follow("Who may take a backup", &mut ensemble);
    page.follow("Back up", &mut ensemble);
    for _ in 0..2 {
        create_persistent(&mut holder, "/after-the-backup", None);
        restore_and_compare(&mut page, &mut ensemble, &expected);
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
fn a_restored_copy_has_its_own_members_and_repairs_an_empty_one() {
    let settings = ensemble_settings().with_reconfig_enabled();
    let (mut original, mut page) = start_with_data(&settings);
    page.follow("Back up", &mut original);
    let mut copy = Ensemble::start(&settings);
    std::fs::copy(
        original.folder().join("backup.zk"),
        copy.folder().join("backup.zk"),
    )
    .unwrap();
    restore_and_compare(&mut read_page(&mut copy), &mut copy, &tree_of(&original, 1));
    copy.stop(1);
    copy.wipe_data(1);
    copy.spawn(1);
    copy.wait_until_all_serve(WAIT_MAX);
    let tree = tree_of(&copy, 1);
    assert!(tree.contains_key("/app/key"));
    let members = str::from_utf8(tree["/zookeeper/config"].data.as_ref().unwrap()).unwrap();
    assert!(members.contains(&copy.address(2).to_string()), "{members}");
}

#[test]
fn a_deleteall_is_undone_while_the_ensemble_runs() {
    let (mut ensemble, page) = start_with_data(&ensemble_settings());
    let before = tree_of(&ensemble, 1);
    let time = Timestamp::from_millisecond(before["/app/key"].stat.ctime).unwrap();
    let mut page = page.replace("2030-01-31T09:30:00Z", &time.to_string());
    page.run(
        "zk --auth digest:super:golden deleteall /app; zk create /later",
        &mut ensemble,
    );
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
fn the_last_member_with_data_restores_the_ensemble() {
    let (mut ensemble, mut page) = start_with_data(&ensemble_settings());
    let expected = tree_of(&ensemble, 3);
    ensemble.kill_each(&[1, 2]);
    for sid in [1, 2] {
        ensemble.wipe_data(sid);
    }
    ensemble.stop(3);
    page.follow("Recover from the loss of a majority", &mut ensemble);
    let mut page = page.replace("< backup.zk", "< recovered.zk");
    restore_and_compare(&mut page, &mut ensemble, &expected);
}
