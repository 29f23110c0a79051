//! The settings that a seed draws before its simulation begins: sizes, limits, delays, and the mix
//! of requests and faults.
//!
//! Every seed has its own probabilities, and many of them are zero. So each combination of faults
//! also occurs without the other kinds (swarm testing, Groce et al., 2012).

use std::num::{NonZeroU64, NonZeroUsize};
use std::time::Duration;

use clap::ValueEnum as _;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer, GroupId, Hierarchy, ServerRole};
use zk_proto::{ServerId, Zxid};
use zk_server_core::{CoreConfig, LocalSessions, MemberSettings, MemoryPlan};

use crate::RecipeWorkload;
use crate::client::workload::ClientAction;
use crate::faults::{FaultKind, FaultKinds};
use crate::injected::InjectedBug;
use crate::random::Random;
use crate::schedule::ClientIndex;

/// The largest number of servers in a simulation.
const SERVERS_MAX: usize = 7;

/// Combined with the seed, gives separate random numbers for disconnect timeouts, so that
/// simulations without them do not depend on these draws.
const DISCONNECT_SEED_SALT: u64 = 0xd15c_2b73;

/// Like [`DISCONNECT_SEED_SALT`], for the simulations whose operator makes mistakes with files.
const MISTAKE_SEED_SALT: u64 = 0x1057_5eee;

/// Like [`DISCONNECT_SEED_SALT`], for the simulations whose servers have little memory.
const MEMORY_SEED_SALT: u64 = 0x3e30_51a7;

/// Like [`DISCONNECT_SEED_SALT`], for the simulations with a small write window.
const WINDOW_SEED_SALT: u64 = 0x71d0_b17e;
const CORRECTION_SEED_SALT: u64 = 0xc10c_5eed;

/// The shortest mean time between two uses of a recipe. Shorter times make runs slower and find
/// little more.
const THINK_TIME_MIN: Duration = Duration::from_millis(150);

/// The settings of one simulation.
#[derive(Debug, Clone)]
pub(crate) struct SimulationPlan {
    pub(crate) seed: u64,
    pub(crate) voters: usize,
    pub(crate) observers: usize,
    /// Servers that are not members when the simulation begins. A reconfig may add them.
    pub(crate) spare_servers: usize,
    /// The group and the weight of each server. Empty for a plain majority.
    pub(crate) groups: Vec<(usize, u64)>,
    pub(crate) tick: Duration,
    pub(crate) init_limit: u32,
    pub(crate) sync_limit: u32,
    pub(crate) leader_serves: bool,
    /// `failover.timeoutMs`.
    pub(crate) failover_timeout: Duration,
    /// Whether an operator changes the membership.
    pub(crate) has_reconfigs: bool,
    /// `db.autocreate`: whether a server accepts empty directories without the file `initialize`.
    pub(crate) creates_database: bool,
    pub(crate) read_only_after: Option<Duration>,
    pub(crate) local_sessions: LocalSessions,
    /// The approximate number of transactions in an epoch.
    pub(crate) epoch_txns_max: u32,
    /// The longest transaction, in simulations where this limit is low.
    pub(crate) txn_bytes_max: Option<usize>,
    /// The plan of each server. Empty if the memory has no limit.
    pub(crate) memory_plans: Vec<MemoryPlan>,
    /// The steps of a turn of the scheduler. With the default, no work of a simulation would pause.
    pub(crate) turn_steps: usize,
    /// With the default, the random requests would never fill the write window.
    pub(crate) write_window_bytes_min: usize,
    pub(crate) recent_txns: usize,
    pub(crate) force_snapshot_sync: bool,
    pub(crate) snapshot_txns: u32,
    pub(crate) digest: bool,
    pub(crate) close_session_paths: bool,
    pub(crate) extended_types: bool,
    pub(crate) reap_interval: Duration,
    pub(crate) disk: DiskPlan,
    pub(crate) net: NetPlan,
    /// The largest error of a clock's rate, in millionths.
    pub(crate) drift_ppm: u64,
    pub(crate) clients: usize,
    pub(crate) client_machines: usize,
    pub(crate) workload: WorkloadPlan,
    pub(crate) faults: FaultPlan,
    /// Whether observers learn from followers.
    pub(crate) observer_masters: bool,
    /// Whether some clients have disconnect timeouts.
    pub(crate) disconnect_timeouts: bool,
    /// Whether clients may use the extensions, as ours do with `zk-server`.
    pub(crate) allows_extensions: bool,
    /// The shortest duration of the simulation.
    pub(crate) duration_min: Duration,
    pub(crate) apps: AppsPlan,
    /// A bug that is injected into the servers or the recipes, to test the checks.
    pub(crate) injected_bug: Option<InjectedBug>,
}

