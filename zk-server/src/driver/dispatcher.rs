//! Collects the core's effects by destination.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use hashbrown::HashMap;
use tracing::{debug, info, warn};
use zk_proto::quorum::{ElectionMessage, ServerState};
use zk_server_core::{
    CloseReason, ConnId, Core, Effect, HaltReason, LearnerDropReason, LeaveReason, Limit,
    QuorumEffect, QuorumWarning,
};
use zk_startup::{ServerJob, push_storage_job};

use super::ensemble::EnsembleLinks;
use crate::clients::{ConnectionHandle, ToClient};
use crate::context::ServerContext;
use crate::error::ServerError;
use crate::limits::log_limit::{WarningLimiter, warn_limited};
use crate::monitoring::audit::AuditLog;
use crate::monitoring::expiry_log::ExpiryLog;
use crate::monitoring::quota_log::QuotaLog;
use crate::mutex::lock;
use crate::peers::{LinkTraffic, ToPeer};
use crate::storage::StorageThread;
use crate::storage::reporting_source;

/// The effects of one iteration, collected by destination.
pub(super) struct EffectDispatcher {
    server: Arc<ServerContext>,
    clients: HashMap<ConnId, ClientOutbox>,
    /// The clients that receive something at the end of this iteration.
    dirty_clients: Vec<ConnId>,
    pub(super) audit: Option<AuditLog>,
    pub(super) storage: StorageThread,
    to_storage: Vec<ServerJob>,
    /// The other servers, if this server is in an ensemble.
    pub(super) ensemble: Option<EnsembleLinks>,
    /// The reason why the server must stop.
    halt_reason: Option<HaltReason>,
    expiry_log: ExpiryLog,
    quota_log: QuotaLog,
    /// How often each limit refused a request.
    limit_warnings: BTreeMap<Limit, WarningLimiter>,
}

/// A client connection, with the replies and events of this iteration.
struct ClientOutbox {
    handle: Arc<ConnectionHandle>,
    items: Vec<ToClient>,
    is_closing: bool,
}

impl EffectDispatcher {
    pub(super) fn new(
        server: Arc<ServerContext>,
        storage: StorageThread,
        audit: Option<AuditLog>,
        ensemble: Option<EnsembleLinks>,
    ) -> Self {
        Self {
            server,
            clients: HashMap::new(),
            dirty_clients: Vec::new(),
            audit,
            storage,
            to_storage: Vec::new(),
            ensemble,
            halt_reason: None,
            expiry_log: ExpiryLog::default(),
            quota_log: QuotaLog::default(),
            limit_warnings: BTreeMap::new(),
        }
    }

    pub(super) fn add_client(&mut self, handle: Arc<ConnectionHandle>) {
        let client = ClientOutbox {
            items: Vec::new(),
            is_closing: false,
            handle,
        };
        self.clients.insert(client.handle.id, client);
    }

    /// Makes room for the replies to requests, which would otherwise grow the batch several times.
    pub(super) fn expect_replies(&mut self, conn: ConnId, count: usize) {
        if let Some(client) = self.clients.get_mut(&conn) {
            client.items.reserve(count);
        }
    }

    pub(super) fn remove_client(&mut self, conn: ConnId) {
        self.clients.remove(&conn);
    }

