//! The steps of `docs/operators/emergencies.md` work with TLS, SASL and the shipped whitelist.

use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use zk_client::Client;
use zk_proto::CreateMode;
use zk_recipes::Mutex;
use zk_testkit::raw::set_data;
use zk_tests::{
    Ensemble, EnsembleSettings, GuidePage, RawClient, ServerKind, create, read_synced_tree,
    wait_until,
};

use super::quarantine::corrupt_files;
use crate::common::{WAIT_MAX, connect, create_persistent};

/// Is set in the process that [`run_in_own_namespaces`] starts.
const NAMESPACES_VARIABLE: &str = "ZK_TESTS_HAS_OWN_NAMESPACES";
const DISK_MIB: usize = 16;
const VALUE_BYTES: usize = 100_000;

/// Both have the same Adler-32, so the checksums of the files do not show the change.
const TRUE_DATA: &[u8] = b"value-bdb";
const FALSE_DATA: &[u8] = b"value-cbc";

#[test]
fn the_first_look_finds_a_tree_that_differs_and_an_empty_start_repairs_it() {
    let mut ensemble = start_with_false_data();
    let mut client = connect(ensemble.address(1));
    // The servers record a digest after every 128 transactions.
    for number in 0..128 {
        create_persistent(&mut client, &format!("/{number}"), None);
    }
    _ = read_synced_tree(ensemble.address(3));

    let mut page = read_page();
    let first_look = page.commands("The first look").concat();
    let output = page.try_run(&first_look, &mut ensemble);
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success(), "{errors}");
    assert!(errors.contains("the digests of"), "{errors}");
    assert!(
        errors.contains("has differed from the leader's"),
        "{errors}"
    );

    ensemble.stop(3);
    let move_data = "ssh zk3 'cd /var/lib/zk-server; mv version-2 wrong'";
    page.run(move_data, &mut ensemble);
    ensemble.spawn(3);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let printed = page.follow("The first look", &mut ensemble);
    assert_eq!(printed.matches(" follower ").count(), 2, "{printed}");
    let tree_of = |sid| read_synced_tree(ensemble.address(sid));
    assert_eq!(tree_of(3).get("/app"), tree_of(1).get("/app"));
}

#[test]
fn a_member_returns_after_another_process_has_filled_its_disk() {
    run_in_own_namespaces(|| {
        let mut ensemble = start_on_small_disks();
        let mut page = read_page();
        page.run("zk create /app", &mut ensemble);
        page.run("ssh zk2 'cat /dev/zero > core || true'", &mut ensemble);
        wait_until("member 2 finds its disk full", WAIT_MAX, || {
            // The write can fail if member 2 leads.
            let write = format!("zk --server zk1:2281 set /app $(printf %0{VALUE_BYTES}d 0)");
            page.try_run(&write, &mut ensemble);
            has_found_disk_full(&ensemble, 2)
        });
        ensemble.wait_for_exit(2, WAIT_MAX);

        let [find_files, start] = page.commands("One disk is full").try_into().unwrap();
        let printed = page.run(&find_files, &mut ensemble);
        assert!(printed.contains("/var/lib/zk-server/core"), "{printed}");
        page.run("ssh zk2 mv core ..", &mut ensemble);
        assert_eq!(page.run(&start, &mut ensemble), "Sync is OK\n");
        let tree_of = |sid| read_synced_tree(ensemble.address(sid));
        assert_eq!(tree_of(2).get("/app"), tree_of(1).get("/app"));
    });
}

#[test]
fn borrowed_space_revives_an_ensemble_whose_tree_has_filled_the_disks() {
    run_in_own_namespaces(|| {
        let mut ensemble = start_on_small_disks();
        let mut page = read_page().replace("/srv/zk-borrowed", "$PWD/borrowed-$host");
        page.run("zk create /kept; zk create /leak", &mut ensemble);
        let acknowledged = leak_until_a_majority_stops(&ensemble);
        ensemble.kill_each(&[1, 2, 3]);

        let [borrow, wait, give_back] = page.commands("All disks are full").try_into().unwrap();
        page.run(&borrow, &mut ensemble);
        page.run(&wait, &mut ensemble);
        ensemble.wait_until_all_serve(WAIT_MAX);
        let count = page.run(
            "zk sync / >&2; zk getAllChildrenNumber /leak",
            &mut ensemble,
        );
        assert!(count.trim().parse::<usize>().unwrap() >= acknowledged);
        page.run("zk deleteall /leak", &mut ensemble);
        let printed = page.run(&give_back, &mut ensemble);
        assert_eq!(printed, "Sync is OK\n".repeat(3));

        page.run("rm -r borrowed-*", &mut ensemble);
        ensemble.wait_until_all_serve(WAIT_MAX);
        for sid in ensemble.sids() {
            assert!(!ensemble.data_dir(sid).join("version-2").is_symlink());
            assert!(read_synced_tree(ensemble.address(sid)).contains_key("/kept"));
        }
    });
}

