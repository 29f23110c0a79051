//! Curator's clients notice no change of the leader, if their own server survives: no SUSPENDED,
//! no ConnectionLoss, and no lost `LeaderLatch`. Each of their writes is applied once.

use std::io::Write;
use std::thread;
use std::time::Instant;

use zk_tests::{Ensemble, EnsembleSettings, FAILURE_DURATION_MIN, ServerKind};

use super::curator::CuratorProgram;
use crate::common::{WAIT_MAX, spawn_piped};

const LEADER_CHANGES: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaderChange {
    Planned,
    Killed,
    Frozen,
}

#[test]
fn curators_clients_on_surviving_servers_notice_no_leader_change() {
    use LeaderChange::{Frozen, Killed, Planned};
    let curator = CuratorProgram::compile("CuratorFailover");
    let settings = EnsembleSettings::new(&[ServerKind::Ours; 3]);
    let mut ensemble = Ensemble::start(&settings);
    let (mut java, mut lines) = spawn_piped(&mut curator.command_without_arguments());
    let mut input = java.stdin.take().unwrap();
    let mut send_to_clients = |ensemble: &Ensemble, verb: &str, sids: &[u8]| {
        for &sid in sids {
            writeln!(input, "{verb} {}", ensemble.address(sid)).unwrap();
            let problems = lines.next().unwrap().unwrap();
            let logs = || ensemble.logged_disconnects() + &ensemble.log_tails(&ensemble.sids());
            assert_eq!(problems, "[]", "the client of member {sid}\n{}", logs());
        }
    };
    send_to_clients(&ensemble, "open", &ensemble.sids());
    let changes = [Frozen, Planned, Killed].into_iter().cycle();
    for change in changes.take(LEADER_CHANGES) {
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        let survivors = ensemble.other_sids(leader);
        send_to_clients(&ensemble, "close", &[leader]);
        let failed_at = Instant::now();
        match change {
            Planned => assert_eq!(ensemble.stop(leader), Some(0)),
            Killed => ensemble.kill(leader),
            Frozen => ensemble.pause(leader),
        }
        ensemble.wait_until_serving(&survivors, WAIT_MAX);
        println!("{change:?} {leader}: {:.1?}", failed_at.elapsed());
        send_to_clients(&ensemble, "check", &survivors);
        if change == Frozen {
            thread::sleep(FAILURE_DURATION_MIN.saturating_sub(failed_at.elapsed()));
            ensemble.resume(leader);
        } else {
            ensemble.spawn(leader);
        }
        ensemble.wait_until_all_serve(WAIT_MAX);
        send_to_clients(&ensemble, "open", &[leader]);
    }
    send_to_clients(&ensemble, "close", &ensemble.sids());
    print!("{}", ensemble.logged_disconnects());
    drop(input);
    assert!(java.wait().unwrap().success());
}
