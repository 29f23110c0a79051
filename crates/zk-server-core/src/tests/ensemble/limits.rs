//! Limits that concern several servers.

use super::*;
use crate::tests::create_with_data_request;
use crate::tests::extensions::take_request;

#[test]
fn the_smallest_voter_limits_the_tree_even_while_it_is_down() {
    let mut ensemble = CoreEnsemble::with_leader(3, 1);
    let follower = ensemble.followers()[0];
    for (id, limit) in [(follower, 20_000), (ServerId(4), 5_000)] {
        ensemble.core_config.limits.tree_bytes_max = limit;
        ensemble.restart(id);
        ensemble.run_for(Duration::from_secs(10));
    }
    ensemble.kill(follower);
    ensemble.run_for(Duration::from_secs(10));
    let (_, mut client) = ensemble.connect_to_leader();
    let data = "x".repeat(10_000);
    ensemble.call_ok(&mut client, create_with_data_request("/a", &data));
    let result = ensemble.call(&mut client, create_with_data_request("/b", &data));
    assert_eq!(result, Err(ErrorCode::QUOTA_EXCEEDED));
}

#[test]
fn a_write_waits_for_only_eight_searches_of_a_follower() {
    let mut ensemble = CoreEnsemble::with_leader(3, 0);
    let follower = ensemble.followers()[0];
    let mut consumer = ensemble.connect_and_create(follower, "/q");
    let mut writer = ensemble.connect(follower);
    let start = ensemble.core(follower).last_zxid();
    let takes = [(); 30].map(|()| ensemble.send(&mut consumer, take_request("/q", "", "/q")));
    let write = ensemble.send_and_deliver(&mut writer, create_request("/a"));
    let (header, _) = ensemble.find_reply(&writer, write).unwrap();
    assert_eq!(header.zxid.0 - start.0, 9);
    for take in takes {
        assert!(ensemble.find_reply(&consumer, take).unwrap().0.err.is_ok());
    }
}
