//! Changes the membership of a running ensemble while clients write. Servers join and leave, become
//! voters and observers, and the leader itself leaves. No acknowledged write may be lost. Each
//! server writes configuration files from which it can start again, and so can a server of the
//! other kind.

use std::fs;
use std::io::Read as _;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use zk_proto::quorum::EnsembleConfig;
use zk_proto::{ErrorCode, Reconfig, Request, Response, Zxid};
use zk_testkit::raw::get_data;
use zk_tests::{
    Ensemble, EnsembleSettings, LoadSettings, PeerType, RawClient, ServerKind, WriteLedger,
    WriteLoad, become_super_user, check_files, check_members, prepare_load, wait_until,
};

use crate::common::{SESSION_TIMEOUT, WAIT_MAX, connect, wait_for_value};
use ServerKind::Ours;

const CONFIG_PATH: &str = "/zookeeper/config";

pub(crate) fn incremental_reconfig(joining: &[String], leaving: &[u8]) -> Reconfig {
    let leaving: Vec<_> = leaving.iter().map(u8::to_string).collect();
    let list = |parts: &[String]| (!parts.is_empty()).then(|| parts.join(","));
    Reconfig {
        joining: list(joining),
        leaving: list(&leaving),
        new_members: None,
        current_config: Zxid(-1),
    }
}

/// Sends a reconfig to a member, as the super user.
pub(crate) fn send_reconfig(
    ensemble: &Ensemble,
    at: u8,
    reconfig: Reconfig,
) -> Result<EnsembleConfig, ErrorCode> {
    let mut client = connect(ensemble.address(at));
    become_super_user(&mut client).unwrap();
    let reply = client.call(Request::Reconfig(reconfig)).unwrap();
    let answer = match reply.response {
        Some(Response::Data(Some(text), _)) => {
            Ok(String::from_utf8(text.to_vec()).unwrap().parse().unwrap())
        }
        _ => Err(reply.header.err),
    };
    // A member whose role has changed closes the connection.
    _ = client.call_ok(Request::CloseSession);
    answer
}

/// The membership that a member shows, if it serves.
pub(crate) fn read_membership(ensemble: &Ensemble, sid: u8) -> Option<EnsembleConfig> {
    read_membership_at(ensemble.address(sid))
}

fn read_membership_at(address: SocketAddr) -> Option<EnsembleConfig> {
    let mut client = RawClient::connect(address, SESSION_TIMEOUT).ok()?;
    let answer = client.call_ok(get_data(CONFIG_PATH)).ok()?;
    _ = client.call_ok(Request::CloseSession);
    let Response::Data(Some(text), _) = answer else {
        return None;
    };
    Some(String::from_utf8(text.to_vec()).unwrap().parse().unwrap())
}