    pub(super) fn collect_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Accept { conn, response } => self.enqueue(conn, ToClient::Accept(response)),
            Effect::Reply {
                conn,
                header,
                response,
            } => self.enqueue(conn, ToClient::Reply(header, response)),
            Effect::Notify { conn, notification } => {
                self.enqueue(conn, ToClient::Event(notification));
            }
            Effect::AwaitWritten(conn) => self.enqueue(conn, ToClient::Mark),
            Effect::Close { conn, reason } => {
                if let Some(client) = self.clients.get_mut(&conn) {
                    client.is_closing = true;
                    self.dirty_clients.push(conn);
                    log_close(&client.handle, &reason);
                }
            }
            Effect::Append { ref record, .. } => {
                if let Some(audit) = &self.audit {
                    audit.log_session_end(record);
                }
                push_storage_job(&mut self.to_storage, effect);
            }
            Effect::SessionsExpired(sessions) => self.expiry_log.log(sessions),
            Effect::Audit(write) => {
                if let Some(audit) = &self.audit {
                    audit.log_write(write);
                }
            }
            Effect::Snapshot(_) => push_storage_job(&mut self.to_storage, effect),
            Effect::AbandonBackup => lock(&self.server.backup_abandoned).cancel(),
            Effect::Quorum(effect) => self.collect_quorum_effect(effect),
            Effect::Halt(reason) => _ = self.halt_reason.get_or_insert(reason),
            Effect::WatchesTriggered { .. } => {}
            Effect::LimitReached { session, limit } => {
                self.server.stats.exceeded_limits.fetch_add(1, Relaxed);
                let kind = self.limit_warnings.entry(limit).or_default();
                warn_limited!(
                    in kind, %session,
                    "refusing a request that exceeds the limit {limit}"
                );
            }
            Effect::QuotaExceeded(exceeded) => {
                self.quota_log.log(&exceeded, self.server.clock.elapsed());
                if exceeded.is_refused {
                    self.server.stats.exceeded_limits.fetch_add(1, Relaxed);
                    self.server.quota_refusals.record_refusal(&exceeded);
                }
            }
        }
    }

    fn collect_quorum_effect(&mut self, effect: QuorumEffect) {
        let ensemble = self.ensemble.as_mut();
        let ensemble = ensemble.expect("only a member of an ensemble has quorum effects");
        match effect {
            QuorumEffect::Vote { to, notification } => {
                ensemble
                    .election
                    .send(to, &ElectionMessage::Vote(notification));
            }
            QuorumEffect::Heartbeat {
                to,
                mut heartbeat,
                link,
            } => {
                let traffic = link.and_then(|link| ensemble.traffic(link));
                heartbeat.sent_bytes = traffic.map_or(0, LinkTraffic::sent_bytes);
                ensemble
                    .election
                    .send(to, &ElectionMessage::Heartbeat(heartbeat));
            }
            QuorumEffect::ResolveHosts { zxid, hosts } => {
                ensemble.peers.resolve_reconfig_hosts(zxid, hosts)
            }
            QuorumEffect::Dial { to, port, attempt } => ensemble.dial(to, port, attempt),
            QuorumEffect::Send { link, packets } => ensemble.send(link, ToPeer::Packets(packets)),
            QuorumEffect::SendSnapshot { link, view } => {
                let source = reporting_source(view, &self.server.snapshot_progress);
                ensemble.send(link, ToPeer::Snapshot(source));
            }
            QuorumEffect::Close(link) => ensemble.close(link),
            QuorumEffect::AbandonTransfer(link) => ensemble.abandon_transfer(link),
            QuorumEffect::PersistEpoch(_)
            | QuorumEffect::PersistHistory(_)
            | QuorumEffect::PersistPresumption(_)
            | QuorumEffect::PersistMembership { .. }
            | QuorumEffect::TruncateTail(_)
            | QuorumEffect::Truncate { .. } => {
                push_storage_job(&mut self.to_storage, Effect::Quorum(effect));
            }
            QuorumEffect::ReceiveSnapshot { link, .. } => {
                let stream = ensemble.take_snapshot(link);
                self.storage.send_snapshot_stream(stream);
                push_storage_job(&mut self.to_storage, Effect::Quorum(effect));
            }
            QuorumEffect::ReadLog {
                link,
                after,
                to,
                snapshot_bytes,
            } => self.storage.read_log(link, after, to, snapshot_bytes),
            QuorumEffect::SendLog { link, after, to } => {
                ensemble.send(link, ToPeer::Log(self.storage.stream_log(after, to)));
            }
            QuorumEffect::MembershipChanged(known) => {
                let now = self.server.clock.elapsed();
                let [old, new] = ensemble.set_membership(now, known);
                self.server.client_ports.follow_server_line(&old, &new);
            }
            QuorumEffect::Warn(warning) => log_warning(&warning),
            QuorumEffect::StateChanged(role) => log_role(role),
            QuorumEffect::RoleLeft(
                reason @ (LeaveReason::ZxidGap { .. } | LeaveReason::DigestMismatch { .. }),
            ) => {
                warn!(%reason, "leaving the leader to rejoin with a full snapshot");
            }
            QuorumEffect::RoleLeft(reason) => info!(%reason, "leaving the current role"),
            QuorumEffect::DisconnectingClients(cause) => {
                warn!(%cause, "disconnecting clients");
            }
        }
    }

    /// Adds an item for a connection. The item is dropped if the connection has ended.
    fn enqueue(&mut self, conn: ConnId, item: ToClient) {
        if let Some(client) = self.clients.get_mut(&conn) {
            if client.items.is_empty() {
                self.dirty_clients.push(conn);
            }
            client.items.push(item);
        }
    }

    /// Passes the collected items to the connections and links, one batch for each.
    pub(super) fn dispatch(&mut self, core: &Core) {
        for conn in self.dirty_clients.drain(..) {
            if let Some(client) = self.clients.get_mut(&conn) {
                let items = std::mem::take(&mut client.items);
                client.handle.post(items, &self.server.memory);
                if client.is_closing {
                    client.handle.close();
                }
            }
        }
        if let Some(ensemble) = &mut self.ensemble {
            ensemble.dispatch(core);
        }
    }

    /// Sends the collected jobs to storage as one batch.
    ///
    /// # Errors
    /// [`ServerError::Halted`] if the server must stop.
    pub(super) fn send_to_storage(&mut self) -> Result<(), ServerError> {
        if let Some(reason) = self.halt_reason.take() {
            return Err(ServerError::Halted(reason));
        }
        if !self.to_storage.is_empty() {
            self.storage.send(std::mem::take(&mut self.to_storage));
        }
        Ok(())
    }
}

