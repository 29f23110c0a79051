//! The recipes. A description chooses the family with its promise, and supplies the calls.

use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use futures::channel::mpsc;
use futures::stream::LocalBoxStream;
use futures::{StreamExt, TryStreamExt, future, stream};
use zk_client::async_trait;
use zk_recipes::cache::Snapshot;
use zk_recipes::config::ConfigOptions;
use zk_recipes::cron::{CronOptions, CronRun};
use zk_recipes::discovery::{ProviderOptions, Record, RecordType, RoundRobin};
use zk_recipes::election::{ElectionOptions, LeaderGuard, Role};
use zk_recipes::group::{Agent, FleetEvent, FleetOptions};
use zk_recipes::job_queue::JobQueueOptions;
use zk_recipes::queue::{QueueFormat, QueueOptions};
use zk_recipes::tasks::{CommitOptions, PartitionerOptions, Standby, Task, TaskPoolOptions};
use zk_recipes::value::IdOptions;
use zk_recipes::*;

use super::families::Consumer::{Deliveries, Items};
use super::families::{
    BarrierRound, CommitRound, Counter, DoubleBarrierRound, Follower, Holder, JobQueueUser,
    LocalCopy, Member, Membership, QueueUser, Writer, run_worker,
};
use super::recipe::{Actor, ResourceGuard};
use super::run::Describe;

/// Describes a value that has the methods `ready`, `changed` and `is_stale`.
macro_rules! local_copy {
    ($new:expr, |$copy:ident| $read:expr) => {{
        let $copy = $new;
        $copy.ready().await?;
        let (first, clone) = ($read, $copy.clone());
        let later = stream::try_unfold($copy, async |mut $copy| {
            $copy.changed().await?;
            Ok(Some(($read, $copy)))
        });
        Ok(LocalCopy {
            values: stream::iter([Ok(first)]).chain(later).boxed_local(),
            is_stale: Some(Box::new(move || clone.is_stale())),
        })
    }};
}

