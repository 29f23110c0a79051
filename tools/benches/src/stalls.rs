//! Measures what a short stall costs the clients of three servers.

use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use zk_tests::{Ensemble, LoadSettings, ServerKind, WriteLoad, prepare_load};

use crate::BenchOptions;
use crate::deployment::{Deployment, JAVA_OPTIONS_FOR_MEMORY, SESSION_AND_START_TIMEOUT};
use crate::packet_filter::PacketFilter;
use crate::results::{BenchmarkResults, to_millis};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StallTarget {
    Leader,
    Followers,
    /// One follower is down, and the other one pauses.
    LastFollower,
    Network,
}

pub(crate) fn measure_all(options: &BenchOptions, results: &mut BenchmarkResults) {
    for (name, stall) in [
        ("stall-leader", StallTarget::Leader),
        ("stall-followers", StallTarget::Followers),
        ("stall-last-follower", StallTarget::LastFollower),
        ("stall-network", StallTarget::Network),
    ] {
        for (product, kind) in [
            ("zk-server", ServerKind::Ours),
            ("Apache", ServerKind::Apache),
        ] {
            results.run_measurement(product, name, |results| {
                measure_stall(options, kind, stall, results)
            });
        }
    }
}

fn measure_stall(
    options: &BenchOptions,
    kind: ServerKind,
    stall: StallTarget,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let mut ensemble = Deployment::new(options, kind, 3, JAVA_OPTIONS_FOR_MEMORY).ensemble;
    let filter = PacketFilter::install(&mut ensemble)?;
    ensemble.spawn_each(&ensemble.sids());
    let leader = ensemble.wait_until_all_serve(SESSION_AND_START_TIMEOUT);
    let mut followers = ensemble.other_sids(leader);
    if stall == StallTarget::LastFollower {
        ensemble.kill(followers.pop().context("no follower")?);
    }
    let settings = LoadSettings {
        writers: 6,
        session_timeout: Duration::from_secs(10),
        answer_timeout: SESSION_AND_START_TIMEOUT,
    };
    let ledgers = prepare_load(ensemble.address(leader), &settings)?;
    let addresses = Vec::from_iter(
        followers
            .iter()
            .chain([&leader])
            .map(|&sid| ensemble.address(sid)),
    );
    let load = WriteLoad::start(&addresses, &settings, ledgers);
    thread::sleep(options.scale_seconds(3));
    let length = options.scale_seconds(2);
    match stall {
        StallTarget::Leader => pause_for(&mut ensemble, &[leader], length),
        StallTarget::Followers | StallTarget::LastFollower => {
            pause_for(&mut ensemble, &followers, length)
        }
        StallTarget::Network => {
            filter.separate_members(&ensemble)?;
            thread::sleep(length);
            filter.heal()?;
        }
    }
    thread::sleep(options.scale_seconds(4));
    let ledgers = load.stop();
    let lost: u64 = ledgers.iter().map(|ledger| ledger.lost_connections).sum();
    results.record_text("closed", lost.to_string());
    let waits = ledgers.iter().map(|ledger| ledger.longest_gap);
    results.record_value(
        "best_ms",
        to_millis(waits.clone().min().context("no writer")?),
    );
    results.record_value("worst_ms", to_millis(waits.max().context("no writer")?));
    Ok(())
}

fn pause_for(ensemble: &mut Ensemble, sids: &[u8], length: Duration) {
    sids.iter().for_each(|&sid| ensemble.pause(sid));
    thread::sleep(length);
    sids.iter().for_each(|&sid| ensemble.resume(sid));
}
