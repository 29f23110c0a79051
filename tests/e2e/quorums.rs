//! The settings in `zoo.cfg` that decide which servers are a quorum, which may lead, and which
//! serve.

use tempfile::tempdir;
use zk_testkit::raw::sync;
use zk_tests::{
    Ensemble, EnsembleSettings, RawClient, ServerKind, ServerMode, ServerProcess, ServerSettings,
    SrvrStatus, check_members, reserve_address, wait_until,
};

use crate::common::{SESSION_TIMEOUT, SHORT_SYNC_LIMIT, WAIT_MAX, connect, create_persistent};
use ServerKind::Ours;

/// Three of the five servers have weight. Two of these are a quorum, and all others together are
/// none.
#[test]
fn servers_without_weight_do_not_count_for_a_quorum() {
    let settings = EnsembleSettings::new(&[Ours; 5])
        .set("group.1", "1:2:3:4:5")
        .set("weight.4", "0")
        .set("weight.5", "0");
    let mut ensemble = Ensemble::start(&settings);
    ensemble.kill_each(&[3, 4, 5]);
    ensemble.wait_until_serving(&[1, 2], WAIT_MAX);
    create_persistent(&mut connect(ensemble.address(1)), "/by-two-of-five", None);
    ensemble.spawn_each(&[3, 4, 5]);
    assert!(ensemble.wait_until_all_serve(WAIT_MAX) <= 3);
    ensemble.kill_each(&[1, 2]);
    wait_until(
        "three servers without a quorum stop serving",
        WAIT_MAX,
        || [3, 4, 5].iter().all(|sid| ensemble.status(*sid).is_none()),
    );
    ensemble.spawn_each(&[1, 2]);
    assert!(ensemble.wait_until_all_serve(WAIT_MAX) <= 3);
    check_members(&ensemble, &[]);
}

/// A quorum needs two of the three groups, and a majority in each of them. A majority of all
/// servers is not enough.
#[test]
fn a_quorum_needs_a_majority_in_a_majority_of_groups() {
    let settings = EnsembleSettings::new(&[Ours; 5])
        .set("group.1", "1:2:3")
        .set("group.2", "4")
        .set("group.3", "5");
    let mut ensemble = Ensemble::start(&settings);
    ensemble.kill_each(&[1, 2, 3]);
    ensemble.wait_until_serving(&[4, 5], WAIT_MAX);
    create_persistent(&mut connect(ensemble.address(4)), "/by-two-groups", None);
    ensemble.spawn_each(&[1, 2, 3]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    ensemble.kill_each(&[4, 5]);
    wait_until("a single group stops serving", WAIT_MAX, || {
        [1, 2, 3].iter().all(|sid| ensemble.status(*sid).is_none())
    });
    ensemble.spawn_each(&[4, 5]);
    ensemble.wait_until_all_serve(WAIT_MAX);
    check_members(&ensemble, &[]);
}

#[test]
fn a_leader_that_does_not_serve_refuses_clients() {
    let settings = EnsembleSettings::new(&[Ours; 3]).set("leaderServes", "no");
    let mut ensemble = Ensemble::new(&settings);
    ensemble.spawn_each(&ensemble.sids());
    let followers = || -> Vec<u8> {
        let follows = |sid: &u8| {
            let status = ensemble.status(*sid);
            status.is_some_and(|status| status.mode == ServerMode::Follower)
        };
        ensemble.sids().into_iter().filter(follows).collect()
    };
    wait_until("two servers follow", WAIT_MAX, || followers().len() == 2);
    for sid in ensemble.sids() {
        let client = RawClient::connect(ensemble.address(sid), SESSION_TIMEOUT);
        if followers().contains(&sid) {
            create_persistent(&mut client.unwrap(), &format!("/by-{sid}"), None);
        } else {
            assert!(client.is_err(), "leader {sid} accepts a client");
        }
    }
}

/// A leader that receives nothing from the other members does not know yet that another one may
/// lead.
#[test]
fn a_leader_that_is_isolated_does_not_answer_a_sync() {
    let settings = EnsembleSettings::new(&[Ours; 3])
        .with_faulty_links()
        .with_short_sync_limit(SHORT_SYNC_LIMIT);
    let mut ensemble = Ensemble::start(&settings);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let mut client = connect(ensemble.address(leader));
    client.call_ok(sync("/")).unwrap();
    ensemble
        .links()
        .partition(&[leader], &ensemble.other_sids(leader));
    assert!(
        client.call_ok(sync("/")).is_err(),
        "the leader closes the connection when it leaves its role"
    );
    ensemble.links().heal();
    ensemble.wait_until_all_serve(WAIT_MAX);
}

#[test]
fn members_are_found_by_name_after_their_address_has_changed() {
    let mut ensemble = Ensemble::start(&EnsembleSettings::new(&[Ours; 3]).with_host_names());
    // The other members must open new connections to the one with the smallest number, on its
    // election port. If it leads, they also need its quorum port.
    ensemble.kill(1);
    ensemble.change_address(1);
    ensemble.spawn(1);
    ensemble.force_leader(1, WAIT_MAX, |address| {
        create_persistent(&mut connect(address), "/after-the-move", None);
    });
    check_members(&ensemble, &[]);
}

/// Members that are configured with an IPv6 address, a name and an IPv4 address.
#[test]
fn members_are_found_by_names_and_addresses_of_either_family() {
    let directory = tempdir().unwrap();
    let hosts = ["[::1]", "localhost", "127.0.0.1"];
    let lines: Vec<_> = hosts
        .iter()
        .zip(1..)
        .map(|(host, sid)| {
            let [quorum, election] = [(); 2].map(|()| reserve_address().port());
            format!("server.{sid}={host}:{quorum}:{election}")
        })
        .collect();
    let clients = hosts.map(|_| reserve_address());
    let servers: Vec<_> = clients
        .iter()
        .zip(1..)
        .map(|(&client, sid)| {
            let data_dir = directory.path().join(format!("server{sid}"));
            std::fs::create_dir(&data_dir).unwrap();
            std::fs::write(data_dir.join("myid"), format!("{sid}\n")).unwrap();
            let mut settings = ServerSettings::new(&data_dir)
                .set("initLimit", "10")
                .set("syncLimit", "5");
            settings.lines.extend(lines.clone());
            ServerProcess::spawn(Ours, &settings, client)
        })
        .collect();
    let modes = || -> Vec<_> {
        let srvr = servers.iter().map(|server| server.send_word("srvr").ok());
        srvr.map(|srvr| Some(SrvrStatus::parse(&srvr?)?.mode))
            .collect()
    };
    wait_until("all three servers serve", WAIT_MAX, || {
        modes().iter().all(Option::is_some)
    });
    let is_leader = |mode: &_| *mode == Some(ServerMode::Leader);
    assert_eq!(modes().into_iter().filter(is_leader).count(), 1);
}