/// Applications that use recipes; most simulations have none.
#[derive(Debug, Clone, Default)]
pub(crate) struct AppsPlan {
    pub(crate) count: usize,
    /// The time between two wake-ups, in which due timers fire.
    pub(crate) tick_interval: Duration,
    pub(crate) session_timeout: Duration,
    /// The mean between two uses of a recipe.
    pub(crate) think_time: Duration,
    pub(crate) workloads: Vec<RecipeWorkload>,
    /// The applications have the right time, and the leader's clock is often hours or years wrong.
    pub(crate) has_clock_corrections: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct DiskPlan {
    pub(crate) pre_alloc_bytes: u64,
    pub(crate) log_bytes_max: Option<NonZeroU64>,
    pub(crate) snapshots_kept: Option<NonZeroUsize>,
    /// `autopurge.retainTime`.
    pub(crate) retained_ms: Option<i64>,
    /// The largest part of the log that is read for a learner, in bytes.
    pub(crate) log_read_bytes_max: usize,
    /// The fixed part of each sync.
    pub(crate) sync_time_min: Duration,
    /// The mean of the random part of each sync.
    pub(crate) sync_time: Duration,
    /// The mean duration of writing a snapshot.
    pub(crate) snapshot_time: Duration,
}

#[derive(Debug, Clone)]
pub(crate) struct NetPlan {
    pub(crate) delay_min: Duration,
    /// The mean of the random part of each delay.
    pub(crate) jitter_mean: Duration,
    /// How often, in thousandths, a delay is much longer, and the mean of this additional time.
    pub(crate) delay_spike_per_mille: u32,
    pub(crate) delay_spike_mean: Duration,
    pub(crate) dial_timeout: Duration,
    /// The time from a dial until the other server has accepted the handshakes of TLS and SASL.
    pub(crate) handshake_time: Duration,
    pub(crate) segment_bytes_max: usize,
    /// How often, in thousandths, sent bytes arrive in two segments.
    pub(crate) split_per_mille: u32,
    /// The number of bytes that may wait for a peer. Beyond that, the server closes the link.
    pub(crate) unread_bytes_max: usize,
}

/// The most applications in a simulation.
pub(crate) const APPS_MAX: u64 = 4;

/// A client's timeout must be this many times the mean network delay. With a shorter one, clients
/// often leave servers that are merely slow, and begin new sessions without end.
pub(crate) const TIMEOUT_TO_DELAY_RATIO: u32 = 24;
/// An application's timers fire only at its wake-ups. With a timeout of fewer wake-ups, a ping and
/// the end of the wait for its reply can fall on the same one, and no connection lasts.
const TIMEOUT_TO_TICK_RATIO: u32 = 6;

impl NetPlan {
    /// The longest delay without a fault.
    pub(crate) fn delay_max(&self) -> Duration {
        let late = match self.delay_spike_per_mille {
            0 => Duration::ZERO,
            _ => self.delay_spike_mean * 8,
        };
        self.delay_min + self.jitter_mean * 8 + late
    }

    /// The shortest disconnect timeout that clients request.
    pub(crate) fn disconnect_timeout_min(&self) -> Duration {
        self.jitter_mean * TIMEOUT_TO_DELAY_RATIO
    }

