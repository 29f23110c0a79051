//! Servers with production settings, and the load that `zk bench` puts on them.

use std::net::SocketAddr;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use zk_tests::{Ensemble, EnsembleSettings, ServerKind, SrvrStatus, binary_path, reserve_address};

use crate::results::to_mib;
use crate::{BenchOptions, read_output, repository_root};

/// With these options, Java takes no page faults and does not resize its heap under load.
pub(crate) const JAVA_OPTIONS_FOR_SPEED: &str = "-Xms2g -Xmx2g -XX:+AlwaysPreTouch";
/// The default of Apache's start script. Only the pages that Java uses become resident.
pub(crate) const JAVA_OPTIONS_FOR_MEMORY: &str = "-Xmx1000m";
/// The timeout of sessions and of starts.
pub(crate) const SESSION_AND_START_TIMEOUT: Duration = Duration::from_secs(120);

/// A standalone server or an ensemble.
pub(crate) struct Deployment {
    pub(crate) ensemble: Ensemble,
    /// If this is set, the load uses this address with mutual TLS.
    secure_address: Option<SocketAddr>,
}

impl Deployment {
    /// Prepares empty data directories, and starts no server.
    pub(crate) fn new(options: &BenchOptions, kind: ServerKind, size: usize, java: &str) -> Self {
        let settings = settings_for_size(kind, size);
        let mut java_options: Vec<_> = java.split(' ').collect();
        if options.quick {
            java_options.extend(["-Xms64m", "-Xmx256m"]);
        }
        let ensemble =
            Ensemble::new(&settings.for_benchmark(&options.data_directory, &java_options));
        Self::from(ensemble)
    }

    /// Starts servers for a measurement of speed.
    pub(crate) fn start(options: &BenchOptions, kind: ServerKind, size: usize) -> Result<Self> {
        let mut deployment = Self::new(options, kind, size, JAVA_OPTIONS_FOR_SPEED);
        deployment.start_servers()?;
        Ok(deployment)
    }

    /// Starts one server with a secure client port, for a measurement of speed.
    pub(crate) fn start_with_tls(options: &BenchOptions, kind: ServerKind) -> Result<Self> {
        let mut deployment = Self::new(options, kind, 1, JAVA_OPTIONS_FOR_SPEED);
        let address = *deployment.secure_address.insert(reserve_address());
        deployment.ensemble.configure(1, |settings| {
            settings
                .set(
                    "serverCnxnFactory",
                    "org.apache.zookeeper.server.NettyServerCnxnFactory",
                )
                .set("secureClientPortAddress", &address.ip().to_string())
                .set("secureClientPort", &address.port().to_string())
                .set("ssl.keyStore.location", &tls_file("server.pem"))
                .set("ssl.trustStore.location", &tls_file("ca.pem"))
        });
        deployment.start_servers()?;
        // Apache's server opens the secure port after the other one.
        zk_tests::wait_until("the secure port is open", SESSION_AND_START_TIMEOUT, || {
            std::net::TcpStream::connect(address).is_ok()
        });
        Ok(deployment)
    }

    /// Starts all servers. Returns the time until the last one serves clients.
    pub(crate) fn start_servers(&mut self) -> Result<Duration> {
        let sids = self.ensemble.sids();
        self.ensemble.spawn_each(&sids);
        let started = Instant::now();
        for sid in sids {
            let server = self.ensemble.process(sid);
            // Apache's server never answers a word that arrives too early, so the timeout is short.
            let query = || server.send_word_within("srvr", Duration::from_millis(100));
            while !query().is_ok_and(|answer| SrvrStatus::parse(&answer).is_some()) {
                let log = || self.ensemble.log_tails(&[sid]);
                ensure!(
                    started.elapsed() < SESSION_AND_START_TIMEOUT,
                    "no start in time: {}",
                    log()
                );
                // The result is exact to 2 %, and the queries take little time from the server.
                thread::sleep(started.elapsed() / 50);
            }
        }
        Ok(started.elapsed())
    }

