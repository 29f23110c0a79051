//! Measures one recipe of this project. `CuratorRecipes.java` and `kazoo_recipes.py` do the same
//! for the other libraries.
//!
//! The arguments are the servers, the session timeout, the recipe, the path, the warm-up time and
//! the measuring time. All times are in milliseconds. The program prints the name and the value of
//! each result.
//!
//! The recipes:
//!
//! - `lock`: the median time in which one client locks and unlocks. In turn, this program also
//!   creates and deletes a znode, because a lock needs at least these two round trips.
//! - `mutex`: 50 clients lock and unlock.
//! - `mutex-10`, `mutex-1000`: the same with that many clients. Only this program and
//!   `agents/zookeeper-client` measure them.
//! - `election-10`, `election-1000`: that many clients campaign and resign. Only this program
//!   measures them.
//! - `semaphore`: 50 clients acquire one of 5 permits and release it.
//! - `queue-1`, `queue-16`: one or 16 producers put items of 100 bytes, and the same number of
//!   consumers take them. At most 100 items wait.
//! - `queue-4-batch`: four of each, and each call puts 25 items or takes up to 25.
//!   Only this program measures them.
//! - `counter`: 10 clients increment a counter.
//! - `cache`: the time in which a cache fills, and the resident memory of the process afterwards.
//! - `barrier`: 49 members wait. The time from the entry of the last member until all members
//!   continue.
//! - `config`: the time from the write of a value until the last of 200 clients has received it.
//! - `rollout`: 1,000 clients report their configuration. The times from the start of a publication
//!   until all have the value, and until the publisher's wait ends. Only this program measures it.
//! - `lead`: prints a line when the client leads, and then continues to lead. Only this program has
//!   a disconnect timeout of 1 s, because the other libraries have no such setting.
//!
//! Each client has its own session, as if it ran in its own process.
//!
//! In the loads of a service, 256 tasks share one session. `agents/zookeeper-client` measures the
//! first five of them, and `kazoo_recipes.py` none.
//!
//! - `service-read`, `service-write`: the tasks read or write one existing znode of 100 bytes.
//! - `service-own-lock`: each task locks and unlocks its own mutex.
//! - `service-new-lock`: each lock has a path that no earlier lock had.
//! - `service-hot-lock`: all tasks lock and unlock the same mutex.
//! - `service-semaphore`: the tasks acquire one of 1,000 permits and release it.
//! - `service-counter`: the tasks increment a counter, whose znode is missing at the start.
//! - `service-put`: the tasks put items of 100 bytes into a queue without consumers.

use std::future::pending;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use futures::future::try_join_all;
use zk_client::{Client, ErrorKind};
use zk_recipes::config::{ConfigOptions, ConfigStoreOptions};
use zk_recipes::{Config, ConfigStore, DoubleBarrier, LeaderLatch, Mutex, TreeCache};

use crate::client_loops::ClientLoops;
use crate::client_loops::RecipeOperation::{
    self, AcquirePermit, Campaign, Increment, Lock, LockNewKey, LockOwnKey, Put, PutBatch,
    PutUnbounded, Read, Take, TakeBatch, Write,
};
use crate::deployment::resident_mib;
use crate::results::{percentile, to_millis};

const SERVICE_TASKS: usize = 256;

/// The arguments of the agent.
#[derive(Debug, clap::Args)]
pub(crate) struct RustAgent {
    servers: String,
    #[arg(value_parser = parse_millis)]
    timeout: Duration,
    recipe: String,
    path: String,
    #[arg(value_parser = parse_millis)]
    warm_up: Duration,
    #[arg(value_parser = parse_millis)]
    duration: Duration,
}

