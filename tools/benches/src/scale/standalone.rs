//! Measures the start of one server from a snapshot, and a backup of that server.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use procfs::process::Process;
use zk_tests::binary_path;

use super::TreeSubject;
use crate::deployment::Deployment;
use crate::results::{BenchmarkResults, to_mib};

const MEMORY_POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) fn start_server(
    subject: &TreeSubject<'_>,
    results: &mut BenchmarkResults,
) -> Result<Deployment> {
    let mut server = subject.prepare_servers(1);
    let snapshot_bytes = subject.tree.write_snapshot(server.ensemble.data_dir(1))?;
    results.record_value("snapshot_mib", to_mib(snapshot_bytes));
    results.record_value("seconds", server.start_servers()?.as_secs_f64());
    let znodes = server.ensemble.mntr_stats(1).number("znode_count") as f64;
    ensure!(
        znodes >= subject.tree.znodes() as f64,
        "the server has loaded only {znodes} znodes"
    );
    let resident_mib = server.resident_mib()?;
    results.record_value("mib", resident_mib);
    results.record_value("bytes_per_znode", resident_mib / to_mib(1) / znodes);
    let peak_bytes = server.ensemble.process(1).peak_memory_bytes();
    results.record_value("peak_mib", to_mib(peak_bytes));
    Ok(server)
}

pub(super) fn measure_backup(
    _: &TreeSubject<'_>,
    server: &mut Deployment,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let file = server.ensemble.directory().join("backup");
    let process = server.ensemble.process(1);
    let mib_before = server.resident_mib()?;
    // This resets the peak to the present memory (proc_pid_clear_refs(5)).
    std::fs::write(format!("/proc/{}/clear_refs", process.pid()), "5")?;

    let mut download = Command::new(binary_path("zk"));
    download.args(["--server", &server.connect_string()]);
    download.env("ZK_AUTH", "digest:super:golden");
    measure_command("download", download.arg("backup").arg(&file), results)?;
    let added_mib = to_mib(process.peak_memory_bytes()) - mib_before;
    results.record_value("server_mib", added_mib.max(0.0));

    let mut verify = Command::new(binary_path("zk"));
    verify.args(["backup", "--verify"]).arg(&file);
    measure_command("verify", &mut verify, results)?;
    Ok(std::fs::remove_file(file)?)
}

/// Records the time and the peak memory of a command that must succeed.
fn measure_command(
    name: &str,
    command: &mut Command,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let started = Instant::now();
    let mut child = command.spawn()?;
    let process = Process::new(child.id().cast_signed())?;
    let mut peak_kib = 0;
    let status = loop {
        // A process that has ended reports no memory.
        let reported_kib = process.status().ok().and_then(|status| status.vmhwm);
        peak_kib = reported_kib.unwrap_or(peak_kib);
        match child.try_wait()? {
            Some(status) => break status,
            None => thread::sleep(MEMORY_POLL_INTERVAL),
        }
    };
    ensure!(status.success(), "{command:?} failed with {status}");
    results.record_value(&format!("{name}_seconds"), started.elapsed().as_secs_f64());
    results.record_value(&format!("{name}_mib"), to_mib(peak_kib * 1024));
    Ok(())
}
