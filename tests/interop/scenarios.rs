//! The scenarios of `e2e`, with Apache's servers. They show that our server behaves as Apache's,
//! and that our client works with both.

use zk_proto::{CreateMode, Request};
use zk_tests::Ensemble;
use zk_tests::ServerKind::{Apache, Ours};

use crate::common::{WAIT_MAX, connect};
use crate::e2e::{client, faults, leases, local_sessions, read_only, reconfig, replay};

#[tokio::test]
async fn every_operation_works_against_apache() {
    client::check_every_operation(Apache).await;
}

#[tokio::test]
async fn watches_of_all_kinds_share_a_path_on_apache() {
    client::check_merged_watches(Apache).await;
}

#[tokio::test]
async fn sessions_and_watches_outlive_a_restart_of_apache() {
    client::check_server_restart(Apache).await;
}

#[tokio::test]
async fn a_client_continues_after_apache_has_lost_its_data() {
    client::check_lost_data(Apache).await;
}

#[test]
fn a_holder_stops_in_time_when_apaches_member_is_isolated() {
    leases::check_partitioned_holder_stops_first(Apache);
}

#[test]
fn apaches_server_answers_as_the_recordings() {
    replay::replay(Apache, &[]);
}

/// Without local sessions, clients cannot decode the answer of Apache's server to their handshake.
#[test]
fn apaches_member_without_a_quorum_serves_readers() {
    read_only::check_read_only_service(Apache, "true");
}

#[test]
fn kazoo_reads_at_our_member_without_a_quorum() {
    read_only::check_kazoo_reads(Ours);
}

#[test]
fn kazoo_reads_at_apaches_member_without_a_quorum() {
    read_only::check_kazoo_reads(Apache);
}

/// Members of both kinds work under a leader of each kind.
#[test]
fn local_sessions_work_in_an_ensemble_with_apaches_servers() {
    for (upgrades, check) in [
        (
            "true",
            local_sessions::check_upgrade_at_each_member as fn(&Ensemble),
        ),
        ("false", local_sessions::check_ephemerals_refused),
    ] {
        let mut ensemble = local_sessions::start_ensemble(&[Ours, Apache, Ours], upgrades);
        for leader in [1, 2] {
            ensemble.force_leader(leader, WAIT_MAX, |address| {
                let mut client = connect(address);
                let path = format!("/lead-{leader}");
                client
                    .call_ok(local_sessions::create_request(
                        &path,
                        CreateMode::Persistent,
                    ))
                    .unwrap();
                client.call_ok(Request::CloseSession).unwrap();
            });
            check(&ensemble);
        }
    }
}

#[test]
fn apache_reads_our_files_after_every_kind_of_fault() {
    let faults = [faults::THREE_MEMBER_FAULTS, faults::DISK_FAULTS].concat();
    faults::run_rounds(3, &faults, &[Ours, Apache]);
}

#[test]
fn apache_reads_our_files_after_reconfigs() {
    reconfig::grow_from_one_server(&[Ours, Apache]);
}
