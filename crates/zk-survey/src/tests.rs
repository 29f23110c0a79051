//! Surveys of servers whose answers the test chooses.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, ready};
use zk_proto::quorum::Address;

use crate::*;

const MEMBERS: &str = "server.1=zk1:1:2\nserver.2=zk2:1:2\nserver.3=zk3:1:2";

/// The answers by host and word. Each query takes the next answer, and the last one stays.
struct FakeServers(Mutex<BTreeMap<String, Vec<SurveyResult<String>>>>);

impl FakeServers {
    /// `zk1` leads, and `zk2` and `zk3` follow.
    fn healthy() -> Self {
        let servers = Self(Mutex::default());
        for (id, mode) in [(1, "leader"), (2, "follower"), (3, "follower")] {
            servers.add(&format!("zk{id}"), id, mode);
        }
        servers
    }

    fn add(&self, host: &str, id: u8, mode: &str) {
        self.set(host, "srvr", &[&srvr(mode, 0x1_0000_0100)]);
        self.set(host, "mntr", &["zk_synced_followers\t2\n"]);
        self.set(host, "conf", &[&conf(id, "a", MEMBERS)]);
        self.set(host, "hash", &["100000080: 7\n100000100: -8\n"]);
    }

    /// Like `add`, for a `zk-server`, which reports an instance id.
    fn add_instance(&self, host: &str, id: u8, mode: &str, instance: u8) {
        self.add(host, id, mode);
        let conf = format!("extra.instanceId={instance}\n{}", conf(id, "a", MEMBERS));
        self.set(host, "conf", &[&conf]);
    }

    fn set(&self, host: &str, word: &str, answers: &[&str]) {
        let answers = answers
            .iter()
            .map(|&text| check_answer(word, text.to_owned()));
        let mut all = self.0.lock().unwrap();
        all.insert(format!("{host} {word}"), answers.collect());
    }

    async fn survey(&self, hosts: &str) -> EnsembleSurvey {
        let address = |host| Address::parse(&format!("{host}:2181")).unwrap();
        let plan = SurveyPlan {
            access: self,
            targets: hosts
                .split(',')
                .map(address)
                .map(SurveyTarget::at)
                .collect(),
            depth: SurveyDepth::Complete { uses_tls: false },
        };
        plan.survey().await
    }
}

impl ServerAccess for FakeServers {
    fn send_word<'a>(
        &'a self,
        target: &'a SurveyTarget,
        word: &'static str,
    ) -> BoxFuture<'a, SurveyResult<String>> {
        let mut all = self.0.lock().unwrap();
        let answer = match all.get_mut(&format!("{} {word}", target.address.host)) {
            Some(answers) if answers.len() > 1 => answers.remove(0),
            Some(answers) => answers[0].clone(),
            None => Err(UnknownReason::Timeout(Duration::from_secs(5))),
        };
        ready(answer).boxed()
    }

    fn read_identity<'a>(
        &'a self,
        _: &'a Address,
    ) -> Option<BoxFuture<'a, SurveyResult<MemberIdentity>>> {
        None
    }
}

fn srvr(mode: &str, zxid: i64) -> String {
    format!("Zxid: {zxid:#x}\nMode: {mode}\n")
}

fn conf(id: u8, history: &str, members: &str) -> String {
    format!("serverId={id}\nextra.clusterId={history}\nmembership: \n{members}")
}

fn list_hosts(survey: &EnsembleSurvey) -> String {
    let hosts = survey
        .servers
        .iter()
        .map(|server| server.target.address.host.as_str());
    hosts.collect::<Vec<_>>().join(",")
}

