//! Counts the instructions that server processes execute for an operation, with callgrind.
//!
//! The work of a server depends on how messages fall into batches. These rules make it repeatable
//! on a busy machine:
//!
//! - The servers and the client share one CPU. The servers have real-time priority, so their
//!   threads always run in the same order, and the client continues only when all are idle.
//! - The data is in memory, so no thread waits for a disk.
//! - Ticks and heartbeats are so rare that no timer expires and no client needs pings.
//!
//! The crate `gungraun` measures one process from start to end, and needs an optimized build of its
//! runner. Here, `vgdb` resets and reads the counters of several processes while they run.

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tempfile::TempDir;
use zk_proto::{
    AddWatch, AddWatchMode, CreateMode, MultiOp, MultiResult, PageRequest, Request, Response, Xid,
};
use zk_testkit::raw::{RawClient, create, create_op, delete, get_children, get_data, set_data};
use zk_tests::{Ensemble, ServerKind};

use crate::deployment::{SESSION_AND_START_TIMEOUT, settings_for_size};
use crate::{read_output, repository_root, scratch_directory};

const RECORD_FILE: &str = "tools/benches/instructions.json";
/// A count may exceed the recorded one by this much.
const TOLERANCE_PERCENT: f64 = 3.0;
const TICK: Duration = Duration::from_mins(10);
/// Reads and writes use as many znodes, bytes and requests in flight as the timed benchmarks.
const ZNODES: usize = 1_000;
const VALUE: [u8; 1024] = [b'v'; 1024];
const IN_FLIGHT: usize = 16;
const WATCHERS: usize = 1_000;
const LOCK_WAITERS: usize = 500;
/// The writes in a tree are counted from one snapshot until this many more are written.
const SNAPSHOTS: usize = 2;

type InstructionCounts = BTreeMap<String, u64>;

#[derive(Debug, clap::Args)]
pub(crate) struct InstructionOptions {
    /// The binary zk-server
    #[arg(long)]
    server: PathBuf,
    /// Record the counts in tools/benches/instructions.json instead of comparing them
    #[arg(long)]
    record: bool,
    /// Instead, count a write with its share of snapshots beside this many znodes of 100 bytes
    #[arg(long, value_name = "ZNODES", num_args = 1.., conflicts_with = "record")]
    tree_sizes: Vec<usize>,
}

pub(crate) fn count_instructions(options: &InstructionOptions) -> Result<()> {
    use_one_cpu()?;
    let server = &options.server.canonicalize().context("no such server")?;
    for &znodes in &options.tree_sizes {
        let count = count_write_with_snapshots(server, znodes)?;
        println!("a write beside {znodes} znodes: {count}");
    }
    if !options.tree_sizes.is_empty() {
        return Ok(());
    }
    let counts = count_operations(server)?;
    let file = repository_root().join(RECORD_FILE);
    if options.record {
        fs::write(&file, serde_json::to_string_pretty(&counts)? + "\n")?;
    }
    compare_counts(&counts, &serde_json::from_slice(&fs::read(file)?)?)
}

/// Binds this process and its future children to the first CPU that it may use.
fn use_one_cpu() -> Result<()> {
    let status = procfs::process::Process::myself()?.status()?;
    let allowed = status.cpus_allowed_list.unwrap_or_default();
    let (first, _) = allowed.first().context("no list of CPUs")?;
    let arguments = [first.to_string(), process::id().to_string()];
    read_output(Command::new("taskset").arg("-pc").args(arguments)).map(drop)
}

fn count_operations(server: &Path) -> Result<InstructionCounts> {
    let mut counts = InstructionCounts::new();
    measure_create_in_multi(server, &mut counts)?;
    let mut one = CountedServers::start(server, 1)?;
    let mut client = one.connect()?;
    create_znodes(&mut client, "/load", ZNODES, &VALUE)?;
    one.measure(&mut counts, "read", 250, |round| {
        call_pipelined(&mut client, round, get_data)
    })?;
    one.measure(&mut counts, "write", 250, |round| write(&mut client, round))?;
    client.call_ok(create("/lock", None, CreateMode::Persistent))?;
    one.measure(&mut counts, "lock_cycle", 500, |_| lock_cycle(&mut client))?;
    let watchers = (0..WATCHERS).map(|_| one.connect_watcher("/lock"));
    let mut watchers = watchers.collect::<Result<Vec<_>>>()?;
    one.measure(&mut counts, "event_to_1000_watchers", 20, |_| {
        client.call_ok(set_data("/lock", b"changed"))?;
        for watcher in &mut watchers {
            ensure!(watcher.receive_header()?.xid == Xid::NOTIFICATION);
        }
        Ok(1)
    })?;
    measure_hand_over(&mut one, &mut counts)?;
    drop(one);

    let mut three = CountedServers::start(server, 3)?;
    let mut client = three.connect()?;
    create_znodes(&mut client, "/load", ZNODES, &VALUE)?;
    three.measure(&mut counts, "write_on_three_servers", 250, |round| {
        write(&mut client, round)
    })?;
    Ok(counts)
}

