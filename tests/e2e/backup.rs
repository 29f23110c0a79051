//! The procedures of `docs/operators/backup-and-restore.md` work as the page shows them.
#![expect(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test")]

use std::fs;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use zk_proto::{CreateMode, Zxid};
use zk_tests::{
    Ensemble, EnsembleSettings, GuidePage, RawClient, ServerKind, TreeDump, assert_same_tree,
    create, read_synced_tree,
};

use super::securing::prepare_curl;
use crate::common::{SESSION_TIMEOUT, WAIT_MAX, connect, create_persistent};

/// The `maxSessionTimeout` for which a restore waits.
const RESTORE_WAIT: Duration = Duration::from_secs(4);

fn ensemble_settings() -> EnsembleSettings {
    EnsembleSettings::new(&[ServerKind::Ours; 3]).set("syncLimit", "50")
}

fn read_page() -> GuidePage {
    GuidePage::read("docs/operators/backup-and-restore.md")
}

fn start_with_data(settings: &EnsembleSettings) -> (Ensemble, GuidePage) {
    let mut ensemble = Ensemble::start_secured(settings);
    let mut page = read_page();
    page.run(
        "zk create /app 1; zk create /locks; zk create /app/key 2 digest:a:b:r",
        &mut ensemble,
    );
    (ensemble, page)
}

/// Changes only the files, so the sessions of the running servers keep their long timeouts.
pub(super) fn shorten_restore_wait(ensemble: &Ensemble) {
    for sid in ensemble.sids() {
        let path = ensemble.data_dir(sid).join("zoo.cfg");
        let config = fs::read_to_string(&path).unwrap();
        let wait_ms = RESTORE_WAIT.as_millis();
        fs::write(path, format!("{config}maxSessionTimeout={wait_ms}\n")).unwrap();
    }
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

/// Follows a section that ends with a restore. All members must serve when the command returns.
fn restore_and_compare(heading: &str, ensemble: &mut Ensemble, expected: &TreeDump) {
    shorten_restore_wait(ensemble);
    let began = Instant::now();
    let printed = read_page().follow(heading, ensemble);
    assert!(began.elapsed() >= RESTORE_WAIT);
    assert_eq!(printed.matches(": follower\n").count(), 2, "{printed}");
    assert_restored(ensemble, expected);
}

fn assert_restored(ensemble: &Ensemble, expected: &TreeDump) {
    for sid in ensemble.sids() {
        let changed = ["/locks", "/zookeeper/config"];
        assert_same_tree("restored", &tree_of(ensemble, sid), expected, &changed);
        assert!(!ensemble.data_dir(sid).join("restore-step.tmp").exists());
    }
}

#[track_caller]
fn assert_fails(command: &str, ensemble: &mut Ensemble, texts: [&str; 2], running: &[u8]) {
    let output = read_page().try_run(command, ensemble);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success(), "{errors}");
    assert!(texts.iter().all(|text| errors.contains(text)), "{errors}");
    assert_eq!(ensemble.running_sids(), running, "{errors}");
}

