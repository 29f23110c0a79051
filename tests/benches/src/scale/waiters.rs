//! Measures how the cost of a hand-over depends on the number of clients that wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use futures::future::try_join_all;
use tokio::task::JoinSet;
use tokio::time::sleep;
use zk_client::Client;
use zk_recipes::{LeaderLatch, Mutex, Semaphore};
use zk_tests::{Ensemble, ServerKind};

use super::cpu_time;
use crate::BenchOptions;
use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT};
use crate::results::BenchmarkResults;

const SEMAPHORE_PERMITS: u32 = 5;
const WARM_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy)]
enum ContendedRecipe {
    Mutex,
    Election,
    Semaphore,
}

/// The totals at one moment.
struct HandOverTotals {
    at: Instant,
    hand_overs: u64,
    client_cpu: Duration,
    /// The requests, replies and watch events of all servers.
    bytes: i64,
}

pub(super) fn measure_all(options: &BenchOptions, results: &mut BenchmarkResults) {
    for (name, recipe) in [
        ("mutex", ContendedRecipe::Mutex),
        ("election", ContendedRecipe::Election),
        ("semaphore", ContendedRecipe::Semaphore),
    ] {
        for waiters in [50, 500] {
            let name = format!("{name}-{waiters}-waiters");
            let waiters = if options.quick { waiters / 25 } else { waiters };
            results.run_measurement("zk-recipes", &name, |results| {
                let servers = Deployment::start(options, ServerKind::Ours, 3)?;
                measure_hand_overs(&servers, recipe, waiters, options.scale_seconds(3), results)
            });
        }
    }
}

/// The warm-up lasts for one hand-over per waiter, so that all have joined the queue.
#[tokio::main]
async fn measure_hand_overs(
    servers: &Deployment,
    recipe: ContendedRecipe,
    waiters: usize,
    duration: Duration,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let connect_string = servers.connect_string();
    let connect = |_| async { Client::builder().servers(&*connect_string).connect().await };
    let hand_overs = Arc::new(AtomicU64::new(0));
    let mut loops = JoinSet::new();
    for zk in try_join_all((0..waiters).map(connect)).await? {
        loops.spawn(recipe.repeat_hand_overs(zk, Arc::clone(&hand_overs)));
    }
    wait_for_hand_overs(&hand_overs, waiters as u64).await?;
    let before = HandOverTotals::read(&servers.ensemble, &hand_overs)?;
    sleep(duration).await;
    wait_for_hand_overs(&hand_overs, before.hand_overs + 1).await?;
    let after = HandOverTotals::read(&servers.ensemble, &hand_overs)?;
    if let Some(ended) = loops.try_join_next() {
        bail!("a client has ended: {ended:?}");
    }

    let count = (after.hand_overs - before.hand_overs) as f64;
    results.record_value("per_second", count / (after.at - before.at).as_secs_f64());
    let cpu = after.client_cpu - before.client_cpu;
    results.record_value("cpu_micros", cpu.as_secs_f64() * 1e6 / count);
    results.record_value("bytes", (after.bytes - before.bytes) as f64 / count);
    Ok(())
}

async fn wait_for_hand_overs(hand_overs: &AtomicU64, count: u64) -> Result<()> {
    let started = Instant::now();
    while hand_overs.load(Ordering::Relaxed) < count {
        ensure!(
            started.elapsed() < SESSION_AND_START_TIMEOUT,
            "the hand-overs have stopped"
        );
        sleep(WARM_UP_POLL_INTERVAL).await;
    }
    Ok(())
}

impl ContendedRecipe {
    async fn repeat_hand_overs(self, zk: Client, hand_overs: Arc<AtomicU64>) -> Result<()> {
        let mutex = Mutex::new(&zk, "/mutex");
        let latch = LeaderLatch::new(&zk, "/election", "candidate");
        let semaphore = Semaphore::new(&zk, "/semaphore", SEMAPHORE_PERMITS);
        loop {
            match self {
                Self::Mutex => mutex.lock().await?.release().await?,
                Self::Election => latch.campaign().await?.release().await?,
                Self::Semaphore => semaphore.acquire().await?.release().await?,
            }
            hand_overs.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl HandOverTotals {
    fn read(ensemble: &Ensemble, hand_overs: &AtomicU64) -> Result<Self> {
        let server_bytes = |sid| -> i64 {
            let stats = ensemble.mntr_stats(sid);
            let keys = ["bytes_received_count", "response_bytes", "watch_bytes"];
            keys.map(|key| stats.number(key)).iter().sum()
        };
        Ok(Self {
            bytes: ensemble.sids().into_iter().map(server_bytes).sum(),
            at: Instant::now(),
            hand_overs: hand_overs.load(Ordering::Relaxed),
            client_cpu: cpu_time(std::process::id())?,
        })
    }
}