/// Waits until all of these members show the membership and serve. Returns the leader.
pub(crate) fn wait_for_membership(
    ensemble: &mut Ensemble,
    sids: &[u8],
    config: &EnsembleConfig,
) -> u8 {
    let began = Instant::now();
    for &sid in sids {
        while read_membership(ensemble, sid).as_ref() != Some(config) {
            assert!(
                began.elapsed() < WAIT_MAX,
                "member {sid} shows {:?}, not {config}{}",
                read_membership(ensemble, sid),
                ensemble.log_tails(sids)
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }
    ensemble.wait_until_serving(sids, WAIT_MAX)
}

pub(crate) fn voters(config: &EnsembleConfig) -> Vec<i64> {
    config.participants().map(|(id, _)| id.0).collect()
}

/// The membership in force according to a member's files, and whether the files also contain a
/// proposed one.
fn membership_on_disk(ensemble: &Ensemble, sid: u8) -> (EnsembleConfig, bool) {
    let directory = ensemble.data_dir(sid);
    let text = fs::read_to_string(directory.join("zoo.cfg")).unwrap();
    assert!(!text.contains("server."), "{text}");
    let pointer = text
        .lines()
        .find_map(|line| line.strip_prefix("dynamicConfigFile="));
    let path = Path::new(pointer.unwrap());
    let version = path.extension().unwrap().to_str().unwrap();
    let version = i64::from_str_radix(version, 16).unwrap();
    let config: EnsembleConfig = fs::read_to_string(path).unwrap().parse().unwrap();
    let is_proposed = directory.join("zoo.cfg.dynamic.next").exists();
    (config.with_version(Zxid(version)), is_proposed)
}

/// Waits until the files contain the membership in force. A member uses it before it writes them.
/// Until then, they contain it as the proposed one.
pub(crate) fn wait_for_stored_membership(
    ensemble: &Ensemble,
    sids: &[u8],
    config: &EnsembleConfig,
) {
    let expected = (config.clone(), false);
    for &sid in sids {
        let on_disk = || membership_on_disk(ensemble, sid);
        wait_for_value(&format!("member {sid}"), &expected, on_disk);
    }
}

/// Writers that continue through all changes.
pub(crate) struct ReconfigWriters {
    load: WriteLoad,
}

impl ReconfigWriters {
    pub(crate) fn start(ensemble: &Ensemble) -> Self {
        let settings = LoadSettings::default();
        let ledgers = prepare_load(ensemble.address(1), &settings).unwrap();
        let load = WriteLoad::start(&ensemble.addresses(), &settings, ledgers);
        Self { load }
    }

    pub(crate) fn wait_for_writes(&self) {
        self.load.wait_for_writes(60, WAIT_MAX);
    }

    pub(crate) fn stop(self) -> Vec<WriteLedger> {
        let ledgers = self.load.stop();
        assert!(ledgers.iter().all(|ledger| ledger.expired_sessions == 0));
        ledgers
    }
}

#[test]
fn one_server_grows_to_three_and_the_first_leaves_and_returns() {
    grow_from_one_server(&[Ours]);
}

/// Servers of the kinds in `readers` must be able to read the files at the end.
pub(crate) fn grow_from_one_server(readers: &[ServerKind]) {
    let settings = EnsembleSettings::new(&[Ours]).with_reconfig_enabled();
    let mut ensemble =
        Ensemble::start(&settings.with_joining_member(Ours).with_joining_member(Ours));
    let writers = ReconfigWriters::start(&ensemble);
    writers.wait_for_writes();
    ensemble.spawn_each(&[2, 3]);
    assert_eq!(ensemble.wait_until_all_serve(WAIT_MAX), 1);
    let lines = [2, 3].map(|sid| ensemble.reconfig_line(sid, PeerType::Participant));
    let three = send_reconfig(&ensemble, 3, incremental_reconfig(&lines, &[])).unwrap();
    assert_eq!(voters(&three), [1, 2, 3]);
    assert_eq!(wait_for_membership(&mut ensemble, &[1, 2, 3], &three), 1);
    writers.wait_for_writes();

    // The leader is removed, and then follows without a vote.
    let two = send_reconfig(&ensemble, 1, incremental_reconfig(&[], &[1])).unwrap();
    assert_eq!(voters(&two), [2, 3]);
    assert_ne!(wait_for_membership(&mut ensemble, &[1, 2, 3], &two), 1);
    writers.wait_for_writes();
    ensemble.kill(1);
    writers.wait_for_writes();
    // A removed server restarts with its saved line. Without that file it does not start.
    ensemble.spawn(1);
    wait_for_membership(&mut ensemble, &[1, 2, 3], &two);
    wait_for_stored_membership(&ensemble, &[1], &two);
    ensemble.kill(1);
    fs::remove_file(ensemble.data_dir(1).join("zoo.cfg.own")).unwrap();
    ensemble.spawn(1);
    assert_eq!(ensemble.wait_for_exit(1, WAIT_MAX), Some(2));
    assert!(ensemble.output(1).contains("1 is not a member"));

    // The server returns as one that the others do not know.
    let first = ensemble.reconfig_line(1, PeerType::Participant);
    let dynamic = ensemble.data_dir(1).join("zoo.cfg.dynamic");
    let members: String = two
        .to_string()
        .lines()
        .filter(|line| line.starts_with("server."))
        .map(|line| format!("{line}\n"))
        .collect();
    fs::write(&dynamic, format!("{members}{first}\n")).unwrap();
    let zoo_cfg = ensemble.data_dir(1).join("zoo.cfg");
    let text = fs::read_to_string(&zoo_cfg).unwrap();
    let text = text.replace(&format!(".dynamic.{:x}", two.version().0), ".dynamic");
    fs::write(&zoo_cfg, text).unwrap();
    ensemble.spawn(1);
    wait_for_membership(&mut ensemble, &[1, 2, 3], &two);
    let again = send_reconfig(&ensemble, 1, incremental_reconfig(&[first], &[])).unwrap();
    assert_eq!(voters(&again), [1, 2, 3]);
    wait_for_membership(&mut ensemble, &[1, 2, 3], &again);
    writers.wait_for_writes();
    let ledgers = writers.stop();
    check_members(&ensemble, &ledgers);
    wait_for_stored_membership(&ensemble, &[1, 2, 3], &again);

    // All servers start again from their files.
    for sid in [1, 2, 3] {
        assert_eq!(ensemble.stop(sid), Some(0));
    }
    ensemble.spawn_each(&[1, 2, 3]);
    wait_for_membership(&mut ensemble, &[1, 2, 3], &again);
    let tree = check_members(&ensemble, &ledgers);
    for sid in [1, 2, 3] {
        ensemble.stop(sid);
    }
    check_files(&ensemble, &tree, readers);
}

#[test]
fn three_members_grow_to_five_and_then_survive_the_loss_of_two() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble =
        Ensemble::start(&settings.with_joining_member(Ours).with_joining_member(Ours));
    let writers = ReconfigWriters::start(&ensemble);
    ensemble.spawn_each(&[4, 5]);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let lines = [4, 5].map(|sid| ensemble.reconfig_line(sid, PeerType::Participant));
    let five = send_reconfig(&ensemble, 1, incremental_reconfig(&lines, &[])).unwrap();
    assert_eq!(voters(&five), [1, 2, 3, 4, 5]);
    assert_eq!(
        wait_for_membership(&mut ensemble, &[1, 2, 3, 4, 5], &five),
        leader
    );
    writers.wait_for_writes();
    // Only one of the first three members is left.
    let gone = [leader, ensemble.other_sids(leader)[0]];
    ensemble.kill_each(&gone);
    writers.wait_for_writes();
    ensemble.spawn_each(&gone);
    ensemble.wait_until_all_serve(WAIT_MAX);
    let ledgers = writers.stop();
    check_members(&ensemble, &ledgers);
}

#[test]
fn the_leader_becomes_an_observer_and_a_voter_again() {
    let settings = EnsembleSettings::new(&[Ours; 4]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings);
    let writers = ReconfigWriters::start(&ensemble);
    let all = [1, 2, 3, 4];
    for _ in 0..2 {
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        let line = ensemble.reconfig_line(leader, PeerType::Observer);
        let observed =
            send_reconfig(&ensemble, leader, incremental_reconfig(&[line], &[])).unwrap();
        assert_eq!(observed.observers().count(), 1);
        assert_ne!(wait_for_membership(&mut ensemble, &all, &observed), leader);
        writers.wait_for_writes();
        let line = ensemble.reconfig_line(leader, PeerType::Participant);
        let four = send_reconfig(&ensemble, leader, incremental_reconfig(&[line], &[])).unwrap();
        wait_for_membership(&mut ensemble, &all, &four);
        writers.wait_for_writes();
        wait_for_stored_membership(&ensemble, &all, &four);
    }
    check_members(&ensemble, &writers.stop());
}

#[test]
fn an_acknowledged_reconfig_survives_the_crash_of_all_servers() {
    let settings = EnsembleSettings::new(&[Ours; 4]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings);
    let all = [1, 2, 3, 4];
    for role in [PeerType::Observer, PeerType::Participant].repeat(3) {
        let leader = ensemble.wait_until_all_serve(WAIT_MAX);
        let line = ensemble.reconfig_line(4, role);
        let at = if leader == 4 { 1 } else { leader };
        let made = send_reconfig(&ensemble, at, incremental_reconfig(&[line], &[])).unwrap();
        ensemble.kill_each(&all);
        ensemble.spawn_each(&all);
        wait_for_membership(&mut ensemble, &all, &made);
        wait_for_stored_membership(&ensemble, &all, &made);
    }
    check_members(&ensemble, &[]);
}

#[test]
fn the_leader_moves_to_other_ports_and_is_found_there() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings);
    let moving = ensemble.wait_until_all_serve(WAIT_MAX);
    let line = ensemble.reconfig_line(moving, PeerType::Participant);
    let line = line
        .replace(":2888:3888:", ":2889:3889:")
        .replace(":2181", ":2182");
    let others = ensemble.other_sids(moving);
    let moved = send_reconfig(&ensemble, others[0], incremental_reconfig(&[line], &[])).unwrap();
    let leader = wait_for_membership(&mut ensemble, &others, &moved);
    let mut address = ensemble.address(moving);
    address.set_port(2182);
    let is_shown = || read_membership_at(address).as_ref() == Some(&moved);
    let wait_until_shown = |what| wait_until(what, WAIT_MAX, is_shown);
    wait_until_shown("the client port has moved");
    assert_eq!(read_membership(&ensemble, moving), None);
    wait_for_stored_membership(&ensemble, &[1, 2, 3], &moved);
    // The remaining two members need each other, and must find each other at their current
    // addresses.
    ensemble.kill(leader);
    wait_until_shown("the other ports have moved");
    ensemble.stop(moving);
    ensemble.spawn(moving);
    wait_until_shown("the restarted server uses its current address");
}