    pub(crate) fn draw_delay(&self, random: &mut Random) -> Duration {
        let mut delay = self.delay_min + random.exponential_delay(self.jitter_mean);
        if self.delay_spike_per_mille > 0 && random.chance(self.delay_spike_per_mille) {
            delay += random.exponential_delay(self.delay_spike_mean);
        }
        delay
    }
}

/// The behaviour of clients: weights and mean times.
#[derive(Debug, Clone)]
pub(crate) struct WorkloadPlan {
    /// The weight of each [`ClientAction`], in the order of [`ClientAction::ALL`].
    pub(crate) action_weights: Vec<u32>,
    /// The mean time between two requests.
    pub(crate) think_time: Duration,
    /// Whether two clients write and all others only read, with long session timeouts. Only readers
    /// can get replies from a leader that was replaced while its process was suspended: the sync of
    /// a client that also writes waits behind the write.
    pub(crate) has_readers: bool,
    /// The largest number of requests without a reply.
    pub(crate) in_flight_max: usize,
    pub(crate) watch_per_mille: u32,
    pub(crate) parent_count: usize,
    pub(crate) name_count: usize,
    pub(crate) data_bytes_max: usize,
    pub(crate) session_timeout_ticks: (u64, u64),
}

#[derive(Debug, Clone)]
pub(crate) struct FaultPlan {
    /// How long faults occur.
    pub(crate) phase_duration: Duration,
    /// The mean time between two faults.
    pub(crate) interval_mean: Duration,
    /// The mean duration of a fault.
    pub(crate) duration_mean: Duration,
    pub(crate) weights: Vec<u32>,
    /// How often, in thousandths, a power cut loses everything that is not synced.
    pub(crate) lose_unsynced_per_mille: u32,
    /// How often, in thousandths, the links of a leader break just when it sends a snapshot or
    /// begins an epoch.
    pub(crate) break_links_per_mille: u32,
    /// How often, in thousandths, the operator makes a mistake with files before a restart.
    pub(crate) mistake_per_mille: u32,
}

impl SimulationPlan {
    /// Draws a simulation. The kinds of faults that are allowed affect only the faults of the
    /// simulation.
    pub(crate) fn draw(seed: u64, kinds: FaultKinds) -> Self {
        let mut random = Random::new(seed ^ 0x05ee_d0fa_1a57);
        let random = &mut random;
        let voters = random.pick(&[3, 3, 3, 3, 3, 4, 5, 5, 5, 7]);
        let observers = random.pick(&[0, 0, 0, 0, 1, 2]).min(SERVERS_MAX - voters);
        let has_reconfigs = random.chance(350);
        let spare_servers = if has_reconfigs {
            random.index(3).min(SERVERS_MAX - voters - observers)
        } else {
            0
        };
        let groups = if random.chance(150) {
            draw_quorum_groups(random, voters + observers, voters)
        } else {
            Vec::new()
        };
        let tick = Duration::from_millis(random.log_uniform(50, 1_000));
        let clients = if random.chance(100) {
            random.between(20, 60)
        } else {
            random.between(2, 16)
        };
        let extended_types = random.chance(500);
        let workload = WorkloadPlan::draw(random, clients, extended_types);
        let faults = FaultPlan::draw(random, kinds, &workload);
        let plan = Self {
            seed,
            voters,
            observers,
            spare_servers,
            groups,
            tick,
            init_limit: narrow_to_u32(random.between(5, 10)),
            sync_limit: narrow_to_u32(random.between(2, 5)),
            leader_serves: random.chance(900),
            failover_timeout: Duration::ZERO,
            has_reconfigs,
            creates_database: true,
            read_only_after: random
                .chance(300)
                .then(|| tick * narrow_to_u32(random.between(2, 8))),
            local_sessions: match random.index(10) {
                0 => LocalSessions::WithoutUpgrade,
                1 | 2 => LocalSessions::WithUpgrade,
                _ => LocalSessions::Off,
            },
            epoch_txns_max: if random.chance(100) {
                narrow_to_u32(random.log_uniform(100, 2_000))
            } else {
                MemberSettings::EPOCH_TXNS_MAX
            },
            txn_bytes_max: random.chance(100).then_some(200),
            memory_plans: Vec::new(),
            write_window_bytes_min: CoreConfig::default().write_window_bytes_min,
            force_snapshot_sync: false,
            recent_txns: if random.chance(300) {
                random.index(3)
            } else {
                random.index(500)
            },
            snapshot_txns: narrow_to_u32(random.log_uniform(5, 1_000)),
            digest: random.chance(900),
            close_session_paths: random.chance(850),
            extended_types,
            reap_interval: tick * narrow_to_u32(random.between(5, 50)),
            disk: DiskPlan::draw(random),
            net: NetPlan::draw(random, tick),
            drift_ppm: random.pick(&[0, 0, 100, 10_000, 50_000]),
            clients: usize::try_from(clients).expect("few clients"),
            client_machines: 3,
            workload,
            faults,
            observer_masters: random.chance(500),
            turn_steps: random.pick(&[32, 256, CoreConfig::default().turn_steps]),
            disconnect_timeouts: Random::new(seed ^ DISCONNECT_SEED_SALT).chance(300),
            allows_extensions: random.chance(650),
            duration_min: Duration::from_secs(60),
            apps: AppsPlan::default(),
            injected_bug: None,
        };
        if random.chance(40) {
            plan.into_standalone()
        } else {
            plan.with_heartbeats(random)
        }
    }

