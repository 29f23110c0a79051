//! Measures `zk-server` and Apache's server, alone and as an ensemble of three.

use std::process::Command;
use std::time::Instant;

use anyhow::Result;
use zk_tests::ServerKind;

use crate::deployment::{Deployment, JAVA_OPTIONS_FOR_MEMORY};
use crate::results::{BenchmarkResults, to_mib, to_millis};
use crate::{BenchOptions, RUNS, read_output};

pub(crate) const READ_LOAD_ARGS: &str =
    "read --sessions=30 --in-flight=16 --value-bytes=1024 --keep";
const WRITE_LOAD_ARGS: &str = "write --sessions=30 --in-flight=16 --value-bytes=1024 --keep";
pub(crate) const CPU_JSON_POINTER: &str = "/server/cpu_micros_per_operation";

/// A warm-up compares two windows of this many rounds. A round takes 8 s.
const WARM_UP_WINDOW_ROUNDS: usize = 3;
/// Limits the length of the run.
const WARM_UP_ROUNDS_MAX: usize = 12;
/// A load is short, so it can have more runs than other measurements.
const LOAD_RUNS: usize = 5;

const PRODUCTS: [(&str, ServerKind); 2] = [
    ("zk-server", ServerKind::Ours),
    ("Apache", ServerKind::Apache),
];

/// A way to deploy a server, with its loads. It is one table of the report.
struct ServerSetup<'a> {
    name: &'a str,
    start: fn(&BenchOptions, ServerKind) -> Result<Deployment>,
    loads: &'a [BenchLoad<'a>],
}

/// One call of `zk bench`.
#[derive(Clone, Copy)]
struct BenchLoad<'a> {
    name: &'a str,
    arguments: &'a str,
    seconds: u64,
}

impl<'a> BenchLoad<'a> {
    const WRITE: Self = Self::new("write", WRITE_LOAD_ARGS, 5);
    const READ: Self = Self::new("read", READ_LOAD_ARGS, 2);

    const fn new(name: &'a str, arguments: &'a str, seconds: u64) -> Self {
        Self {
            name,
            arguments,
            seconds,
        }
    }
}

pub(crate) fn measure_all(options: &BenchOptions, results: &mut BenchmarkResults) {
    for (product, kind) in (0..options.scale_count(RUNS)).flat_map(|_| PRODUCTS) {
        results.run_measurement(product, "memory", |results| {
            measure_memory(options, kind, results)
        });
    }

    let standalone = ServerSetup {
        name: "standalone",
        start: |options, kind| Deployment::start(options, kind, 1),
        loads: &[BenchLoad::WRITE, BenchLoad::READ],
    };
    let connect = BenchLoad::new("connect", "connect --sessions=30", 4);
    let tls = ServerSetup {
        name: "tls",
        start: Deployment::start_with_tls,
        loads: &[BenchLoad::WRITE, BenchLoad::READ, connect],
    };
    measure_in_turns(options, &[standalone, tls], results);

    let sessions = options.scale_count(2_000) + 1;
    let fanout = format!("fanout --sessions={sessions} --keep");
    let ensemble = ServerSetup {
        name: "ensemble",
        start: |options, kind| Deployment::start(options, kind, 3),
        loads: &[
            BenchLoad::WRITE,
            BenchLoad::READ,
            BenchLoad::new("serial_write", "write --sessions=1 --in-flight=1 --keep", 2),
            BenchLoad::new("lock", "lock --sessions=50 --keys=50 --keep", 3),
            BenchLoad::new("fanout", &fanout, 2),
        ],
    };
    measure_in_turns(options, &[ensemble], results);
}

