//! Measures the time without a write after a leader has failed.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use zk_proto::Request;
use zk_testkit::raw::{RawClient, set_data};
use zk_tests::{Ensemble, ServerKind};

use crate::deployment::{Deployment, JAVA_OPTIONS_FOR_MEMORY, SESSION_AND_START_TIMEOUT};
use crate::packet_filter::PacketFilter;
use crate::results::{BenchmarkResults, percentile, to_millis};
use crate::{BenchOptions, RUNS, etcd};

/// Keeps the trials independent. Our servers double their timeout if a failover follows another one
/// within 4 s, and a paused leader counts that time from its return (ADR 25).
const OUR_SECONDS_BETWEEN_TRIALS: u64 = 5;
/// The other servers keep their timeouts.
const OTHER_SECONDS_BETWEEN_TRIALS: u64 = 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Product {
    ZooKeeper(ServerKind),
    Etcd,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaderFault {
    Killed,
    Frozen,
    Isolated,
}

pub(crate) fn measure_all(options: &BenchOptions, results: &mut BenchmarkResults) {
    let sizes: &[usize] = if options.quick { &[3] } else { &[3, 5] };
    for (name, product) in [
        ("zk-server", Product::ZooKeeper(ServerKind::Ours)),
        ("etcd", Product::Etcd),
        ("Apache", Product::ZooKeeper(ServerKind::Apache)),
    ] {
        for &size in sizes {
            results.run_measurement(name, &format!("failover-{size}"), |results| {
                measure_faults(options, product, size, results)
            });
        }
    }
}

fn measure_faults(
    options: &BenchOptions,
    product: Product,
    size: usize,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let mut ensemble = product.prepare_ensemble(options, size);
    let filter = PacketFilter::install(&mut ensemble)?;
    ensemble.spawn_each(&ensemble.sids());
    let seconds_between_trials = match product {
        Product::ZooKeeper(ServerKind::Ours) => OUR_SECONDS_BETWEEN_TRIALS,
        Product::ZooKeeper(ServerKind::Apache) | Product::Etcd => OTHER_SECONDS_BETWEEN_TRIALS,
    };
    for (key, fault) in [
        ("killed_ms", LeaderFault::Killed),
        ("frozen_ms", LeaderFault::Frozen),
        ("isolated_ms", LeaderFault::Isolated),
    ] {
        let mut gaps = Vec::new();
        for _ in 0..options.scale_count(RUNS) {
            // The member that has returned may cause another election.
            product.wait_for_leader(&mut ensemble)?;
            thread::sleep(options.scale_seconds(seconds_between_trials));
            let leader = product.wait_for_leader(&mut ensemble)?;
            let follower = ensemble.other_sids(leader).pop().context("no follower")?;
            let failed_at = fault.begin(&mut ensemble, &filter, leader)?;
            gaps.push(product.wait_for_write(ensemble.address(follower), failed_at)?);
            fault.end(&mut ensemble, &filter, leader)?;
        }
        results.print_progress(&format!("{fault:?}: {gaps:.1?}"));
        results.record_value(key, to_millis(percentile(gaps, 50)?));
        // With the other faults, Apache's servers wait for `syncLimit`.
        if options.quick && product == Product::ZooKeeper(ServerKind::Apache) {
            break;
        }
    }
    Ok(())
}

impl Product {
    fn prepare_ensemble(self, options: &BenchOptions, size: usize) -> Ensemble {
        let prepare = |kind| Deployment::new(options, kind, size, JAVA_OPTIONS_FOR_MEMORY).ensemble;
        match self {
            Self::ZooKeeper(kind) => prepare(kind),
            Self::Etcd => {
                let mut ensemble = prepare(ServerKind::Ours);
                etcd::replace_servers(&mut ensemble);
                ensemble
            }
        }
    }

    fn wait_for_leader(self, ensemble: &mut Ensemble) -> Result<u8> {
        match self {
            Self::ZooKeeper(_) => Ok(ensemble.wait_until_all_serve(SESSION_AND_START_TIMEOUT)),
            Self::Etcd => etcd::wait_for_leader(ensemble),
        }
    }

    /// Returns the time from `failed_at` until a new connection has written through `server`.
    fn wait_for_write(self, server: SocketAddr, failed_at: Instant) -> Result<Duration> {
        let write = match self {
            Self::ZooKeeper(_) => write_once,
            Self::Etcd => etcd::write_once,
        };
        while let Err(error) = write(server) {
            ensure!(
                failed_at.elapsed() < SESSION_AND_START_TIMEOUT,
                "no leader was elected: {error}"
            );
            thread::sleep(failed_at.elapsed() / 50);
        }
        Ok(failed_at.elapsed())
    }
}

impl LeaderFault {
    /// Returns the time just before the fault, so a measured gap is never too short.
    fn begin(self, ensemble: &mut Ensemble, filter: &PacketFilter, leader: u8) -> Result<Instant> {
        let failed_at = Instant::now();
        match self {
            Self::Killed => ensemble.kill(leader),
            Self::Frozen => ensemble.pause(leader),
            Self::Isolated => filter.isolate(ensemble, leader)?,
        }
        Ok(failed_at)
    }

    fn end(self, ensemble: &mut Ensemble, filter: &PacketFilter, leader: u8) -> Result<()> {
        match self {
            Self::Killed => ensemble.spawn(leader),
            Self::Frozen => ensemble.resume(leader),
            Self::Isolated => filter.heal()?,
        }
        Ok(())
    }
}

fn write_once(server: SocketAddr) -> Result<()> {
    let mut client = RawClient::open_or_resume(
        None,
        server,
        SESSION_AND_START_TIMEOUT,
        Duration::from_secs(1),
    )?;
    client.call_ok(set_data("/", b""))?;
    Ok(client.send(&[Request::CloseSession])?)
}
