//! Ensembles of our servers recover from all faults of processes, links and disks. After each
//! round, every member has all acknowledged writes and the same tree, no digest differs, and no
//! session was lost.
//!
//! A seed determines the order of the rounds and the servers that are hit. The tests print the
//! seed, and `ZK_TESTS_SEED` sets it.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use zk_tests::{
    Ensemble, EnsembleSettings, FaultyDisk, LoadSettings, ServerKind, SyncFault, WriteLedger,
    WriteLoad, check_files, check_members, prepare_load,
};

const WAIT_MAX: Duration = Duration::from_secs(20);
const SESSION_TIMEOUT: Duration = Duration::from_secs(6);
/// The `syncLimit`. A server closes all connections if one confirmation takes longer, so it must
/// exceed the delays of a busy machine.
const SYNC_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The number of writes that show that an ensemble works.
const LIVENESS_CHECK_WRITES: u64 = 40;

/// The fault of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EnsembleFault {
    LeaderKilled,
    FollowerKilled,
    MajorityKilled,
    AllKilled,
    /// The leader is suspended for one and a half session timeouts.
    LeaderPaused,
    FollowerPaused,
    LeaderIsolated,
    FollowerIsolated,
    LeaderCannotSend,
    LeaderCannotReceive,
    OneWayLink,
    FlappingLinks,
    LeaderLinksCut,
    LeaderDiskFull,
    FollowerDiskFull,
    /// The syncs of the leader's disk fail.
    LeaderDiskBroken,
    FollowerDiskBroken,
    /// The follower returns with an old copy of its data.
    FollowerWithOldData,
    FollowerDiskWiped,
    /// The leader reaches one follower, but no majority.
    MinorityWithLeader,
    /// Each member reaches only its two neighbours.
    RingPartition,
}

use EnsembleFault::*;

pub(crate) const THREE_MEMBER_FAULTS: &[EnsembleFault] = &[
    LeaderKilled,
    FollowerKilled,
    MajorityKilled,
    AllKilled,
    LeaderPaused,
    FollowerPaused,
    LeaderIsolated,
    FollowerIsolated,
    LeaderCannotSend,
    LeaderCannotReceive,
    OneWayLink,
    FlappingLinks,
    LeaderLinksCut,
    LeaderDiskFull,
    FollowerDiskFull,
];
pub(crate) const FIVE_MEMBER_FAULTS: &[EnsembleFault] = &[
    MinorityWithLeader,
    RingPartition,
    MajorityKilled,
    LeaderIsolated,
    AllKilled,
];
pub(crate) const DISK_FAULTS: &[EnsembleFault] = &[
    LeaderDiskBroken,
    FollowerDiskBroken,
    FollowerWithOldData,
    FollowerDiskWiped,
];

/// An ensemble, with the ledgers of its writers.
struct FaultCampaign {
    ensemble: Ensemble,
    settings: LoadSettings,
    ledgers: Vec<WriteLedger>,
    random: StdRng,
}

impl FaultCampaign {
    fn start(members: usize, seed: u64) -> Self {
        let settings = EnsembleSettings::new(&vec![ServerKind::Ours; members])
            .with_faulty_links()
            .with_short_sync_limit(SYNC_TIMEOUT)
            .set("snapCount", "2000");
        let ensemble = Ensemble::start(&settings);
        let settings = LoadSettings {
            session_timeout: SESSION_TIMEOUT,
            answer_timeout: Duration::from_secs(1),
            ..LoadSettings::default()
        };
        let ledgers = prepare_load(ensemble.address(1), &settings).unwrap();
        Self {
            ensemble,
            settings,
            ledgers,
            random: StdRng::seed_from_u64(seed),
        }
    }

    /// Runs one round: work, a fault, the recovery, work and checks. Returns the longest time that
    /// a writer has waited between two acknowledged writes.
    fn run_round(&mut self, fault: EnsembleFault) -> Duration {
        let ledgers = std::mem::take(&mut self.ledgers);
        let load = WriteLoad::start(&self.ensemble.addresses(), &self.settings, ledgers);
        load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
        let leader = self.ensemble.wait_until_all_serve(WAIT_MAX);
        self.inject_fault(fault, leader, &load);
        self.ensemble.wait_until_all_serve(WAIT_MAX);
        load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
        self.ledgers = load.stop();
        check_members(&self.ensemble, &self.ledgers);
        let mut longest = Duration::ZERO;
        for ledger in &mut self.ledgers {
            assert_eq!(ledger.expired_sessions, 0, "{fault:?}: a session was lost");
            longest = longest.max(ledger.longest_gap);
            ledger.begin_next_round();
        }
        longest
    }

