//! Locks, elections, configuration and other recipes for ZooKeeper, based on [`zk_client`].
//!
//! ```rust,no_run
//! use zk_client::Client;
//! use zk_recipes::Mutex;
//!
//! #[tokio::main]
//! async fn main() -> zk_recipes::Result<()> {
//!     let zk = Client::connect("127.0.0.1:2181").await?;
//!     let guard = Mutex::new(&zk, "/locks/report").lock().await?;
//!     // The work stops if the lock is lost.
//!     guard.run(async { println!("alone, with token {}", guard.token()) }).await?;
//!     guard.release().await
//! }
//! ```
//!
//! **[The guide](guide)** begins with [a tutorial](guide::tutorial), and helps you to
//! [choose a recipe](guide#which-recipe-do-i-need).
//!
//! # Overview
//!
//! | Family | Recipes |
//! |---|---|
//! | locks | [`Mutex`], [`RwLock`], [`Semaphore`], [`MultiLock`] |
//! | elections | [`LeaderLatch`], [`LeaderSelector`], [`LeaderView`] |
//! | barriers | [`Barrier`], [`DoubleBarrier`] |
//! | queues | [`Queue`], [`PriorityQueue`], [`DelayQueue`] |
//! | jobs | [`JobQueue`], [`CronJob`] |
//! | values | [`AtomicValue`], [`AtomicLong`], [`SharedValue`], [`SharedCount`] |
//! | ids | [`IdAllocator`], [`WorkerIds`] |
//! | caches | [`NodeCache`], [`ChildrenCache`], [`TreeCache`] |
//! | configuration | [`Config`], [`ConfigStore`] |
//! | groups | [`Group`], [`PersistentNode`], [`TtlNode`], [`Fleet`] |
//! | service discovery | [`Registry`], [`Provider`], [`Ddns`] |
//! | shared work | [`Partitioner`], [`TaskPool`], [`TimeLease`], [`TwoPhaseCommit`] |
//!
//! A client that gets a lock, a leadership or a permit receives a [`Guard`]. The guard has a
//! [`Term`] with:
//!
//! - [`token`](Term::token): a number that grows from holder to holder. Other systems can use it to
//!   reject writes of a former holder.
//! - [`lost`](Term::lost): a signal that the lock is lost, and [`is_held`](Term::is_held).
//! - [`valid_until`](Term::valid_until): the time before which no other client can get the lock.
//! - [`run`](Term::run): runs work that stops when the lock is lost.
//! - [`cancellation_token`](Term::cancellation_token): stops spawned tasks.
//! - [`fence`](Term::fence): a condition that makes transactions fail after the lock is lost.
//!
//! ```text
//!            ┌─► won ─► guard ──► released (release, drop)
//!  contend ──┤                └─► lost: session over, lease expired, znode deleted
//!            └─► future dropped: no znode is left behind
//! ```
//!
//! If an argument of a constructor is invalid, the first operation returns an error.
//!
//! With the feature `cron`, a [`Schedule`] can be a cron expression in a time zone.
//!
//! With the feature `tower`, the load balancers of `tower` can use the instances of a service. See
//! `Provider::discover`.
//!
//! With the feature `metrics`, this crate reports the metrics below through the crate `metrics`.
//! `zk_client` reports the metrics of the requests. The label `recipe` is `mutex`, `read`, `write`,
//! `semaphore`, `multi` or `leader`.
//!
//! | Metric | Type | Meaning |
//! |---|---|---|
//! | `zk_recipes_wait_seconds` | histogram | time until a client got a lock |
//! | `zk_recipes_held_seconds` | histogram | time for which a client held a lock |
//! | `zk_recipes_losses_total` | counter | locks, leaderships and other terms that were lost |
//! | `zk_recipes_leader` | gauge | 1 while this process leads the election at `path` |
//! | `zk_recipes_config_stale` | gauge | the number of stale [`Config`]s for `path` |
//! | `zk_recipes_jobs_total` | counter | attempts of the jobs at `path`, by `result` |
//! | `zk_recipes_queue_jobs` | gauge | jobs in the [`JobQueue`] at `path`, by `state` |
//! | `zk_recipes_queue_oldest_ready_seconds` | gauge | age of its oldest ready job, or 0 |
//! | `zk_recipes_job_wait_seconds` | histogram | time for which a job was due before an attempt |
//! | `zk_recipes_job_seconds` | histogram | time for which a handler ran |
//! | `zk_recipes_cron_last_success_seconds` | gauge | Unix time of the last successful run |
//!
//! The client handles sessions, lost replies and
//! deletions. The recipes poll only for changes of ACLs, which fire no watch. Every wait ends when
//! the client or its session ends.

#[doc(hidden)]
pub mod __private;
pub mod barrier;
pub mod cache;
pub mod config;
pub mod cron;
pub mod discovery;
pub mod election;
mod error;
mod fencing_token;
pub mod group;
mod guard;
// `tests/guide` runs the examples, so they are no doctests.
#[cfg(all(doc, not(doctest)))]
pub mod guide;
mod job;
pub mod job_queue;
mod layout;
pub mod lock;
pub mod queue;
mod resource;
#[doc(hidden)]
pub mod simulation;
#[cfg(test)]
mod span_tests;
mod support;
pub mod tasks;
pub mod value;

pub use barrier::{Barrier, DoubleBarrier};
pub use cache::{ChildrenCache, NodeCache, TreeCache};
pub use config::{Config, ConfigStore};
pub use cron::{CronJob, Schedule};
pub use discovery::{Ddns, Provider, Registry, ServiceInstance};
pub use election::{LeaderLatch, LeaderSelector, LeaderView};
pub use error::{Error, LossReason, Lost, Result};
pub use fencing_token::FencingToken;
pub use group::{Fleet, Group, PersistentNode, TtlNode};
pub use guard::term::{LossPolicy, Term};
pub use guard::{AnyGuard, Guard};
pub use job::JobError;
pub use job_queue::{Job, JobQueue};
pub use layout::{Layout, escape_name, unescape_name};
pub use lock::options::LockOptions;
pub use lock::{MultiLock, Mutex, RwLock, Semaphore};
pub use queue::{DelayQueue, PriorityQueue, Queue};
pub use resource::Resource;
pub use tasks::{Partitioner, TaskPool, TimeLease, TwoPhaseCommit};
pub use value::{
    AtomicInteger, AtomicLong, AtomicValue, IdAllocator, SharedCount, SharedValue, WorkerIds,
};
