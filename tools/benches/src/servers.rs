//! Measures `zk-server` and Apache's server, alone and as an ensemble of three.

use std::process::Command;
use std::time::Instant;

use anyhow::Result;
use zk_tests::ServerKind;

use crate::deployment::{Deployment, JAVA_OPTIONS_FOR_MEMORY};
use crate::results::{BenchmarkResults, to_mib, to_millis};
use crate::{BenchOptions, read_output};

pub(crate) const READ_LOAD_ARGS: &str =
    "read --sessions=30 --in-flight=16 --value-bytes=1024 --keep";
const WRITE_LOAD_ARGS: &str = "write --sessions=30 --in-flight=16 --value-bytes=1024 --keep";
pub(crate) const CPU_JSON_POINTER: &str = "/server/cpu_micros_per_operation";

/// A warm-up compares two windows of this many rounds. A round takes 8 s.
const WARM_UP_WINDOW_ROUNDS: usize = 3;
/// Limits the length of the run.
const WARM_UP_ROUNDS_MAX: usize = 12;

pub(crate) fn measure_all(options: &BenchOptions, results: &mut BenchmarkResults) {
    for (product, kind) in [
        ("zk-server", ServerKind::Ours),
        ("Apache", ServerKind::Apache),
    ] {
        results.run_measurement(product, "memory", |results| {
            measure_memory(options, kind, results)
        });
        results.run_measurement(product, "standalone", |results| {
            let server = Deployment::start(options, kind, 1)?;
            warm_up(options, &server, results)?;
            measure_load(options, &server, ("write", WRITE_LOAD_ARGS, 10), results)?;
            measure_load(options, &server, ("read", READ_LOAD_ARGS, 4), results)
        });
        results.run_measurement(product, "tls", |results| {
            let server = Deployment::start_with_tls(options, kind)?;
            warm_up(options, &server, results)?;
            measure_load(options, &server, ("write", WRITE_LOAD_ARGS, 10), results)?;
            measure_load(options, &server, ("read", READ_LOAD_ARGS, 4), results)?;
            measure_load(
                options,
                &server,
                ("connect", "connect --sessions=30", 10),
                results,
            )
        });
        results.run_measurement(product, "ensemble", |results| {
            measure_ensemble(options, kind, results)
        });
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

fn measure_ensemble(
    options: &BenchOptions,
    kind: ServerKind,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let servers = Deployment::start(options, kind, 3)?;
    warm_up(options, &servers, results)?;
    let sessions = options.scale_count(2_000) + 1;
    for load in [
        ("write", WRITE_LOAD_ARGS, 10),
        ("read", READ_LOAD_ARGS, 4),
        ("serial_write", "write --sessions=1 --in-flight=1 --keep", 4),
        ("lock", "lock --sessions=50 --keys=50 --keep", 6),
        ("fanout", &format!("fanout --sessions={sessions} --keep"), 4),
    ] {
        let result = measure_load(options, &servers, load, results);
        results.record_failure(result);
    }
    Ok(())
}

/// Alternates writes and reads until both rates are steady. Without a JIT compiler, one round is
/// enough.
fn warm_up(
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
    (name, arguments, seconds): (&str, &str, u64),
    results: &mut BenchmarkResults,
) -> Result<()> {
    let duration = options.scale_seconds(seconds);
    if servers.ensemble.server_kind(1) == ServerKind::Apache && !matches!(name, "read" | "write") {
        // The warm-up has not run the code for this load.
        servers.run_load(arguments, duration)?;
    }
    let report = servers.run_load(arguments, duration)?;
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
        results.record_value(&format!("{name}.{key}"), value);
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
