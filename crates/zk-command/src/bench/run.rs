//! A run. It creates znodes, connects, warms up, measures and cleans up.
//!
//! ```text
//! Connect ──► WarmUp ──► Measure ──► Stop      seen by all sessions, on all threads
//! ```
#![expect(
    clippy::disallowed_methods,
    reason = "starts threads and measures time"
)]

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use bytes::Bytes;
use futures::StreamExt;
use indicatif::{ProgressBar, ProgressStyle};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::task::LocalSet;
use zk_proto::{ErrorCode, OpCode, Request, Response};

use super::fanout::FanoutRound;
use super::process::ProcessUsage;
use super::report::{BenchReport, LatencyHistograms};
use super::wire::BenchConnection;
use super::{BenchArgs, BenchTarget, Workload, connect, fanout, idle, lock, pipeline};
use crate::shell::words::as_argument;

/// The number of sessions that a thread opens at the same time.
const CONCURRENT_CONNECTS_MAX: usize = 64;
/// The time between two updates of the progress bar.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BenchPhase {
    Connect,
    WarmUp,
    Measure,
    Stop,
}

/// The paths of the znodes, in the form `root/dddd/ddd`. Each parent has a thousand children.
#[derive(Debug, Clone)]
pub(crate) struct KeyPaths {
    root: String,
    count: usize,
}

impl KeyPaths {
    pub(crate) fn new(root: &str, count: usize) -> Self {
        let root = root.trim_end_matches('/').to_owned();
        Self { root, count }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn path(&self, key: usize) -> String {
        format!("{}/{:04}/{:03}", self.root, key / 1000, key % 1000)
    }

    fn parents(&self) -> impl Iterator<Item = String> {
        (0..self.count.div_ceil(1000)).map(|parent| format!("{}/{parent:04}", self.root))
    }

    /// The offset of the part of a path that differs between the keys.
    pub(crate) fn digits_offset(&self) -> usize {
        self.root.len() + 1
    }

    /// The part of a path that differs between the keys.
    pub(crate) fn digits(&self, key: usize) -> [u8; 8] {
        let digit =
            |power: usize| b'0' + u8::try_from(key / power % 10).expect("a digit is below ten");
        let [a, b, c] = [1_000_000, 100_000, 10_000].map(digit);
        let [d, e, f, g] = [1000, 100, 10, 1].map(digit);
        [a, b, c, d, b'/', e, f, g]
    }
}

/// The state that the task of a session shares with the run.
pub(crate) struct SessionContext {
    pub(crate) keys: KeyPaths,
    phases: watch::Receiver<BenchPhase>,
    latencies: Rc<RefCell<LatencyHistograms>>,
    completed_ops: Arc<AtomicU64>,
    /// Shows how many znodes were created or deleted.
    progress_bar: ProgressBar,
}

impl SessionContext {
    pub(crate) fn phase(&self) -> BenchPhase {
        *self.phases.borrow()
    }

    pub(crate) fn phase_receiver(&self) -> watch::Receiver<BenchPhase> {
        self.phases.clone()
    }

    /// Adds a number of created or deleted znodes to the progress.
    pub(crate) fn add_progress(&self, znodes: u64) {
        self.progress_bar.inc(znodes);
    }