#[test]
fn a_flooding_client_is_found_and_blocked_while_others_write() {
    run_in_own_namespaces(|| {
        let mut ensemble = Ensemble::start_secured(&EnsembleSettings::new(&[ServerKind::Ours; 3]));
        let mut page = read_page();
        // While this route exists, connections to member 1 come from the address in the page.
        let route = "local zk1 dev lo src 10.0.0.57 table local";
        let add_route = format!("ip route add {route}");
        let delete_route = format!("ip route delete {route}");
        page.run("ip address add 10.0.0.57 dev lo", &mut ensemble);
        page.run(&add_route, &mut ensemble);
        let mut flooder = connect(ensemble.address(1));
        page.run(&delete_route, &mut ensemble);
        create_persistent(&mut flooder, "/flood", None);
        let flood = thread::spawn(move || while flooder.call(set_data("/flood", b"1")).is_ok() {});

        let heading = "A client floods the ensemble";
        let [find_client, block] = page.commands(heading).try_into().unwrap();
        wait_until("the flooder is the busiest client", WAIT_MAX, || {
            let printed = page.run(&find_client, &mut ensemble);
            let busiest = printed.lines().nth(1);
            busiest.is_some_and(|line| line.contains(" 10.0.0.57:"))
        });
        page.run(&block, &mut ensemble);
        // The flooder has one write in flight, which may still be committed.
        let read_version = |ensemble: &Ensemble| {
            let tree = read_synced_tree(ensemble.address(2));
            tree["/flood"].stat.version
        };
        let version = read_version(&ensemble);
        page.run("zk create /other; zk set /other 1", &mut ensemble);
        assert!(read_version(&ensemble) <= version + 1);

        // The members share one firewall, so the first one deletes the table for all.
        read_page()
            .replace("zk1 zk2 zk3; do ssh $host nft", "zk1; do ssh $host nft")
            .follow("Lift the block", &mut ensemble);
        wait_until("the flood resumes or has ended", WAIT_MAX, || {
            read_version(&ensemble) > version + 1 || flood.is_finished()
        });
        assert_eq!(page.run("nft list tables", &mut ensemble), "");
        drop(ensemble);
        flood.join().unwrap();
    });
}

#[test]
fn deleting_the_znode_of_a_holder_passes_the_lock_on_and_leaves_its_session_open() {
    let mut ensemble = Ensemble::start_secured(&EnsembleSettings::new(&[ServerKind::Ours; 3]));
    let mut page = read_page();
    page.run("zk create /locks; zk create /locks/report", &mut ensemble);
    // The holder has the znode of a lock, and does not watch it.
    let mut holder = connect(ensemble.address(1));
    let kind = CreateMode::EphemeralSequential;
    let name = "/locks/report/_c_038c436f-0bd6-44af-b115-ec391339a857-lock-";
    holder.call_ok(create(name, Some(b"app1"), kind)).unwrap();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let address = ensemble.address(2).to_string();
    let waiter = runtime.spawn(async move {
        let zk = Client::connect(&address).await.unwrap();
        let guard = Mutex::new(&zk, "/locks/report").lock().await.unwrap();
        (zk, guard)
    });
    let mut printed = String::new();
    wait_until("the waiter appears", WAIT_MAX, || {
        holder.call_ok(set_data("/locks", b"alive")).unwrap();
        printed = page.follow("A lock whose holder hangs", &mut ensemble);
        printed.contains("1 holding, 1 waiting")
    });
    assert!(printed.contains("holder   app1"), "{printed}");
    assert!(!waiter.is_finished());

    let znode = printed.lines().find_map(|line| line.strip_prefix("znode "));
    let printed = page
        .replace("/locks/report/ZNODE", znode.unwrap().trim())
        .follow("Take the lock away", &mut ensemble);
    assert!(printed.contains("1 holding, 0 waiting"), "{printed}");
    wait_until("the waiter has the lock", WAIT_MAX, || waiter.is_finished());
    holder.call_ok(set_data("/locks", b"late")).unwrap();
    runtime.block_on(async { drop(waiter.await.unwrap()) });
}

