//! Replaces the servers of a running ensemble of Apache by ours, one at a time and on the same
//! data, and back again. Meanwhile clients of kazoo lock, count, watch, create znodes and own
//! ephemerals. No client may lose its session, and no acknowledged write may be lost.
#![expect(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::indexing_slicing,
    reason = "a test"
)]

use std::time::Duration;

use zk_tests::{Ensemble, EnsembleSettings, ServerKind, check_members};

use super::secure_quorum::{require_digest_md5, require_tls};
use crate::common::{WAIT_MAX, python_command, send_input, spawn_piped, stop_and_check_files};

/// How long clients work before the next server is replaced.
const TIME_BETWEEN_SWAPS: Duration = Duration::from_millis(1500);

#[test]
fn an_ensemble_of_apache_becomes_ours_and_apaches_again_under_clients() {
    swap_under_clients(apache_ensemble());
}

#[test]
fn the_same_works_with_tls_and_sasl_between_the_servers() {
    let mut ensemble = apache_ensemble();
    require_tls(&mut ensemble);
    require_digest_md5(&mut ensemble);
    swap_under_clients(ensemble);
}

fn apache_ensemble() -> Ensemble {
    Ensemble::new(&EnsembleSettings::new(&[ServerKind::Apache; 3]))
}

fn swap_under_clients(mut ensemble: Ensemble) {
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let hosts = [1, 2, 3].map(|sid| ensemble.address(sid).to_string());
    let mut command = python_command("kazoo_swap.py", &hosts.join(","));
    let (mut clients, mut lines) = spawn_piped(&mut command);
    assert_eq!(lines.next().unwrap().unwrap(), "ready");

    for kind in [ServerKind::Ours, ServerKind::Apache] {
        for sid in ensemble.sids() {
            std::thread::sleep(TIME_BETWEEN_SWAPS);
            _ = ensemble.stop(sid);
            ensemble.set_server_kind(sid, kind);
            ensemble.spawn(sid);
            let leader = ensemble.wait_until_all_serve(WAIT_MAX);
            let leads = ensemble.server_kind(leader);
            println!("member {sid} is {kind:?}; member {leader}, {leads:?}, leads");
        }
    }
    std::thread::sleep(TIME_BETWEEN_SWAPS);

    send_input(&mut clients, "stop\n");
    let report: serde_json::Value = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    assert!(clients.wait().unwrap().success());
    println!("{report}");
    assert_eq!(report["problems"], serde_json::json!([]));
    let acknowledged = report["acknowledged"].as_object().unwrap();
    for (client, count) in acknowledged {
        assert!(
            count.as_u64().unwrap() > 20,
            "{client}: too few acknowledged operations"
        );
    }
    // The clients have noticed that their servers stopped.
    assert!(report["suspended"].as_u64().unwrap() > 0);

    let tree = check_members(&ensemble, &[]);
    stop_and_check_files(&mut ensemble, &tree);
}
