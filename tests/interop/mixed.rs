//! Ensembles of Apache's servers and ours. Each kind leads and follows the other, clients write
//! through every member, and members crash and return. In the end, all members have the same tree,
//! and both implementations can read it from every disk.

use std::net::SocketAddr;
use std::time::Instant;

use zk_proto::{CreateMode, Request};
use zk_tests::{
    Ensemble, EnsembleSettings, LoadSettings, ServerKind, WriteLedger, WriteLoad, check_members,
    create, prepare_load,
};

use crate::common::{WAIT_MAX, connect, stop_and_check_files};
use ServerKind::{Apache, Ours};

const RESTART_ROUNDS: usize = 5;

/// An ensemble under load.
struct MixedEnsemble {
    ensemble: Ensemble,
    settings: LoadSettings,
    ledgers: Vec<WriteLedger>,
    /// The kinds of servers that have led.
    led: Vec<ServerKind>,
}

impl MixedEnsemble {
    fn start(settings: &EnsembleSettings) -> Self {
        let ensemble = Ensemble::start(settings);
        let settings = LoadSettings::default();
        let ledgers = prepare_load(ensemble.address(1), &settings).unwrap();
        Self {
            ensemble,
            settings,
            ledgers,
            led: Vec::new(),
        }
    }

    /// Under load, kills each member and starts it again. Then checks everything.
    fn restart_each_member(&mut self) {
        let began = Instant::now();
        let ledgers = std::mem::take(&mut self.ledgers);
        let load = WriteLoad::start(&self.ensemble.addresses(), &self.settings, ledgers);
        for sid in self.ensemble.sids() {
            let leader = self.ensemble.wait_until_all_serve(WAIT_MAX);
            self.led.push(self.ensemble.server_kind(leader));
            load.wait_for_writes(60, WAIT_MAX);
            self.ensemble.kill(sid);
            let others = self.ensemble.other_sids(sid);
            let leader = self.ensemble.wait_until_serving(&others, WAIT_MAX);
            load.wait_for_writes(60, WAIT_MAX);
            // An ensemble of Apache's servers before 3.9.3 may lose transactions when one of them
            // synchronizes under load (ZOOKEEPER-4394).
            if [leader, sid].map(|sid| self.ensemble.server_kind(sid)) == [Apache; 2] {
                load.pause_during(|| {
                    self.ensemble.spawn(sid);
                    self.ensemble.wait_until_all_serve(WAIT_MAX);
                });
            } else {
                self.ensemble.spawn(sid);
            }
        }
        self.ensemble.wait_until_all_serve(WAIT_MAX);
        load.wait_for_writes(60, WAIT_MAX);
        self.ledgers = load.stop();
        check_members(&self.ensemble, &self.ledgers);
        for ledger in &mut self.ledgers {
            assert_eq!(ledger.expired_sessions, 0);
            ledger.begin_next_round();
        }
        let acked_writes: u64 = self.ledgers.iter().map(|ledger| ledger.acked_writes).sum();
        println!("{acked_writes} acknowledged, {:?}", began.elapsed());
    }

    /// Lets a server of each kind lead, unless that kind has already led. Writes through every
    /// member under each leader.
    fn let_each_kind_lead(&mut self) {
        for kind in [Apache, Ours] {
            let mut sids = self.ensemble.sids().into_iter();
            let of_kind = sids
                .find(|sid| self.ensemble.server_kind(*sid) == kind)
                .unwrap();
            if !self.led.contains(&kind) {
                self.ensemble
                    .force_leader(of_kind, WAIT_MAX, write_through_member);
            }
            let leader = self.ensemble.wait_until_all_serve(WAIT_MAX);
            println!(
                "member {leader}, {:?}, leads",
                self.ensemble.server_kind(leader)
            );
            self.ensemble
                .addresses()
                .into_iter()
                .for_each(write_through_member);
        }
    }

    fn stop_and_check_files(mut self) {
        let tree = check_members(&self.ensemble, &self.ledgers);
        stop_and_check_files(&mut self.ensemble, &tree);
    }
}

/// Makes one write through the member at `address`.
fn write_through_member(address: SocketAddr) {
    let mut client = connect(address);
    let (data, mode) = (address.to_string(), CreateMode::PersistentSequential);
    client
        .call_ok(create("/through-", Some(data.as_bytes()), mode))
        .unwrap();
    client.call_ok(Request::CloseSession).unwrap();
}

fn check_restarts(kinds: [ServerKind; 3]) {
    let mut mixed = MixedEnsemble::start(&EnsembleSettings::new(&kinds));
    for _ in 0..RESTART_ROUNDS {
        mixed.restart_each_member();
    }
    mixed.let_each_kind_lead();
    mixed.stop_and_check_files();
}

#[test]
fn one_of_our_servers_works_with_two_of_apaches() {
    check_restarts([Apache, Apache, Ours]);
}

#[test]
fn two_of_our_servers_work_with_one_of_apaches() {
    check_restarts([Ours, Ours, Apache]);
}

fn check_observer(voters: ServerKind, observer: ServerKind) {
    let mut mixed =
        MixedEnsemble::start(&EnsembleSettings::new(&[voters; 3]).with_observer(observer));
    mixed.restart_each_member();
    mixed
        .ensemble
        .addresses()
        .into_iter()
        .for_each(write_through_member);
    mixed.stop_and_check_files();
}

#[test]
fn one_of_ours_observes_an_ensemble_of_apache() {
    check_observer(Apache, Ours);
}

#[test]
fn one_of_apache_observes_an_ensemble_of_ours() {
    check_observer(Ours, Apache);
}

fn check_each_kind_of_leader(settings: &EnsembleSettings) {
    let mut mixed = MixedEnsemble::start(settings);
    mixed.let_each_kind_lead();
    check_members(&mixed.ensemble, &mixed.ledgers);
}

/// With this setting, the first message of a member on the election port contains more data.
#[test]
fn members_with_multi_address_enabled_find_each_other() {
    let settings = EnsembleSettings::new(&[Ours, Apache, Ours])
        .with_system_property("zookeeper.multiAddress.enabled", "true");
    check_each_kind_of_leader(&settings);
}

/// A name has addresses of both families. Both kinds of servers use the IPv4 address.
#[test]
fn members_whose_names_have_ipv4_and_ipv6_addresses_find_each_other() {
    let settings = EnsembleSettings::new(&[Ours, Apache, Ours]).with_host_names();
    check_each_kind_of_leader(&settings);
}