#[test]
fn the_voters_of_a_quorum_can_get_only_names_that_resolve_to_their_addresses() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let followers = ensemble.other_sids(leader);
    // The resolver of the system accepts an address as one number.
    let mut rename = |offset: u32| {
        let mut lines = Vec::new();
        for &sid in &followers {
            let host = ensemble.address(sid).ip().to_string();
            let number = host.parse::<std::net::Ipv4Addr>().unwrap().to_bits() + offset;
            let line = ensemble.reconfig_line(sid, PeerType::Participant);
            lines.push(line.replacen(&host, &number.to_string(), 1));
        }
        send_reconfig(&ensemble, followers[0], incremental_reconfig(&lines, &[]))
    };
    assert_eq!(rename(8), Err(ErrorCode::NEW_CONFIG_NO_QUORUM));
    let renamed = rename(0).unwrap();
    wait_for_membership(&mut ensemble, &[1, 2, 3], &renamed);
    ensemble.kill(leader);
    ensemble.wait_until_serving(&followers, WAIT_MAX);
}

#[test]
fn a_server_that_cannot_listen_on_its_new_port_can_return_to_the_old_one() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings.set("electionPortBindRetry", "0"));
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let moving = ensemble.other_sids(leader)[0];
    let host = ensemble.address(moving).ip();
    let _taken = TcpListener::bind((host, 3889)).unwrap();
    let line = ensemble.reconfig_line(moving, PeerType::Participant);
    for line in [line.replace(":3888:", ":3889:"), line] {
        let moved = send_reconfig(&ensemble, leader, incremental_reconfig(&[line], &[])).unwrap();
        wait_for_membership(&mut ensemble, &[1, 2, 3], &moved);
    }
    let is_open = || TcpStream::connect((host, 3888)).is_ok();
    wait_until("the old election port opens again", WAIT_MAX, is_open);
}

