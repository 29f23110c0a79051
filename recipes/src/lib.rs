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
//! With the feature `tower`, the load balancers of `tower` can use the instances of a service. See
//! `Provider::discover`.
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
//! The two metrics of handlers cover `run` of elections, partitioners and task pools, and begin at
//! 0 with that call. Their `path` is that of the recipe, and never that of an item. Their `result`
//! is never `dead`. It is `interrupted` after a shutdown or a rebalance has asked the handler to
//! stop, whatever the handler returns.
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
//! each write exactly once. If the session ends first, or if the ACLs allow no [marker](#markers),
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
//! With a chosen ACL, a recipe works with the permissions that Curator's recipe needs. None needs
//! ADMIN, or any permission on `/`. The letters are those of `zk setAcl`: create, delete, read and
//! write. [The guide](guide::acls) shows how to set ACLs.
//!
//! | Recipe | On its path | Elsewhere |
//! |---|---|---|
//! | caches, `Config`, `Provider`, `Ddns`, `LeaderView`, `PartitionView`, other readers | `r` | |
//! | locks, elections, `DoubleBarrier`, `Group`, `WorkerIds`, `TimeLease` | `cdr` | |
//! | `Semaphore`, `Registry`, `Fleet`, `Partitioner` | `cr` | |
//! | a `Semaphore` that is shared with kazoo | `cdr` | `cdr` on `<path>-__lock__` |
//! | `TaskPool`, `TwoPhaseCommit` | `cdr` | |
//! | `CronJob` | `crw` | |
//! | `JobQueue` | `cdrw` | |
//! | a `JobQueue` that only adds jobs | | `cr` on `<path>/ready` and `<path>/delayed` |
//! | counters, values, `IdAllocator` | `rw` | |
//! | `ConfigStore` | `rw`; `cdrw` for revisions, and to begin or end a rollout | |
//! | a `Config` with `report_as` | `cr`, or only `r` | with only `r`: `cdr` on `<path>/instances` |
//! | `Barrier`, `PersistentNode`, `TtlNode` | | `cd` on the parent |
//! | the producer of a queue | `cr` | |
//! | a consumer with `items()` | `dr`; `cdr` to put items back | |
//! | a consumer with `deliveries()` | `dr` | `cdr` on `<path>-claims` |
//!
//! If the recipe's path is missing, its first user also needs `c` on the parent. Clients must be
//! able to read each other's contenders, members and items, and the workers of a `JobQueue` must
//! also be able to write its jobs.
//!
//! A producer reads the ACL that it gives to its items. So if you have chosen an ACL for it, it
//! needs only `c`, unless the queue has a limit.
//!
//! Consumers create `<path>-claims` if they may. If you drop a stream of `items()` during a
//! removal, and it may not put the item back, only the next stream of that queue value can return
//! the item. Use `deliveries()` for such a consumer.
//!
//! ## ACLs of new znodes
//!
//! The znodes below a protected path are no more open than that path. A znode is *open* if
//! everybody has `cdrw` on it. The recipe's own path and its parents inherit nothing: if they are
//! missing, they get the ACL of the handle, as with a plain create. A container lacks `w` for the
//! users with `c`, because the servers would delete its data.
//!
//! You have *chosen* an ACL if you have called `default_acl`, `with_acl` or [`LockOptions::acl`],
//! even with an open one.
//!
//! - **Items, jobs, claims, contenders, members, instances and reports** get the chosen ACL.
//!   Without one, they get a copy of their directory's ACL. If that directory is open, or has a
//!   reader that the recipe's path lacks, they get a copy of the path's ACL.
//! - **Directories**, the records of leases, and the exit log of a fleet get a copy of a protected
//!   path's ACL, and the handle's ACL if the path is open. A subdirectory already gets a chosen ACL
//!   if everybody has `c` on the path.
//! - **Records** are revisions, tasks, progress, proposals, votes, and their directories. They also
//!   get a copy of a protected path's ACL, and the handle's ACL if the path is open.
//! - **Items and jobs that move** keep their ACL, and **staged values** get that of the value.
//!   [`with_acl_of`](zk_client::Handle::with_acl_of) gives your own znodes the ACL that a staged
//!   value would get.
//!
//! A copy adds the permissions that the users of the recipe need:
//!
//! - A user with `c` gets `w` on contenders, members, instances and reports.
//! - A user with `cr` on the path gets `cdrw` on the znodes of the second group, except on the
//!   directories of a `JobQueue`.
//! - A user with `d` or `cr` on a queue gets `cdrw` on the directory of the claims.
//! - A user with `cd` or `cw` on the path gets `cdw` on records, and on the directories of a
//!   `JobQueue`. Nobody gains `r` on these.
//!
//! For the first group, a client remembers each ACL for 30 s, so its new znodes follow a change
//! within that time. A client that uses the path at least every 15 s reads the ACL in the
//! background. After a longer pause, a call can need one more round trip. A lock without
//! [data](LockOptions::data) then sends the read together with its contender, and replaces the
//! contender if the ACL was wrong.
//!
//! ## Hidden password hashes
//!
//! Servers show the hashes of `digest` entries only to a client with ADMIN. Any other client knows
//! only its own login, and the users in the ACL of its handle. It matches them with the hidden
//! entries by name, so change the default ACL whenever you change a password. A client with several
//! logins cannot name one of them alone, so it needs such an ACL. A certificate counts as a login.
//!
//! Without a chosen ACL, a client treats the hashes that it does not know like this:
//!
//! - It leaves out the users that have ADMIN, and logs a warning. They cannot read the new znode,
//!   but can delete it, and can wait behind it for a lock.
//! - If another user would be locked out, or the only consumer of a queue, the call fails with
//!   `NoAuth` and names the remedy. So does a call that may not read the ACL.
//!
//! With a chosen ACL that lacks such a user, a directory gets that ACL, and a record becomes
//! *private*: it has only the entries that its creator knows. A revision and an item that moves
//! always become private instead of failing. The client logs a warning in these cases. `stage()`
//! fails if the unknown user may read the value.
//!
//! To avoid all this, give the clients ADMIN, or a default ACL that names all users of the path.
//! The schemes `sasl`, `x509` and `ip` hide nothing.
//!
//! ## Markers
//!
//! A session keeps a few ephemeral znodes, its *markers*, to find out whether a write without a
//! reply was applied. Never write to a marker, because its session could then report a lost write
//! as applied. A session uses the first of these places that the ACLs allow:
//!
//! 1. `/.zk-markers`, below the chroot. The setting
//!    [`marker_directory`](zk_client::ClientConfig::marker_directory) replaces this path, and so
//!    does the flag `--marker-directory` of `zk`.
//! 2. `.zk-markers` in an ancestor of the recipe's path, beginning at the root. For `/shop/jobs`,
//!    that is `/shop/.zk-markers`. If that directory belongs to another user, the session creates
//!    its own beside it. For a transaction of your own, the deepest place is beside a znode that it
//!    sets, or beside the directory of its other znodes.
//! 3. `.zk-markers` among the claims of `deliveries()`, or in the path of `WorkerIds`. Only these
//!    two use this place, because they need a marker as their fence.
//!
//! If the ACLs allow no marker, the client warns once, and tries each refused place again after a
//! minute. Until then, a write whose reply is lost fails with `Outcome::Unknown`, and the client
//! does not retry it. Members and registrations still recover by themselves.
//!
//! A marker gets the ACL of the handle, which must let the client read and write. All clients that
//! may create the directory may also create and delete markers in it, unless their hashes are
//! unknown to its creator. To choose other permissions, create the directory yourself, with `cd`
//! for each client.
//!
//! The directory and the markers count towards quotas. Each session keeps up to 64 idle markers.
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
//! - for protected items, unless the consumer may write them and would give them the same ACL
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
