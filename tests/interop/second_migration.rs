//! An ensemble goes back to Apache's server, replaces two disks, and migrates again. The third
//! server has the cluster id of the first migration. Its message must lead to the repair.

use std::fs;

use zk_tests::{Ensemble, EnsembleSettings, ServerKind};

use crate::common::{WAIT_MAX, connect, create_persistent};
use crate::e2e::quarantine::has_znode;

#[test]
fn a_server_with_the_cluster_id_of_an_earlier_migration_names_the_file_and_the_cause() {
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[ServerKind::Ours; 3]));
    create_persistent(&mut connect(ensemble.address(3)), "/first", None);
    replace_servers(&mut ensemble, ServerKind::Apache);
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    for sid in [1, 2] {
        ensemble.stop(sid);
        ensemble.wipe_data(sid);
        ensemble.spawn(sid);
        ensemble.wait_until_all_serve(WAIT_MAX);
    }
    create_persistent(&mut connect(ensemble.address(3)), "/second", None);

    replace_servers(&mut ensemble, ServerKind::Ours);
    ensemble.spawn_each(&[1, 2]);
    ensemble.wait_until_serving(&[1, 2], WAIT_MAX);
    ensemble.spawn(3);
    assert_eq!(ensemble.wait_for_exit(3, WAIT_MAX), Some(3));
    let output = ensemble.output(3);
    for part in ["gone back to Apache ZooKeeper", "version-2/clusterId"] {
        assert!(output.contains(part), "{output}");
    }

    fs::remove_file(ensemble.data_dir(3).join("version-2/clusterId")).unwrap();
    ensemble.spawn(3);
    ensemble.wait_until_all_serve(WAIT_MAX);
    assert!(has_znode(&ensemble, 3, "/first") && has_znode(&ensemble, 3, "/second"));
}

/// Leaves all servers stopped.
fn replace_servers(ensemble: &mut Ensemble, kind: ServerKind) {
    for sid in ensemble.sids() {
        ensemble.stop(sid);
        ensemble.set_server_kind(sid, kind);
    }
}