/// The files are those after a power cut during the reconfig that adds server 2. Its quorum needs
/// both servers.
#[test]
fn a_server_that_is_only_in_the_proposed_membership_starts_and_votes() {
    let settings = EnsembleSettings::new(&[Ours]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings.with_joining_member(Ours));
    ensemble.wait_until_serving(&[1], WAIT_MAX);
    let one = read_membership(&ensemble, 1).unwrap();
    ensemble.spawn(2);
    wait_for_membership(&mut ensemble, &[1, 2], &one);
    wait_for_stored_membership(&ensemble, &[1, 2], &one);
    let lines = [1, 2].map(|sid| ensemble.reconfig_line(sid, PeerType::Participant));
    let two: EnsembleConfig = lines.join("\n").parse().unwrap();
    // A version with counter 0 needs no transaction in the log.
    let two = two.with_version(Zxid::of_epoch(one.version().epoch() + 1));
    for sid in [2, 1] {
        ensemble.kill(sid);
        let next = ensemble.data_dir(sid).join("zoo.cfg.dynamic.next");
        fs::write(next, two.to_string()).unwrap();
    }
    ensemble.spawn_each(&[1, 2]);
    wait_for_membership(&mut ensemble, &[1, 2], &two);
}

/// The voters 1, 2, 3 log a reconfig to 3, 4, 5. No leader can be elected without 4 or 5 then.
#[test]
fn joining_servers_restart_after_a_power_cut_during_their_reconfig() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    // The leader must not notice the pause of the joining servers.
    let settings = settings.set("syncLimit", "1000");
    let mut ensemble =
        Ensemble::start(&settings.with_joining_member(Ours).with_joining_member(Ours));
    ensemble.spawn_each(&[4, 5]);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let mut client = connect(ensemble.address(leader));
    become_super_user(&mut client).unwrap();
    let lines = [4, 5].map(|sid| ensemble.reconfig_line(sid, PeerType::Participant));
    ensemble.pause(4);
    ensemble.pause(5);
    let reconfig = Request::Reconfig(incremental_reconfig(&lines, &[1, 2]));
    client.send(&[reconfig]).unwrap();
    let is_logged = || (1..=3).all(|sid| has_logged(&ensemble, sid, "server.5="));
    wait_until("the voters log the reconfig", WAIT_MAX, is_logged);
    let all = ensemble.sids();
    ensemble.kill_each(&all);
    ensemble.spawn_each(&all);
    wait_until("the reconfig is committed", WAIT_MAX, || {
        read_membership(&ensemble, 4).is_some_and(|config| voters(&config) == [3, 4, 5])
    });
}

