//! Checks that three servers keep their leader under stress, while a client writes.

use std::io::Write;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};
use zk_tests::{
    Ensemble, EnsembleSettings, FAILURE_DURATION_MIN, LoadSettings, ServerKind, WriteLoad,
    prepare_load,
};

use crate::BenchOptions;
use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT};

const BUSY_LOOPS: usize = 8;
const SYNCED_FILE_MIB: usize = 256;
/// How often each link gets another delay.
const JITTER_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Args)]
pub(crate) struct StabilityOptions {
    stress: Stress,
    /// The length of the stress
    #[arg(long, default_value_t = 20 * 60)]
    seconds: u64,
    /// The size of the tree for `joins`
    #[arg(long, default_value_t = 3_000_000)]
    znodes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Stress {
    /// Eight busy loops, and a neighbour that writes and syncs files of 256 MiB
    Neighbours,
    /// 50 to 150 ms of delay in each direction between the servers
    Delay,
    /// A follower loses its data and joins again, repeatedly
    Joins,
}

pub(crate) fn check_leader_stays(options: &BenchOptions, args: &StabilityOptions) -> Result<()> {
    let mut settings = EnsembleSettings::new(&[ServerKind::Ours; 3]);
    if args.stress == Stress::Delay {
        settings = settings.with_faulty_links();
    }
    let settings = settings.for_benchmark(&options.data_directory, &[]);
    let mut servers = Deployment::from(Ensemble::start(&settings));
    let (leader, first_epoch) = wait_for_leader_and_epoch(&mut servers.ensemble)?;
    if args.stress == Stress::Joins {
        servers.create_znodes(options.scale_count(args.znodes))?;
    }
    let mut ensemble = servers.ensemble;
    let [joiner, follower] = ensemble.other_sids(leader)[..] else {
        unreachable!("there are three members")
    };
    let load = LoadSettings {
        writers: 1,
        answer_timeout: SESSION_AND_START_TIMEOUT,
        ..LoadSettings::default()
    };
    let ledgers = prepare_load(ensemble.address(leader), &load)?;
    let load = WriteLoad::start(&[ensemble.address(follower)], &load, ledgers);

    let end = Instant::now() + options.scale_seconds(args.seconds);
    match args.stress {
        Stress::Neighbours => run_neighbours(ensemble.directory(), end)?,
        Stress::Delay => vary_delays(&ensemble, end),
        Stress::Joins => repeat_joins(&mut ensemble, joiner, end),
    }

    let ledger = load.stop().pop().context("no writer")?;
    let (_, last_epoch) = wait_for_leader_and_epoch(&mut ensemble)?;
    print!("{}", ensemble.logged_disconnects());
    println!(
        "epochs {first_epoch} to {last_epoch}, {} writes, longest gap {:.1?}, {} lost connections",
        ledger.acked_writes, ledger.longest_gap, ledger.lost_connections
    );
    let logs = ensemble.log_tails(&ensemble.sids());
    ensure!(
        last_epoch == first_epoch,
        "the servers held an election:{logs}"
    );
    Ok(())
}

fn wait_for_leader_and_epoch(ensemble: &mut Ensemble) -> Result<(u8, u32)> {
    let leader = ensemble.wait_until_all_serve(SESSION_AND_START_TIMEOUT);
    let status = ensemble.status(leader).context("the leader is silent")?;
    Ok((leader, status.zxid.epoch()))
}

fn run_neighbours(directory: &Path, end: Instant) -> Result<()> {
    thread::scope(|scope| {
        for _ in 0..BUSY_LOOPS {
            scope.spawn(|| {
                while Instant::now() < end {
                    std::hint::spin_loop();
                }
            });
        }
        let mebibyte = vec![1; 1 << 20];
        while Instant::now() < end {
            let mut file = tempfile::tempfile_in(directory)?;
            for _ in 0..SYNCED_FILE_MIB {
                file.write_all(&mebibyte)?;
            }
            file.sync_all()?;
        }
        Ok(())
    })
}

fn vary_delays(ensemble: &Ensemble, end: Instant) {
    while Instant::now() < end {
        for from in ensemble.sids() {
            for to in ensemble.other_sids(from) {
                let delay = Duration::from_millis(rand::random_range(50..=150));
                ensemble.links().delay(from, to, delay);
            }
        }
        thread::sleep(JITTER_INTERVAL);
    }
}

fn repeat_joins(ensemble: &mut Ensemble, joiner: u8, end: Instant) {
    while Instant::now() < end {
        ensemble.kill(joiner);
        ensemble.wipe_data(joiner);
        thread::sleep(FAILURE_DURATION_MIN);
        let started = Instant::now();
        ensemble.spawn(joiner);
        ensemble.wait_until_all_serve(SESSION_AND_START_TIMEOUT);
        eprintln!("member {joiner} joined in {:.1?}", started.elapsed());
    }
}