impl RustAgent {
    #[tokio::main]
    pub(crate) async fn measure_recipe(&self) -> anyhow::Result<()> {
        match self.recipe.as_str() {
            "lock" => self.measure_lock().await,
            "mutex" => self.measure_rate(50, &[Lock]).await,
            "mutex-10" => self.measure_rate(10, &[Lock]).await,
            "mutex-1000" => self.measure_rate(1000, &[Lock]).await,
            "election-10" => self.measure_rate(10, &[Campaign]).await,
            "election-1000" => self.measure_rate(1000, &[Campaign]).await,
            "semaphore" => self.measure_rate(50, &[AcquirePermit { limit: 5 }]).await,
            "queue-1" => self.measure_rate(1, &[Put, Take]).await,
            "queue-16" => self.measure_rate(16, &[Put, Take]).await,
            "queue-4-batch" => self.measure_rate(4, &[PutBatch, TakeBatch]).await,
            "counter" => self.measure_rate(10, &[Increment]).await,
            "cache" => self.measure_cache().await,
            "barrier" => self.measure_barrier().await,
            "config" => self.measure_config().await,
            "rollout" => self.measure_rollout().await,
            "lead" => self.lead_forever().await,
            "service-read" => self.measure_service(Read).await,
            "service-write" => self.measure_service(Write).await,
            "service-own-lock" => self.measure_service(LockOwnKey).await,
            "service-new-lock" => self.measure_service(LockNewKey).await,
            "service-hot-lock" => self.measure_service(Lock).await,
            "service-semaphore" => self.measure_service(AcquirePermit { limit: 1000 }).await,
            "service-counter" => self.measure_service(Increment).await,
            "service-put" => self.measure_service(PutUnbounded).await,
            recipe => bail!("unknown recipe {recipe}"),
        }
    }

    async fn connect_client(&self) -> anyhow::Result<Client> {
        let client = Client::builder().servers(&*self.servers);
        Ok(client.session_timeout(self.timeout).connect().await?)
    }

    async fn connect_clients(&self, count: usize) -> anyhow::Result<Vec<Client>> {
        try_join_all((0..count).map(|_| self.connect_client())).await
    }

    /// Repeats each operation in this many clients, and prints the operations per second.
    async fn measure_rate(
        &self,
        clients: usize,
        operations: &[RecipeOperation],
    ) -> anyhow::Result<()> {
        let mut loops = ClientLoops::new(&self.path);
        for &operation in operations {
            loops.spawn(self.connect_clients(clients).await?, operation);
        }
        self.print_rate(loops).await
    }

    async fn measure_service(&self, operation: RecipeOperation) -> anyhow::Result<()> {
        let mut loops = ClientLoops::new(&self.path);
        loops.spawn(vec![self.connect_client().await?; SERVICE_TASKS], operation);
        self.print_rate(loops).await
    }

    async fn print_rate(&self, mut loops: ClientLoops) -> anyhow::Result<()> {
        tokio::time::sleep(self.warm_up).await;
        let (before, started) = (loops.completed(), Instant::now());
        tokio::time::sleep(self.duration).await;
        let count = (loops.completed() - before) as f64;
        println!("per_second {}", count / started.elapsed().as_secs_f64());
        loops.ensure_all_run()
    }

    /// Returns a function whose result is whether a loop continues, and whether the next operation
    /// counts.
    fn start_phase_timer(&self) -> impl Fn() -> (bool, bool) {
        let warm = Instant::now() + self.warm_up;
        let end = warm + self.duration;
        move || (Instant::now() < end, Instant::now() >= warm)
    }

    async fn measure_lock(&self) -> anyhow::Result<()> {
        let zk = self.connect_client().await?;
        let mutex = Mutex::new(&zk, &*self.path);
        let other = format!("{}-other", self.path);
        let (mut locks, mut round_trips) = (Vec::new(), Vec::new());
        let clock = self.start_phase_timer();
        while let (true, is_warm) = clock() {
            let started = Instant::now();
            mutex.lock().await?.release().await?;
            let locked = started.elapsed();
            zk.create(&*other, "").ephemeral().await?;
            zk.delete(&*other).await?;
            if is_warm {
                locks.push(locked);
                round_trips.push(started.elapsed() - locked);
            }
        }
        print_median("p50_ms", locks)?;
        print_median("round_trips_ms", round_trips)
    }

    async fn measure_cache(&self) -> anyhow::Result<()> {
        let zk = self.connect_client().await?;
        let started = Instant::now();
        let cache = TreeCache::new(&zk, &*self.path);
        cache.ready().await?;
        println!("ms {}", to_millis(started.elapsed()));
        println!("mib {}", resident_mib(std::process::id())?);
        Ok(())
    }

