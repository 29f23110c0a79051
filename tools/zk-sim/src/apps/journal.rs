//! Carries the reports of an application to the simulation, and the simulation's request to finish.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use zk_client::Stat;
use zk_model::parent_of;
use zk_recipes::FencingToken;
use zk_recipes::cache::Snapshot;

use super::workloads::barriers::BarrierReport;
use super::workloads::basic::SHARED_LIST_PATH;
use super::workloads::commit::ProposalReport;
use super::workloads::cron::{CRON_PATH, RunReport};
use super::workloads::handlers::ReturnReport;
use super::workloads::job_operator::CallReport;
use super::workloads::jobs::{JOBS_PATH, JobReport};
use super::workloads::members::{MemberKind, MemberReport};
use super::workloads::queues::{ItemReport, QUEUES_ROOT};
use super::workloads::shared_work::WorkReport;
use super::workloads::values::{IDS_PATH, ValueReport};

/// A report of an application to the checks.
#[derive(Debug, Clone)]
pub(crate) enum AppReport {
    /// The application holds a resource, without a break since its last such report.
    Holding(HeldResource),
    /// The application no longer holds the resource, although it did not release it.
    HoldLost(HeldResource),
    /// A mirror of the application shows this state.
    MirrorState(MirrorId, Snapshot),
    /// The application has added a number to a list. The second value is the whole list after that.
    NumberAdded(u64, Vec<u64>),
    /// An update of the list failed, so the number must not be in the list.
    NumberNotAdded(u64),
    /// The application wants a znode with this data to exist for as long as the application lives.
    NodeWanted(String, String),
    /// The recipe reports that the znode exists.
    NodePresent(String, Stat),
    Barrier(BarrierReport),
    /// An event of this item of a shared queue.
    Item(String, ItemReport),
    /// The only consumer of a queue has taken an item.
    NextItem {
        expected: String,
        taken: String,
    },
    /// The application got an id. The same allocator has returned `previous` before.
    IdAllocated {
        id: i64,
        previous: Option<i64>,
    },
    /// An event of the value at this path.
    Value(&'static str, ValueReport),
    Member(MemberKind, MemberReport),
    /// An event of the partitioner or the pool at this path.
    Work(&'static str, WorkReport),
    /// An event of the proposal of this change.
    Proposal(String, ProposalReport),
    Run(RunReport),
    /// The scheduled job skips a time that is older than this.
    StartingDeadline(Duration),
    /// An event of this job of the job queue.
    Job(String, JobReport),
    /// An event of the current call of the job queue's operator.
    JobCall(CallReport),
    /// Without any work, the workload at this path sends at most `count` writes in each period.
    PeriodicWrites {
        path: &'static str,
        count: usize,
        period: Duration,
    },
    Returned(ReturnReport),
    /// A recipe failed with an error that must not occur.
    Failed(String),
}

impl AppReport {
    /// The path or the name of the thing that the report is about.
    pub(crate) fn subject(&self) -> &str {
        match self {
            Self::Holding(resource) | Self::HoldLost(resource) => &resource.name,
            Self::MirrorState(id, _) => id.path,
            Self::NumberAdded(..) | Self::NumberNotAdded(_) => SHARED_LIST_PATH,
            Self::NodeWanted(path, _) | Self::NodePresent(path, _) => path,
            Self::Barrier(_) => "barriers",
            Self::Item(name, _) | Self::Job(name, _) | Self::Proposal(name, _) => name,
            Self::JobCall(_) => JOBS_PATH,
            Self::NextItem { .. } => QUEUES_ROOT,
            Self::IdAllocated { .. } => IDS_PATH,
            Self::Value(path, _) | Self::Work(path, _) | Self::PeriodicWrites { path, .. } => path,
            Self::Member(kind, _) => kind.path(),
            Self::Run(_) | Self::StartingDeadline(_) => CRON_PATH,
            Self::Returned(report) => &report.item,
            Self::Failed(_) => "/",
        }
    }
}

/// Something that an application holds, such as a lock or the claim of an item.
#[derive(Debug, Clone)]
pub(crate) struct HeldResource {
    pub(crate) name: String,
    /// The permits of this holder.
    pub(crate) permits: u32,
    /// The permits that all holders together may have at a time.
    pub(crate) limit: u32,
    pub(crate) token: i64,
}

impl HeldResource {
    pub(super) fn exclusive(name: impl Into<String>, token: FencingToken) -> Self {
        Self::shared(name, 1, token)
    }

    /// One of `limit` permits.
    pub(super) fn shared(name: impl Into<String>, limit: u32, token: FencingToken) -> Self {
        Self {
            name: name.into(),
            permits: 1,
            limit,
            token: token.get(),
        }
    }
}

/// The path of a mirror, and whether it shows the whole tree or only the children.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MirrorId {
    pub(crate) path: &'static str,
    pub(crate) is_tree: bool,
}

impl MirrorId {
    /// Whether a znode belongs to the mirror.
    pub(crate) fn contains(&self, path: &str) -> bool {
        if self.is_tree {
            path == self.path || is_below(path, self.path)
        } else {
            path != self.path && parent_of(path) == self.path
        }
    }
}

fn is_below(path: &str, top: &str) -> bool {
    let rest = path.strip_prefix(top);
    rest.is_some_and(|rest| rest.starts_with('/'))
}

impl fmt::Display for AppReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holding(HeldResource { name, token, .. }) => {
                write!(f, "holds {name} with token {token:#x}")
            }
            Self::HoldLost(HeldResource { name, token, .. }) => {
                write!(f, "loses {name} with token {token:#x}")
            }
            Self::MirrorState(id, snapshot) => {
                write!(
                    f,
                    "mirrors {}: {} znodes at {}",
                    id.path,
                    snapshot.len(),
                    snapshot.zxid()
                )
            }
            Self::NumberAdded(number, list) => {
                write!(f, "added {number}, at position {}", list.len())
            }
            Self::NumberNotAdded(number) => write!(f, "did not add {number}"),
            Self::NodeWanted(path, data) => write!(f, "wants {path} with {data:?}"),
            Self::NodePresent(path, stat) => write!(f, "has {path}, created at {}", stat.czxid),
            Self::Failed(what) => write!(f, "failed: {what}"),
            other => write!(f, "reports {other:?}"),
        }
    }
}

