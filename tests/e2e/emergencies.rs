//! The steps of `docs/operators/emergencies.md` work with TLS, SASL and the shipped whitelist.

use zk_tests::{Ensemble, EnsembleSettings, GuidePage, ServerKind, read_synced_tree};

use super::quarantine::corrupt_files;
use crate::common::{WAIT_MAX, connect, create_persistent};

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
