//! In the tables, one letter stands for the report of each pod, beginning with server 1:
//! `s` serves, `e` is empty, `d` has data, `u` serves and finds another address, `-` does not
//! answer. `*` is the pod that decides.

use super::StartStep::{Begin, Join, ReadPvcs, Run, TakeOver, Wait};
use super::VolumeContent::{EarlierServer, Empty, Member, OnlySnapshots, Restoring, Unknown};
use super::WaitReason::{
    EarlierEnsemble, FirstPod, MissingLogs, NoRestore, NoTakeOver, PodWithData, Restore, SilentPod,
    UnknownFile, UnusedPvc,
};
use super::*;
use crate::pod::names::tests::{ids, names};
use crate::pod::report::PodReport;

#[test]
fn an_empty_pod_joins_or_begins_only_if_no_data_may_exist() {
    for (pods, pvcs, step) in [
        ("*", &[][..], Begin),
        ("*ee", &[], Begin),
        ("*e-", &[], Wait(SilentPod(id(3)))),
        ("*de", &[], Wait(PodWithData(id(2)))),
        ("*", &[2, 3], Wait(UnusedPvc(id(2)))),
        ("*ee", &[5], Wait(UnusedPvc(id(5)))),
        ("e*e", &[], Wait(FirstPod)),
        ("*-s", &[], Join(ids(&[3]))),
        ("ss*", &[4], Join(ids(&[1, 2]))),
    ] {
        assert_eq!(decide_start(&facts(Empty, pods, pvcs)), step, "{pods}");
    }
}

#[test]
fn each_stored_member_with_the_id_of_a_pod_needs_the_host_of_that_pod() {
    for (line, mismatch) in [
        ("server.2=zk-1.test:2888:3888:participant", None),
        ("server.2=ZK-1.Test:2888:3888", None),
        ("server.2=zk-1.test.:2888:3888", None),
        ("server.2=zk-1.test:1:2;0.0.0.0:2181", None),
        ("server.9=zk-8.test:1:2", None),
        ("server.101=zk-observer-0.test:1:2:observer", None),
        ("server.0=outside:1:2", None),
        ("server.201=outside:1:2", None),
        ("server.2=zk-1.prod:1:2", Some((2, "zk-1.prod"))),
        ("server.2=zk-1.test.prod:1:2", Some((2, "zk-1.test.prod"))),
        ("server.2=zk-1:1:2", Some((2, "zk-1"))),
        ("server.2=zk-2.test:1:2", Some((2, "zk-2.test"))),
        ("server.2=zk-1.test:1:2|zz:1:2", Some((2, "zz"))),
        ("server.200=outside:1:2:observer", Some((200, "outside"))),
    ] {
        let members = format!("server.1=zk-0.test:1:2\n{line}").parse().unwrap();
        let expected = mismatch
            .map(|(number, host)| WaitReason::HostMismatch(id(number), Host::parse(host).unwrap()));
        assert_eq!(check_hosts(&names(), &[members]).err(), expected, "{line}");
    }
}

#[test]
fn a_member_is_lone_only_without_any_other_server() {
    for (members, is_lone) in [
        ("server.1=a:1:2", true),
        ("server.2=b:1:2", false),
        ("server.1=a:1:2\nserver.2=b:1:2", false),
        ("server.1=a:1:2\nserver.101=b:1:2:observer", false),
        ("server.1=a:1:2\nserver.201=b:1:2:observer", false),
    ] {
        let memberships = [members.parse().unwrap()];
        assert_eq!(is_lone_member(id(1), &memberships), is_lone, "{members}");
    }
}

#[test]
fn a_lone_member_changes_its_host_only_if_no_other_data_may_exist() {
    for (pods, pvcs, step) in [
        ("*", &[][..], Run),
        ("*ee", &[], Run),
        ("*ss", &[], Wait(PodWithData(id(2)))),
        ("*e-", &[], Wait(SilentPod(id(3)))),
        ("*", &[2], Wait(UnusedPvc(id(2)))),
    ] {
        let facts = facts(Member, pods, pvcs);
        assert_eq!(decide_host_change(&facts), step, "{pods}");
    }
}