/// The rows of the table.
pub(super) const RECIPES: &[(&str, Describe)] = &[
    ("Mutex", || {
        Holder::new(async |actor: Actor| {
            require_guard(mutex(&actor).lock_timeout(long_time(&actor)).await?)
        })
        .with_try(async |actor: Actor| Ok(mutex(&actor).try_lock().await?.is_some()))
    }),
    ("RwLock read", || {
        Holder::new(async |actor: Actor| {
            require_guard(rw_lock(&actor).read_timeout(long_time(&actor)).await?)
        })
        .with_rival(async |actor: Actor| Ok(rw_lock(&actor).write().await?.into()))
        .with_try(async |actor: Actor| Ok(rw_lock(&actor).try_read().await?.is_some()))
    }),
    ("RwLock write, downgrade", || {
        Holder::new(async |actor: Actor| {
            let guard = rw_lock(&actor).write_timeout(long_time(&actor)).await?;
            Ok(guard.context("no guard")?.downgrade().await?.into())
        })
        .with_rival(async |actor: Actor| Ok(rw_lock(&actor).write().await?.into()))
        .with_try(async |actor: Actor| Ok(rw_lock(&actor).try_write().await?.is_some()))
    }),
    ("RwLock upgrade", || {
        Holder::new(async |actor: Actor| {
            let guard = rw_lock(&actor)
                .upgradable_timeout(long_time(&actor))
                .await?;
            Ok(guard.context("no guard")?.upgrade().await?.into())
        })
        .with_rival(async |actor: Actor| Ok(rw_lock(&actor).read().await?.into()))
        .with_try(async |actor: Actor| Ok(rw_lock(&actor).try_upgradable().await?.is_some()))
    }),
    ("Semaphore", || {
        Holder::new(async |actor: Actor| {
            require_guard(semaphore(&actor).acquire_timeout(long_time(&actor)).await?)
        })
        .with_rival(async |actor: Actor| Ok(semaphore(&actor).acquire_many(2).await?.into()))
        .with_try(async |actor: Actor| Ok(semaphore(&actor).try_acquire().await?.is_some()))
    }),
    ("MultiLock", || {
        Holder::new(async |actor: Actor| {
            require_guard(multi_lock(&actor).lock_timeout(long_time(&actor)).await?)
        })
        .with_try(async |actor: Actor| Ok(multi_lock(&actor).try_lock().await?.is_some()))
    }),
    ("LeaderLatch campaign", || {
        Holder::new(async |actor: Actor| {
            let guard = latch(&actor).campaign_timeout(long_time(&actor)).await?;
            let guard = guard.context("no guard")?;
            guard.proclaim("leader").await?;
            Ok(guard.into())
        })
        .with_try(async |actor: Actor| Ok(latch(&actor).try_campaign().await?.is_some()))
    }),
    ("LeaderLatch roles", || {
        Holder::from_stream(|actor| {
            latch(actor)
                .roles()
                .try_filter_map(async |role| match role {
                    Role::Leader(term) => Ok(Some(guard_until_stream_ends(term))),
                    _ => Ok(None),
                })
        })
        .with_background_task()
    }),
    ("LeaderSelector", || {
        Holder::from_stream(|actor| {
            let options = election_options(actor).cooldown(actor.duration_or(SECOND));
            let selector = LeaderSelector::with_options(&actor.zk, &actor.path, "id", options);
            let (sender, guards) = mpsc::unbounded();
            let lead = move |leader: LeaderGuard| {
                sender
                    .unbounded_send(Ok(guard_until_stream_ends(leader.observe())))
                    .unwrap();
                future::pending()
            };
            let run = async move { selector.run(future::pending::<()>(), lead).await };
            let errors = stream::once(run).try_filter_map(async |()| Ok(None));
            stream::select(guards, errors)
        })
        .with_background_task()
        .with_handlers()
    }),
    ("CronJob", || {
        Holder::from_stream(|actor| {
            let job = cron_job(actor);
            let (sender, guards) = mpsc::unbounded();
            let handler = move |run: CronRun| {
                let guard = guard_until_stream_ends(run.observe());
                sender.unbounded_send(Ok(guard)).unwrap();
                future::pending()
            };
            let run = async move { job.run(future::pending::<()>(), handler).await };
            let errors = stream::once(run).try_filter_map(async |()| Ok(None));
            stream::select(guards, errors)
        })
        .with_background_task()
        .with_handlers()
    }),
    ("LeaderView", || {
        Follower::new(
            async |actor: Actor, value: u16| {
                Ok(LeaderLatch::new(&actor.zk, actor.path, value.to_string())
                    .campaign()
                    .await?)
            },
            async |actor: Actor| {
                let leaders = LeaderView::new(&actor.zk, actor.path).leaders();
                let values = leaders.map_ok(|leader| parse(&leader?.id)).boxed_local();
                Ok(LocalCopy {
                    values,
                    is_stale: None,
                })
            },
        )
        .without_background_task()
    }),
    ("Barrier", || Box::new(BarrierRound::default())),
    ("DoubleBarrier", || Box::new(DoubleBarrierRound::default())),
    ("Queue items", || {
        QueueUser::new(put, |actor| Items(queue(actor).items()))
    }),
    ("Queue deliveries", || {
        QueueUser::new(put, |actor| Deliveries(queue(actor).deliveries()))
    }),
    ("Queue claim", || {
        Holder::from_stream(|actor| {
            let deliveries = queue(actor).deliveries();
            deliveries
                .map_ok(|delivery| ResourceGuard::new(format!("{:?}", delivery.item()), delivery))
        })
        .with_jobs(async |actor: Actor| {
            Ok(queue(&actor).put_all(actor.jobs.iter().copied()).await?)
        })
    }),
    ("Queue bounded", || {
        QueueUser::new(
            async |actor: Actor, item: u16| Ok(bounded_queue(&actor).put(item.to_string()).await?),
            |actor| Items(bounded_queue(actor).items()),
        )
        .with_bound()
    }),
    ("PriorityQueue of kazoo", || {
        QueueUser::new(
            async |actor: Actor, item: u16| {
                Ok(priority_queue(&actor)
                    .put(item.into(), item.to_string())
                    .await?)
            },
            |actor| Deliveries(priority_queue(actor).deliveries()),
        )
    }),
    ("DelayQueue", || {
        QueueUser::new(
            async |actor: Actor, item: u16| {
                // The time of day stands still, so only the items of the past become due.
                let queue = DelayQueue::new(&actor.zk, &actor.path);
                let delay = actor.duration_or(Duration::ZERO);
                if !delay.is_zero() {
                    queue.put_after(delay, "never due").await?;
                }
                let due = SystemTime::UNIX_EPOCH + SECOND * item.into();
                Ok(queue.put_at(due, item.to_string()).await?)
            },
            |actor| Items(DelayQueue::new(&actor.zk, &actor.path).items()),
        )
    }),
    ("JobQueue", || Box::new(JobQueueUser::default())),
    ("JobQueue attempt", || {
        Holder::from_stream(|actor| run_worker(job_queue(actor)))
            .with_jobs(async |actor: Actor| {
                let jobs = JobQueue::<&str>::new(&actor.zk, &actor.path);
                jobs.put_all(actor.jobs).await?;
                Ok(())
            })
            .with_job_handlers()
            .with_background_task()
    }),
    ("AtomicValue", || {
        Writer::new(
            store,
            async |actor: Actor, value: u16| {
                let stored = AtomicValue::<u16>::new(&actor.zk, actor.path);
                let is_set = stored.compare_and_set(Some(&(value - 1)), &value).await?;
                ensure!(is_set, "the comparison fails");
                Ok(())
            },
            async |actor: Actor| Ok(AtomicValue::<u16>::new(&actor.zk, actor.path).get().await?),
        )
    }),
    ("AtomicLong", || {
        Counter::new(async |actor: Actor| Ok(AtomicLong::new(&actor.zk, actor.path).add(1).await?))
    }),
    ("SharedCount", || {
        Counter::new(async |actor: Actor| {
            Ok(SharedCount::new(&actor.zk, actor.path).add(1).await?.into())
        })
    }),
    ("SharedValue", || {
        Follower::new(store, async |actor: Actor| {
            let value = SharedValue::<u16>::new(&actor.zk, actor.path);
            local_copy!(value, |value| value.current()?)
        })
    }),
    ("IdAllocator", || {
        Counter::new(async |actor: Actor| {
            let options = IdOptions::default().block(1);
            Ok(IdAllocator::with_options(&actor.zk, actor.path, options)
                .next()
                .await?)
        })
    }),
    ("WorkerIds", || {
        Holder::new(async |actor: Actor| {
            let ids = WorkerIds::new(&actor.zk, &actor.path);
            let id = ids
                .acquire_timeout(long_time(&actor))
                .await?
                .context("no guard")?;
            Ok(ResourceGuard::new(id.id().to_string(), id))
        })
        .with_try(async |actor: Actor| {
            Ok(WorkerIds::new(&actor.zk, actor.path)
                .try_acquire()
                .await?
                .is_some())
        })
    }),
    ("NodeCache", || {
        Follower::new(store, async |actor: Actor| {
            let cache = NodeCache::new(&actor.zk, actor.path);
            local_copy!(cache, |cache| cache
                .current()
                .and_then(|node| parse(node.data())))
        })
    }),
    ("ChildrenCache", || {
        Follower::new(store_child, async |actor: Actor| {
            let cache = ChildrenCache::new(&actor.zk, actor.path);
            local_copy!(cache, |cache| highest(&cache.current()))
        })
    }),
    ("TreeCache", || {
        Follower::new(store_child, async |actor: Actor| {
            let cache = TreeCache::new(&actor.zk, actor.path);
            local_copy!(cache, |cache| highest(&cache.current()))
        })
    }),
    ("Config", || {
        Follower::new(publish_config, async |actor: Actor| {
            let options = ConfigOptions::default().file_fallback_timeout(actor.duration_or(SECOND));
            let config = Config::<u16>::with_options(&actor.zk, actor.path, options);
            local_copy!(config, |config| config.current().map(|value| *value))
        })
    }),
    ("ConfigStore", || {
        Writer::new(
            publish_config,
            async |actor: Actor, value: u16| {
                let store = ConfigStore::new(&actor.zk, actor.path);
                store.stage(&value, 0.5).await?;
                Ok(store.promote().await?)
            },
            async |actor: Actor| Ok(ConfigStore::new(&actor.zk, actor.path).get().await?),
        )
    }),
    ("PersistentNode", || {
        Member::new(
            async |actor: Actor| {
                join(PersistentNode::new(
                    &actor.zk,
                    actor.child(&actor.node_name),
                    "1",
                ))
                .await
            },
            read_child,
        )
    }),
    ("TtlNode", || {
        Member::new(
            async |actor: Actor| Ok(Box::new((create_ttl_node(&actor, "1").await?, actor)) as _),
            read_child,
        )
        .with_ttl()
    }),
    ("Group", || {
        Member::new(
            async |actor: Actor| {
                join(Group::new(&actor.zk, &actor.path).join(actor.name(), "1")).await
            },
            async |actor: Actor| {
                Ok(highest(
                    &Group::new(&actor.zk, actor.path).members().ready().await?,
                ))
            },
        )
    }),
    ("Fleet agent", || {
        Member::new(
            async |actor: Actor| Ok(Box::new(join_fleet(actor, 1).await?) as _),
            async |actor: Actor| {
                Ok(highest(
                    &Fleet::new(&actor.zk, actor.path).agents().ready().await?,
                ))
            },
        )
    }),
    ("Fleet events", || {
        Follower::new(join_fleet, async |actor: Actor| {
            let options = FleetOptions::default().grace(actor.duration_or(SECOND));
            let events = Fleet::with_options(&actor.zk, actor.path, options).events();
            let values = events.map_ok(|event| match event {
                FleetEvent::Online { state, .. } | FleetEvent::Updated { state, .. } => {
                    parse(&state)
                }
                _ => None,
            });
            Ok(LocalCopy {
                values: values.boxed_local(),
                is_stale: None,
            })
        })
    }),
    ("Registry register", || {
        Member::new(
            async |actor: Actor| {
                let registration = registry(&actor).register(instance(&actor, 1))?;
                registration.ready().await?;
                Ok(Box::new((registration, actor)) as _)
            },
            read_port,
        )
    }),
    ("Registry publish", || {
        Writer::new(
            publish_instance,
            async |actor: Actor, port| {
                let change = |instance: &mut ServiceInstance| instance.port = Some(port);
                ensure!(registry(&actor).update("web", actor.name(), change).await?);
                Ok(())
            },
            read_port,
        )
        .with_removal(async |actor: Actor| Ok(registry(&actor).remove("web", actor.name()).await?))
        .with_json_edits()
    }),
    ("Provider", || {
        Follower::new(publish_instance, async |actor: Actor| {
            let options = ProviderOptions::default()
                .cooldown(actor.duration_or(SECOND))
                .max_failures(1);
            let provider =
                registry(&actor).provider_with_options("web", RoundRobin::default(), options);
            local_copy!(provider, |provider| {
                provider.choose().inspect(|chosen| chosen.failed());
                provider
                    .current()
                    .iter()
                    .filter_map(|instance| instance.port)
                    .max()
            })
        })
    }),
    ("Ddns", || {
        Follower::new(publish_instance, async |actor: Actor| {
            local_copy!(Ddns::new(&actor.zk, actor.path), |names| look_up_port(
                &names
            ))
        })
    }),
    ("Ddns fixed addresses", || {
        Follower::new(publish_fixed_address, async |actor: Actor| {
            let names = Ddns::new(&actor.zk, actor.path);
            local_copy!(names, |names| look_up_port(&names))
        })
    }),
    ("Partitioner", || {
        Holder::from_stream(|actor| {
            let (jobs, options) = (actor.jobs.iter().copied(), partitioner_options(actor));
            let partitioner = Partitioner::with_options(&actor.zk, &actor.path, jobs, options);
            partitioner
                .join(actor.name())
                .map_ok(|guard| ResourceGuard::new(guard.item().to_owned(), guard))
        })
        .with_jobs(async |_| Ok(()))
        .with_background_task()
    }),
    ("TaskPool worker", || {
        Holder::from_stream(task_guards)
            .with_jobs(async |actor: Actor| publish_jobs(&actor, Standby::Cold).await)
            .with_background_task()
    }),
    ("TaskPool standby", || {
        Holder::from_stream(task_guards)
            .with_jobs(async |actor: Actor| publish_jobs(&actor, Standby::Warm).await)
            .with_background_task()
    }),
    ("TaskPool publish", || {
        Writer::new(
            async |actor: Actor, value: u16| write_task_value(&actor, value, false).await,
            async |actor: Actor, value: u16| write_task_value(&actor, value, true).await,
            async |actor: Actor| {
                let task = pool(&actor).status().await?.pop().map(|status| status.task);
                Ok(task.and_then(|task| Some(parse(&task.data)? + u16::from(task.paused))))
            },
        )
        .with_removal(async |actor: Actor| Ok(pool(&actor).remove(actor.name()).await?))
        .with_json_edits()
    }),
    ("TimeLease", || {
        Holder::new(async |actor: Actor| Ok(lease(&actor).acquire().await?.into()))
            .with_try(async |actor: Actor| Ok(lease(&actor).try_acquire().await?.is_some()))
            .with_fixed_end()
    }),
    ("TwoPhaseCommit", || Box::new(CommitRound::default())),
    ("TwoPhaseCommit site", || {
        Holder::from_stream(|actor| {
            commit(actor).join("site").map_ok(|proposal| ResourceGuard {
                resource: String::from_utf8_lossy(proposal.data()).into_owned(),
                term: proposal.observe(),
                release: Box::pin(async move {
                    drop(proposal);
                    Ok(())
                }),
            })
        })
        .with_jobs(async |actor: Actor| {
            for job in actor.jobs {
                // The proposer gives up before a site has joined.
                let commit = commit(&actor);
                ensure!(
                    tokio::time::timeout(SECOND, commit.propose(*job, ["site"]))
                        .await
                        .is_err()
                );
            }
            Ok(())
        })
        .with_background_task()
    }),
];

