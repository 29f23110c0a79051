//! The admin command `restore` keeps the promises of `docs/operators/restoring-over-http.md`.

use std::fs;
use std::process::Command;
use std::sync::Arc;

use serde_json::Value;
use zk_proto::CreateMode;
use zk_storage::{QuarantineKind, QuarantineStore, RealFileSystem};
use zk_tests::ServerKind::Ours;
use zk_tests::{Ensemble, EnsembleSettings, GuidePage, create, read_synced_tree};

use super::reconfig::{incremental_reconfig, read_membership, send_reconfig, voters};
use super::securing::prepare_curl;
use crate::common::{WAIT_MAX, connect, create_persistent, run_command, wait_for_value};

pub(super) const SUPER_USER: &str = "-HAuthorization: digest super:golden";
const RATE_LIMIT_KEY: &str = "admin.rateLimiterIntervalInMS";
/// No client relies on a lock, so the tests skip the wait.
const NO_DELAY: &str = "start_delay_ms=0";

/// Calls an admin command, and returns the status and the body.
pub(super) fn curl(ensemble: &Ensemble, sid: u8, command: &str, args: &[&str]) -> (u16, String) {
    let mut curl = Command::new("curl");
    let mut scheme = "http";
    if ensemble.directory().join("admin.crt").exists() {
        scheme = "https";
        curl.args([
            "--cacert",
            "ca.pem",
            "--cert",
            "admin.crt",
            "--key",
            "admin.key",
        ]);
    }
    let host = ensemble.address(sid).ip();
    let url = format!("{scheme}://{host}:8080/commands/{command}");
    curl.args(["--noproxy", "*", "-sSw", " %{http_code}", &url])
        .args(args);
    let (printed, _) = run_command(curl.current_dir(ensemble.directory()), "");
    let (body, status) = printed.rsplit_once(' ').unwrap();
    (status.parse().unwrap(), body.to_owned())
}

fn upload(ensemble: &Ensemble, sid: u8, file: &str) -> (u16, String) {
    curl(
        ensemble,
        sid,
        &format!("restore?{NO_DELAY}"),
        &[SUPER_USER, "--data-binary", file],
    )
}

fn upload_with_ticket(ensemble: &Ensemble, sid: u8, ticket: &str) -> (u16, String) {
    let args = [SUPER_USER, "--data-binary", "@backup.zk"];
    curl(
        ensemble,
        sid,
        &format!("restore?{NO_DELAY}&ticket={ticket}"),
        &args,
    )
}

/// Restores the members with one ticket, and returns it.
#[track_caller]
fn restore(ensemble: &Ensemble, sids: &[u8]) -> String {
    let restore_next = |ticket: String, &sid| restore_member(ensemble, sid, &ticket);
    sids.iter().fold("new".to_owned(), restore_next)
}

/// Returns the ticket in the answer.
#[track_caller]
fn restore_member(ensemble: &Ensemble, sid: u8, ticket: &str) -> String {
    let (status, body) = upload_with_ticket(ensemble, sid, ticket);
    assert_eq!(status, 200, "{body}{}", ensemble.log_tails(&[sid]));
    let answer: Value = serde_json::from_str(&body).unwrap();
    answer.get("ticket").unwrap().as_str().unwrap().to_owned()
}

/// Starts secured servers. `backup.zk` has `/before` and `/ephemeral`, and lacks `/after`.
fn start_with_backup(settings: EnsembleSettings) -> Ensemble {
    start_and_back_up(Ensemble::start_secured, settings)
}

fn start_and_back_up(
    start: fn(&EnsembleSettings) -> Ensemble,
    settings: EnsembleSettings,
) -> Ensemble {
    // No session expires during a test, so the servers write only when the test does.
    let settings = settings
        .set("minSessionTimeout", "600000")
        .set("maxSessionTimeout", "600000");
    let ensemble = start(&settings.with_admin_server());
    let mut client = connect(ensemble.address(1));
    create_persistent(&mut client, "/before", None);
    client
        .call_ok(create("/ephemeral", None, CreateMode::Ephemeral))
        .unwrap();
    assert_eq!(
        curl(&ensemble, 1, "snapshot", &[SUPER_USER, "-obackup.zk"]).0,
        200
    );
    create_persistent(&mut client, "/after", None);
    ensemble
}

/// Checks that the members serve the backup in a later epoch, and returns that epoch.
#[track_caller]
fn assert_restored(ensemble: &mut Ensemble, sids: &[u8], old_epoch: u32) -> u32 {
    let leader = ensemble.wait_until_serving(sids, WAIT_MAX);
    for &sid in sids {
        let tree = read_synced_tree(ensemble.address(sid));
        let found = ["/before", "/ephemeral", "/after"].map(|path| tree.contains_key(path));
        assert_eq!(found, [true, false, false], "member {sid}");
    }
    let epoch = ensemble.status(leader).unwrap().zxid.epoch();
    assert!(epoch > old_epoch, "{epoch} after {old_epoch}");
    epoch
}