    pub(crate) fn connect_string(&self) -> String {
        let secure = self.secure_address.map(|address| vec![address]);
        to_connect_string(&secure.unwrap_or_else(|| self.ensemble.addresses()))
    }

    /// The address of a follower. A session on the leader writes faster, so a library with only one
    /// session must not choose its server.
    pub(crate) fn wait_for_follower(&mut self) -> Result<SocketAddr> {
        let ensemble = &mut self.ensemble;
        let leader = ensemble.wait_until_all_serve(SESSION_AND_START_TIMEOUT);
        let follower = ensemble.other_sids(leader).pop().context("no follower")?;
        Ok(ensemble.address(follower))
    }

    /// The resident memory of the first server.
    pub(crate) fn resident_mib(&self) -> Result<f64> {
        resident_mib(self.ensemble.process(1).pid())
    }

    /// Runs a [`load_command`] against these servers.
    pub(crate) fn run_load(&self, arguments: &str, duration: Duration) -> Result<LoadReport> {
        let sids = self.ensemble.sids().into_iter();
        let pids = Vec::from_iter(sids.map(|sid| self.ensemble.process(sid).pid()));
        let mut command = load_command(&self.connect_string(), &pids, arguments, duration);
        if self.secure_address.is_some() {
            command.env("ZK_TLS_CA", tls_file("ca.pem"));
            command.env("ZK_TLS_CERT", tls_file("client.pem"));
        }
        LoadReport::from_command(&mut command)
    }

    /// Creates znodes of 100 bytes below `/filled`, in directories of 1,000.
    pub(crate) fn create_znodes(&self, count: usize) -> Result<()> {
        let arguments = format!("fill --path=/filled --value-bytes=100 --keys={count}");
        self.run_load(&arguments, Duration::from_secs(1)).map(drop)
    }
}

impl From<Ensemble> for Deployment {
    fn from(ensemble: Ensemble) -> Self {
        Self {
            ensemble,
            secure_address: None,
        }
    }
}

pub(crate) fn to_connect_string(addresses: &[SocketAddr]) -> String {
    Vec::from_iter(addresses.iter().map(ToString::to_string)).join(",")
}

/// The settings of an ensemble, or of a standalone server if the size is 1.
pub(crate) fn settings_for_size(kind: ServerKind, size: usize) -> EnsembleSettings {
    match size {
        1 => EnsembleSettings::standalone(kind),
        _ => EnsembleSettings::new(&vec![kind; size]),
    }
}

/// `zk bench` with these arguments. It reports the resources of `pids`. The first tenth of the time
/// is not measured.
pub(crate) fn load_command(
    servers: &str,
    pids: &[u32],
    arguments: &str,
    duration: Duration,
) -> Command {
    let mut command = Command::new(binary_path("zk"));
    command
        .args(["--json", "--timeout=40s", "--server", servers, "bench"])
        .args(arguments.split(' '))
        .arg(format!("--warm-up={}ms", duration.as_millis() / 10))
        .arg(format!("--duration={}ms", duration.as_millis() * 9 / 10))
        .args(pids.iter().map(|pid| format!("--pid={pid}")));
    command
}

fn tls_file(name: &str) -> String {
    format!("{}/tests/golden/tls/{name}", repository_root().display())
}

pub(crate) fn resident_mib(pid: u32) -> Result<f64> {
    let status = procfs::process::Process::new(pid.cast_signed())?.status()?;
    Ok(to_mib(status.vmrss.context("process ended")? * 1024))
}

/// The JSON output of `zk bench`.
pub(crate) struct LoadReport(Value);

impl LoadReport {
    pub(crate) fn from_command(command: &mut Command) -> Result<Self> {
        Ok(Self(read_output(command)?.parse()?))
    }

    pub(crate) fn number_at(&self, pointer: &str) -> Result<f64> {
        let number = self.0.pointer(pointer).and_then(Value::as_f64);
        number.with_context(|| format!("the report has no {pointer}: {}", self.0))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_number_that_is_missing_in_a_report_is_an_error() {
        let report = super::LoadReport(serde_json::json!({ "per_second": 1.0 }));
        assert!(report.number_at("/latency_micros/0/p50").is_err());
    }
}
