//! The command `restore` (`Commands.RestoreCommand`, 3.9.5).
//!
//! The server keeps serving while it receives and checks the snapshot. Only then does
//! [the restore](crate::lifecycle::restore) begin, and it completes even if the client disconnects.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Query;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, Uri};
use axum::response::Response;
use serde_json::json;
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};
use tokio::task::spawn_blocking;
use tracing::warn;
use zk_proto::Zxid;
use zk_storage::RealFileSystem;

use super::commands::success_response;
use super::upload::UploadFile;
use super::{AdminError, RateLimiter};
use crate::access::{Action, Credentials};
use crate::backup::{Backup, RestoreTicket, clock_epoch, generate_cluster_id};
use crate::config::Config;
use crate::context::ServerContext;
use crate::http;
use crate::lifecycle::restore::{RestoreRequest, check_extended_types};
use crate::stats::to_millis;

/// The options in the URL.
#[derive(Debug, Clone, Copy)]
struct RestoreOptions {
    /// `None` if this server issues the ticket.
    ticket: Option<RestoreTicket>,
    allows_inconsistent: bool,
    /// `None` for the delay that the old sessions need.
    start_delay: Option<Duration>,
}

impl RestoreOptions {
    fn parse(uri: &Uri, config: &Config) -> Result<Self, AdminError> {
        let Query(query) = Query::<BTreeMap<String, String>>::try_from_uri(uri)
            .map_err(|error| bad_request(error.body_text()))?;
        let ticket = match query.get("ticket").map(String::as_str) {
            // With Apache's procedure, each member would begin a history of its own.
            None if config.membership.is_some() => {
                return Err(bad_request(
                    "all members need one ticket: add ?ticket=new for the first member, and the \
                     ticket in its answer for all others",
                ));
            }
            None | Some("new") => None,
            Some(text) => Some(text.parse().map_err(bad_request)?),
        };
        let allow_inconsistent = query.get("allow_inconsistent");
        let start_delay_ms = query.get("start_delay_ms").map(|text| text.parse::<u32>());
        let start_delay_ms = start_delay_ms.transpose().map_err(|error| {
            bad_request(format!(
                "start_delay_ms is no number of milliseconds: {error}"
            ))
        })?;
        Ok(Self {
            ticket,
            start_delay: start_delay_ms.map(|ms| Duration::from_millis(ms.into())),
            allows_inconsistent: allow_inconsistent.is_some_and(|value| value == "true"),
        })
    }
}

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
        caller: Credentials,
        head: &Parts,
        body: Body,
    ) -> Result<Response, AdminError> {
        if head.method != Method::POST {
            let text = "send the snapshot with POST";
            return Err(AdminError::new(StatusCode::METHOD_NOT_ALLOWED, text));
        }
        let options = RestoreOptions::parse(&head.uri, &server.config)?;
        let permit = self
            .limiter
            .try_acquire(server.clock.elapsed())
            .inspect_err(|_| {
                server.stats.restores_rate_limited.fetch_add(1, Relaxed);
            })?;
        http::lift_answer_timeout(head);
        let peer = caller.peer;
        let restored = self.restore(server, caller, options, body, permit).await;
        restored.inspect_err(|AdminError(_, error)| {
            server.stats.restore_errors.fetch_add(1, Relaxed);
            warn!(%peer, error, "cannot restore an uploaded snapshot");
        })
    }

    async fn restore(
        &self,
        server: &Arc<ServerContext>,
        caller: Credentials,
        options: RestoreOptions,
        body: Body,
        permit: OwnedSemaphorePermit,
    ) -> Result<Response, AdminError> {
        let shared = Arc::clone(server);
        // The thread owns the permit, because it continues after the client has disconnected.
        let receive = move || {
            (
                receive_backup(&shared.config, body, options.allows_inconsistent),
                permit,
            )
        };
        let (backup, _permit) = spawn_blocking(receive)
            .await
            .map_err(|_| AdminError::stopping())?;
        let backup = backup?;
        let peer = caller.peer;
        let ticket = obtain_ticket(
            server,
            caller,
            backup.zxid(),
            backup.checksum(),
            options.ticket,
        )
        .await?;
        let zxid = backup.zxid();
        warn!(%peer, %zxid, %ticket, "restarting to restore an uploaded snapshot");
        let start_delay = self.submit(backup, ticket, options.start_delay).await?;
        let fields = json!({
            "last_zxid": zxid.0,
            "cluster_id": ticket.id.to_string(),
            "ticket": ticket.to_string(),
            "start_delay_ms": to_millis(start_delay),
        });
        Ok(success_response("restore", &fields))
    }

    /// Waits until the backup is on disk and the server has started on it. Returns the start delay.
    async fn submit(
        &self,
        backup: Backup,
        ticket: RestoreTicket,
        start_delay: Option<Duration>,
    ) -> Result<Duration, AdminError> {
        let (reply, written) = oneshot::channel();
        let request = RestoreRequest {
            backup,
            ticket,
            start_delay,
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

/// Checks the caller's ticket, or issues one. This uses the zxid in memory, because Apache's
/// procedure moves the files away before the upload.
async fn obtain_ticket(
    server: &ServerContext,
    caller: Credentials,
    backup_zxid: Zxid,
    checksum: u64,
    given: Option<RestoreTicket>,
) -> Result<RestoreTicket, AdminError> {
    let state = server.query_core(move |core| {
        // The ACLs may have changed during the upload.
        caller.authorize_with_acls(core, Action::Restore)?;
        let old_id = core.history_status().and_then(|status| status.final_id());
        // The accepted epoch is ahead of the last zxid until its first write.
        let epoch_start = Zxid::of_epoch(core.accepted_epoch().unwrap_or(0));
        Ok::<_, AdminError>((core.last_zxid().max(epoch_start), old_id))
    });
    let (newest_zxid, old_id) = state.await.ok_or_else(AdminError::stopping)??;
    let known = newest_zxid.max(backup_zxid);
    let clock = clock_epoch();
    if let Some(ticket) = given {
        let checked = ticket.check(checksum, known, clock);
        return checked.map(|()| ticket).map_err(bad_request);
    }
    // Members with unrelated ids stop, and their uploads could then no longer arrive.
    let unused_id = generate_cluster_id();
    let id = old_id.map_or(unused_id, |old_id| old_id.successor(unused_id));
    let ticket = RestoreTicket::issue(id, checksum, known, clock).map_err(bad_request)?;
    match ticket.clock_wait(clock) {
        Some(wait) => tokio::time::sleep(wait).await,
        None => warn!(
            %known,
            "the epoch is ahead of the clock: check the time, and give a later `zk restore` \
             --above-zxid, so that fencing tokens keep growing"
        ),
    }
    Ok(ticket)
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
        return Err(bad_request(
            "the snapshot is inconsistent, as when Apache's server applies writes while it takes \
             one: add allow_inconsistent=true to the URL to accept it",
        ));
    }
    check_extended_types(&backup, config).map_err(bad_request)?;
    Ok(backup)
}

fn bad_request(error: impl Display) -> AdminError {
    AdminError::new(StatusCode::BAD_REQUEST, error.to_string())
}