    fn inject_fault(&mut self, fault: EnsembleFault, leader: u8, load: &WriteLoad) {
        let others = self.ensemble.other_sids(leader);
        let follower = *others.choose(&mut self.random).unwrap();
        let rest = self.ensemble.other_sids(follower);
        match fault {
            LeaderKilled => self.kill_and_restart(&[leader], load),
            FollowerKilled => self.kill_and_restart(&[follower], load),
            MajorityKilled => {
                let mut members = self.ensemble.sids();
                members.shuffle(&mut self.random);
                members.truncate(members.len() / 2 + 1);
                self.kill_and_restart(&members, load);
            }
            AllKilled => self.kill_and_restart(&self.ensemble.sids(), load),
            LeaderPaused => self.pause_member(leader, SESSION_TIMEOUT.mul_f64(1.5), load),
            FollowerPaused => self.pause_member(follower, SYNC_TIMEOUT.mul_f64(1.2), load),
            LeaderIsolated => {
                self.ensemble.links().partition(&[leader], &others);
                self.assert_quorum_serves(&others, load);
            }
            FollowerIsolated => {
                self.ensemble.links().partition(&[follower], &rest);
                load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
                self.sleep_during_fault();
            }
            LeaderCannotSend => {
                others
                    .iter()
                    .for_each(|other| self.ensemble.links().block(leader, *other));
                self.assert_quorum_serves(&others, load);
            }
            LeaderCannotReceive => {
                others
                    .iter()
                    .for_each(|other| self.ensemble.links().block(*other, leader));
                self.assert_quorum_serves(&others, load);
            }
            OneWayLink => {
                self.ensemble.links().block(leader, follower);
                load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
                self.sleep_during_fault();
            }
            FlappingLinks => {
                for _ in 0..5 {
                    self.ensemble.links().partition(&[leader], &others);
                    thread::sleep(Duration::from_millis(200));
                    self.ensemble.links().heal();
                    thread::sleep(Duration::from_millis(200));
                }
            }
            LeaderLinksCut => {
                self.ensemble.links().cut(&[leader], &others);
                self.assert_quorum_serves(&others, load);
            }
            LeaderDiskFull => self.fill_disk(leader, load),
            FollowerDiskFull => self.fill_disk(follower, load),
            LeaderDiskBroken => self.break_disk(leader, load),
            FollowerDiskBroken => self.break_disk(follower, load),
            FollowerWithOldData => self.put_back_old_data(follower, load),
            FollowerDiskWiped => {
                self.ensemble.kill(follower);
                self.ensemble.wipe_data(follower);
                self.assert_quorum_serves(&rest, load);
                self.ensemble.spawn(follower);
            }
            MinorityWithLeader => {
                let few = [leader, follower];
                let many: Vec<_> = others.into_iter().filter(|sid| *sid != follower).collect();
                self.ensemble.links().partition(&few, &many);
                self.assert_quorum_serves(&many, load);
            }
            RingPartition => {
                self.partition_into_ring();
                self.sleep_during_fault();
            }
        }
        self.ensemble.links().heal();
    }

    /// Kills members and starts them again. Meanwhile the others continue if they are a quorum.
    /// Otherwise they must not acknowledge anything.
    fn kill_and_restart(&mut self, killed: &[u8], load: &WriteLoad) {
        self.ensemble.kill_each(killed);
        let left = self.ensemble.running_sids();
        if left.len() > self.ensemble.sids().len() / 2 {
            self.assert_quorum_serves(&left, load);
        } else {
            // By then, the writers have counted the writes that were acknowledged just before.
            thread::sleep(Duration::from_millis(100));
            let before = load.acked_writes();
            self.sleep_during_fault();
            assert_eq!(
                load.acked_writes(),
                before,
                "members {left:?} acknowledge writes without a quorum"
            );
        }
        self.ensemble.spawn_each(killed);
    }

    fn pause_member(&mut self, sid: u8, pause: Duration, load: &WriteLoad) {
        let began = Instant::now();
        self.ensemble.pause(sid);
        let left = self.ensemble.running_sids();
        self.assert_quorum_serves(&left, load);
        thread::sleep(pause.saturating_sub(began.elapsed()));
        self.ensemble.resume(sid);
    }

    /// Checks that some members, which are a quorum, work without the others.
    fn assert_quorum_serves(&mut self, members: &[u8], load: &WriteLoad) {
        self.ensemble.wait_until_serving(members, WAIT_MAX);
        load.wait_for_writes(LIVENESS_CHECK_WRITES, WAIT_MAX);
    }

