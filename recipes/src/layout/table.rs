//! The one table of layouts. It has the names that each recipe uses, and its recognizer.
//!
//! A recipe consults the table before it holds or changes a path, and `zk` and the console consult
//! it to show what a path is. Values, groups and services have no names of their own: a value is
//! any data, and the last two are any ephemeral children.

use std::time::SystemTime;

use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use zk_client::{ErrorKind, Result};
use zk_proto::path::split;

use super::listing::{ChildList, ChildLister, ListedZnode, list_or_empty};
use super::{
    CRON_ELECTION, JOB_QUEUE_PAUSE, JobDirectory, barrier, child_path, config, group, holders,
    item, lease, recognizers, semaphore, tasks,
};

/// A recipe, as far as its znodes show it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecipeKind {
    /// A semaphore in Curator's layout.
    Semaphore,
    /// A queue in the format of kazoo's `LockingQueue`.
    LockingQueue,
    /// A job queue.
    JobQueue,
    /// A scheduled job.
    CronJob,
    /// A value with a history or with reporting instances.
    Configuration,
    /// A partitioner.
    Partitioner,
    /// A task pool.
    TaskPool,
    /// A two-phase commit.
    TwoPhaseCommit,
    /// A fleet whose agents have left a line in an exit log.
    Fleet,
    /// A time lease, with or without a count.
    TimeLease,
    /// A queue in any other format.
    Queue,
    /// The claims of a queue. Curator's `lockPath` can have any name, so they stand alone.
    Claims,
    /// A mutex, a read/write lock or an election. They exclude each other.
    Lock,
    /// A semaphore in kazoo's layout.
    KazooSemaphore,
    /// A double barrier.
    DoubleBarrier,
    /// A znode with a TTL, which its owner renews.
    TtlNode,
    /// Any other znode with ephemeral children.
    Group,
    /// A barrier that is set. An unused empty znode looks the same.
    Barrier,
}

type Recognizer = for<'a> fn(ListedZnode<'a>) -> BoxFuture<'a, Result<bool>>;
type HolderCheck = for<'a> fn(ListedZnode<'a>, SystemTime) -> BoxFuture<'a, Result<bool>>;

/// A row of [`LAYOUTS`].
pub struct RecipeLayout {
    /// The recipe.
    pub kind: RecipeKind,
    /// Its name in a message, with the article.
    pub description: &'static str,
    /// The children that have a fixed name.
    pub children: &'static [&'static str],
    /// The name of the recipe's directory beside its path ends with this.
    pub sibling_suffix: Option<&'static str>,
    /// Whether the recipe is at a znode.
    recognizer: Recognizer,
    /// Whether a client holds the path at a time of the ensemble's clock. `None` if the recipe
    /// never gives the path as a whole to a client.
    holder_check: Option<HolderCheck>,
}