    /// Draws the timeout of heartbeats. Like an operator, it allows for the network's delays.
    fn with_heartbeats(mut self, random: &mut Random) -> Self {
        let timeout = Duration::from_millis(random.pick(&[300, 500, 500, 1_000]));
        self.failover_timeout = if random.chance(850) {
            timeout.max(self.net.delay_max())
        } else {
            Duration::ZERO
        };
        self
    }

    /// Three voters without faults, on a fast network. They write no further snapshots.
    pub(crate) fn small(seed: u64, clients: usize) -> Self {
        let mut plan = Self {
            seed,
            voters: 3,
            clients,
            tick: Duration::from_secs(1),
            failover_timeout: Duration::from_millis(500),
            snapshot_txns: 1_000,
            allows_extensions: seed % 2 == 1,
            ..Self::draw(0, FaultKinds::default()).into_standalone()
        };
        plan.net.delay_spike_per_mille = 0;
        plan.net.dial_timeout = plan.tick;
        plan.disk.log_bytes_max = None;
        plan.disk.pre_alloc_bytes = 4 << 10;
        plan
    }

    /// Adds mistakes with files and frequent corruption to a third of the simulations. Half of
    /// these have `db.autocreate=false`.
    pub(crate) fn with_mistakes(mut self, kinds: FaultKinds) -> Self {
        let mut random = Random::new(self.seed ^ MISTAKE_SEED_SALT);
        if !random.chance(330) {
            return self;
        }
        let weights = self.faults.weights.iter_mut();
        for (weight, &kind) in weights.zip(FaultKind::value_variants()) {
            if matches!(kind, FaultKind::Rot | FaultKind::WrongFiles) {
                let factor = random.pick(&[0, 4, 8, 16]) * u32::from(kinds.contains(kind));
                *weight += kind.weight() * factor;
            }
        }
        self.creates_database = random.chance(500);
        if kinds.contains(FaultKind::WrongFiles) {
            self.faults.mistake_per_mille = random.pick(&[100, 500, 1_000]);
        }
        self
    }

    /// Gives the servers of a quarter of the simulations tiny plans of different sizes,
    /// fragmentation and slow transfers. Recipes and incidents expect their writes to succeed, so
    /// the tree does not always have a limit.
    pub(crate) fn with_short_memory(mut self) -> Self {
        let mut random = Random::new(self.seed ^ MEMORY_SEED_SALT);
        if !random.chance(250) {
            return self;
        }
        let has_unlimited_tree = self.apps.count > 0 || random.chance(330);
        let mut draw_bytes = |min, max| narrow_to_u32(random.log_uniform(min, max)) as usize;
        let draw_plan = |_| match has_unlimited_tree {
            true => MemoryPlan {
                tree_bytes: Some(usize::MAX),
                ..MemoryPlan::new(draw_bytes(128 << 10, 512 << 10))
            },
            false => MemoryPlan::new(draw_bytes(16 << 10, 128 << 10)),
        };
        self.memory_plans = (0..SERVERS_MAX).map(draw_plan).collect();
        self
    }