/// Runs the current test again in a process with its own mounts and its own loopback network. So
/// its disks and firewall rules affect no other test, and vanish with the process.
fn run_in_own_namespaces(test: impl FnOnce()) {
    if env::var_os(NAMESPACES_VARIABLE).is_some() {
        return test();
    }
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new("unshare")
        .args(["--mount", "--net", "sh", "-c"])
        .arg(r#"ip link set lo up && exec "$0" --exact "$1""#)
        .arg(env::current_exe().unwrap())
        .arg(thread::current().name().unwrap())
        .env(NAMESPACES_VARIABLE, "1")
        .env("TMPDIR", directory.path())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(printed.contains("ok. 1 passed"), "{printed}{errors}");
}

fn start_on_small_disks() -> Ensemble {
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3]).with_default_purge();
    let mut ensemble = Ensemble::new_secured(&settings);
    for sid in ensemble.sids() {
        // The server's output goes to another disk. The shell stays in the directory that the
        // mount hides, so `cp` copies from there.
        let mount = format!(
            "ssh zk{sid} 'ln -sf ../{sid}.out server.out
            mount -t tmpfs -o size={DISK_MIB}m none $PWD && cp -a . $PWD'"
        );
        read_page().run(&mount, &mut ensemble);
    }
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    ensemble
}

fn has_found_disk_full(ensemble: &Ensemble, sid: u8) -> bool {
    let output = ensemble.output(sid);
    let mut lines = output.lines();
    lines.any(|line| line.contains("stopped") && line.contains("No space left on device"))
}

/// Returns the number of acknowledged znodes below `/leak`.
fn leak_until_a_majority_stops(ensemble: &Ensemble) -> usize {
    // A member without a leader keeps a short session waiting only for a moment.
    let session_timeout = Duration::from_secs(4);
    let value = vec![1; VALUE_BYTES];
    let leak = create("/leak/", Some(&value), CreateMode::PersistentSequential);
    let mut acknowledged = 0;
    wait_until("a majority finds its disks full", WAIT_MAX, || {
        let mut members = ensemble.sids();
        members.retain(|sid| !has_found_disk_full(ensemble, *sid));
        let [sid, _, ..] = members[..] else {
            return true;
        };
        if let Ok(mut client) = RawClient::connect(ensemble.address(sid), session_timeout) {
            while client.call_ok(leak.clone()).is_ok() {
                acknowledged += 1;
            }
        }
        false
    });
    acknowledged
}

/// Member 3 follows with false data. Its files have no digests, or it would repair itself at once.
fn start_with_false_data() -> Ensemble {
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3]);
    let mut ensemble = Ensemble::start_secured(&settings.set("digest.enabled", "false"));
    create_persistent(&mut connect(ensemble.address(3)), "/app", Some(TRUE_DATA));
    for sid in [3, 2, 1] {
        ensemble.stop(sid);
        let enable_digests = format!("ssh zk{sid} sed -i /digest.enabled/d /etc/zk-server/zoo.cfg");
        read_page().run(&enable_digests, &mut ensemble);
    }
    corrupt_files(&ensemble, 3, "log.", falsify_data);
    ensemble.spawn_each(&[1, 2]);
    ensemble.wait_until_serving(&[1, 2], WAIT_MAX);
    ensemble.spawn(3);
    ensemble.wait_until_all_serve(WAIT_MAX);
    ensemble
}

fn read_page() -> GuidePage {
    GuidePage::read("docs/operators/emergencies.md")
}

fn falsify_data(file: &mut Vec<u8>) {
    let mut parts = file.windows(TRUE_DATA.len());
    if let Some(start) = parts.position(|part| part == TRUE_DATA) {
        file.splice(start..start + TRUE_DATA.len(), FALSE_DATA.iter().copied());
    }
}