fn log_close(handle: &ConnectionHandle, reason: &CloseReason) {
    let (session, _) = handle.session();
    let peer = handle.peer;
    match reason {
        CloseReason::SessionClosed => debug!(%peer, %session, "session closed by its client"),
        CloseReason::SessionExpired => {
            info!(%peer, %session, "session expired; closing its connection");
        }
        CloseReason::SessionRefused => {
            warn_limited!(
                %peer,
                "cannot resume the session: it has expired, or the password is wrong"
            );
        }
        CloseReason::SessionMoved => {
            debug!(%peer, %session, "session resumed on another connection");
        }
        CloseReason::ClientAhead { seen, ours } => {
            warn_limited!(
                %peer, %seen, %ours,
                "refusing a client that has seen a newer transaction than this server has"
            );
        }
        CloseReason::AuthFailed { scheme } => {
            // A client that confuses its arguments sends its password as the scheme.
            let known = ["digest", "ensemble", "ip", "sasl", "x509"]
                .into_iter()
                .find(|known| scheme == known);
            let scheme = known.unwrap_or("unknown");
            warn_limited!(
                %peer, %session, ?scheme,
                "authentication failed; closing the connection"
            );
        }
        CloseReason::ReadsDelayWrite => {
            warn_limited!(
                %peer, %session,
                "closing a connection whose long reads delay its next write; the client should \
                 wait for the replies to long lists before it writes"
            );
        }
        CloseReason::AuthRequired => {
            warn_limited!(
                %peer, %session,
                "no identity of a scheme in enforce.auth.schemes; closing the connection"
            );
        }
        CloseReason::Unsupported(op) => {
            warn_limited!(
                %peer, %session, %op,
                "clients must not use this operation; closing the connection"
            );
        }
        CloseReason::TooManySessions => {
            warn_limited!(%peer, "the limit limits.sessions is reached; refusing a new session");
        }
        CloseReason::Shed => debug!(%peer, %session, "connection closed by shed_connections"),
        CloseReason::NotServing => {
            debug!(%peer, %session, "not serving clients; closing the connection");
        }
        reason => info!(%peer, %session, ?reason, "connection closed"),
    }
}

/// Logs a warning of the core about another server. Frequent kinds have their own counts.
fn log_warning(warning: &QuorumWarning) {
    match warning {
        QuorumWarning::LearnerDropped { server, reason } => match reason {
            _ if reason.is_timeout() && server.is_some() => warn!("{warning}"),
            LearnerDropReason::Reconnected => warn_limited!("{warning}"),
            LearnerDropReason::AlreadyConnected => warn_limited!("{warning}"),
            LearnerDropReason::HistoryConflict(_) => warn_limited!("{warning}"),
            LearnerDropReason::ProtocolViolation => warn_limited!("{warning}"),
            _ => warn_limited!("{warning}"),
        },
        QuorumWarning::FollowsWithoutVote { .. } => warn_limited!("{warning}"),
        QuorumWarning::ReconfigRefused(_) => warn_limited!("{warning}"),
        _ => warn_limited!("{warning}"),
    }
}

fn log_role(role: ServerState) {
    match role {
        ServerState::Looking => info!("looking for a leader"),
        ServerState::Leading => info!("elected to lead"),
        ServerState::Following => info!("following a leader"),
        ServerState::Observing => info!("observing a leader"),
    }
}