/// The resource that a loss must name, if the recipe has terms.
pub(super) fn resource_of(recipe_type: &str) -> Option<Resource> {
    Some(match recipe_type {
        "Mutex" | "RwLock" | "MultiLock" => Resource::Lock,
        "Semaphore" => Resource::Permit,
        "LeaderLatch" | "LeaderSelector" => Resource::Leadership,
        "DoubleBarrier" => Resource::Membership,
        "Queue" | "JobQueue" | "Partitioner" => Resource::Item,
        "WorkerIds" => Resource::WorkerId,
        "TaskPool" => Resource::Task,
        "TimeLease" => Resource::Lease,
        "CronJob" => Resource::Leadership,
        "TwoPhaseCommit" => Resource::Site,
        _ => return None,
    })
}

const SECOND: Duration = Duration::from_secs(1);

/// A duration that is longer than the timeout of a session.
fn long_time(actor: &Actor) -> Duration {
    actor.duration_or(2 * super::SESSION_TIMEOUT)
}

fn require_guard(guard: Option<impl Into<ResourceGuard>>) -> Result<ResourceGuard> {
    Ok(guard.context("no guard")?.into())
}

/// The server's clock is real, so a time of this schedule is always due. The runs do not end.
fn cron_job(actor: &Actor) -> CronJob {
    let schedule = Schedule::every(Duration::from_millis(1)).unwrap();
    let options = CronOptions::default().backoff(actor.duration_or(SECOND));
    let options = options.shutdown_grace(actor.duration_or(SECOND));
    CronJob::with_options(&actor.zk, &actor.path, "id", schedule, options)
}