/// Reports of the application's tasks, shared with the simulation.
#[derive(Debug, Clone, Default)]
pub(super) struct AppJournal(Arc<Mutex<JournalState>>);

#[derive(Debug, Default)]
struct JournalState {
    reports: Vec<AppReport>,
    /// Number of tasks that still work.
    busy_tasks: usize,
    is_finish_requested: bool,
}

impl AppJournal {
    fn lock(&self) -> MutexGuard<'_, JournalState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn report(&self, report: AppReport) {
        self.lock().reports.push(report);
    }

    pub(super) fn take_reports(&self) -> Vec<AppReport> {
        std::mem::take(&mut self.lock().reports)
    }

    pub(super) fn request_finish(&self) {
        self.lock().is_finish_requested = true;
    }

    pub(super) fn is_finish_requested(&self) -> bool {
        self.lock().is_finish_requested
    }

    pub(super) fn begin_work(&self) -> WorkGuard {
        self.lock().busy_tasks += 1;
        WorkGuard(self.clone())
    }

    pub(super) fn is_finished(&self) -> bool {
        let entries = self.lock();
        entries.is_finish_requested && entries.busy_tasks == 0
    }
}

/// The application has not finished while this value exists.
#[derive(Debug)]
pub(super) struct WorkGuard(AppJournal);

impl Drop for WorkGuard {
    fn drop(&mut self) {
        self.0.lock().busy_tasks -= 1;
    }
}
