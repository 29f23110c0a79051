//! The command `snapshot` (`Commands.SnapshotCommand`, 3.9.5). The request `snapshot` of the client
//! ports has the same check, the same limits and the same bytes.
//!
//! The server encodes a copy-on-write view of the tree while the client reads the answer. So the
//! snapshot shows exactly one zxid, needs no disk space, and delays no write. If the view retains
//! too much memory, the server abandons the download.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures::{Stream, StreamExt as _, stream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use zk_proto::Zxid;
use zk_server_core::Core;
use zk_startup::SnapshotViewSource;

use super::commands::{authorize, success_response};
use super::{AdminError, RateLimiter};
use crate::access::{Action, Credentials};
use crate::config::AdminConfig;
use crate::context::ServerContext;
use crate::monitoring::disk::DiskMonitor;
use crate::mutex::lock;
use crate::storage::reporting_source;

/// Chunks that wait for the client. Each has about 64 KiB, or one larger znode.
const QUEUED_CHUNKS_MAX: usize = 4;
/// The server ends a download that falls behind this rate by more than `admin.idleTimeout`. A view
/// keeps old pages of the tree in memory, and blocks other backups.
pub(super) const BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// Pause between two queries while the core cannot begin a snapshot.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(2);
const ABANDONED_MESSAGE: &str = "the memory is too short for the changes during this backup: \
                                 repeat it at a quieter time, or give the server more memory";

/// The limit that the snapshots of all ports share.
pub(crate) fn rate_limiter(config: &AdminConfig) -> RateLimiter {
    // Apache's server reads `admin.rateLimiterIntervalInMS` as microseconds for this command.
    // Backup jobs that work there rely on the shorter interval.
    RateLimiter::new(config.rate_limit_interval / 1000)
}

/// The bytes of a snapshot file, which another thread encodes. Dropping this value ends the thread.
#[derive(Debug)]
pub(crate) struct SnapshotChunks {
    receiver: mpsc::Receiver<Bytes>,
    is_complete: Arc<AtomicBool>,
}

impl SnapshotChunks {
    /// Starts the thread. It owns the permit, because it continues after the client has gone.
    fn spawn(
        server: &Arc<ServerContext>,
        peer: IpAddr,
        source: SnapshotViewSource,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS_MAX);
        let chunks = Self {
            receiver,
            is_complete: Arc::default(),
        };
        let is_complete = Arc::clone(&chunks.is_complete);
        let server = Arc::clone(server);
        spawn_blocking(move || {
            let zxid = source.zxid();
            match send_chunks(&server, &source, &sender) {
                Ok(()) => {
                    is_complete.store(true, Release);
                    info!(%peer, %zxid, "sent a snapshot to a client");
                }
                Err(error) => {
                    server.stats.snapshot_errors.fetch_add(1, Relaxed);
                    warn!(%peer, %zxid, error, "cannot send a snapshot to a client");
                }
            }
            // A client that has seen the end can begin the next download at once.
            drop((source, permit));
            drop(sender);
        });
        chunks
    }

    /// Returns `None` after the last chunk, and if the server has ended a slow download.
    pub(crate) async fn next(&mut self) -> Option<Bytes> {
        self.receiver.recv().await
    }

    /// Whether the thread has encoded the whole file.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_complete.load(Acquire)
    }
}

/// Answers a request on the admin port.
pub(super) async fn run(
    server: &Arc<ServerContext>,
    caller: &Credentials,
    request: &Parts,
) -> Result<Response, AdminError> {
    let Query(query) = Query::<BTreeMap<String, String>>::try_from_uri(&request.uri)
        .map_err(|error| AdminError::new(StatusCode::BAD_REQUEST, error.body_text()))?;
    let permit = acquire_permit(server)?;
    match query.get("streaming") {
        Some(value) if !value.eq_ignore_ascii_case("true") => write_to_disk(server, caller).await,
        _ => stream_to_client(server, caller, permit).await,
    }
}

/// Begins a download on a client port.
pub(crate) async fn begin_download(
    server: &Arc<ServerContext>,
    caller: Credentials,
) -> Result<SnapshotChunks, AdminError> {
    authorize(server, &caller, Action::Backup).await?;
    let permit = acquire_permit(server)?;
    let source = begin_backup(server, &caller).await?;
    Ok(SnapshotChunks::spawn(server, caller.peer, source, permit))
}

/// Checks the limits. No other snapshot begins until the permit is dropped.
fn acquire_permit(server: &ServerContext) -> Result<OwnedSemaphorePermit, AdminError> {
    let permit = server.snapshot_limiter.try_acquire(server.clock.elapsed());
    if permit.is_err() {
        server.stats.snapshots_rate_limited.fetch_add(1, Relaxed);
    }
    permit
}

/// Writes a snapshot into `dataDir`, and answers when it is durable.
async fn write_to_disk(
    server: &ServerContext,
    caller: &Credentials,
) -> Result<Response, AdminError> {
    let begin = |core: &mut Core| core.begin_snapshot().then(|| core.last_zxid());
    let mut newest = server.newest_snapshot.subscribe();
    let begun = when_core_is_ready(server, caller, begin).await?;
    // The outcome of an earlier attempt can have the same zxid.
    newest.changed().await.map_err(|_| AdminError::stopping())?;
    let outcome = newest.wait_for(|(zxid, _)| *zxid >= begun).await;
    let (zxid, bytes) = *outcome.map_err(|_| AdminError::stopping())?;
    let bytes = bytes.ok_or_else(|| {
        let text = "dataDir has no room for another snapshot";
        AdminError::new(StatusCode::INSUFFICIENT_STORAGE, text)
    })?;
    Ok((
        snapshot_headers(zxid, bytes),
        success_response("snapshot", &()),
    )
        .into_response())
}