fn guard_until_stream_ends(term: Term) -> ResourceGuard {
    ResourceGuard {
        resource: String::new(),
        term,
        release: Box::pin(future::ok(())),
    }
}

/// The value of a task is its data, and one more if it is paused. A pause outlasts each publish, so
/// only the first update of a task can be a pause.
async fn write_task_value(actor: &Actor, value: u16, may_pause: bool) -> Result<()> {
    let pool = pool(actor);
    let name = actor.name();
    let is_paused = pool.task(name).await?.is_some_and(|task| task.paused);
    if may_pause && !is_paused {
        return Ok(pool.pause(name).await.map(drop)?);
    }
    let data = value - u16::from(is_paused);
    Ok(pool.publish(name, &Task::new(data.to_string())).await?)
}

fn parse(data: &[u8]) -> Option<u16> {
    str::from_utf8(data).ok()?.parse().ok()
}

fn highest(snapshot: &Snapshot) -> Option<u16> {
    snapshot.iter().filter_map(|node| parse(node.data())).max()
}

pub(super) fn mutex(actor: &Actor) -> Mutex {
    Mutex::with_options(&actor.zk, &actor.path, actor.options())
}

pub(super) fn rw_lock(actor: &Actor) -> RwLock {
    RwLock::with_options(&actor.zk, &actor.path, actor.options())
}