/// Creates znodes with names of 24 bytes, paths of 115 and data of 46. A multi has 90 of them for
/// one of 20 directories, and 10 for a directory that all multis share.
fn measure_create_in_multi(server: &Path, counts: &mut InstructionCounts) -> Result<()> {
    const TABLES: usize = 20;
    let directory =
        |table| format!("/database/tables/{table:038}/shard_01/replicas/replica_01/parts");
    let mode = CreateMode::Persistent;
    let mut one = CountedServers::start(server, 1)?;
    let mut client = one.connect()?;
    for table in 0..=TABLES {
        let path = directory(table) + "/";
        for (end, _) in path.match_indices('/').skip(1) {
            // The first two levels may exist. If another one is missing, a multi fails.
            client.call(create(path.split_at(end).0, None, mode))?;
        }
    }
    let mut created = 0_u64;
    one.measure(counts, "create_in_multi", 200, |round| {
        let ops = (0..100).map(|index| {
            created += 1;
            let table = if index < 90 { round % TABLES } else { TABLES };
            let path = format!("{}/{:024x}", directory(table), created.reverse_bits());
            MultiOp::Create(create_op(&path, Some(&[b'v'; 46]), mode))
        });
        let Response::Multi(results) = client.call_ok(Request::Multi(ops.collect()))? else {
            bail!("the reply to a multi has no results");
        };
        let is_error = |result| matches!(result, &MultiResult::Error(_));
        ensure!(!results.iter().any(is_error), "a multi failed: {results:?}");
        Ok(results.len())
    })
}

fn count_write_with_snapshots(server: &Path, znodes: usize) -> Result<u64> {
    let mut one = CountedServers::start(server, 1)?;
    let mut client = one.connect()?;
    create_znodes(&mut client, "/load", ZNODES, &VALUE)?;
    create_znodes(&mut client, "/filled", znodes, &[b'v'; 100])?;
    let directory = one.ensemble.data_dir(1).join("version-2");
    let mut write_until_snapshots = |count| {
        let mut writes = 0;
        for _ in 0..count {
            let before = newest_snapshot_zxid(&directory)?;
            while newest_snapshot_zxid(&directory)? == before {
                for round in 0..ZNODES / IN_FLIGHT {
                    writes += write(&mut client, round)?;
                }
            }
        }
        Ok(writes)
    };
    write_until_snapshots(1)?;
    let name = format!("write_beside_{znodes}");
    one.count(&name, || write_until_snapshots(SNAPSHOTS))
}

fn newest_snapshot_zxid(directory: &Path) -> Result<Option<u64>> {
    let parse_zxid = |name: OsString| {
        let zxid = name.to_str()?.strip_prefix("snapshot.")?;
        u64::from_str_radix(zxid, 16).ok()
    };
    let entries = fs::read_dir(directory)?.collect::<Result<Vec<_>, _>>()?;
    let names = entries.iter().map(fs::DirEntry::file_name);
    Ok(names.filter_map(parse_zxid).max())
}

/// Prints the counts, and fails if one is too high.
fn compare_counts(counts: &InstructionCounts, recorded: &InstructionCounts) -> Result<()> {
    println!("| operation | instructions | recorded | change |\n|---|---:|---:|---:|");
    let mut grown = Vec::new();
    for (name, &count) in counts {
        let recorded = recorded.get(name).copied().unwrap_or_default();
        let percent = (count as f64 / recorded as f64 - 1.0) * 100.0;
        println!("| {name} | {count} | {recorded} | {percent:+.1} % |");
        if percent > TOLERANCE_PERCENT {
            grown.push(name.as_str());
        }
    }
    ensure!(
        grown.is_empty(),
        "more than {TOLERANCE_PERCENT} % above {RECORD_FILE}: {}; find the cause with \
         callgrind_annotate and the files in target/benchmarks, or accept it with --record",
        grown.join(", ")
    );
    Ok(())
}

