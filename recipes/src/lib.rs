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
//! The rest of this page is the reference for rules that hold for all recipes.
//!
//! # Features
//!
//! With the feature `cron`, a [`Schedule`] can be a cron expression in a time zone.
//!
//! With the feature `tonic`, `Provider::channel` balances gRPC calls among the instances of a
//! service. With the feature `tower`, `Provider::service` does that for any other requests.
//!
//! # Metrics
//!
//! With the feature `metrics`, this crate reports the metrics below through the crate `metrics`,
//! and [the client reports its own](zk_client#metrics). The label `recipe` is `mutex`, `read`,
//! `write`, `semaphore`, `multi` or `leader`. [The guide](guide::monitoring) has rules for alerts.
//!
//! | Metric | Type | Meaning |
//! |---|---|---|
//! | `zk_recipes_wait_seconds` | histogram | time until a client got a lock |
//! | `zk_recipes_held_seconds` | histogram | time for which a client held a lock |
//! | `zk_recipes_losses_total` | counter | locks, leaderships and other terms that were lost |
//! | `zk_recipes_leader` | gauge | 1 while this process leads the election at `path` |
//! | `zk_recipes_handlers_running` | gauge | running handlers of the recipe at `path` |
//! | `zk_recipes_handlers_ended_total` | counter | its ended handlers, by `result` |
//! | `zk_recipes_config_stale` | gauge | the number of stale [`Config`]s for `path` |
//! | `zk_recipes_jobs_total` | counter | attempts of the jobs at `path`, by `result` |
//! | `zk_recipes_queue_jobs` | gauge | jobs in the [`JobQueue`] at `path`, by `state` |
//! | `zk_recipes_queue_oldest_ready_seconds` | gauge | age of its oldest ready job, or 0 |
//! | `zk_recipes_queue_paused` | gauge | 1 while it is paused, otherwise 0 |
//! | `zk_recipes_dead_letters_deleted_total` | counter | deletions for its `max_dead_letters` |
//! | `zk_recipes_job_wait_seconds` | histogram | time for which a job was due before an attempt |
//! | `zk_recipes_job_seconds` | histogram | time for which a handler ran |
//! | `zk_recipes_cron_last_success_seconds` | gauge | Unix time of the last successful run |
//!
//! The `result` of an attempt is `done`, `failed`, `dead`, `snoozed`, `interrupted` or `lost`. The
//! `state` of a job is `ready`, `running`, `delayed` or `dead`. The counter of losses also counts
//! the expected ones, such as the guards that end when you close the client.
//!
//! The two metrics of handlers cover `run` of elections, leases, partitioners and task pools, and
//! begin at 0 with that call. Their `path` is that of the recipe, and never that of an item. Their
//! `result` is never `dead`. It is `interrupted` after a shutdown, a handover or a rebalance has
//! asked the handler to stop, whatever the handler returns.
//!
//! # Outages
//!
//! The client reconnects, opens a new session after an expired one, and finishes deletions in the
//! background. A recipe that you create with `zk` continues in the next session. One that you
//! create with `zk.session()` ends with that session. Every wait ends when the client is closed.
//! [The guide](guide::what_happens_when) explains how to handle outages.
//!
//! | | Without a connection | After the session has expired |
//! |---|---|---|
//! | a guard | is held until `valid_until()`, then lost | is lost, except for a [`TimeLease`] |
//! | `lock()`, `campaign()`, `acquire()` | wait, and keep their position | queue again |
//! | `try_lock()`, `try_acquire()` | return [`Error::NotConnected`] | use the next session |
//! | `put()`, `add()`, `publish()` | wait | can have an unknown outcome if they were under way |
//! | `release()`, `leave()` | wait | return |
//! | a cache, [`Config`], [`Provider`] | keeps its data, and is stale | reads everything again |
//! | a member, a registration | stays | is missing until the next session creates it again |
//!
//! The `ready()` of a stale cache can wait for the next connection, so call it only at the start.
//! Before the first session of a client that connects in the background, the recipes behave as
//! without a connection. Caches are then empty and stale, and members and registrations appear when
//! a server answers. A `Config` can [start from a file](guide::configuration).
//!
//! A recipe finds out whether the servers have applied a write whose reply was lost, so it applies
//! each write exactly once. If the session ends first, or if the ACLs allow no marker,
//! the [`outcome`](Error::outcome) of the error is unknown.
//!
//! ## Read-only servers
//!
//! While the ensemble has no quorum, the client has no connection. The exception is a client with
//! [`read_only`](zk_client::ClientConfig::read_only) whose servers have the read-only mode. Its
//! state is then `ConnectedReadOnly`, and the recipes behave like this:
//!
//! - Calls that only read, such as `get()`, `history()`, `instances()`, `len()` and
//!   `participants()`, return the last state of the server.
//! - A cache, a `Config` or a `Provider` becomes ready with that state, and is stale.
//! - Writes, locks and [`Barrier::wait`] wait for a quorum. The `try_*` methods return
//!   [`Error::NotConnected`].
//! - A guard is lost at its `valid_until()`.
//!
//! ## Timeouts
//!
//! The client's [`request_timeout`](zk_client::ClientConfig::request_timeout) ends plain calls such
//! as `get()` or `put()`. A write that was already sent still waits for its outcome. Waits for
//! other clients, streams and background tasks ignore this timeout.
//!
//! To limit such a wait, use `lock_timeout` and the other `*_timeout` methods, where
//! `Duration::MAX` means no limit. Their time includes the round trips, so use `try_lock` instead
//! of a timeout of zero.
//!
//! # Refused requests
//!
//! If a server refuses a request, the call returns the error, and [`Error::kind`] has the reason. A
//! background task logs a warning with the path instead, and retries with an exponential backoff. A
//! release that was refused also continues in the background.
//!
//! The streams of elections and queues return the error, back off, and continue. So log the error
//! and call `next()` again. A stream returns `None` if it cannot continue. `next()` needs no
//! import, and each stream also implements `futures::Stream`.
//!
//! Servers send no events for a znode that the client may not read. So every 30 s, holders,
//! waiters, members and watching consumers read their znodes again. `zk-server` also reports to a
//! cache when an ACL hides or reveals a znode. With Apache's server, [a cache](cache#failures) can
//! miss the changes of a hidden znode until the next connection.
//!
//! A server closes the connection if a request exceeds its `jute.maxbuffer`, which is 1 MiB by
//! default. So the client refuses requests above its own
//! [`max_request_bytes`](zk_client::ClientConfig::max_request_bytes). If the server's limit is
//! lower than that, a recipe gives up after several lost connections.
//!
//! # Paths and names
//!
//! If an argument of a constructor is invalid, the first operation or `ready()` returns
//! [`Error::InvalidArgument`] with the name of the argument. Paths begin with `/`. The id of a
//! member and the name of a service or a task become the name of a znode. So they must not be
//! empty, `.` or `..`, must not contain `/`, control characters or emoji, and must not begin with
//! `.zk-`. [`escape_name`] makes a valid name from any text.
//!
//! Names that begin with `.zk-` belong to the library. The recipes skip them, and so should a
//! program that lists children itself.
//!
//! Give each recipe a path of its own. A recipe never deletes, overwrites or delivers a znode whose
//! name, kind or data does not fit its layout. If it needs that znode, it fails with
//! [`Error::ForeignZnode`]. A lock, a semaphore, a time lease and a scheduled job fail with
//! [`Error::OtherRecipe`] while another one of them holds their path. A [`Barrier`] counts as set
//! if another recipe below it has created its path.
//!
//! # Permissions
//!
//! A recipe's znodes inherit the ACL of its path, and a new path inherits that of its nearest
//! ancestor. [The rules for ACLs](guide::acl_rules) have the permissions of each recipe, the ACLs
//! of its znodes, and the places of its markers.
//!
//! # Compatibility
//!
//! The recipes need `zk-server`, or Apache ZooKeeper 3.6 or newer. With an older server, each call
//! that needs a missing operation fails with `ErrorKind::ServerTooOld`.
//!
//! - Without the [extensions](zk_client#extensions) of `zk-server`, the recipes send more requests.
//! - Before 3.9, Apache's server cannot keep two kinds of persistent watches on one path
//!   (ZOOKEEPER-4466). That has no effect, because the client merges the watches of a path.
//! - If the server has no znodes with a TTL, [`TtlNode::create`] fails with
//!   `ErrorKind::Unimplemented`, because no other kind of znode disappears in the same way.
//!   [`TtlNode::create_or_ephemeral`] keeps an ephemeral znode instead.
//!
//! ## Cost with the extensions
//!
//! With the extensions, a client that waits for a mutex, a write lock, a leadership or a permit
//! reads only the few contenders before it. So the cost of a handover does not depend on the number
//! of waiters. A reader lists only the writers. A client still lists all contenders:
//!
//! - for the upgrade of a read lock, for `Semaphore::try_acquire`, and for `participants`
//! - to pass more than 8 clients in the queue of a semaphore that has permits for all of them
//! - if none of the 8 children before its own znode is a contender
//!
//! A [`Queue`] usually lets the server choose the next item. It still lists its items:
//!
//! - while a consumer waits for an item, or has found only a few
//! - in the formats of kazoo, and for priorities and delays
//! - for protected items, unless the consumer may write them, and they have its chosen ACL or
//!   that of their directory
//! - while an item that this `Queue` has given back is still there
//! - for `items()` with a codec, because the consumer must leave an item that it cannot decode
//!
//! `deliveries()` needs no list in the last two cases.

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
mod handler;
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
pub use handler::JobError;
pub use job_queue::{Job, JobId, JobQueue};
pub use layout::{Layout, escape_name, unescape_name};
pub use lock::options::LockOptions;
pub use lock::{MultiLock, Mutex, RwLock, Semaphore};
pub use queue::{DelayQueue, PriorityQueue, Queue};
pub use resource::Resource;
pub use tasks::{PartitionView, Partitioner, TaskPool, TimeLease, TwoPhaseCommit};
pub use value::{
    AtomicInteger, AtomicLong, AtomicValue, IdAllocator, SharedCount, SharedValue, WorkerIds,
};