pub(super) fn semaphore(actor: &Actor) -> Semaphore {
    Semaphore::with_options(&actor.zk, &actor.path, 2, actor.options())
}

pub(super) fn multi_lock(actor: &Actor) -> MultiLock {
    MultiLock::with_options(
        &actor.zk,
        [actor.child("a"), actor.child("b")],
        actor.options(),
    )
}

pub(super) fn latch(actor: &Actor) -> LeaderLatch {
    LeaderLatch::with_options(&actor.zk, &actor.path, "id", election_options(actor))
}

fn election_options(actor: &Actor) -> ElectionOptions {
    ElectionOptions::default().lock(actor.options())
}

pub(super) fn queue(actor: &Actor) -> Queue {
    Queue::with_options(
        &actor.zk,
        &actor.path,
        QueueOptions::default().timeout(long_time(actor)),
    )
}

async fn put(actor: Actor, item: u16) -> Result<()> {
    Ok(queue(&actor).put(item.to_string()).await?)
}

fn bounded_queue(actor: &Actor) -> Queue {
    let options = QueueOptions::default()
        .max_items(1)
        .line_wait_max(long_time(actor));
    Queue::with_options(&actor.zk, &actor.path, options)
}

pub(super) fn priority_queue(actor: &Actor) -> PriorityQueue {
    let options = QueueOptions::default()
        .format(QueueFormat::KazooLocking)
        .backoff(actor.duration_or(SECOND));
    PriorityQueue::with_options(&actor.zk, &actor.path, options)
}