/// Creates znodes in directories of 1,000, as `zk bench` does.
fn create_znodes(client: &mut RawClient, root: &str, count: usize, value: &[u8]) -> Result<()> {
    let mode = CreateMode::Persistent;
    client.call_ok(create(root, None, mode))?;
    for first in (0..count).step_by(1_000) {
        client.call_ok(create(&format!("{root}/{:04}", first / 1_000), None, mode))?;
        let indices = first..count.min(first + 1_000);
        let requests = indices.map(|index| create(&znode_path(root, index), Some(value), mode));
        client.call_all_ok(&Vec::from_iter(requests))?;
    }
    Ok(())
}

fn znode_path(root: &str, index: usize) -> String {
    format!("{root}/{:04}/{:03}", index / 1_000, index % 1_000)
}

fn write(client: &mut RawClient, round: usize) -> Result<usize> {
    call_pipelined(client, round, |path| set_data(path, &VALUE))
}

fn call_pipelined(
    client: &mut RawClient,
    round: usize,
    request: fn(&str) -> Request,
) -> Result<usize> {
    let indices = round * IN_FLIGHT..(round + 1) * IN_FLIGHT;
    let requests = indices.map(|index| request(&znode_path("/load", index % ZNODES)));
    client.call_all_ok(&Vec::from_iter(requests))?;
    Ok(IN_FLIGHT)
}

/// Takes a free lock and releases it, with one request at a time.
fn lock_cycle(client: &mut RawClient) -> Result<usize> {
    let contender = create("/lock/lock-", None, CreateMode::EphemeralSequential);
    let Response::PathAndStat(path, _) = client.call_ok(contender)? else {
        bail!("the reply to a create has no path");
    };
    client.call_ok(get_children("/lock", false))?;
    client.call_ok(delete(&path, -1))?;
    Ok(1)
}

/// Counts the hand-over of a mutex with the requests of the recipe. The holder releases the mutex
/// and joins the queue again, and its successor confirms that it is first.
fn measure_hand_over(servers: &mut CountedServers, counts: &mut InstructionCounts) -> Result<()> {
    let mut client = servers.connect()?;
    client.call_ok(create("/mutex", None, CreateMode::Persistent))?;
    let mut queue = VecDeque::new();
    for _ in 0..=LOCK_WAITERS {
        join_mutex_queue(&mut client, &mut queue)?;
    }
    servers.measure(counts, "hand_over_with_500_waiters", 200, |_| {
        let holder = queue.pop_front().context("no holder")?;
        client.call_ok(delete(&holder, -1))?;
        let successor = queue.front().context("no successor")?;
        client.call_ok(mutex_page(successor.trim_start_matches("/mutex/")))?;
        join_mutex_queue(&mut client, &mut queue)?;
        Ok(1)
    })
}

/// Creates a contender with a name of the recipe's length, and watches its predecessor.
fn join_mutex_queue(client: &mut RawClient, queue: &mut VecDeque<String>) -> Result<()> {
    let prefix = "/mutex/_c_0d31d2f4-3f43-4d0b-8f07-1e5b41a1d0a7-lock-";
    let contender = create(prefix, None, CreateMode::EphemeralSequential);
    client.send(&[contender, mutex_page("lock-")])?;
    let Ok(Response::PathAndStat(own_path, _)) = client.receive()?.into_result() else {
        bail!("the reply to a create has no path");
    };
    ensure!(client.receive()?.header.err.is_ok(), "a page failed");
    if let Some(path) = queue.back().cloned() {
        client.call_ok(Request::GetData { path, watch: true })?;
    }
    queue.push_back(own_path);
    Ok(())
}

fn mutex_page(up_to: &str) -> Request {
    Request::Page(Box::new(PageRequest {
        path: "/mutex".into(),
        count_max: u32::MAX,
        bytes_max: 1 << 20,
        up_to: Some(up_to.into()),
        ..PageRequest::default()
    }))
}

/// Servers under callgrind.
struct CountedServers {
    ensemble: Ensemble,
    /// Contains the pipes of `vgdb` and the files that callgrind writes.
    directory: TempDir,
    dumps: usize,
}