/// Whether one of the first transactions in a log of the member contains the text.
fn has_logged(ensemble: &Ensemble, sid: u8, text: &str) -> bool {
    let files = fs::read_dir(ensemble.data_dir(sid).join("version-2")).unwrap();
    let paths = files.map(|entry| entry.unwrap().path());
    let mut logs = paths.filter(|path| path.file_stem().is_some_and(|stem| stem == "log"));
    logs.any(|path| {
        let mut start = Vec::new();
        let file = fs::File::open(path).unwrap();
        file.take(1 << 16).read_to_end(&mut start).unwrap();
        String::from_utf8_lossy(&start).contains(text)
    })
}

#[test]
fn a_server_that_cannot_save_a_membership_stops_and_the_others_continue() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings);
    let leader = ensemble.wait_until_all_serve(WAIT_MAX);
    let others = ensemble.other_sids(leader);
    let (broken, other) = (others[0], others[1]);
    let three = read_membership(&ensemble, leader).unwrap();
    wait_for_membership(&mut ensemble, &[1, 2, 3], &three);
    let obstacle = ensemble.data_dir(broken).join("zoo.cfg.dynamic.next.tmp");
    fs::create_dir(&obstacle).unwrap();
    let line = ensemble.reconfig_line(broken, PeerType::Observer);
    let two = send_reconfig(&ensemble, other, incremental_reconfig(&[line], &[])).unwrap();
    wait_for_membership(&mut ensemble, &[leader, other], &two);
    assert_eq!(ensemble.wait_for_exit(broken, WAIT_MAX), Some(1));
    let output = ensemble.output(broken);
    assert!(
        output.contains("cannot save the members of the ensemble: "),
        "{output}"
    );
    fs::remove_dir(&obstacle).unwrap();
    ensemble.spawn(broken);
    wait_for_membership(&mut ensemble, &[1, 2, 3], &two);
    wait_for_stored_membership(&ensemble, &[1, 2, 3], &two);
}

#[test]
fn an_invalid_reconfig_is_refused_and_changes_nothing() {
    let settings = EnsembleSettings::new(&[Ours; 3]).with_reconfig_enabled();
    let mut ensemble = Ensemble::start(&settings);
    let before = read_membership(&ensemble, 1).unwrap();
    wait_for_membership(&mut ensemble, &[1, 2, 3], &before);
    let far = |sid: u8| format!("server.{sid}=127.0.0.1:{sid}2:{sid}3;127.0.0.1:{sid}4");
    let of_version = |version| Reconfig {
        current_config: version,
        ..incremental_reconfig(&[], &[3])
    };
    let unreachable = incremental_reconfig(&[5, 6, 7, 8].map(far), &[]);
    let malformed = incremental_reconfig(&[String::from("server.5=nonsense")], &[]);
    for sid in [1, 2, 3] {
        for (asked, code) in [
            (&of_version(Zxid(7)), ErrorCode::BAD_VERSION),
            (&unreachable, ErrorCode::NEW_CONFIG_NO_QUORUM),
            (&malformed, ErrorCode::BAD_ARGUMENTS),
        ] {
            let answer = send_reconfig(&ensemble, sid, asked.clone());
            assert_eq!(answer, Err(code), "{asked:?}");
        }
        let mut client = connect(ensemble.address(sid));
        let nobody = client
            .call(Request::Reconfig(incremental_reconfig(&[], &[3])))
            .unwrap();
        assert_eq!(nobody.header.err, ErrorCode::NO_AUTH);
    }
    wait_for_membership(&mut ensemble, &[1, 2, 3], &before);
    let named = send_reconfig(&ensemble, 2, of_version(before.version())).unwrap();
    assert_eq!(voters(&named), [1, 2]);

    let off = Ensemble::start(&EnsembleSettings::new(&[Ours; 3]));
    let refused = send_reconfig(&off, 1, incremental_reconfig(&[], &[3]));
    assert_eq!(refused, Err(ErrorCode::RECONFIG_DISABLED));
}