#[test]
fn members_are_restored_one_after_the_other_and_keep_their_old_files() {
    let settings = EnsembleSettings::new(&[Ours; 3]).set(RATE_LIMIT_KEY, "0");
    let installed_at = zk_server::backup::clock_epoch();
    let mut ensemble = start_with_backup(settings);
    prepare_curl(&mut ensemble);
    let mut page = GuidePage::read("docs/operators/restoring-over-http.md")
        .replace("restore?", &format!("restore?{NO_DELAY}&"));
    page.follow("Restore an ensemble", &mut ensemble);
    let epoch = assert_restored(&mut ensemble, &[1, 2, 3], 1);
    assert!(
        epoch >= installed_at,
        "above the restores of earlier ensembles"
    );
    for dir in [1, 2, 3].map(|sid| ensemble.data_dir(sid)) {
        let copies = QuarantineStore::new(Arc::new(RealFileSystem), dir, dir)
            .list()
            .unwrap();
        assert!(
            copies
                .iter()
                .any(|copy| copy.kind == QuarantineKind::Overwritten)
        );
    }

    create_persistent(&mut connect(ensemble.address(1)), "/after", None);
    assert_ne!(restore(&ensemble, &[3, 2, 1]), restore(&ensemble, &[1]));
    assert_restored(&mut ensemble, &[2, 3], epoch);
    assert!(ensemble.status(1).is_none());
    ensemble.stop(1);
    ensemble.wipe_data(1);
    ensemble.spawn(1);
    assert_restored(&mut ensemble, &[1, 2, 3], epoch);
}

#[test]
fn a_member_needs_a_ticket_that_fits() {
    let mut ensemble =
        start_with_backup(EnsembleSettings::new(&[Ours; 3]).set(RATE_LIMIT_KEY, "0"));
    let (status, body) = upload(&ensemble, 1, "@backup.zk");
    assert!(status == 400 && body.contains("?ticket=new"), "{body}");
    let ticket = restore(&ensemble, &[1, 2, 3]);
    // Before the first write, only its epoch shows that a member is newer than the ticket.
    ensemble.wait_until_all_serve(WAIT_MAX);
    for sid in [1, 2, 3] {
        let (status, body) = upload_with_ticket(&ensemble, sid, &ticket);
        assert!(
            status == 400 && body.contains("newer than"),
            "{status} {body}"
        );
    }
    assert_restored(&mut ensemble, &[1, 2, 3], 1);
    let mistyped = ticket.replacen('-', "-1", 1);
    for (ticket, reason) in [
        ("old", "expected the ticket"),
        (&mistyped, "mistyped"),
        (&ticket, "newer than the ticket"),
    ] {
        let (status, body) = upload_with_ticket(&ensemble, 1, ticket);
        assert!(status == 400 && body.contains(reason), "{status} {body}");
    }
}

#[test]
fn tokens_grow_if_all_disks_are_lost_between_uploads() {
    let settings = EnsembleSettings::standalone(Ours).set(RATE_LIMIT_KEY, "0");
    let mut ensemble = start_with_backup(settings);
    let mut epoch = 0;
    for _ in 0..2 {
        for _ in 0..2 {
            restore(&ensemble, &[1]);
            epoch = assert_restored(&mut ensemble, &[1], epoch);
        }
        ensemble.kill(1);
        ensemble.wipe_data(1);
        ensemble.spawn(1);
        ensemble.wait_until_all_serve(WAIT_MAX);
    }
}

#[test]
fn the_files_can_be_moved_away_before_each_upload() {
    for settings in [
        EnsembleSettings::standalone(Ours),
        EnsembleSettings::new(&[Ours; 3]),
    ] {
        let mut ensemble = start_with_backup(settings);
        // An election would write to the moved files, so the leader comes last.
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        let sids = [ensemble.other_sids(leader), vec![leader]].concat();
        for &sid in &sids {
            // Only a member that has logged the last write is idle.
            let zxid_of = |sid| ensemble.status(sid).map(|status| status.zxid);
            wait_for_value("the zxid", &zxid_of(leader), || zxid_of(sid));
        }
        let mut ticket = "new".to_owned();
        for &sid in &sids {
            let dir = ensemble.data_dir(sid);
            fs::rename(dir.join("version-2"), dir.join("moved")).unwrap();
            ticket = restore_member(&ensemble, sid, &ticket);
        }
        assert_restored(&mut ensemble, &sids, 1);
    }
}

#[test]
fn a_member_without_a_quorum_is_restored_and_keeps_its_membership() {
    let mut ensemble = start_with_backup(EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled());
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let [emptied, removed] = ensemble.other_sids(leader).try_into().unwrap();
    let config = send_reconfig(&ensemble, leader, incremental_reconfig(&[], &[removed])).unwrap();
    ensemble.kill_each(&[emptied, removed]);
    wait_for_value("serving", &false, || ensemble.status(leader).is_some());
    restore(&ensemble, &[leader]);
    ensemble.wipe_data(emptied);
    ensemble.spawn(emptied);
    assert_restored(&mut ensemble, &[leader, emptied], 1);
    assert_eq!(
        voters(&read_membership(&ensemble, leader).unwrap()),
        voters(&config)
    );
}

