//! Long campaigns with new seeds. The totals are printed after each campaign, so a run that is
//! interrupted has already reported everything that it has completed.

use std::path::Path;
use std::process::Command;
use std::thread::available_parallelism;
use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context, Result, bail};

use crate::cargo::{SUITES_PROFILE, build_binaries, run_command, suite_command};
use crate::tools::{self, KERBEROS_HEADERS, NEXTEST, STRACE};

/// One run of the simulator or of a long test.
struct Campaign {
    /// The number of simulations, kills or faults in one run.
    size: u64,
    unit: &'static str,
    runner: CampaignRunner,
}

enum CampaignRunner {
    /// `zk-sim` with these options.
    Simulator(&'static [&'static str]),
    /// The test of `tests/soak.rs` that has this text in its name.
    ProcessTest(&'static str),
}

const CAMPAIGNS: [Campaign; 5] = [
    Campaign {
        size: 200,
        unit: "kills",
        runner: CampaignRunner::ProcessTest("two_hundred_kills"),
    },
    Campaign {
        size: 200,
        unit: "simulations with recipes",
        runner: CampaignRunner::Simulator(&["--recipes"]),
    },
    Campaign {
        size: 200,
        unit: "simulations",
        runner: CampaignRunner::Simulator(&[]),
    },
    Campaign {
        size: 20,
        unit: "faults of five servers",
        runner: CampaignRunner::ProcessTest("twenty_faults"),
    },
    Campaign {
        size: 95,
        unit: "faults of three servers",
        runner: CampaignRunner::ProcessTest("ninety_five_faults"),
    },
];

/// Repeats campaigns until `duration` is over or one fails. Each gets about the same time.
pub(crate) fn run_campaigns(duration: Duration, first_seed: Option<u64>) -> Result<()> {
    tools::require_tools(&[KERBEROS_HEADERS, NEXTEST, STRACE])?;
    let binaries = build_binaries(SUITES_PROFILE, &["zk-server", "zk", "zk-sim"])?;
    run_command(suite_command("soak", &binaries).arg("--no-run"))?;
    // A run uses fewer than one seed per millisecond, so the next run has new seeds.
    let first_seed = first_seed.unwrap_or(UNIX_EPOCH.elapsed()?.as_millis().try_into()?);
    let mut totals = CAMPAIGNS.map(|campaign| (campaign, 0, Duration::ZERO));
    let soak_start = Instant::now();
    while soak_start.elapsed() < duration {
        let next = totals.iter_mut().min_by_key(|(_, _, time)| *time);
        let (campaign, passed, time) = next.expect("there are campaigns");
        let (seed, start) = (first_seed + *passed, Instant::now());
        let title = format!("{} {} from seed {seed}", campaign.size, campaign.unit);
        println!("running {title}");
        campaign.run(&binaries, seed).context(title)?;
        *passed += campaign.size;
        *time += start.elapsed();
        let counts = totals
            .each_ref()
            .map(|(campaign, passed, _)| format!("{passed} {}", campaign.unit));
        println!(
            "passed in {:.0?}: {}",
            soak_start.elapsed(),
            counts.join(", ")
        );
    }
    Ok(())
}

impl Campaign {
    /// Shows the output only after a failure.
    fn run(&self, binaries: &Path, seed: u64) -> Result<()> {
        let output = match self.runner {
            CampaignRunner::Simulator(options) => Command::new(binaries.join("zk-sim"))
                .args(options)
                .arg(format!("--seeds={seed}..{}", seed + self.size))
                .arg(format!("--jobs={}", available_parallelism()?))
                .output()?,
            CampaignRunner::ProcessTest(name) => suite_command("soak", binaries)
                .arg(name)
                .env("ZK_TESTS_SEED", seed.to_string())
                .output()?,
        };
        if !output.status.success() {
            let printed = [output.stdout, output.stderr].concat();
            bail!("{}\n{}", output.status, String::from_utf8_lossy(&printed));
        }
        Ok(())
    }
}
