//! Measures how much each attack delays a well-behaved client.
//!
//! The [`good_client`] works in three phases: without an attack, while another server of this
//! machine is attacked, and while its own server is attacked. In the last two phases, the attack
//! takes the same CPU time from the machine. So their ratio shows the delay that the server allows.

mod good_client;

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::setpriority_process;
use zk_tests::{ATTACKS, Attack, Attacker, ServerKind};

use crate::deployment::{Deployment, JAVA_OPTIONS_FOR_MEMORY, SESSION_AND_START_TIMEOUT};
use crate::results::to_mib;
use crate::{BenchOptions, run_in_threads};
use good_client::measure_p99;

const ATTACKER_THREADS: u32 = 4;
/// Real attackers run on other machines, so they must not take CPU time from the server here.
const ATTACKER_NICENESS: i32 = 19;
/// After each round, an attacker pauses for this multiple of the round's duration. The host of a
/// virtual machine withholds CPUs that are always busy, which would count as latency.
const ATTACKER_PAUSE_FACTOR: u32 = 2;

pub(crate) fn print_attack_table(
    options: &BenchOptions,
    phase: Duration,
    is_apache: bool,
) -> Result<()> {
    let phases = "p99, µs: no attack | other server attacked | own server attacked | ratio";
    println!("| attack | rounds/s | read {phases} | write {phases} | peak, MiB |");
    println!("|---|{}", "---:|".repeat(10));
    let (kind, warm_up) = match is_apache {
        true => (ServerKind::Apache, options.scale_seconds(45)),
        false => (ServerKind::Ours, options.scale_seconds(1)),
    };
    let filter = options.only.as_deref().unwrap_or_default();
    for attack in ATTACKS.iter().filter(|attack| attack.name.contains(filter)) {
        match measure_attack(options, kind, attack, warm_up, phase) {
            Ok(cells) => println!("| {} | {cells} |", attack.name),
            // Some attacks succeed against Apache's server. That is a result, too.
            Err(error) if is_apache => println!("| {} | {error:#} |", attack.name),
            Err(error) => return Err(error.context(attack.name)),
        }
    }
    Ok(())
}

fn measure_attack(
    options: &BenchOptions,
    kind: ServerKind,
    attack: &Attack,
    warm_up: Duration,
    phase: Duration,
) -> Result<String> {
    let (own, sid) = start_target_servers(options, kind, attack)?;
    let server = own.ensemble.process(sid);
    let address = server.address();
    measure_p99(address, warm_up)?;
    let baseline = measure_p99(address, phase)?;
    let measure = || {
        measure_p99(address, options.scale_seconds(1))?;
        measure_p99(address, phase)
    };
    let (other, sid) = start_target_servers(options, kind, attack)?;
    let (control, _) = run_during_attack(attack, other.ensemble.address(sid), measure)?;
    drop(other);
    let (attacked, rate) =
        run_during_attack(attack, address, measure).context("the attack succeeded")?;
    measure_p99(address, options.scale_seconds(1)).context("no answer after the attack")?;
    let mut cells = format!("{rate:.0}");
    for ((baseline, control), attacked) in baseline.into_iter().zip(control).zip(attacked) {
        for latency in [baseline, control, attacked] {
            cells += &format!(" | {}", latency.as_micros());
        }
        cells += &format!(" | {:.1}×", attacked.div_duration_f64(control));
    }
    Ok(format!(
        "{cells} | {:.0}",
        to_mib(server.peak_memory_bytes())
    ))
}

/// Returns the servers for an attack, and the id of the one to attack.
fn start_target_servers(
    options: &BenchOptions,
    kind: ServerKind,
    attack: &Attack,
) -> Result<(Deployment, u8)> {
    let size = if attack.needs_follower { 3 } else { 1 };
    let mut servers = Deployment::new(options, kind, size, JAVA_OPTIONS_FOR_MEMORY);
    servers.start_servers()?;
    let leader = servers
        .ensemble
        .wait_until_all_serve(SESSION_AND_START_TIMEOUT);
    let sid = servers.ensemble.other_sids(leader).pop().unwrap_or(leader);
    attack.create_znodes(servers.ensemble.address(sid))?;
    Ok((servers, sid))
}

/// Returns the result of `work`, and the rounds per second of the attack.
fn run_during_attack<T: Send>(
    attack: &Attack,
    server: SocketAddr,
    work: impl FnOnce() -> Result<T> + Send,
) -> Result<(T, f64)> {
    let started = Instant::now();
    thread::scope(|scope| {
        let work = scope.spawn(work);
        let rounds = run_in_threads(0..ATTACKER_THREADS, |seed| {
            setpriority_process(None, ATTACKER_NICENESS)?;
            let (mut attacker, mut rounds) = (Attacker::new(attack, server, seed.into()), 0.0);
            while !work.is_finished() {
                let began = Instant::now();
                // The server may close the connections of hostile clients at any time.
                _ = attacker.run_round();
                rounds += 1.0;
                thread::sleep(began.elapsed() * ATTACKER_PAUSE_FACTOR);
            }
            Ok(rounds / started.elapsed().as_secs_f64())
        })?;
        let result = work.join().expect("the work does not panic")?;
        Ok((result, rounds.iter().sum()))
    })
}