    /// A member that cannot write ends with an error. It refuses to start while its disk is full,
    /// and starts again afterwards.
    fn fill_disk(&mut self, sid: u8, load: &WriteLoad) {
        self.ensemble.process(sid).limit_file_size(Some(0));
        self.assert_member_exits(sid, load);
        let (code, words) = self.ensemble.run_with_full_disk(sid);
        assert!(code.is_some_and(|code| code != 0), "{code:?}: {words}");
        assert!(words.contains("File too large"), "{words}");
        self.ensemble.spawn(sid);
    }

    fn break_disk(&mut self, sid: u8, load: &WriteLoad) {
        let _broken = FaultyDisk::new(self.ensemble.process(sid), SyncFault::Fails);
        self.assert_member_exits(sid, load);
        self.ensemble.spawn(sid);
    }

    /// Checks that a member ends with an error, and that the others continue.
    fn assert_member_exits(&mut self, sid: u8, load: &WriteLoad) {
        let code = self.ensemble.wait_for_exit(sid, WAIT_MAX);
        assert!(code.is_some_and(|code| code != 0), "it ended with {code:?}");
        let left = self.ensemble.running_sids();
        self.assert_quorum_serves(&left, load);
    }

    /// Gives a member an old copy of its data, as from a backup. The copy lacks writes that the
    /// member has acknowledged since.
    fn put_back_old_data(&mut self, sid: u8, load: &WriteLoad) {
        let copy = tempfile::tempdir().unwrap();
        self.ensemble.kill(sid);
        self.ensemble.back_up_data(sid, copy.path());
        self.ensemble.spawn(sid);
        self.assert_quorum_serves(&self.ensemble.sids(), load);
        self.ensemble.kill(sid);
        let left = self.ensemble.running_sids();
        self.assert_quorum_serves(&left, load);
        self.ensemble.replace_data(sid, copy.path());
        self.ensemble.spawn(sid);
    }

    fn partition_into_ring(&self) {
        let sids = self.ensemble.sids();
        let count = sids.len();
        for (at, one) in sids.iter().enumerate() {
            for (to, other) in sids.iter().enumerate() {
                let is_neighbour = (at + 1) % count == to || (to + 1) % count == at;
                if at != to && !is_neighbour {
                    self.ensemble.links().block(*one, *other);
                }
            }
        }
    }

    /// Waits for much less than `syncLimit`, so that links survive, or for much longer, so that
    /// they end.
    fn sleep_during_fault(&mut self) {
        let factor = [0.5, 1.5].choose(&mut self.random).unwrap();
        thread::sleep(SYNC_TIMEOUT.mul_f64(*factor));
    }
}

/// Runs one round for each fault, in random order. Servers of the kinds in `readers` must be able
/// to read the files at the end.
pub(crate) fn run_rounds(members: usize, faults: &[EnsembleFault], readers: &[ServerKind]) {
    let mut world = FaultCampaign::start(members, super::seed());
    let mut order = faults.to_vec();
    order.shuffle(&mut world.random);
    let began = Instant::now();
    let mut gaps = BTreeMap::<EnsembleFault, Vec<Duration>>::new();
    for (number, fault) in order.iter().enumerate() {
        let round = Instant::now();
        let gap = world.run_round(*fault);
        println!(
            "{number} {fault:?}: {:.1?}, longest gap {gap:.1?}",
            round.elapsed()
        );
        gaps.entry(*fault).or_default().push(gap);
    }
    for (fault, mut gaps) in gaps {
        gaps.sort();
        let (median, longest) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
        println!(
            "{fault:?}: {} rounds, gap {median:.1?}, at most {longest:.1?}",
            gaps.len()
        );
    }
    let acknowledged: u64 = world.ledgers.iter().map(|ledger| ledger.acked_writes).sum();
    println!(
        "{} rounds, {acknowledged} writes, {:.0?}",
        order.len(),
        began.elapsed()
    );
    let tree = check_members(&world.ensemble, &world.ledgers);
    for sid in world.ensemble.sids() {
        assert_eq!(world.ensemble.stop(sid), Some(0));
    }
    check_files(&world.ensemble, &tree, readers);
}

#[test]
fn three_members_recover_from_every_fault() {
    run_rounds(3, THREE_MEMBER_FAULTS, &[ServerKind::Ours]);
}

#[test]
fn five_members_recover_from_every_fault() {
    run_rounds(5, FIVE_MEMBER_FAULTS, &[ServerKind::Ours]);
}

#[test]
fn three_members_recover_from_broken_disks_and_old_data() {
    run_rounds(3, &DISK_FAULTS.repeat(2), &[ServerKind::Ours]);
}