    async fn measure_barrier(&self) -> anyhow::Result<()> {
        let clients = self.connect_clients(50).await?;
        let mut times = Vec::new();
        let clock = self.start_phase_timer();
        while let (true, is_warm) = clock() {
            let directory = format!("{}/{}", self.path, times.len());
            let enter = |zk: &Client| {
                let barrier = DoubleBarrier::new(zk, &*directory, clients.len());
                tokio::spawn(async move { barrier.enter().await })
            };
            let (last, others) = clients.split_last().context("there are clients")?;
            let mut members = others.iter().map(enter).collect::<Vec<_>>();
            loop {
                let entered = last.children(&*directory).await;
                match entered {
                    Ok(entered) if entered.names.len() == others.len() => break,
                    Err(error) if error.kind() != ErrorKind::NoNode => return Err(error.into()),
                    _ => tokio::time::sleep(Duration::from_millis(5)).await,
                }
            }
            // The new members must also set their watches.
            tokio::time::sleep(Duration::from_millis(50)).await;
            let started = Instant::now();
            members.push(enter(last));
            let members = try_join_all(members).await?;
            times.push((is_warm, started.elapsed()));
            let members = members.into_iter().collect::<Result<Vec<_>, _>>()?;
            try_join_all(members.into_iter().map(|member| member.leave())).await?;
        }
        let times = times.into_iter().filter(|(is_warm, _)| *is_warm);
        print_median("p50_ms", times.map(|(_, time)| time).collect())
    }

    async fn measure_config(&self) -> anyhow::Result<()> {
        let writer = self.connect_client().await?;
        writer.create(&*self.path, "0").await?;
        let followers = self.connect_clients(200).await?;
        let followers = followers.iter().map(|zk| async move {
            let config = Config::<u64>::new(zk, &*self.path);
            config.ready().await?;
            anyhow::Ok(config)
        });
        let mut followers = try_join_all(followers).await?;
        let mut times = Vec::new();
        let clock = self.start_phase_timer();
        let mut value = 0;
        while let (true, is_warm) = clock() {
            value += 1;
            let started = Instant::now();
            let mut notified = followers.iter_mut().map(|config| async {
                while config.current().as_deref() != Some(&value) {
                    config.changed().await?;
                }
                anyhow::Ok(())
            });
            let notified = try_join_all(&mut notified);
            let (written, notified) =
                tokio::join!(writer.set(&*self.path, value.to_string()), notified);
            written?;
            notified?;
            if is_warm {
                times.push(started.elapsed());
            }
        }
        print_median("p50_ms", times)
    }

    async fn measure_rollout(&self) -> anyhow::Result<()> {
        const INSTANCES: usize = 1000;
        // By default, each wait includes two seconds in which the instances only survive.
        let options = ConfigStoreOptions::default().min_ready(Duration::ZERO);
        let store = ConfigStore::with_options(&self.connect_client().await?, &*self.path, options);
        store.publish(&0_u64).await?;
        let clients = self.connect_clients(INSTANCES).await?;
        let mut instances = Vec::from_iter(clients.iter().map(|zk| {
            let options = ConfigOptions::default().report_as("instance");
            Config::<u64>::with_options(zk, &*self.path, options)
        }));
        while store.wait_for_instances(self.timeout).await?.len() < INSTANCES {}

        let mut arrivals = Vec::new();
        let mut waits = Vec::new();
        let clock = self.start_phase_timer();
        let mut value = 0;
        while let (true, is_warm) = clock() {
            value += 1;
            let started = Instant::now();
            let arrival = async {
                for config in &mut instances {
                    while config.current().as_deref() != Some(&value) {
                        config.changed().await?;
                    }
                }
                anyhow::Ok(started.elapsed())
            };
            let wait = async {
                store.publish(&value).await?;
                store.wait_for_instances(self.timeout).await?;
                anyhow::Ok(started.elapsed())
            };
            let (arrival, wait) = tokio::try_join!(arrival, wait)?;
            if is_warm {
                arrivals.push(arrival);
                waits.push(wait);
            }
        }
        print_median("arrival_ms", arrivals)?;
        print_median("wait_ms", waits)
    }

    async fn lead_forever(&self) -> anyhow::Result<()> {
        let zk = Client::builder().servers(&*self.servers);
        let zk = zk.session_timeout(self.timeout);
        let zk = zk
            .disconnect_timeout(Duration::from_secs(1))
            .connect()
            .await?;
        let _leader = LeaderLatch::new(&zk, &*self.path, "zk-recipes")
            .campaign()
            .await?;
        println!("leads 1");
        pending().await
    }
}

fn print_median(name: &str, times: Vec<Duration>) -> anyhow::Result<()> {
    println!("{name} {}", to_millis(percentile(times, 50)?));
    Ok(())
}

fn parse_millis(text: &str) -> anyhow::Result<Duration> {
    Ok(Duration::from_millis(text.parse()?))
}