    /// Gives a quarter of the simulations a write window that begins with a few writes.
    pub(crate) fn with_small_write_window(mut self) -> Self {
        let mut random = Random::new(self.seed ^ WINDOW_SEED_SALT);
        if random.chance(250) {
            self.write_window_bytes_min = random.pick(&[512, 2_048]);
        }
        self
    }

    /// The same simulation with applications that use recipes, instead of clients that send random
    /// requests. It is smaller, because simulations without applications test the servers.
    pub(crate) fn with_apps(self, kinds: FaultKinds, only: Option<RecipeWorkload>) -> Self {
        let mut random = Random::new(self.seed ^ 0x0a99_5eed);
        let random = &mut random;
        let tick = Duration::from_millis(random.log_uniform(100, 500));
        let session_timeout = tick * narrow_to_u32(random.between(4, 20));
        let count = random.between(2, APPS_MAX);
        let workloads = RecipeWorkload::draw_some(random);
        let workloads = only.map_or(workloads, |only| vec![only]);
        let has_clock_corrections = workloads.contains(&RecipeWorkload::CronJob)
            && !workloads.contains(&RecipeWorkload::TimeLease)
            && kinds.contains(FaultKind::ClockJumps)
            && Random::new(self.seed ^ CORRECTION_SEED_SALT).chance(500);
        let load = u32::try_from(workloads.len()).expect("few workloads");
        let plan = Self {
            voters: random.pick(&[3, 3, 3, 5]),
            observers: 0,
            spare_servers: 0,
            groups: Vec::new(),
            tick,
            has_reconfigs: false,
            read_only_after: None,
            local_sessions: LocalSessions::Off,
            txn_bytes_max: None,
            // Recipes write after each election. If these writes use up the epoch, the elections
            // never end.
            epoch_txns_max: self
                .epoch_txns_max
                .saturating_mul(load)
                .min(MemberSettings::EPOCH_TXNS_MAX),
            snapshot_txns: self.snapshot_txns * load,
            net: NetPlan::draw(random, tick),
            // Clients rely on their own clock for the end of a session. That is safe only if the
            // servers' clocks are right.
            drift_ppm: 0,
            clients: 0,
            client_machines: usize::try_from(count).expect("few applications"),
            duration_min: Duration::from_secs(25),
            apps: AppsPlan {
                count: usize::try_from(count).expect("few applications"),
                tick_interval: Duration::from_millis(random.pick(&[5, 10, 20])),
                session_timeout,
                think_time: (session_timeout / narrow_to_u32(random.between(1, 8)))
                    .max(THINK_TIME_MIN),
                workloads,
                has_clock_corrections,
            },
            ..self
        };
        let plan = plan.with_heartbeats(random);
        let mut faults = plan.faults.clone();
        faults.phase_duration = Duration::from_secs(random.between(12, 18));
        for (weight, kind) in faults.weights.iter_mut().zip(FaultKind::value_variants()) {
            if kind.needs_apps() && kinds.contains(*kind) && random.chance(700) {
                *weight = kind.weight() * narrow_to_u32(random.between(1, 4));
            }
            if *kind == FaultKind::ClockJumps && has_clock_corrections {
                *weight = kind.weight() * 12;
            }
        }
        Self { faults, ..plan }
    }

    /// The same simulation with a single standalone server.
    fn into_standalone(self) -> Self {
        Self {
            voters: 1,
            observers: 0,
            spare_servers: 0,
            groups: Vec::new(),
            has_reconfigs: false,
            read_only_after: None,
            local_sessions: LocalSessions::Off,
            ..self
        }
    }

    /// The disconnect timeout that a client requests, as a divisor of its session timeout.
    pub(crate) fn disconnect_timeout_divisor(&self, client: ClientIndex) -> Option<u32> {
        let mut random = Random::new(self.seed ^ DISCONNECT_SEED_SALT ^ u64::from(client) << 32);
        let part = random.pick(&[0, 2, 3, 4, 8]);
        Some(part).filter(|&part| part > 0 && self.disconnect_timeouts)
    }

    /// The disconnect timeout that a client with this session timeout requests.
    pub(crate) fn disconnect_timeout(
        &self,
        client: ClientIndex,
        session: Duration,
    ) -> Option<Duration> {
        let timeout = session / self.disconnect_timeout_divisor(client)?;
        let timers_min = self.apps.tick_interval * TIMEOUT_TO_TICK_RATIO;
        (timeout >= self.net.disconnect_timeout_min().max(timers_min)).then_some(timeout)
    }