/// Starts each setup with both products, and then gives them their loads in turns. So a slow minute
/// of the machine changes one run of each, and not all runs of one.
fn measure_in_turns(
    options: &BenchOptions,
    setups: &[ServerSetup<'_>],
    results: &mut BenchmarkResults,
) {
    let mut running = Vec::new();
    for setup in setups {
        for (product, kind) in PRODUCTS {
            results.run_measurement(product, setup.name, |results| {
                let servers = (setup.start)(options, kind)?;
                if kind == ServerKind::Apache {
                    // The warm-up runs only the code for reads and writes.
                    for load in setup.loads {
                        servers.run_load(load.arguments, options.scale_seconds(load.seconds))?;
                    }
                }
                warm_up(options, &servers, results)?;
                running.push((product, setup, servers));
                Ok(())
            });
        }
    }
    for (product, setup, servers) in (0..options.scale_count(LOAD_RUNS)).flat_map(|_| &running) {
        for load in setup.loads {
            results.run_measurement(product, setup.name, |results| {
                measure_load(options, servers, load, results)
            });
        }
    }
}

fn measure_memory(
    options: &BenchOptions,
    kind: ServerKind,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let mut server = Deployment::new(options, kind, 1, JAVA_OPTIONS_FOR_MEMORY);
    results.record_value("start_ms", to_millis(server.start_servers()?));
    results.record_value("empty_mib", server.resident_mib()?);
    server.create_znodes(options.scale_count(1_000_000))?;
    results.record_value("filled_mib", server.resident_mib()?);
    server.ensemble.stop(1);
    results.record_value("restart_seconds", server.start_servers()?.as_secs_f64());
    results.record_value("restarted_mib", server.resident_mib()?);
    if kind == ServerKind::Apache {
        // This command collects all garbage first. Its output ends with the bytes of all objects.
        let pid = server.ensemble.process(1).pid().to_string();
        let histogram = read_output(Command::new("jcmd").args([&pid, "GC.class_histogram"]))?;
        let bytes = histogram.split_whitespace().last().unwrap_or_default();
        results.record_value("live_heap_mib", to_mib(bytes.parse()?));
    }
    Ok(())
}

/// Alternates writes and reads until both rates are steady. Without a JIT compiler, one round is
/// enough.
pub(crate) fn warm_up(
    options: &BenchOptions,
    servers: &Deployment,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let measure_rate = |load, seconds| {
        let report = servers.run_load(load, options.scale_seconds(seconds))?;
        report.number_at("/per_second")
    };
    let started = Instant::now();
    let (mut writes, mut reads) = (Vec::new(), Vec::new());
    let verdict = loop {
        writes.push(measure_rate(WRITE_LOAD_ARGS, 6)?);
        reads.push(measure_rate(READ_LOAD_ARGS, 2)?);
        if servers.ensemble.server_kind(1) == ServerKind::Ours {
            return Ok(());
        }
        results.print_progress(&format!("writes/s {writes:.0?}, reads/s {reads:.0?}"));
        if is_steady(&writes) && is_steady(&reads) {
            break "Apache's throughput was steady";
        }
        if options.quick || writes.len() == WARM_UP_ROUNDS_MAX {
            break "**Apache may be faster than this table shows:** its throughput was not yet \
                   steady";
        }
    };
    let seconds = started.elapsed().as_secs();
    let sentence = format!("{verdict} after a warm-up of {seconds} s.");
    results.record_text("warm_up", sentence);
    Ok(())
}

/// Whether the last window is at most 5 % faster and 10 % slower than the window before it.
fn is_steady(rates: &[f64]) -> bool {
    let windows = rates.rchunks_exact(WARM_UP_WINDOW_ROUNDS);
    let sums: Vec<f64> = windows.map(|window| window.iter().sum()).collect();
    matches!(sums[..], [last, before, ..] if (0.9..=1.05).contains(&(last / before)))
}

fn measure_load(
    options: &BenchOptions,
    servers: &Deployment,
    load: &BenchLoad<'_>,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let report = servers.run_load(load.arguments, options.scale_seconds(load.seconds))?;
    // On a busy machine, a quick load can end before its first operation.
    if options.quick && report.number_at("/operations")? == 0.0 {
        return Ok(());
    }
    for (key, pointer, divisor) in [
        ("per_second", "/per_second", 1.0),
        ("cpu_micros", CPU_JSON_POINTER, 1.0),
        ("p50_ms", "/latency_micros/0/p50", 1e3),
        ("p99_ms", "/latency_micros/0/p99", 1e3),
    ] {
        let value = report.number_at(pointer)? / divisor;
        results.record_value(&format!("{}.{key}", load.name), value);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::is_steady;

    #[test]
    fn a_rate_is_steady_after_two_similar_windows() {
        assert!(!is_steady(&[9.0; 5]));
        assert!(!is_steady(&[3.0, 9.0, 9.0, 9.0, 9.0, 9.0]));
        assert!(is_steady(&[3.0, 9.0, 9.0, 9.0, 8.0, 10.0, 9.5]));
    }
}