impl CountedServers {
    fn start(server: &Path, size: usize) -> Result<Self> {
        let launcher = "chrt --fifo 1 valgrind --tool=callgrind --instr-atstart=no";
        let directory = TempDir::new_in(scratch_directory())?;
        let output = format!("--callgrind-out-file={}/%p", directory.path().display());
        let launcher = launcher.split(' ').map(String::from);
        let launcher = launcher.chain([output, vgdb_prefix(&directory)]);
        let settings = settings_for_size(ServerKind::Ours, size)
            .for_benchmark(Path::new("/dev/shm"), &[])
            .set("tickTime", &TICK.as_millis().to_string())
            .set("failover.timeoutMs", &TICK.as_millis().to_string())
            .with_binary(server, launcher.collect());
        let mut ensemble = Ensemble::new(&settings);
        // If two members elect the leader, it is always the second one.
        let mut started = Vec::new();
        for sid in ensemble.sids() {
            ensemble.spawn(sid);
            started.push(sid);
            if started.len() > size / 2 {
                ensemble.wait_until_serving(&started, SESSION_AND_START_TIMEOUT);
            }
        }
        Ok(Self {
            ensemble,
            directory,
            dumps: 0,
        })
    }

    /// Connects to a follower, or to the only server.
    fn connect(&self) -> Result<RawClient> {
        let client = RawClient::connect(self.ensemble.address(1), 2 * TICK)?;
        Ok(client.without_pings())
    }

    fn connect_watcher(&self, path: &str) -> Result<RawClient> {
        let mut watcher = self.connect()?;
        let (path, mode) = (path.to_owned(), AddWatchMode::Persistent as i32);
        watcher.call_ok(Request::AddWatch(AddWatch { path, mode }))?;
        Ok(watcher)
    }

    /// Counts rounds of operations, after a warm-up in which buffers and tables grow.
    fn measure(
        &mut self,
        counts: &mut InstructionCounts,
        name: &str,
        rounds: usize,
        mut run_round: impl FnMut(usize) -> Result<usize>,
    ) -> Result<()> {
        let mut run_rounds = |count| (0..count).map(&mut run_round).sum::<Result<usize>>();
        run_rounds(rounds / 4)?;
        counts.insert(name.to_owned(), self.count(name, || run_rounds(rounds))?);
        Ok(())
    }

    /// The instructions of all servers for each operation. `run` returns the number of operations.
    /// The profile of each server stays in the file `NAME.SID.callgrind`.
    fn count(&mut self, name: &str, run: impl FnOnce() -> Result<usize>) -> Result<u64> {
        self.send_to_callgrind(&["-c", "instrumentation on", "-c", "zero"])?;
        let operations = run()?;
        self.send_to_callgrind(&["-c", "dump", "-c", "instrumentation off"])?;
        self.dumps += 1;
        let mut instructions = 0;
        for sid in self.ensemble.sids() {
            let dump = format!("{}.{}", self.ensemble.process(sid).pid(), self.dumps);
            let profile = scratch_directory().join(format!("{name}.{sid}.callgrind"));
            fs::rename(self.directory.path().join(dump), &profile)
                .context("callgrind wrote no file")?;
            let text = fs::read_to_string(profile)?;
            let total = text.lines().find_map(|line| line.strip_prefix("totals: "));
            let total: u64 = total.context("the profile has no totals")?.parse()?;
            ensure!(total > 0, "callgrind counted nothing in server {sid}");
            instructions += total;
        }
        Ok(instructions / operations as u64)
    }

    fn send_to_callgrind(&self, commands: &[&str]) -> Result<()> {
        for sid in self.ensemble.sids() {
            let pid = format!("--pid={}", self.ensemble.process(sid).pid());
            let target = [pid, vgdb_prefix(&self.directory)];
            read_output(Command::new("vgdb").args(target).args(commands))?;
        }
        Ok(())
    }
}

fn vgdb_prefix(directory: &TempDir) -> String {
    format!("--vgdb-prefix={}/vgdb", directory.path().display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_fails_if_it_grew_by_more_than_three_percent_or_has_no_record() {
        let counts = |name: &str, count| InstructionCounts::from([(name.to_owned(), count)]);
        let recorded = counts("read", 1_000);
        compare_counts(&counts("read", 500), &recorded).unwrap();
        compare_counts(&counts("read", 1_029), &recorded).unwrap();
        compare_counts(&counts("read", 1_031), &recorded).unwrap_err();
        compare_counts(&counts("write", 1), &recorded).unwrap_err();
    }
}