    /// Counts an operation that began in `phase`.
    pub(crate) fn record_latency(&self, phase: BenchPhase, op: OpCode, took: Duration) {
        if phase == BenchPhase::Measure {
            self.latencies.borrow_mut().record(op, took);
            self.completed_ops.fetch_add(1, Ordering::Relaxed);
        }
    }
}

type LoadThread = JoinHandle<anyhow::Result<LatencyHistograms>>;

/// The state that all threads of a run share.
struct SharedRunState {
    args: BenchArgs,
    keys: KeyPaths,
    target: BenchTarget,
    progress_bar: ProgressBar,
    fanout_round: FanoutRound,
    phases: watch::Receiver<BenchPhase>,
    completed_ops: Arc<AtomicU64>,
}

/// Runs a benchmark. `root` is the path for its znodes on the server.
pub(crate) fn run(
    args: &BenchArgs,
    target: BenchTarget,
    root: &str,
    progress_bar: &ProgressBar,
) -> anyhow::Result<BenchReport> {
    let keys = KeyPaths::new(root, args.keys);
    let (phases, seen) = watch::channel(BenchPhase::Connect);
    let shared = Arc::new(SharedRunState {
        args: args.clone(),
        keys,
        target,
        progress_bar: progress_bar.clone(),
        fanout_round: FanoutRound::new(),
        phases: seen,
        completed_ops: Arc::default(),
    });
    let created = block_on(create_nodes(&shared))?;
    let before = ProcessUsage::of_processes(&args.pids)?;
    shared.start_progress_count("connecting", args.sessions);
    let connecting = Instant::now();
    let threads = start_threads(&shared)?;
    let mut report = BenchReport::new(args, connecting.elapsed());
    if args.workload != Workload::Fill {
        phases.send_replace(BenchPhase::WarmUp);
        wait_showing_progress(&shared, "warming up", &threads, Some(args.warm_up));
    }
    let own_start = ProcessUsage::of_this_process()?;
    let start = ProcessUsage::of_processes(&args.pids)?;
    let started = Instant::now();
    phases.send_replace(BenchPhase::Measure);
    let limit = (args.workload != Workload::Fill).then_some(args.duration);
    wait_showing_progress(&shared, "measuring", &threads, limit);
    let elapsed = started.elapsed();
    let end = ProcessUsage::of_processes(&args.pids)?;
    let own_end = ProcessUsage::of_this_process()?;
    phases.send_replace(BenchPhase::Stop);
    let mut latencies = LatencyHistograms::default();
    for thread in threads {
        match thread.join() {
            Ok(part) => latencies.merge(&part?),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }
    if !args.keep && args.workload != Workload::Fill {
        block_on(delete_created_nodes(&shared, created))?;
    }
    report.set_measurements(
        &latencies,
        elapsed,
        own_end.cpu.saturating_sub(own_start.cpu),
    );
    if let (Some(before), Some(start), Some(end)) = (before, start, end) {
        let idle = args.workload == Workload::Idle;
        report.set_server_usage(before, start, end, idle);
    }
    Ok(report)
}

impl SharedRunState {
    /// Starts to count up to `total`.
    fn start_progress_count(&self, what: &'static str, total: usize) {
        self.reset_progress_bar(what, "{msg} {wide_bar} {pos}/{len}", total as u64);
    }

    fn reset_progress_bar(&self, what: &'static str, template: &str, total: u64) {
        let style = ProgressStyle::with_template(template).expect("the template is constant");
        self.progress_bar.set_style(style);
        self.progress_bar.set_length(total);
        self.progress_bar.set_position(0);
        self.progress_bar.set_prefix("");
        self.progress_bar.set_message(what);
    }
}

/// Waits until `limit` is over or a thread has failed. Without a limit, it waits until all threads
/// have ended.
fn wait_showing_progress(
    shared: &SharedRunState,
    what: &'static str,
    threads: &[LoadThread],
    limit: Option<Duration>,
) {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    match limit {
        Some(limit) => shared.reset_progress_bar(what, "{msg} {wide_bar} {prefix}", millis(limit)),
        None => shared.start_progress_count(what, shared.keys.count),
    }
    let started = Instant::now();
    loop {
        let elapsed = started.elapsed();
        let over = match limit {
            Some(limit) => elapsed >= limit || threads.iter().any(JoinHandle::is_finished),
            None => threads.iter().all(JoinHandle::is_finished),
        };
        if over {
            return;
        }
        std::thread::sleep(limit.map_or(PROGRESS_INTERVAL, |limit| {
            PROGRESS_INTERVAL.min(limit - elapsed)
        }));
        let completed_ops = shared.completed_ops.load(Ordering::Relaxed);
        shared
            .progress_bar
            .set_position(limit.map_or(completed_ops, |_| millis(elapsed)));
        shared
            .progress_bar
            .set_prefix(format!("{completed_ops} operations"));
    }
}

/// Starts the threads, and waits until all sessions are open.
fn start_threads(shared: &Arc<SharedRunState>) -> anyhow::Result<Vec<LoadThread>> {
    let (ready, readies) = mpsc::channel();
    let count = shared.args.threads.min(shared.args.sessions);
    let threads: Vec<LoadThread> = (0..count)
        .map(|thread| {
            let (shared, ready) = (Arc::clone(shared), ready.clone());
            std::thread::spawn(move || {
                let local = LocalSet::new();
                let latencies = Rc::default();
                let run = run_thread(&shared, thread, count, &ready, Rc::clone(&latencies));
                build_runtime()?.block_on(local.run_until(run))?;
                Ok(latencies.take())
            })
        })
        .collect();
    drop(ready);
    // A thread that fails drops its end of the channel. Joining the thread returns its error.
    if readies.into_iter().take(count).count() < count {
        for thread in threads {
            if thread.is_finished() {
                thread
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
            }
        }
        bail!("a thread ended before its sessions were open");
    }
    Ok(threads)
}

/// Opens the sessions of one thread and runs them to the end.
async fn run_thread(
    shared: &Arc<SharedRunState>,
    thread: usize,
    threads: usize,
    ready: &mpsc::Sender<()>,
    latencies: Rc<RefCell<LatencyHistograms>>,
) -> anyhow::Result<()> {
    let share = (thread..shared.args.sessions).step_by(threads);
    let opening = share.map(|index| async move {
        let connection = shared.open_session(index).await?;
        shared.progress_bar.inc(1);
        Ok((index, connection))
    });
    let opened: Vec<anyhow::Result<(usize, BenchConnection)>> = futures::stream::iter(opening)
        .buffer_unordered(CONCURRENT_CONNECTS_MAX)
        .collect()
        .await;
    let mut tasks = tokio::task::JoinSet::new();
    for opened in opened {
        let (index, connection) = opened?;
        let session = SessionContext {
            keys: shared.keys.clone(),
            phases: shared.phases.clone(),
            latencies: Rc::clone(&latencies),
            completed_ops: Arc::clone(&shared.completed_ops),
            progress_bar: ProgressBar::hidden(),
        };
        tasks.spawn_local(run_session(Arc::clone(shared), index, connection, session));
    }
    // If another thread has failed, nobody receives this message.
    let _ = ready.send(());
    while let Some(ended) = tasks.join_next().await {
        ended.context("a session's task failed")??;
    }
    Ok(())
}

/// Runs one session.
async fn run_session(
    shared: Arc<SharedRunState>,
    index: usize,
    mut connection: BenchConnection,
    session: SessionContext,
) -> anyhow::Result<()> {
    let args = &shared.args;
    let connection = &mut connection;
    let random = StdRng::seed_from_u64(index as u64);
    match args.workload {
        Workload::Read | Workload::Write | Workload::Mix => {
            pipeline::run_workload(connection, args, &session, random).await?;
        }
        Workload::Fill => {
            let share = |index: usize| shared.keys.count * index / args.sessions;
            pipeline::create_keys(connection, args, &session, share(index)..share(index + 1))
                .await?;
        }
        Workload::Lock => {
            lock::run_workload(
                connection,
                &session,
                &shared.keys.path(index % shared.keys.count),
            )
            .await?;
        }
        Workload::Fanout if index == 0 => {
            let load = (args.sessions - 1, args.value_bytes);
            fanout::write_repeatedly(
                connection,
                &session,
                &shared.fanout_round,
                shared.keys.path(0),
                load,
            )
            .await?;
        }
        Workload::Fanout => {
            fanout::receive_events(connection, &session, &shared.fanout_round).await?
        }
        Workload::Connect => {
            connect::run_workload(connection, &session, &shared.target, index).await?
        }
        Workload::Idle => idle::run_workload(connection, &session, random).await?,
    }
    connection.close().await
}

impl SharedRunState {
    async fn open_session(&self, index: usize) -> anyhow::Result<BenchConnection> {
        let mut connection = BenchConnection::open(&self.target, index).await?;
        if self.args.workload == Workload::Fanout && index > 0 {
            fanout::add_watch(&mut connection, &self.keys.path(0)).await?;
        }
        Ok(connection)
    }

    /// Opens a session for the preparation or the cleanup.
    async fn open_setup_session(&self) -> anyhow::Result<(BenchConnection, SessionContext)> {
        let session = SessionContext {
            keys: self.keys.clone(),
            phases: self.phases.clone(),
            latencies: Rc::default(),
            completed_ops: Arc::default(),
            progress_bar: self.progress_bar.clone(),
        };
        Ok((BenchConnection::open(&self.target, 0).await?, session))
    }
}

/// The znodes that a run has created. It deletes only these, because all others may belong to
/// somebody else.
#[derive(Default)]
struct CreatedNodes {
    /// The parents of the keys, from the top.
    parents: Vec<String>,
    /// The number of created keys. They are the first ones.
    keys: usize,
}

/// Creates the znodes that the workload needs, unless they remain from an earlier run.
async fn create_nodes(shared: &SharedRunState) -> anyhow::Result<CreatedNodes> {
    let mut created = CreatedNodes::default();
    if matches!(shared.args.workload, Workload::Idle | Workload::Connect) {
        return Ok(created);
    }
    let (mut connection, session) = shared.open_setup_session().await?;
    let root = shared.keys.root.as_str();
    let ancestors = root.match_indices('/').skip(1).map(|(at, _)| &root[..at]);
    let parents = ancestors.chain([root]).filter(|path| !path.is_empty());
    for path in parents.map(str::to_owned).chain(shared.keys.parents()) {
        let create = pipeline::create_request(path.clone(), Bytes::new());
        match connection.call(&create).await? {
            Ok(_) => created.parents.push(path),
            Err(ErrorCode::NODE_EXISTS) => {}
            Err(code) => bail!("cannot create {path}: the server returned {code}"),
        }
    }
    let needed = match shared.args.workload {
        Workload::Fill => 0,
        Workload::Fanout => 1,
        _ => shared.keys.count,
    };
    if needed > 0 && !has_existing_keys(&mut connection, shared, needed).await? {
        shared.start_progress_count("preparing", needed);
        pipeline::create_keys(&mut connection, &shared.args, &session, 0..needed)
            .await
            .with_context(|| {
                let root = as_argument(root);
                format!("cannot make znodes: try another --path, or zk deleteall {root}")
            })?;
        created.keys = needed;
    }
    connection.close().await?;
    Ok(created)
}

async fn has_existing_keys(
    connection: &mut BenchConnection,
    shared: &SharedRunState,
    needed: usize,
) -> anyhow::Result<bool> {
    let path = shared.keys.path(needed - 1);
    let exists = Request::Exists { path, watch: false };
    Ok(
        matches!(connection.call(&exists).await?, Ok(Response::Stat(stat))
        if usize::try_from(stat.data_length) == Ok(shared.args.value_bytes)),
    )
}

/// Deletes the znodes that [`create_nodes`] has created.
async fn delete_created_nodes(
    shared: &SharedRunState,
    created: CreatedNodes,
) -> anyhow::Result<()> {
    if matches!(shared.args.workload, Workload::Idle | Workload::Connect) {
        return Ok(());
    }
    let (mut connection, session) = shared.open_setup_session().await?;
    shared.start_progress_count("cleaning up", created.keys);
    pipeline::delete_keys(&mut connection, &shared.args, &session, 0..created.keys).await?;
    for path in created.parents.into_iter().rev() {
        let delete = Request::Delete {
            path: path.clone(),
            version: -1,
        };
        match connection.call(&delete).await? {
            // A znode that contains znodes of other clients remains.
            Ok(_) | Err(ErrorCode::NO_NODE | ErrorCode::NOT_EMPTY) => {}
            Err(code) => bail!("cannot delete {path}: the server returned {code}"),
        }
    }
    connection.close().await
}

fn block_on<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    build_runtime()?.block_on(future)
}

fn build_runtime() -> anyhow::Result<tokio::runtime::Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.context("cannot start the runtime")
}