    /// Whether a session timeout is below [`TIMEOUT_TO_DELAY_RATIO`].
    pub(crate) fn is_session_too_short(&self, timeout: Duration) -> bool {
        timeout < self.net.jitter_mean * TIMEOUT_TO_DELAY_RATIO
    }

    /// Whether clients use the extensions. The model does not know how a short transaction limits
    /// these requests.
    pub(crate) const fn has_extensions(&self) -> bool {
        self.allows_extensions && self.txn_bytes_max.is_none()
    }

    pub(crate) const fn has_short_memory(&self) -> bool {
        !self.memory_plans.is_empty()
    }

    /// Whether the servers may refuse a write because the tree is full.
    pub(crate) fn has_tree_limit(&self) -> bool {
        let mut plans = self.memory_plans.iter();
        plans.any(|plan| plan.tree_bytes.is_none())
    }

    pub(crate) fn is_standalone(&self) -> bool {
        self.server_count() == 1
    }

    pub(crate) fn server_count(&self) -> usize {
        self.voters + self.observers + self.spare_servers
    }

    /// The members when the simulation begins.
    pub(crate) fn initial_membership(&self) -> EnsembleConfig {
        let members = (0..self.voters + self.observers).map(|index| {
            let role = if index < self.voters {
                ServerRole::Participant
            } else {
                ServerRole::Observer
            };
            (server_id_of(index), server_line(server_id_of(index), role))
        });
        let groups = || {
            self.groups
                .iter()
                .enumerate()
                .map(|(at, of)| (server_id_of(at), of))
        };
        let hierarchy = (!self.groups.is_empty()).then(|| Hierarchy {
            groups: groups()
                .map(|(id, &(group, _))| (id, GroupId(server_id_of(group).0)))
                .collect(),
            weights: groups().map(|(id, &(_, weight))| (id, weight)).collect(),
        });
        EnsembleConfig::new(members.collect(), hierarchy, Zxid::ZERO)
            .expect("a configuration with voters")
    }
}

/// The id of a server of the simulation.
pub(crate) fn server_id_of(index: usize) -> ServerId {
    ServerId(i64::try_from(index + 1).expect("few servers"))
}

/// The line of a server in a membership.
pub(crate) fn server_line(id: ServerId, role: ServerRole) -> EnsembleServer {
    let line = format!("10.0.0.{id}:2888:3888:{};2181", role.as_str());
    line.parse().expect("a well-formed line")
}

fn narrow_to_u32(drawn: u64) -> u32 {
    u32::try_from(drawn).expect("it was drawn below a small bound")
}

/// Draws three groups. Each has a member with weight, and observers have no weight.
fn draw_quorum_groups(random: &mut Random, servers: usize, voters: usize) -> Vec<(usize, u64)> {
    (0..servers)
        .map(|index| {
            let weight = match index {
                0..3 => random.between(1, 3),
                _ if index < voters => random.between(0, 3),
                _ => 0,
            };
            (index % 3, weight)
        })
        .collect()
}

impl DiskPlan {
    fn draw(random: &mut Random) -> Self {
        let log_bytes = random.log_uniform(1 << 10, 256 << 10);
        // This has its own sequence, so the scripts' fixed seeds do not depend on it.
        let retained_ms = Random::new(log_bytes).pick(&[None, None, Some(2_000), Some(20_000)]);
        Self {
            pre_alloc_bytes: random.pick(&[0, 4 << 10, 16 << 10]),
            log_bytes_max: NonZeroU64::new(log_bytes).filter(|_| random.chance(300)),
            snapshots_kept: NonZeroUsize::new(random.index(3) + 3).filter(|_| random.chance(500)),
            retained_ms,
            log_read_bytes_max: random.pick(&[1 << 20, 1 << 20, 8 << 10]),
            sync_time_min: Duration::ZERO,
            sync_time: Duration::from_micros(random.log_uniform(50, 8_000)),
            snapshot_time: Duration::from_micros(random.log_uniform(200, 200_000)),
        }
    }
}

impl NetPlan {
    fn draw(random: &mut Random, tick: Duration) -> Self {
        Self {
            delay_min: Duration::from_micros(random.between(20, 500)),
            jitter_mean: Duration::from_micros(random.log_uniform(50, 8_000)),
            delay_spike_per_mille: random.pick(&[0, 0, 1, 10, 50]),
            delay_spike_mean: tick * narrow_to_u32(random.between(1, 2)) / 2,
            dial_timeout: tick * narrow_to_u32(random.between(1, 5)),
            handshake_time: Duration::ZERO,
            segment_bytes_max: random.pick(&[64 << 10, 16 << 10, 2 << 10]),
            split_per_mille: random.pick(&[0, 10, 100, 500]),
            unread_bytes_max: random.pick(&[1 << 20, 512 << 10]),
        }
    }
}

impl WorkloadPlan {
    fn draw(random: &mut Random, clients: u64, extended_types: bool) -> Self {
        let acts = ClientAction::ALL;
        let mut weights: Vec<u32> = acts
            .iter()
            .map(|act| {
                if random.chance(250) || *act == ClientAction::CreateTtl && !extended_types {
                    0
                } else {
                    act.weight() * narrow_to_u32(random.between(1, 4))
                }
            })
            .collect();
        // There is nothing to test unless clients create znodes.
        if let Some(create) = weights.first_mut() {
            *create = (*create).max(20);
        }
        let has_readers = random.chance(150);
        let ticks = if has_readers {
            18
        } else {
            random.between(2, 6)
        };
        Self {
            action_weights: weights,
            think_time: Duration::from_micros(clients * 1_000_000 / random.log_uniform(8, 160)),
            has_readers,
            in_flight_max: if has_readers {
                32
            } else {
                random.pick(&[1, 1, 2, 8, 32])
            },
            watch_per_mille: random.pick(&[0, 100, 300, 600]),
            parent_count: random.index(6) + 1,
            name_count: random.index(12) + 1,
            data_bytes_max: random.pick(&[8, 64, 300]),
            session_timeout_ticks: (ticks, ticks + random.below(15)),
        }
    }
}

impl FaultPlan {
    pub(crate) fn has_kind(&self, kind: FaultKind) -> bool {
        let mut weights = FaultKind::value_variants().iter().zip(&self.weights);
        weights.any(|(&other, &weight)| other == kind && weight > 0)
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.weights.iter().any(|&weight| weight > 0)
    }