/// A job never dies, and returns before the peer stops waiting for it.
fn job_queue(actor: &Actor) -> JobQueue<String> {
    let options = JobQueueOptions::default()
        .max_attempts(u32::MAX)
        .backoff(SECOND / 20)
        .max_backoff(2 * SECOND)
        .timeout(long_time(actor))
        .shutdown_grace(Duration::ZERO);
    JobQueue::with_options(&actor.zk, &actor.path, options)
}

async fn store(actor: Actor, value: u16) -> Result<()> {
    Ok(AtomicValue::<u16>::new(&actor.zk, actor.path)
        .set(&value)
        .await?)
}

async fn store_child(actor: Actor, value: u16) -> Result<()> {
    let path = actor.child(actor.name());
    store(Actor { path, ..actor }, value).await
}

async fn read_child(actor: Actor) -> Result<Option<u16>> {
    let node = actor
        .zk
        .get(actor.child(&actor.node_name))
        .optional()
        .await?;
    Ok(node.and_then(|node| parse(&node.data)))
}

async fn publish_config(actor: Actor, value: u16) -> Result<()> {
    Ok(ConfigStore::new(&actor.zk, actor.path)
        .publish(&value)
        .await?)
}

async fn join(node: PersistentNode) -> Result<Box<dyn Membership>> {
    node.ready().await?;
    Ok(Box::new(node))
}

async fn create_ttl_node(actor: &Actor, data: &str) -> Result<TtlNode> {
    let ttl = actor.duration_or(10 * SECOND);
    Ok(TtlNode::create_or_ephemeral(&actor.zk, actor.child(&actor.node_name), data, ttl).await?)
}

async fn join_fleet(actor: Actor, state: u16) -> Result<Agent> {
    let agent = Fleet::new(&actor.zk, &actor.path).join(actor.name(), state.to_string());
    agent.ready().await?;
    Ok(agent)
}

pub(super) fn registry(actor: &Actor) -> Registry {
    Registry::new(&actor.zk, &actor.path)
}

fn instance(actor: &Actor, port: u16) -> ServiceInstance {
    ServiceInstance::new("web", actor.name())
        .address("10.0.0.1")
        .port(port)
}

async fn publish_instance(actor: Actor, port: u16) -> Result<()> {
    Ok(registry(&actor).publish(instance(&actor, port)).await?)
}