#[test]
fn a_pod_joins_only_an_ensemble_with_the_hosts_of_the_chart() {
    let check = |line: &str| check_ensemble_hosts(&names(), &line.parse().unwrap());
    assert_eq!(check("server.1=zk-0.test:1:2"), Ok(()));
    let mismatch = WaitReason::EnsembleHostMismatch(id(1), Host::parse("zk-0.prod").unwrap());
    assert_eq!(check("server.1=zk-0.prod:1:2"), Err(mismatch));
}

#[test]
fn case_and_a_trailing_dot_in_the_cluster_domain_do_not_count() {
    let names = ChartNames {
        domain: "Test.".to_owned(),
        ..names()
    };
    let members = "server.1=zk-0.test:1:2".parse().unwrap();
    assert_eq!(check_hosts(&names, &[members]), Ok(()));
}

#[test]
fn the_pvcs_are_read_last_and_only_for_voters_without_a_pod() {
    let unread = |pods| StartFacts {
        pvcs: None,
        ..facts(Empty, pods, &[])
    };
    assert_eq!(decide_start(&unread("*ee")), ReadPvcs);
    assert_eq!(decide_start(&unread("*e-")), Wait(SilentPod(id(3))));
    assert_eq!(unread("*ee").podless_ids(), ids(&[4, 5, 6, 7, 8, 9]));
}

#[test]
fn a_pod_with_files_never_counts_on_the_reports() {
    for pods in ["*ee", "*ss", "*--"] {
        for (volumes, step) in [
            (Member, Run),
            (Restoring, Wait(Restore)),
            (EarlierServer, Wait(NoTakeOver)),
            (OnlySnapshots, Wait(MissingLogs)),
            (Unknown("x".to_owned()), Wait(UnknownFile("x".to_owned()))),
        ] {
            assert_eq!(decide_start(&facts(volumes, pods, &[])), step, "{pods}");
        }
    }
}

#[test]
fn forged_reports_begin_no_ensemble_that_awaits_a_restore() {
    for (pods, step) in [("*ee", Wait(Restore)), ("*es", Join(ids(&[3])))] {
        let facts = StartFacts {
            awaits_restore: true,
            ..facts(Empty, pods, &[])
        };
        assert_eq!(decide_start(&facts), step, "{pods}");
    }
}

#[test]
fn a_take_over_keeps_all_servers_that_may_have_data() {
    let three = || TakeOver(ids(&[1, 2, 3]));
    for (earlier_servers, volumes, pods, pvcs, step) in [
        (3, EarlierServer, "*--", &[][..], three()),
        (3, EarlierServer, "d*dee", &[], three()),
        (3, EarlierServer, "ss*ss", &[], Join(ids(&[1, 2, 4, 5]))),
        // The volume has returned from a snapshot, after the ensemble has grown.
        (1, EarlierServer, "*ss", &[], Join(ids(&[2, 3]))),
        (3, EarlierServer, "*", &[2, 3], three()),
        (1, EarlierServer, "*ee", &[], TakeOver(ids(&[1]))),
        (1, EarlierServer, "*dd", &[], Wait(PodWithData(id(2)))),
        (1, EarlierServer, "*e-", &[], Wait(SilentPod(id(3)))),
        (1, EarlierServer, "*", &[2, 3], Wait(UnusedPvc(id(2)))),
        (1, EarlierServer, "s*s", &[], Wait(NoTakeOver)),
        (3, OnlySnapshots, "*ss", &[], Wait(MissingLogs)),
        (3, Empty, "*ee", &[], Wait(EarlierEnsemble)),
        (3, Empty, "*ss", &[], Join(ids(&[2, 3]))),
    ] {
        let facts = StartFacts {
            earlier_servers,
            ..facts(volumes, pods, pvcs)
        };
        assert_eq!(decide_start(&facts), step, "{facts:?}");
    }
}

