//! Measures how the cost of a hand-over depends on the number of clients that wait.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use tokio::time::sleep;
use zk_client::Client;
use zk_tests::{Ensemble, ServerKind};

use super::cpu_time;
use crate::BenchOptions;
use crate::client_loops::{ClientLoops, RecipeOperation};
use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT};
use crate::results::BenchmarkResults;

const WARM_UP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The totals at one moment.
struct HandOverTotals {
    at: Instant,
    hand_overs: usize,
    client_cpu: Duration,
    /// The requests, replies and watch events of all servers.
    bytes: i64,
}

pub(super) fn measure_all(options: &BenchOptions, results: &mut BenchmarkResults) {
    for (name, operation) in [
        ("mutex", RecipeOperation::Lock),
        ("election", RecipeOperation::Campaign),
        ("semaphore", RecipeOperation::AcquirePermit { limit: 5 }),
    ] {
        let path = format!("/{name}");
        for waiters in [50, 500] {
            let name = format!("{name}-{waiters}-waiters");
            let waiters = if options.quick { waiters / 25 } else { waiters };
            results.run_measurement("zk-recipes", &name, |results| {
                let servers = Deployment::start(options, ServerKind::Ours, 3)?;
                let duration = options.scale_seconds(3);
                measure_hand_overs(&servers, &path, operation, waiters, duration, results)
            });
        }
    }
}

/// The warm-up lasts for one hand-over per waiter, so that all have joined the queue.
#[tokio::main]
async fn measure_hand_overs(
    servers: &Deployment,
    path: &str,
    operation: RecipeOperation,
    waiters: usize,
    duration: Duration,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let connect_string = servers.connect_string();
    let connect = |_| async { Client::builder().servers(&*connect_string).connect().await };
    let clients = try_join_all((0..waiters).map(connect)).await?;
    let mut loops = ClientLoops::new(path);
    loops.spawn(clients, operation);
    wait_for_hand_overs(&loops, waiters).await?;
    let before = HandOverTotals::read(&servers.ensemble, &loops)?;
    sleep(duration).await;
    wait_for_hand_overs(&loops, before.hand_overs + 1).await?;
    let after = HandOverTotals::read(&servers.ensemble, &loops)?;
    loops.ensure_all_run()?;

    let count = (after.hand_overs - before.hand_overs) as f64;
    results.record_value("per_second", count / (after.at - before.at).as_secs_f64());
    let cpu = after.client_cpu - before.client_cpu;
    results.record_value("cpu_micros", cpu.as_secs_f64() * 1e6 / count);
    results.record_value("bytes", (after.bytes - before.bytes) as f64 / count);
    Ok(())
}

async fn wait_for_hand_overs(loops: &ClientLoops, count: usize) -> Result<()> {
    let started = Instant::now();
    while loops.completed() < count {
        ensure!(
            started.elapsed() < SESSION_AND_START_TIMEOUT,
            "the hand-overs have stopped"
        );
        sleep(WARM_UP_POLL_INTERVAL).await;
    }
    Ok(())
}

impl HandOverTotals {
    fn read(ensemble: &Ensemble, loops: &ClientLoops) -> Result<Self> {
        let server_bytes = |sid| -> i64 {
            let stats = ensemble.mntr_stats(sid);
            let keys = ["bytes_received_count", "response_bytes", "watch_bytes"];
            keys.map(|key| stats.number(key)).iter().sum()
        };
        Ok(Self {
            bytes: ensemble.sids().into_iter().map(server_bytes).sum(),
            at: Instant::now(),
            hand_overs: loops.completed(),
            client_cpu: cpu_time(std::process::id())?,
        })
    }
}