#[test]
fn a_restore_is_rate_limited_and_survives_a_crash() {
    let mut ensemble = start_with_backup(EnsembleSettings::standalone(Ours));
    assert_eq!(
        curl(&ensemble, 1, "rest", &["--data-binary", "@backup.zk"]).0,
        401
    );
    let (_, answer) = upload(&ensemble, 1, "@backup.zk");
    assert_eq!(
        serde_json::from_str::<Value>(&answer).unwrap()["last_zxid"],
        3
    );
    assert_eq!(upload(&ensemble, 1, "@backup.zk").0, 429);
    let stats = ensemble.mntr_stats(1);
    assert_eq!(stats.number("restore_rate_limited_count"), 1);
    assert_eq!(stats.number("cnt_restore_time"), 1);
    ensemble.kill(1);
    let stale = ensemble.data_dir(1).join("restore.upload");
    fs::write(&stale, "half of a snapshot").unwrap();
    ensemble.spawn(1);
    assert_restored(&mut ensemble, &[1], 0);
    assert!(!stale.exists());
}

#[test]
fn open_acls_admit_only_the_super_user() {
    for is_trusted in ["true", "false"] {
        let settings = EnsembleSettings::standalone(Ours).set(RATE_LIMIT_KEY, "0");
        // A secured server would refuse the caller before it looks at the ACLs.
        let settings = settings.set("admin.trustRootAcl", is_trusted);
        let ensemble = start_and_back_up(Ensemble::start, settings);
        let anybody = ["-HAuthorization: digest a:b", "--data-binary", "@backup.zk"];
        assert_eq!(curl(&ensemble, 1, "restore", &anybody).0, 403);
        restore(&ensemble, &[1]);
    }
}

#[test]
fn a_disabled_restore_is_refused() {
    let settings = EnsembleSettings::standalone(Ours).set("admin.restore.enabled", "false");
    assert_eq!(upload(&start_with_backup(settings), 1, "@backup.zk").0, 503);
}

#[test]
fn a_failed_write_leaves_the_old_data() {
    let ensemble = start_with_backup(EnsembleSettings::standalone(Ours));
    fs::create_dir(ensemble.data_dir(1).join("version-2/intent.tmp")).unwrap();
    assert_eq!(upload(&ensemble, 1, "@backup.zk").0, 500);
    assert!(read_synced_tree(ensemble.address(1)).contains_key("/after"));
}

#[test]
fn a_bad_upload_changes_nothing() {
    let settings = EnsembleSettings::standalone(Ours).set(RATE_LIMIT_KEY, "0");
    let ensemble = start_with_backup(settings.set("extendedTypesEnabled", "false"));
    let mut client = connect(ensemble.address(1));
    let intact = fs::read(ensemble.directory().join("backup.zk")).unwrap();
    let mut flipped = intact.clone();
    flipped[25] ^= 1;
    // This change keeps the Adler-32 of the file, so only the digest of the tree differs.
    let mut renamed = intact.clone();
    let name_at = intact
        .windows(6)
        .position(|window| window == b"before")
        .unwrap();
    renamed[name_at..name_at + 3].copy_from_slice(b"ccg");
    let with_ttl = include_bytes!("../golden/data/many-files/version-2/snapshot.b4");
    for (bytes, reason) in [
        (&[][..], "offset 0"),
        (&intact[..intact.len() - 1], "trailer"),
        (&flipped, "checksum"),
        (with_ttl, "extendedTypesEnabled"),
        (&renamed, "inconsistent"),
    ] {
        fs::write(ensemble.directory().join("bad.zk"), bytes).unwrap();
        let (status, body) = upload(&ensemble, 1, "@bad.zk");
        assert!(status == 400 && body.contains(reason), "{status} {body}");
    }
    let huge = [SUPER_USER, "-XPOST", "-HContent-Length: 1000000000000000"];
    assert_eq!(curl(&ensemble, 1, "restore", &huge).0, 413);
    assert_eq!(curl(&ensemble, 1, "restore", &[SUPER_USER]).0, 405);
    create_persistent(&mut client, "/after/same-session", None);
    assert_eq!(ensemble.mntr_stats(1).number("restore_error_count"), 6);
    assert!(!ensemble.data_dir(1).join("restore.upload").exists());
    let args = [SUPER_USER, "--data-binary", "@bad.zk"];
    let command = format!("restore?{NO_DELAY}&allow_inconsistent=true");
    assert_eq!(curl(&ensemble, 1, &command, &args).0, 200);
    assert!(read_synced_tree(ensemble.address(1)).contains_key("/ccgore"));
}
