//! Compares the four-letter words of members with those of Apache's server in each role.

use std::collections::BTreeSet;

use tokio::time::Instant;
use zk_testkit::Ensemble;

use crate::common::{
    WAIT_MAX, assert_answer, assert_contains, create_request, open_session_at,
    send_four_letter_word, start_members, stop_ensemble, wait_for_status,
};

/// A recorded answer of Apache's server.
fn golden_answer(role: &str, word: &str) -> String {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/fourletter");
    std::fs::read_to_string(format!("{directory}/{role}/{word}.txt")).unwrap()
}

/// The keys in lines of the form `key=value` or `key: value`.
fn line_keys(text: &str) -> Vec<&str> {
    let keys = text.lines().map(|line| line.split(['=', ':']).next());
    keys.map(Option::unwrap).collect()
}

fn mntr_value<'a>(mntr: &'a str, name: &str) -> Option<&'a str> {
    let prefix = format!("zk_{name}\t");
    mntr.lines().find_map(|line| line.strip_prefix(&prefix))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_answers_of_a_leader_and_its_followers_contain_their_role() {
    let ensemble = Ensemble::start(3).await.unwrap();
    let leader = ensemble.leader().await.unwrap();
    let srvr = send_four_letter_word(ensemble[leader].address(), "srvr").await;
    let zxid = srvr.lines().find(|line| line.starts_with("Zxid: "));
    assert!(
        zxid.unwrap().ends_with("00000000"),
        "the first zxid of an epoch: {srvr}"
    );
    let mut client = open_session_at(&ensemble[leader]).await;
    client.call_ok(create_request("/a", b"data")).await.unwrap();
    for id in ensemble.ids() {
        let (address, is_leader) = (ensemble[id].address(), id == leader);
        let role = if is_leader { "leader" } else { "follower" };
        let srvr = send_four_letter_word(address, "srvr").await;
        assert_contains(&srvr, &format!("\nMode: {role}\n"));
        let proposals = srvr.lines().find(|line| line.starts_with("Proposal sizes"));
        assert_eq!(proposals.is_some(), is_leader, "{srvr}");
        assert_answer(address, "isro", "rw").await;

        // The write needs only one of the followers, so the other one may be behind.
        let began = Instant::now();
        let mntr = loop {
            let mntr = send_four_letter_word(address, "mntr").await;
            let has_write = mntr_value(&mntr, "learner_proposal_received_count") == Some("2");
            if is_leader || has_write || began.elapsed() > WAIT_MAX {
                break mntr;
            }
        };
        let expect = |name: &str, value: Option<&str>| {
            assert_eq!(mntr_value(&mntr, name), value, "{name} of a {role}: {mntr}");
        };
        let of_leader = |value| is_leader.then_some(value);
        expect("server_state", Some(role));
        let peer_state = if is_leader { "leading" } else { "following" };
        expect("peer_state", Some(&format!("{peer_state} - broadcast")));
        expect("quorum_size", Some("3"));
        expect("learners", of_leader("2"));
        expect("synced_followers", of_leader("2"));
        expect("synced_non_voting_followers", of_leader("0"));
        expect("synced_observers", Some("0"));
        expect("pending_syncs", of_leader("0"));
        expect("digest_mismatches_count", Some("0"));
        // One session and one znode.
        expect("proposal_count", Some(if is_leader { "2" } else { "0" }));
        expect(
            "learner_proposal_received_count",
            Some(if is_leader { "0" } else { "2" }),
        );
        assert_eq!(mntr_value(&mntr, "leader_uptime").is_some(), is_leader);
        assert_eq!(mntr_value(&mntr, "max_proposal_size").is_some(), is_leader);

        let conf = send_four_letter_word(address, "conf").await;
        let is_shared = |key: &&str| {
            !key.starts_with("server.") && !key.starts_with(zk_survey::EXTRA_SETTING_PREFIX)
        };
        let of_server = |text| {
            line_keys(text)
                .into_iter()
                .filter(is_shared)
                .collect::<Vec<_>>()
        };
        let apaches = golden_answer("leader", "conf");
        assert_eq!(of_server(&conf), of_server(&apaches));
        assert_contains(&conf, &format!("\nserverId={id}\n"));
        assert_contains(&conf, "\nmembership: \nserver.1=127.0.0.1:");
        assert!(conf.ends_with("\nversion=0"), "{conf}");
    }
    stop_ensemble(ensemble).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mntr_of_a_leader_has_the_gauges_of_apache() {
    let ensemble = Ensemble::start(3).await.unwrap();
    let leader = ensemble.leader().await.unwrap();
    let mntr = send_four_letter_word(ensemble[leader].address(), "mntr").await;
    let names = |text: &str| -> BTreeSet<String> {
        let names = text.lines().map(|line| line.split('\t').next().unwrap());
        names.map(str::to_owned).collect()
    };
    // The gauges that a leader has and a standalone server does not have.
    let golden_leader = names(&golden_answer("leader", "mntr"));
    let golden_standalone = names(&golden_answer("standalone", "mntr"));
    let of_leader: BTreeSet<_> = golden_leader
        .difference(&golden_standalone)
        .cloned()
        .collect();
    assert!(of_leader.contains("zk_synced_followers"), "{of_leader:?}");
    let ours = names(&mntr);
    // Only Apache's server counts reads and writes by namespace.
    let is_counted = |name: &&String| !name.ends_with("_write_per_namespace");
    let missing: Vec<_> = of_leader.difference(&ours).filter(is_counted).collect();
    assert!(missing.is_empty(), "{missing:?}");
    stop_ensemble(ensemble).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_quorum_answers_that_it_does_not_serve() {
    let ensemble = start_members(3, &[1], |_| {}).await;
    let address = ensemble[1].address();
    for word in [
        "conf", "cons", "crst", "dirs", "dump", "hash", "isro", "mntr", "ruok", "srst", "srvr",
        "stat", "wchc", "wchp", "wchs",
    ] {
        assert_answer(address, word, &golden_answer("not-serving", word)).await;
    }
    let envi = send_four_letter_word(address, "envi").await;
    assert!(envi.starts_with("Environment:\n"), "{envi}");
    stop_ensemble(ensemble).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_without_a_quorum_can_serve_reads() {
    let ensemble = start_members(3, &[1], |config| {
        config.read_only_mode_enabled = true;
    })
    .await;
    wait_for_status(&ensemble[1], |status| status.is_serving).await;
    let address = ensemble[1].address();
    assert_answer(address, "isro", &golden_answer("read-only", "isro")).await;
    let srvr = send_four_letter_word(address, "srvr").await;
    let apaches = golden_answer("read-only", "srvr");
    assert_eq!(srvr.lines().nth(1), apaches.lines().nth(1));
    assert_eq!(line_keys(&srvr), line_keys(&apaches));
    assert_contains(&srvr, "\nMode: read-only\n");
    stop_ensemble(ensemble).await;
}
