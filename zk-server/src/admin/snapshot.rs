//! The command `snapshot` (`Commands.SnapshotCommand`, 3.9.5).
//!
//! The server encodes a copy-on-write view of the tree while the client reads the answer. So the
//! snapshot shows exactly one zxid, needs no disk space, and delays no write.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures::stream;
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};
use zk_proto::Zxid;
use zk_server_core::Core;
use zk_startup::SnapshotViewSource;

use super::access::{AdminCaller, AdminError, RateLimiter, authorize};
use super::commands::success_response;
use crate::context::ServerContext;

/// Chunks that wait for the client. Each has about 64 KiB, or one larger znode.
const QUEUED_CHUNKS_MAX: usize = 4;
/// The server ends a download that falls behind this rate by more than `admin.idleTimeout`. A view
/// keeps old pages of the tree in memory, and blocks other backups.
pub(super) const BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// Pause between two queries while the core cannot begin a snapshot.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(2);

/// Apache's server reads `admin.rateLimiterIntervalInMS` as microseconds for this command. Backup
/// jobs that work there rely on the shorter interval.
pub(super) fn rate_limiter(server: &ServerContext) -> RateLimiter {
    RateLimiter::new(server.config.admin.rate_limit_interval / 1000)
}

pub(super) async fn run(
    server: &Arc<ServerContext>,
    limiter: &RateLimiter,
    request: &Parts,
) -> Result<Response, AdminError> {
    let caller = authorize(server, request, AdminCaller::check_access).await?;
    if !server.config.admin.is_snapshot_enabled {
        let text = "this command is disabled: set admin.snapshot.enabled=true";
        return Err(AdminError::new(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    let Query(query) = Query::<BTreeMap<String, String>>::try_from_uri(&request.uri)
        .map_err(|error| AdminError::new(StatusCode::BAD_REQUEST, error.body_text()))?;
    let permit = limiter
        .try_acquire(server.clock.elapsed())
        .inspect_err(|_| {
            server.stats.snapshots_rate_limited.fetch_add(1, Relaxed);
        })?;
    match query.get("streaming") {
        Some(value) if !value.eq_ignore_ascii_case("true") => write_to_disk(server, &caller).await,
        _ => stream_to_client(server, &caller, permit).await,
    }
}

/// Writes a snapshot into `dataDir`, and answers when it is durable.
async fn write_to_disk(
    server: &ServerContext,
    caller: &AdminCaller,
) -> Result<Response, AdminError> {
    let begin = |core: &mut Core| core.begin_snapshot().then(|| core.last_zxid());
    let begun = when_core_is_ready(server, caller, begin).await?;
    let mut newest = server.newest_snapshot.subscribe();
    let written = newest.wait_for(|newest| newest.is_some_and(|(zxid, _)| zxid >= begun));
    let written = written.await.ok().and_then(|newest| *newest);
    let (zxid, bytes) = written.ok_or_else(AdminError::stopping)?;
    Ok((
        snapshot_headers(zxid, bytes),
        success_response("snapshot", &()),
    )
        .into_response())
}

async fn stream_to_client(
    server: &Arc<ServerContext>,
    caller: &AdminCaller,
    permit: OwnedSemaphorePermit,
) -> Result<Response, AdminError> {
    let view = when_core_is_ready(server, caller, |core| core.view_between_txns()).await?;
    let (zxid, peer) = (view.zxid, caller.peer);
    let source = SnapshotViewSource(view);
    // The threads own the permit, because they continue after the client has disconnected.
    let measured = spawn_blocking(move || (source.file_bytes(), source, permit));
    let (bytes, source, permit) = measured.await.map_err(|_| AdminError::stopping())?;
    let (sender, mut chunks) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let server = Arc::clone(server);
    spawn_blocking(move || {
        match send_chunks(&server, &source, &sender) {
            Ok(()) => info!(%peer, %zxid, bytes, "sent a snapshot on the admin port"),
            Err(error) => {
                server.stats.snapshot_errors.fetch_add(1, Relaxed);
                warn!(%peer, %zxid, error, "cannot send a snapshot on the admin port");
            }
        }
        drop((source, permit));
    });
    let chunks = stream::poll_fn(move |cx| chunks.poll_recv(cx));
    // The length lets every HTTP client detect an incomplete answer.
    let content = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, bytes.to_string()),
    ];
    Ok((
        snapshot_headers(zxid, bytes),
        content,
        Body::from_stream(chunks),
    )
        .into_response())
}

/// Repeats `action` until it succeeds. Each attempt checks the access in the same step, so that
/// the checked ACLs are those of the snapshot. The time limit of the request ends the attempts.
async fn when_core_is_ready<T: Send + 'static>(
    server: &ServerContext,
    caller: &AdminCaller,
    action: fn(&mut Core) -> Option<T>,
) -> Result<T, AdminError> {
    loop {
        let caller = caller.clone();
        let attempt = server.update_core(move |core| {
            if !core.serves_committed_state() {
                let text = "this server does not serve clients under a leader: use another member";
                return Err(AdminError::new(StatusCode::SERVICE_UNAVAILABLE, text));
            }
            caller.check_access(core).map(|()| action(core))
        });
        if let Some(result) = attempt.await.ok_or_else(AdminError::stopping)?? {
            return Ok(result);
        }
        sleep(BUSY_RETRY_DELAY).await;
    }
}

/// Blocks while the queue is full.
fn send_chunks(
    server: &ServerContext,
    source: &SnapshotViewSource,
    sender: &mpsc::Sender<io::Result<Bytes>>,
) -> Result<(), &'static str> {
    let mut deadline = server.clock.elapsed() + server.config.admin.idle_timeout;
    source.encode_file(|chunk| {
        deadline += Duration::from_micros(chunk.len() as u64 * 1_000_000 / BYTES_PER_SECOND_MIN);
        if server.clock.elapsed() > deadline {
            return Err("the client reads too slowly");
        }
        let sent = sender.blocking_send(Ok(Bytes::copy_from_slice(chunk)));
        sent.or(Err("the connection was closed"))
    })
}

fn snapshot_headers(zxid: Zxid, bytes: u64) -> [(&'static str, String); 2] {
    [
        ("last_zxid", zxid.to_string()),
        ("snapshot_size", bytes.to_string()),
    ]
}