/// All layouts. If several recipes share a path, the first one counts.
pub static LAYOUTS: [RecipeLayout; 18] = [
    RecipeLayout {
        kind: RecipeKind::Semaphore,
        description: "a semaphore",
        children: &[semaphore::QUEUE_NAME, semaphore::LEASES_NAME],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_semaphore(znode).boxed(),
        holder_check: Some(|znode, _| holders::is_semaphore_held(znode).boxed()),
    },
    RecipeLayout {
        kind: RecipeKind::LockingQueue,
        description: "a queue",
        children: &[item::KAZOO_ITEMS, item::KAZOO_CLAIMS],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_locking_queue(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::JobQueue,
        description: "a job queue",
        children: &[
            JobDirectory::Ready.name(),
            JobDirectory::Running.name(),
            JobDirectory::Delayed.name(),
            JobDirectory::Dead.name(),
            JobDirectory::Done.name(),
            JOB_QUEUE_PAUSE,
        ],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_job_queue(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::CronJob,
        description: "a scheduled job",
        children: &[CRON_ELECTION],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_cron_job(znode).boxed(),
        holder_check: Some(|znode, _| holders::is_cron_job_held(znode).boxed()),
    },
    RecipeLayout {
        kind: RecipeKind::Configuration,
        description: "a configuration",
        children: &[
            config::CONFIG_HISTORY,
            config::CONFIG_NOTES,
            config::CONFIG_STAGED,
            config::CONFIG_ROSTER,
            config::CONFIG_REPORTS,
        ],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_configuration(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::Partitioner,
        description: "a partitioner",
        children: &[tasks::PARTITIONER_MEMBERS, tasks::PARTITIONER_LOCKS],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_partitioner(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::TaskPool,
        description: "a task pool",
        children: &[
            tasks::POOL_TASKS,
            tasks::POOL_PROGRESS,
            tasks::POOL_WORKERS,
            tasks::POOL_MEMBERS,
        ],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_task_pool(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::TwoPhaseCommit,
        description: "a two-phase commit",
        children: &[
            tasks::COMMIT_PROPOSALS,
            tasks::COMMIT_INBOXES,
            tasks::COMMIT_SITES,
        ],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_two_phase_commit(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::Fleet,
        description: "a fleet",
        children: &[group::FLEET_AGENTS, group::FLEET_EXIT_LOGS],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_fleet(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::TimeLease,
        description: "a time lease",
        children: &[lease::LEASE_HOLDER, lease::FIRST_LEASE],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_time_lease(znode).boxed(),
        holder_check: Some(|znode, time| holders::is_time_lease_held(znode, time).boxed()),
    },
    RecipeLayout {
        kind: RecipeKind::Queue,
        description: "a queue",
        children: &[],
        sibling_suffix: Some(item::CLAIMS_SUFFIX),
        recognizer: |znode| recognizers::is_queue(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::Claims,
        description: "the claims of a queue",
        children: &[],
        sibling_suffix: None,
        recognizer: |znode| recognizers::has_claims(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::Lock,
        description: "a lock or an election",
        children: &[],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_lock(znode).boxed(),
        holder_check: Some(|znode, _| holders::is_lock_held(znode).boxed()),
    },
    RecipeLayout {
        kind: RecipeKind::KazooSemaphore,
        description: "a semaphore",
        children: &[],
        sibling_suffix: Some(semaphore::KAZOO_QUEUE_SUFFIX),
        recognizer: |znode| recognizers::is_kazoo_semaphore(znode).boxed(),
        holder_check: Some(|znode, _| holders::is_kazoo_semaphore_held(znode).boxed()),
    },
    RecipeLayout {
        kind: RecipeKind::DoubleBarrier,
        description: "a double barrier",
        children: &[barrier::ROUND_FLAG],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_double_barrier(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::TtlNode,
        description: "a znode with a TTL",
        children: &[group::TTL_CHILD],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_ttl_node(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::Group,
        description: "a group",
        children: &[],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_group(znode).boxed(),
        holder_check: None,
    },
    RecipeLayout {
        kind: RecipeKind::Barrier,
        description: "a barrier",
        children: &[],
        sibling_suffix: None,
        recognizer: |znode| recognizers::is_barrier(znode).boxed(),
        holder_check: None,
    },
];

impl RecipeKind {
    /// The row of this recipe.
    #[must_use]
    pub fn layout(self) -> &'static RecipeLayout {
        let layout = LAYOUTS.iter().find(|layout| layout.kind == self);
        layout.expect("the table has each recipe")
    }

    /// Whether this recipe is at a znode.
    ///
    /// # Errors
    /// The error of a read. A znode that is missing or unreadable causes none.
    pub async fn is_at(self, znode: ListedZnode<'_>) -> Result<bool> {
        (self.layout().recognizer)(znode).await
    }

    /// Returns the recipe at a znode.
    ///
    /// # Errors
    /// As [`is_at`](Self::is_at).
    pub async fn recognize(znode: ListedZnode<'_>) -> Result<Option<Self>> {
        for layout in &LAYOUTS {
            if !(layout.recognizer)(znode).await? {
                continue;
            }
            // The remains of a semaphore, for example, must not hide the holder of a lock.
            let holder = match layout.holder_check {
                Some(_) if layout.kind != Self::Lock => Self::find_holder(znode).await?,
                _ => None,
            };
            return Ok(Some(holder.unwrap_or(layout.kind)));
        }
        Ok(None)
    }

    /// Returns the recipe whose client holds the path of the znode with its session.
    ///
    /// # Errors
    /// As [`is_at`](Self::is_at).
    pub async fn find_holder(znode: ListedZnode<'_>) -> Result<Option<Self>> {
        Self::find_other_holder(znode, &[Self::TimeLease], SystemTime::UNIX_EPOCH).await
    }

    /// Returns a recipe, other than the `own` ones, whose client holds the path of the znode at
    /// this `time` of the ensemble's clock. This sends requests only if a child has a name of such
    /// a recipe.
    pub(crate) async fn find_other_holder(
        znode: ListedZnode<'_>,
        own: &[Self],
        time: SystemTime,
    ) -> Result<Option<Self>> {
        for layout in LAYOUTS.iter().filter(|layout| !own.contains(&layout.kind)) {
            if let Some(is_held) = layout.holder_check
                && is_held(znode, time).await?
            {
                return Ok(Some(layout.kind));
            }
        }
        Ok(None)
    }

    /// Returns the recipe that has `path` as one of its parts, and the path of that recipe.
    ///
    /// # Errors
    /// As [`is_at`](Self::is_at).
    pub async fn find_owner<'a>(
        zk: &dyn ChildLister,
        path: &'a str,
    ) -> Result<Option<(Self, &'a str)>> {
        let Some((parent, name)) = split(path) else {
            return Ok(None);
        };
        for layout in &LAYOUTS {
            let suffix = layout.sibling_suffix.filter(|suffix| *suffix != name);
            let (owner, children) = match suffix.and_then(|suffix| path.strip_suffix(suffix)) {
                Some(sibling) => (sibling, list_or_empty(zk, sibling).await?),
                None if layout.children.contains(&name) => {
                    (parent, layout.find_children(zk, parent).await?)
                }
                None => continue,
            };
            let znode = ListedZnode {
                zk,
                path: owner,
                children: &children,
            };
            if (layout.recognizer)(znode).await? {
                return Ok(Some((layout.kind, owner)));
            }
        }
        Ok(None)
    }
}

impl RecipeLayout {
    /// Returns those children of `path` that have a name of this layout. A listing would cost more,
    /// because the znode can have any number of other children.
    async fn find_children(&self, zk: &dyn ChildLister, path: &str) -> Result<ChildList> {
        let mut reads = Vec::new();
        for name in self.children {
            reads.push(async move {
                let is_present = match zk.exists(child_path(path, name)).await {
                    Err(error) if error.kind() == ErrorKind::NoAuth => true,
                    stat => stat?.is_some(),
                };
                Result::<_>::Ok(is_present.then(|| (*name).to_owned()))
            });
        }
        let names = try_join_all(reads).await?;
        Ok(Vec::from_iter(names.into_iter().flatten()).into())
    }
}