#[test]
fn a_failed_restore_names_the_state_of_the_ensemble_and_can_be_repeated() {
    const RESTORE: &str = "zk restore backup.zk --hosts zk1,zk2,zk3 --overwrite";
    const UNTOUCHED: &str = "this run has stopped no member";
    let (mut ensemble, mut page) = start_with_data(&ensemble_settings());
    let expected = tree_of(&ensemble, 1);
    page.follow("Back up", &mut ensemble);
    page.run(
        "zk create /later; head -c -1 backup.zk > cut.zk",
        &mut ensemble,
    );
    let lock = "ssh zk1 zk restore-step lock /etc/zk-server/zoo.cfg";
    for (command, texts) in [
        (RESTORE.replace("backup", "cut"), ["cut.zk", "as a backup"]),
        (RESTORE.replace(",zk3", ""), ["lacks server.3", UNTOUCHED]),
        (lock.to_owned(), ["still listens", "stop it"]),
    ] {
        assert_fails(&command, &mut ensemble, texts, &[1, 2, 3]);
    }
    let other_config = ensemble.data_dir(2).join("other.cfg");
    fs::write(&other_config, "").unwrap();
    let texts = ["no unit zk-server starts with", UNTOUCHED];
    assert_fails(RESTORE, &mut ensemble, texts, &[1, 2, 3]);
    fs::remove_file(other_config).unwrap();
    let fail_at = |ensemble: &mut Ensemble, sid: u8, step: &str, state: &str, running: &[u8]| {
        let (file, host) = (
            ensemble.data_dir(sid).join("failing-command"),
            ensemble.address(sid),
        );
        fs::write(&file, step).unwrap();
        let cause = format!("Connection to {} closed", host.ip());
        assert_fails(RESTORE, ensemble, [&cause, state], running);
        fs::remove_file(file).unwrap();
    };
    fail_at(&mut ensemble, 3, "receive", UNTOUCHED, &[1, 2, 3]);
    fail_at(
        &mut ensemble,
        3,
        "systemctl stop",
        "only if no earlier run",
        &[3],
    );
    fail_at(&mut ensemble, 2, "--overwrite", "start no member", &[]);
    let interrupt = format!(
        ": > log; {RESTORE} 2> log & until grep -q waiting log; do kill -0 $!; sleep 0.1; done
        kill -INT $!; wait $! || {{ cat log >&2; exit 1; }}"
    );
    assert_fails(
        &interrupt,
        &mut ensemble,
        ["interrupted", "start no member"],
        &[],
    );
    shorten_restore_wait(&ensemble);
    fail_at(&mut ensemble, 1, "systemctl start", "start those", &[2, 3]);

    page.run(&format!("{RESTORE} --sudo"), &mut ensemble);
    assert_restored(&ensemble, &expected);
    let old_data = "ssh zk1 'cd /var/lib/zk-server; ls sudo-was-used
        zk restore $(ls -d version-2/*.overwritten | head -1) --output old.zk; zk snapshot old.zk'";
    assert!(page.run(old_data, &mut ensemble).contains("/later"));
}

#[test]
fn a_standalone_server_with_settings_in_its_variables_is_restored_above_a_given_zxid() {
    const JAAS_KEY: &str = "java.security.auth.login.config";
    let (mut server, mut page) = start_with_data(&EnsembleSettings::standalone(ServerKind::Ours));
    let expected = tree_of(&server, 1);
    page.follow("Back up", &mut server);
    let jaas = server.data_dir(1).join("jaas.conf").display().to_string();
    server.configure(1, |settings| settings.with_system_property(JAAS_KEY, &jaas));
    let variables = format!("SERVER_JVMFLAGS=\"-Xmx1g -D{JAAS_KEY}={jaas}\"\n");
    fs::write(server.data_dir(1).join("variables"), variables).unwrap();
    page.run(
        "ssh zk1 sed -i /^java.security/d /etc/zk-server/zoo.cfg",
        &mut server,
    );
    shorten_restore_wait(&server);
    let restore = "zk restore backup.zk --hosts zk1 --overwrite --above-zxid 7000000000000001 2>&1";
    let printed = page.run(restore, &mut server);
    assert!(printed.contains("ahead of the clock"), "{printed}");
    assert!(printed.ends_with(": standalone\n"), "{printed}");
    assert_restored(&server, &expected);
    assert!(server.status(1).unwrap().zxid > Zxid(0x7000_0000_0000_0001));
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
        restore_and_compare("Restore", &mut ensemble, &expected);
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
    let settings = ensemble_settings();
    let (mut original, mut page) = start_with_data(&settings);
    page.follow("Back up", &mut original);
    let mut copy = Ensemble::start_secured(&settings);
    fs::copy(
        original.folder().join("backup.zk"),
        copy.folder().join("backup.zk"),
    )
    .unwrap();
    restore_and_compare("Restore", &mut copy, &tree_of(&original, 1));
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
fn the_last_member_with_data_restores_the_ensemble() {
    let (mut ensemble, _) = start_with_data(&ensemble_settings());
    let expected = tree_of(&ensemble, 3);
    ensemble.kill_each(&[1, 2]);
    for sid in [1, 2] {
        ensemble.wipe_data(sid);
    }
    ensemble.stop(3);
    let heading = "Recover from the loss of a majority";
    restore_and_compare(heading, &mut ensemble, &expected);
}
