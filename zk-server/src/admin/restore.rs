//! The command `restore` (`Commands.RestoreCommand`, 3.9.5).
//!
//! The server keeps serving while it receives and checks the snapshot. Only then does
//! [the restore](crate::restore) begin, and it completes even if the client disconnects.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use axum::body::Body;
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::task::spawn_blocking;
use tracing::warn;
use zk_storage::RealFileSystem;

use super::access::{AdminCaller, AdminError, RateLimiter, authorize};
use super::commands::success_response;
use super::upload::UploadFile;
use crate::backup::Backup;
use crate::config::Config;
use crate::context::ServerContext;
use crate::http;
use crate::restore::{RestoreRequest, RestoredHistory, check_extended_types};

const ALLOW_INCONSISTENT_QUERY: &str = "allow_inconsistent=true";

/// The state of the command. It outlives the instance that a restore stops.
#[derive(Debug)]
pub(super) struct RestoreCommand {
    limiter: RateLimiter,
    requests: mpsc::Sender<RestoreRequest>,
}

impl RestoreCommand {
    pub(super) fn new(config: &Config, requests: mpsc::Sender<RestoreRequest>) -> Self {
        UploadFile::remove_stale(&config.data_dir);
        let limiter = RateLimiter::new(config.admin.rate_limit_interval);
        Self { limiter, requests }
    }

    pub(super) async fn run(
        &self,
        server: &Arc<ServerContext>,
        request: Request,
    ) -> Result<Response, AdminError> {
        let (head, body) = request.into_parts();
        if head.method != Method::POST {
            let text = "send the snapshot with POST";
            return Err(AdminError::new(StatusCode::METHOD_NOT_ALLOWED, text));
        }
        let caller = authorize(server, &head, AdminCaller::check_change_access).await?;
        if !server.config.admin.is_restore_enabled {
            let text = "this command is disabled: set admin.restore.enabled=true";
            return Err(AdminError::new(StatusCode::SERVICE_UNAVAILABLE, text));
        }
        let permit = (self.limiter.try_acquire(server.clock.elapsed())).inspect_err(|_| {
            server.stats.restores_rate_limited.fetch_add(1, Relaxed);
        })?;
        http::lift_answer_timeout(&head);
        let peer = caller.peer;
        let restored = self
            .restore(server, caller, Request::from_parts(head, body), permit)
            .await;
        restored.inspect_err(|AdminError(_, error)| {
            server.stats.restore_errors.fetch_add(1, Relaxed);
            warn!(%peer, error, "cannot restore an uploaded snapshot");
        })
    }

    async fn restore(
        &self,
        server: &Arc<ServerContext>,
        caller: AdminCaller,
        request: Request,
        permit: OwnedSemaphorePermit,
    ) -> Result<Response, AdminError> {
        let allows_inconsistent = request.uri().query() == Some(ALLOW_INCONSISTENT_QUERY);
        let (shared, body, peer) = (Arc::clone(server), request.into_body(), caller.peer);
        // The thread owns the permit, because it continues after the client has disconnected.
        let receive = move || {
            (
                receive_backup(&shared.config, body, allows_inconsistent),
                permit,
            )
        };
        let (backup, _permit) = spawn_blocking(receive)
            .await
            .map_err(|_| AdminError::stopping())?;
        let backup = backup?;
        let (zxid, checksum) = (backup.zxid(), backup.checksum());
        let history = server.query_core(move |core| {
            // The ACLs may have changed during the upload.
            caller.check_change_access(core)?;
            RestoredHistory::after(core, zxid, checksum).map_err(bad_request)
        });
        let history = history.await.ok_or_else(AdminError::stopping)??;
        let RestoredHistory { id, epoch } = history;
        warn!(%peer, %zxid, history = %id, epoch, "restarting to restore an uploaded snapshot");
        self.submit(backup, history).await?;
        let fields = json!({ "last_zxid": zxid.0, "history_id": id.to_string() });
        Ok(success_response("restore", &fields))
    }

    /// Waits until the backup is on disk and the server has started on it.
    async fn submit(&self, backup: Backup, history: RestoredHistory) -> Result<(), AdminError> {
        let (reply, written) = oneshot::channel();
        let request = RestoreRequest {
            backup,
            history,
            reply,
        };
        self.requests
            .try_send(request)
            .map_err(|_| AdminError::stopping())?;
        written
            .await
            .map_err(|_| AdminError::stopping())?
            .map_err(|error| {
                let text = format!("{error}; the server's log shows which data it has now");
                AdminError::new(StatusCode::INTERNAL_SERVER_ERROR, text)
            })
    }
}

/// Receives a snapshot, and checks that this server can start on it. This function blocks.
fn receive_backup(
    config: &Config,
    body: Body,
    allows_inconsistent: bool,
) -> Result<Backup, AdminError> {
    let (dir, idle_timeout) = (&config.data_dir, config.admin.idle_timeout);
    let upload = UploadFile::receive(body, dir, UploadFile::bytes_max(dir)?, idle_timeout)?;
    let backup = Backup::read_file(&RealFileSystem, &upload.path).map_err(bad_request)?;
    if backup.is_inconsistent() && !allows_inconsistent {
        return Err(bad_request(format_args!(
            "the snapshot is inconsistent, as when Apache's server applies writes while it takes \
             one: add ?{ALLOW_INCONSISTENT_QUERY} to accept it"
        )));
    }
    check_extended_types(&backup, config).map_err(bad_request)?;
    Ok(backup)
}

fn bad_request(error: impl Display) -> AdminError {
    AdminError::new(StatusCode::BAD_REQUEST, error.to_string())
}