    pub(crate) fn has_mistakes(&self) -> bool {
        self.mistake_per_mille > 0
    }

    fn draw(random: &mut Random, kinds: FaultKinds, mix: &WorkloadPlan) -> Self {
        let all = FaultKind::value_variants();
        let mut weights: Vec<u32> = all
            .iter()
            .filter(|kind| !kind.needs_apps() && **kind != FaultKind::WrongFiles)
            .map(|kind| {
                let is_left_out = random.chance(450);
                // Clients that only read can get replies from the old leader before it knows of a
                // newer one. This needs a suspended leader.
                if mix.has_readers && *kind == FaultKind::StopLeader {
                    40
                } else if is_left_out {
                    0
                } else {
                    kind.weight() * narrow_to_u32(random.between(1, 4))
                }
            })
            .collect();
        if weights.iter().all(|&weight| weight == 0) {
            weights.fill(1);
        }
        weights.resize(all.len(), 0);
        for (weight, &kind) in weights.iter_mut().zip(all) {
            if !kinds.contains(kind) {
                *weight = 0;
            }
        }
        let breaks_links = random.pick(&[0, 0, 200, 500]);
        Self {
            phase_duration: Duration::from_secs(random.between(45, 55)),
            interval_mean: Duration::from_millis(random.log_uniform(300, 3_500)),
            duration_mean: Duration::from_millis(random.log_uniform(100, 8_000)),
            weights,
            mistake_per_mille: 0,
            lose_unsynced_per_mille: random.pick(&[0, 300, 1_000]),
            break_links_per_mille: if kinds == FaultKinds::default() {
                0
            } else {
                breaks_links
            },
        }
    }
}