/// Stores an address in a service that a registration has created, and leaves the service empty.
async fn publish_fixed_address(actor: Actor, port: u16) -> Result<()> {
    let registration = registry(&actor).register(ServiceInstance::new("web", &actor.node_name))?;
    registration.ready().await?;
    actor
        .zk
        .set(actor.child("web"), format!("10.0.0.7:{port}"))
        .await?;
    Ok(registration.leave().await?)
}

async fn read_port(actor: Actor) -> Result<Option<u16>> {
    let instances = registry(&actor).instances("web").await?;
    Ok(instances.first().and_then(|instance| instance.port))
}

fn look_up_port(names: &Ddns) -> Option<u16> {
    let records = names.lookup("_http._tcp.web", RecordType::Srv)?;
    let ports = records.iter().filter_map(|record| match record {
        Record::Srv { port, .. } => Some(*port),
        _ => None,
    });
    ports.max()
}

fn partitioner_options(actor: &Actor) -> PartitionerOptions {
    PartitionerOptions::default()
        .lock(actor.options())
        .settle(actor.duration_or(SECOND))
}

pub(super) fn pool(actor: &Actor) -> TaskPool {
    let options = TaskPoolOptions::default()
        .lock(actor.options())
        .settle(actor.duration_or(SECOND));
    TaskPool::with_options(&actor.zk, &actor.path, options)
}

fn task_guards(actor: &Actor) -> LocalBoxStream<'static, zk_recipes::Result<ResourceGuard>> {
    let guards = pool(actor)
        .join(actor.name())
        .try_filter_map(async |guard| {
            assert!(guard.is_held(), "the stream has returned a lost guard");
            guard.save("position").await?;
            match guard.loss() {
                None => Ok(Some(ResourceGuard::new(guard.name().to_owned(), guard))),
                // A standby gives the task back if its worker returns during the save.
                Some(lost) if lost.reason == LossReason::Recalled => Ok(None),
                // The session can expire at a request of the background task that follows the save.
                Some(lost) => Err(lost.into()),
            }
        });
    guards.boxed_local()
}

async fn publish_jobs(actor: &Actor, standby: Standby) -> Result<()> {
    for job in actor.jobs {
        pool(actor)
            .publish(job, &Task::new("").standby(standby))
            .await?;
    }
    Ok(())
}

/// The id of a holder is data, so any text is valid.
fn lease(actor: &Actor) -> TimeLease {
    TimeLease::new(&actor.zk, &actor.path, &actor.name.value, long_time(actor))
}

fn commit(actor: &Actor) -> TwoPhaseCommit {
    TwoPhaseCommit::with_options(
        &actor.zk,
        &actor.path,
        CommitOptions::default().timeout(long_time(actor)),
    )
}

#[async_trait(?Send)]
impl Membership for PersistentNode {
    async fn update(&mut self) -> Result<()> {
        Ok(self.set("2").await?)
    }

    async fn leave(self: Box<Self>) -> Result<()> {
        Ok((*self).leave().await?)
    }

    fn is_stale(&self) -> Option<bool> {
        Some(!self.is_present())
    }
}

#[async_trait(?Send)]
impl Membership for (discovery::Registration, Actor) {
    async fn update(&mut self) -> Result<()> {
        Ok(self.0.set(instance(&self.1, 2)).await?)
    }

    async fn leave(self: Box<Self>) -> Result<()> {
        Ok(self.0.leave().await?)
    }

    fn is_stale(&self) -> Option<bool> {
        Some(!self.0.is_present())
    }
}

#[async_trait(?Send)]
impl Membership for Agent {
    async fn update(&mut self) -> Result<()> {
        Ok(self.set("2").await?)
    }

    async fn leave(self: Box<Self>) -> Result<()> {
        Ok((*self).leave().await?)
    }

    fn is_stale(&self) -> Option<bool> {
        None
    }
}

#[async_trait(?Send)]
impl Membership for (TtlNode, Actor) {
    async fn update(&mut self) -> Result<()> {
        self.0 = create_ttl_node(&self.1, "2").await?;
        Ok(())
    }

    async fn leave(self: Box<Self>) -> Result<()> {
        Ok(())
    }

    fn is_stale(&self) -> Option<bool> {
        Some(!self.0.is_present())
    }
}