#[tokio::test(start_paused = true)]
async fn each_member_appears_once_whichever_servers_are_named() {
    let servers = FakeServers::healthy();
    for (host, id, mode) in [
        ("a", 1, "leader"),
        ("b", 2, "follower"),
        ("c", 3, "follower"),
    ] {
        servers.add(host, id, mode);
    }
    // A load balancer sends `srvr` to the leader, and `conf` to a follower.
    servers.add("balancer", 2, "leader");
    for (named, expected) in [
        ("zk2", "zk2,zk1,zk3"),
        ("zk1,zk3", "zk1,zk3,zk2"),
        ("a", "zk1,zk2,zk3"),
        ("balancer", "zk2,zk1,zk3"),
        ("a,b,c", "a,b,c"),
        ("a,b,down", "a,b,down"),
    ] {
        let survey = servers.survey(named).await;
        assert_eq!(list_hosts(&survey), expected, "{named}");
        assert_eq!(survey.find_splits(), [], "{named}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_names_of_one_server_are_no_split() {
    let servers = FakeServers::healthy();
    servers.add_instance("zk1", 1, "leader", 1);
    servers.add_instance("alias", 1, "leader", 1);
    servers.add_instance("zk2", 2, "follower", 2);
    servers.add_instance("balancer", 2, "leader", 2);
    for (named, expected) in [
        ("zk1,alias,zk2,zk3", "zk1,zk2,zk3"),
        ("alias,zk1", "zk1,zk2,zk3"),
        ("balancer,zk1,zk2,zk3", "zk2,zk1,zk3"),
    ] {
        let survey = servers.survey(named).await;
        assert_eq!(list_hosts(&survey), expected, "{named}");
        assert_eq!(survey.find_splits(), [], "{named}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_member_is_not_mistaken_for_that_member() {
    let servers = FakeServers::healthy();
    servers.add_instance("zk1", 1, "leader", 1);
    servers.add_instance("copy", 1, "leader", 9);
    let survey = servers.survey("copy").await;
    let leaders = "copy:2181, zk1:2181".to_owned();
    assert_eq!(survey.find_splits(), [EnsembleSplit::Leaders(leaders)]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_of_another_ensemble_with_the_same_ids_is_a_split() {
    let servers = FakeServers::healthy();
    let other_members = MEMBERS.replace("zk", "other");
    for (id, mode) in [(1, "leader"), (2, "follower"), (3, "follower")] {
        let host = format!("other{id}");
        servers.add(&host, id, mode);
        servers.set(&host, "conf", &[&conf(id, "a", &other_members)]);
    }
    for named in ["zk1,zk2,other3", "other3,zk1,zk2"] {
        assert_ne!(servers.survey(named).await.find_splits(), [], "{named}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_is_unknown_if_another_member_answers_at_its_address() {
    let servers = FakeServers::healthy();
    servers.add("zk3", 2, "follower");
    let survey = servers.survey("zk1").await;
    let third = survey.servers.last().unwrap();
    assert_eq!(third.name(), "server.3");
    assert_eq!(third.status, Err(UnknownReason::NoAddress));
}

#[tokio::test(start_paused = true)]
async fn a_named_server_stays_if_its_name_in_the_membership_is_unreachable() {
    let servers = FakeServers(Mutex::default());
    servers.add("tunnel", 1, "leader");
    let survey = servers.survey("tunnel").await;
    assert_eq!(list_hosts(&survey), "tunnel,zk2,zk3");
    assert_eq!(survey.writable_servers().count(), 1);
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_split_is_found() {
    let other_members = MEMBERS.replace("zk2:1:2", "zk2:1:2:observer");
    for (host, word, answer, expected) in [
        ("zk3", "srvr", srvr("standalone", 1), "others: zk3:2181"),
        (
            "zk3",
            "srvr",
            srvr("leader", 1),
            "leaders: zk1:2181, zk3:2181",
        ),
        (
            "zk1",
            "mntr",
            "zk_synced_followers\t1\nzk_synced_non_voting_followers\t1".to_owned(),
            "has only 1",
        ),
        (
            "zk3",
            "conf",
            conf(3, "b", MEMBERS),
            "a at zk1:2181, zk2:2181; b at zk3",
        ),
        (
            "zk3",
            "conf",
            conf(3, "a", &other_members),
            "voters 1 3 and observers 2 at zk3",
        ),
        (
            "zk3",
            "hash",
            "100000080: 9".to_owned(),
            "zk1:2181 and zk3:2181 differ",
        ),
    ] {
        let servers = FakeServers::healthy();
        servers.set(host, word, &[&answer]);
        let survey = servers.survey("zk1").await;
        let splits = survey.find_splits();
        assert_eq!(splits.len(), 1, "{splits:?}");
        assert!(splits[0].to_string().contains(expected), "{}", splits[0]);
        assert_eq!(survey.count_missing_txns(&survey.servers[0]), None);
    }
}

#[tokio::test(start_paused = true)]
async fn elections_load_repairs_and_other_names_are_no_split() {
    let leading = srvr("leader", 1);
    let following = srvr("follower", 1);
    let own_wildcard = conf(3, "a", &MEMBERS.replace("zk3", "0.0.0.0"));
    for (word, answers) in [
        ("srvr", &[leading.as_str(), &leading, &following][..]),
        ("hash", &["100000080: 7"]),
        ("hash", &["100000080: 1\n100000100: -8\n100000180: 2"]),
        ("conf", &[own_wildcard.as_str()]),
        (
            "conf",
            &["conf is not executed because it is not in the whitelist."],
        ),
    ] {
        let servers = FakeServers::healthy();
        servers.set("zk3", word, answers);
        let survey = servers.survey("zk3,zk1").await;
        assert_eq!(list_hosts(&survey), "zk3,zk1,zk2", "{answers:?}");
        assert_eq!(survey.find_splits(), [], "{answers:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lag_counts_the_transactions_of_the_newest_epoch() {
    let begun = 0x4_0000_0000;
    let last = 0x3_0000_0009;
    for (zxids, expected) in [
        ([begun, last, last - 2], [Some(0), Some(0), Some(2)]),
        ([begun + 3, begun + 1, last], [Some(0), Some(2), None]),
        ([begun, 0, 0], [Some(0), Some(0), Some(0)]),
    ] {
        let servers = FakeServers::healthy();
        servers.set("zk1", "srvr", &[&srvr("leader", zxids[0])]);
        servers.set("zk2", "srvr", &[&srvr("follower", zxids[1])]);
        servers.set("zk3", "srvr", &[&srvr("follower", zxids[2])]);
        let survey = servers.survey("zk1").await;
        let missing = survey
            .servers
            .iter()
            .map(|server| survey.count_missing_txns(server));
        assert_eq!(missing.collect::<Vec<_>>(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_lag_of_a_single_follower_is_unknown() {
    let servers = FakeServers(Mutex::default());
    servers.add("zk2", 2, "follower");
    let survey = servers.survey("zk2").await;
    assert_eq!(survey.count_missing_txns(&survey.servers[0]), None);
}
