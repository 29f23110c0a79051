//! The work of applications: they use recipes at random, and report what the recipes show.
//!
//! A workload does not judge its results. `check::recipes` lists the promises and checks them.

pub(crate) mod barriers;
pub(crate) mod basic;
pub(crate) mod commit;
pub(crate) mod config;
pub(crate) mod cron;
pub(crate) mod handlers;
pub(crate) mod job_operator;
mod job_producer;
pub(crate) mod jobs;
pub(crate) mod locks;
pub(crate) mod members;
pub(crate) mod queues;
pub(crate) mod shared_work;
mod steering;
pub(crate) mod values;

use clap::ValueEnum;

use super::task::AppTask;
use crate::random::Random;
use members::MemberKind;
use queues::{ConsumerKind, QueueKind};

/// The use of one recipe, or of a few that belong together, by all applications of a simulation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[expect(missing_docs, reason = "most workloads have the name of their recipe")]
pub enum RecipeWorkload {
    /// `Mutex`, `Semaphore`, `LeaderLatch`, `PersistentNode`, `TreeCache`, `ChildrenCache` and
    /// `AtomicValue`.
    Basic,
    RwLock,
    MultiLock,
    /// A contended `Semaphore` whose clients pass each other, also with several permits.
    Semaphore,
    LeaderSelector,
    TimeLease,
    WorkerIds,
    Barrier,
    DoubleBarrier,
    QueueItems,
    QueueDeliveries,
    PriorityQueueItems,
    PriorityQueueDeliveries,
    DelayQueueItems,
    DelayQueueDeliveries,
    /// Queues with a single consumer, which must get the items in order.
    QueueOrder,
    /// `IdAllocator` and `AtomicLong`.
    Ids,
    /// `SharedValue`, and the `NodeCache` in it.
    SharedValue,
    /// `Config` and `ConfigStore`.
    Config,
    Group,
    Fleet,
    /// `Registry`, `Provider` and `Ddns`.
    Discovery,
    Partitioner,
    TaskPool,
    TwoPhaseCommit,
    CronJob,
    JobQueue,
    /// `LeaderLatch::run` and `LeaderSelector::run`, with candidates that stay until the end. One
    /// election has ranks, handovers and watchdogs.
    Elections,
}

impl RecipeWorkload {
    /// Draws the workloads of a simulation: the basic one, and some of the others. A few
    /// simulations have all of them.
    pub(crate) fn draw_some(random: &mut Random) -> Vec<Self> {
        let per_mille = if random.chance(20) { 1_000 } else { 166 };
        let all = Self::value_variants().iter().copied();
        all.filter(|&workload| workload == Self::Basic || random.chance(per_mille))
            .collect()
    }

    pub(super) fn start(self, task: &mut AppTask) {
        use ConsumerKind::{Deliveries, Items};
        match self {
            Self::Basic => basic::start(task),
            Self::RwLock => task.spawn(locks::use_rw_lock),
            Self::MultiLock => task.spawn(locks::use_multi_lock),
            Self::Semaphore => (0..3).for_each(|_| task.spawn(locks::use_semaphore)),
            Self::LeaderSelector => task.spawn(locks::use_leader_selector),
            Self::TimeLease => {
                task.spawn(locks::use_time_lease);
                steering::start_lease(task);
            }
            Self::WorkerIds => task.spawn(locks::use_worker_ids),
            Self::Barrier => barriers::start_barrier(task),
            Self::DoubleBarrier => task.spawn_background(barriers::use_double_barrier),
            Self::QueueItems => queues::start(task, QueueKind::Plain, Items),
            Self::QueueDeliveries => queues::start(task, QueueKind::Plain, Deliveries),
            Self::PriorityQueueItems => queues::start(task, QueueKind::Priority, Items),
            Self::PriorityQueueDeliveries => queues::start(task, QueueKind::Priority, Deliveries),
            Self::DelayQueueItems => queues::start(task, QueueKind::Delay, Items),
            Self::DelayQueueDeliveries => queues::start(task, QueueKind::Delay, Deliveries),
            Self::QueueOrder => task.spawn(queues::use_private_queues),
            Self::Ids => task.spawn(values::allocate_ids),
            Self::SharedValue => values::start_shared_value(task),
            Self::Config => config::start_config(task),
            Self::Group => members::start(task, MemberKind::Group),
            Self::Fleet => members::start(task, MemberKind::Fleet),
            Self::Discovery => members::start(task, MemberKind::Discovery),
            Self::Partitioner => task.spawn_background(shared_work::use_partitioner),
            Self::TaskPool => shared_work::start_task_pool(task),
            Self::TwoPhaseCommit => commit::start(task),
            Self::CronJob => cron::start(task),
            Self::JobQueue => jobs::start(task),
            Self::Elections => {
                shared_work::start_elections(task);
                steering::start_election(task);
            }
        }
    }
}
