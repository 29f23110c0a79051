//! The well-behaved client. Half of its sessions read and half write, in bursts at fixed times.
//!
//! If a late reply delays the next burst, the latency of that burst still counts from its planned
//! time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use zk_proto::CreateMode;
use zk_testkit::raw::{RawClient, create, get_data, set_data};

use crate::deployment::SESSION_AND_START_TIMEOUT;
use crate::results::percentile;

const SESSION_COUNT: u32 = 8;
const REQUESTS_PER_BURST: usize = 4;
const BURST_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the p99 of reads and of writes. Each is the median of the p99 of all seconds, which
/// ignores the seconds in which the whole machine has stalled.
pub(super) fn measure_p99(server: SocketAddr, duration: Duration) -> Result<[Duration; 2]> {
    let start = Instant::now();
    let run = |session| send_bursts(server, session, start, duration);
    let sessions = crate::run_in_threads(0..SESSION_COUNT, run)?;
    let p99_of = |parity| {
        let mut by_second = BTreeMap::<u64, Vec<Duration>>::new();
        for &(second, latency) in sessions.iter().skip(parity).step_by(2).flatten() {
            by_second.entry(second).or_default().push(latency);
        }
        let p99s = by_second.into_values().map(|times| percentile(times, 99));
        percentile(p99s.collect::<Result<_>>()?, 50)
    };
    Ok([p99_of(0)?, p99_of(1)?])
}

/// Returns the second and the latency of each reply.
fn send_bursts(
    server: SocketAddr,
    session: u32,
    start: Instant,
    duration: Duration,
) -> Result<Vec<(u64, Duration)>> {
    let (path, value) = (format!("/good-{session}"), [0; 100]);
    let mut client = RawClient::connect(server, SESSION_AND_START_TIMEOUT)?;
    client.call(create(&path, Some(&value), CreateMode::Persistent))?;
    let burst = [(); REQUESTS_PER_BURST].map(|()| match session % 2 {
        0 => get_data(&path),
        _ => set_data(&path, &value),
    });
    let mut latencies = Vec::new();
    let mut due = start + BURST_INTERVAL * session / SESSION_COUNT;
    while due < start + duration {
        let mut began = due;
        if let Some(pause) = due.checked_duration_since(Instant::now()) {
            thread::sleep(pause);
            // The server is not responsible for a sleep that ends late.
            began = Instant::now();
        }
        client.send(&burst)?;
        for _ in &burst {
            let code = client.receive()?.header.err;
            ensure!(code.is_ok(), "the good client received {code}");
            latencies.push((start.elapsed().as_secs(), began.elapsed()));
        }
        due += BURST_INTERVAL;
    }
    Ok(latencies)
}
