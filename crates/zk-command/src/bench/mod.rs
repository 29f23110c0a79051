//! The benchmark: creates load on servers, and measures their speed and their resources.
//!
//! The load does not come from `zk-client`. There, each request passes a queue, a task and a
//! future. This costs more CPU time than a fast server needs for the answer, and both share the
//! machine. Here, a session is one task that keeps a window of prepared frames full. It sends
//! requests and reads replies in batches ([`wire`], [`pipeline`]). It checks the number, the error
//! code and the data length of every reply.

mod connect;
mod fanout;
mod idle;
mod lock;
mod pipeline;
mod process;
mod report;
mod run;
mod wire;

use std::net::SocketAddr;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::parse::parse_duration;

pub(crate) use run::run;

/// Options of `bench`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
The sessions are spread evenly over the servers in --server. The benchmark creates znodes under
--path and deletes them at the end. It does not delete znodes that existed before, such as those
of fill.

The latency of a request is the time from writing it to the socket until its reply was read. It
includes the wait for earlier requests of the same session.

With --pid, zk reports the CPU time and memory of the server. The server must run on this
machine.")]
pub(crate) struct BenchArgs {
    /// The work of the sessions
    pub(crate) workload: Workload,
    /// Number of sessions
    #[arg(long, default_value_t = 30, value_parser = parse_positive)]
    pub(crate) sessions: usize,
    /// How many requests each session sends before waiting for replies (read, write, mix, fill)
    #[arg(long, default_value_t = 16, value_parser = parse_positive)]
    pub(crate) in_flight: usize,
    /// Length of each znode's data in bytes
    #[arg(long, default_value_t = 1024)]
    pub(crate) value_bytes: usize,
    /// Number of znodes that the requests use; for lock, the number of locks
    #[arg(long, default_value_t = 1000, value_parser = parse_key_count)]
    pub(crate) keys: usize,
    /// Share of reads in mix, in percent
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) read_percent: u8,
    /// How long to measure
    #[arg(long, default_value = "10s", value_parser = parse_duration, value_name = "D")]
    pub(crate) duration: Duration,
    /// How long to run the same load before measuring
    #[arg(long, default_value = "2s", value_parser = parse_duration, value_name = "D")]
    pub(crate) warm_up: Duration,
    /// Process ids of the servers, separated by commas, to report their CPU time and memory
    #[arg(long = "pid", value_name = "PID", value_delimiter = ',')]
    pub(crate) pids: Vec<u32>,
    /// The znode below which the benchmark creates its own
    #[arg(long, default_value = "/zk-bench")]
    pub(crate) path: String,
    /// Number of threads that send requests
    #[arg(long, default_value_t = 1, value_parser = parse_positive)]
    pub(crate) threads: usize,
    /// Do not delete the znodes at the end
    #[arg(long)]
    pub(crate) keep: bool,
}

/// The work of the sessions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// Read data
    Read,
    /// Replace data
    Write,
    /// Read and replace data
    Mix,
    /// Take and release locks
    Lock,
    /// One session writes a znode that all others watch
    Fanout,
    /// Open and close sessions, each on a new connection
    Connect,
    /// Send nothing but pings
    Idle,
    /// Create the znodes and keep them. Ignores --duration
    Fill,
}

/// The servers to measure, and the identities of the sessions.
#[derive(Debug)]
pub(crate) struct BenchTarget {
    /// The hosts and their addresses. The sessions are spread evenly over them.
    pub(crate) servers: Vec<(String, SocketAddr)>,
    pub(crate) connector: crate::security::Connector,
    pub(crate) sasl: Option<zk_client::ClientLogin>,
    pub(crate) session_timeout: Duration,
    pub(crate) read_only: bool,
    /// Every session authenticates with these identities.
    pub(crate) auth: Vec<(String, String)>,
}

/// A key has seven digits in its path.
const KEYS_MAX: usize = 10_000_000;

fn parse_positive(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number @ 1..) => Ok(number),
        _ => Err("expected a number of at least 1".to_owned()),
    }
}

fn parse_key_count(text: &str) -> Result<usize, String> {
    parse_positive(text).and_then(|number| match number {
        ..=KEYS_MAX => Ok(number),
        _ => Err(format!("expected a number up to {KEYS_MAX}")),
    })
}