async fn stream_to_client(
    server: &Arc<ServerContext>,
    caller: &Credentials,
    permit: OwnedSemaphorePermit,
) -> Result<Response, AdminError> {
    let source = begin_backup(server, caller).await?;
    let zxid = source.zxid();
    let abandoned = lock(&server.backup_abandoned).clone();
    // The thread owns the permit, because it continues after the client has disconnected.
    let measured = spawn_blocking(move || (measure_file(&source, &abandoned), source, permit));
    let (bytes, source, permit) = measured.await.map_err(|_| AdminError::stopping())?;
    let bytes = bytes.map_err(|text| AdminError::new(StatusCode::SERVICE_UNAVAILABLE, text))?;
    let chunks = SnapshotChunks::spawn(server, caller.peer, source, permit);
    let chunks = body_stream(chunks, bytes, Arc::clone(&server.disk_monitor));
    // The length lets every HTTP client detect an incomplete answer.
    let content = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, bytes.to_string()),
    ];
    Ok((
        snapshot_headers(zxid, bytes),
        content,
        Body::from_stream(chunks.map(Ok::<_, Infallible>)),
    )
        .into_response())
}

/// Takes the view of a backup. The caller has the permit, so no other backup runs.
async fn begin_backup(
    server: &ServerContext,
    caller: &Credentials,
) -> Result<SnapshotViewSource, AdminError> {
    *lock(&server.backup_abandoned) = CancellationToken::new();
    // The view gets its reporter in the loop, because the request may be cancelled meanwhile.
    let to_loop = server.snapshot_progress.clone();
    let begin = move |core: &mut Core| Some(reporting_source(core.begin_backup()?, &to_loop));
    when_core_is_ready(server, caller, begin).await
}

/// The length of the snapshot file. This encodes the whole tree.
fn measure_file(
    source: &SnapshotViewSource,
    abandoned: &CancellationToken,
) -> Result<u64, &'static str> {
    let mut bytes = 0;
    source.encode_file(|chunk| {
        if abandoned.is_cancelled() {
            return Err(ABANDONED_MESSAGE);
        }
        bytes += chunk.len() as u64;
        Ok(())
    })?;
    Ok(bytes)
}

/// Records the backup with the last chunk, because the connection polls a body of a known length no
/// further.
fn body_stream(
    chunks: SnapshotChunks,
    file_bytes: u64,
    monitor: Arc<DiskMonitor>,
) -> impl Stream<Item = Bytes> {
    stream::unfold((chunks, 0), move |(mut chunks, offset)| {
        let monitor = Arc::clone(&monitor);
        async move {
            let chunk = chunks.next().await?;
            let end = offset + chunk.len() as u64;
            if end == file_bytes {
                monitor.record_backup().await;
            }
            Some((chunk, (chunks, end)))
        }
    })
}

/// Repeats `action` until it succeeds. Each attempt checks the access in the same step, so that
/// the checked ACLs are those of the snapshot. The time limit of the request ends the attempts.
async fn when_core_is_ready<T: Send + 'static>(
    server: &ServerContext,
    caller: &Credentials,
    action: impl FnOnce(&mut Core) -> Option<T> + Clone + Send + 'static,
) -> Result<T, AdminError> {
    loop {
        let caller = caller.clone();
        let action = action.clone();
        let attempt = server.update_core(move |core| {
            if !core.serves_committed_state() {
                let text = "this server does not serve clients under a leader: use another member";
                return Err(AdminError::new(StatusCode::SERVICE_UNAVAILABLE, text));
            }
            caller.authorize_with_acls(core, Action::Backup)?;
            Ok(action(core))
        });
        if let Some(result) = attempt.await.ok_or_else(AdminError::stopping)?? {
            return Ok(result);
        }
        sleep(BUSY_RETRY_DELAY).await;
    }
}

/// Blocks while the queue is full, but only until the download is too slow.
#[expect(
    clippy::disallowed_methods,
    reason = "it limits the time of a download"
)]
fn send_chunks(
    server: &ServerContext,
    source: &SnapshotViewSource,
    sender: &mpsc::Sender<Bytes>,
) -> Result<(), &'static str> {
    let mut deadline = Instant::now() + server.config.admin.idle_timeout;
    let abandoned = lock(&server.backup_abandoned).clone();
    source.encode_file(|chunk| {
        deadline += Duration::from_micros(chunk.len() as u64 * 1_000_000 / BYTES_PER_SECOND_MIN);
        let sending = timeout_at(deadline, sender.send(Bytes::copy_from_slice(chunk)));
        let sent = Handle::current().block_on(abandoned.run_until_cancelled(sending));
        let sent = sent.ok_or(ABANDONED_MESSAGE)?;
        let sent = sent.or(Err("the client reads too slowly"))?;
        sent.or(Err("the connection was closed"))
    })
}

fn snapshot_headers(zxid: Zxid, bytes: u64) -> [(&'static str, String); 2] {
    [
        ("last_zxid", zxid.to_string()),
        ("snapshot_size", bytes.to_string()),
    ]
}