#[test]
fn only_the_first_pod_of_an_empty_ensemble_restores() {
    for (awaits_restore, volumes, pods, pvcs, step) in [
        (true, Empty, "*ee", &[][..], Begin),
        (true, Restoring, "*ee", &[], Begin),
        (false, Empty, "*ee", &[], Wait(NoRestore)),
        (true, Empty, "e*e", &[], Wait(NoRestore)),
        (true, Member, "*ee", &[], Wait(NoRestore)),
        (true, EarlierServer, "*ee", &[], Wait(NoRestore)),
        (true, Empty, "*se", &[], Wait(PodWithData(id(2)))),
        (true, Empty, "*e-", &[], Wait(SilentPod(id(3)))),
        (true, Empty, "*ee", &[4], Wait(UnusedPvc(id(4)))),
    ] {
        let facts = StartFacts {
            awaits_restore,
            ..facts(volumes, pods, pvcs)
        };
        assert_eq!(decide_restore(&facts), step, "{facts:?}");
    }
}

#[test]
fn the_members_follow_the_replicas() {
    for (members, voters, observers, pods, next) in [
        (&[1, 2, 3][..], 3, 0, "s--", None),
        (&[1], 3, 0, "sed", None),
        (&[1], 3, 0, "s-s", Some(&[1, 3][..])),
        (&[1, 2, 3, 4, 5], 3, 0, "sssss", Some(&[1, 2, 3])),
        (&[1, 101], 1, 0, "s", Some(&[1])),
        (&[1, 101], 1, 1, "s", None),
        (&[1, 2, 3, 101], 0, 1, "sss", None),
        (&[2, 3, 101], 1, 1, "dss", None),
    ] {
        let wanted = list_wanted(voters, observers);
        let planned = plan_members(&ids(members), &wanted, &reports(pods));
        assert_eq!(planned, next.map(ids), "{members:?} to {wanted:?}");
    }
}

#[test]
fn a_pod_is_ready_when_it_is_a_member_and_the_voters_find_it() {
    for (members, pods, result) in [
        (&[1, 2, 3][..], "*ss", Ok(())),
        (&[1, 2, 3], "*s-", Ok(())),
        (&[1, 2, 3], "*su", Err(JoinObstacle::Unresolved(id(3)))),
        (&[2, 3], "*ss", Err(JoinObstacle::NoMember)),
    ] {
        let checked = check_joined(id(1), &ids(members), &reports(pods));
        assert_eq!(checked, result, "{pods}");
    }
}

#[test]
fn only_a_surplus_member_leaves() {
    for (own_id, members, voters, observers, leaves) in [
        (3, &[1, 2, 3][..], 3, 0, false),
        (3, &[1, 2, 3], 1, 0, true),
        (3, &[1], 1, 0, false),
        (3, &[1, 2, 3], 0, 0, false),
        (101, &[1, 101], 1, 0, true),
        (102, &[1, 101, 102], 0, 1, false),
    ] {
        let wanted = list_wanted(voters, observers);
        let must_leave = must_leave(id(own_id), &ids(members), &wanted);
        assert_eq!(must_leave, leaves, "{own_id} with {wanted:?}");
    }
}

fn facts(volumes: VolumeContent, pods: &str, pvcs: &[u8]) -> StartFacts {
    let own = (1..).zip(pods.chars()).find(|(_, letter)| *letter == '*');
    StartFacts {
        own_id: id(own.unwrap().0),
        volumes,
        awaits_restore: false,
        earlier_servers: 0,
        reports: reports(pods),
        pvcs: Some(ids(pvcs)),
    }
}

fn reports(pods: &str) -> PodReports {
    let mut reports = PodReports::new();
    for (id, letter) in (1..).map(id).zip(pods.chars()) {
        let state = match letter {
            '*' => continue,
            's' | 'u' => Some(PodState::Serving),
            'e' => Some(PodState::Empty),
            'd' => Some(PodState::Stopped),
            _ => None,
        };
        let report = state.map(|state| PodReport {
            id,
            finds_caller: letter != 'u',
            state,
        });
        reports.insert(id, report);
    }
    reports
}

fn id(id: i64) -> PodId {
    PodId::new(id).unwrap()
}
