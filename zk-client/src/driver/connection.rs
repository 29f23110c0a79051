//! The part of the client's task that opens, reads and writes connections.
//!
//! The session decides when to connect, and the host list decides where. An attempt looks up a name
//! if no address is left, opens a connection, and passes the server's frames to the session.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use zk_proto::split_frame;

use super::Driver;
use crate::net::connect_string::HostPort;
use crate::net::dial::{Dialer, connect, lookup_timeout_error, resolve};
use crate::net::host_list::{ConnectAction, ServerAddress};
#[cfg(feature = "sasl")]
use crate::net::login::PendingLogin;
use crate::net::probe::find_replacement;
use crate::net::problem_log::ConnectProblem;
use crate::net::transport::ServerStream;

/// The minimal free space in the read buffer. If there is less, this much is added.
const READ_BUFFER_FREE_BYTES_MIN: usize = 4 << 10;
const READ_BUFFER_GROWTH_BYTES: usize = 64 << 10;

/// The maximal number of lookups in progress. At the limit, an attempt waits for these.
const LOOKUPS_MAX: usize = 64;

/// The first bytes with which a TLS server refuses a client.
const TLS_ALERT_START: [u8; 2] = [0x15, 0x03];

pub(super) type LookupResult = (HostPort, io::Result<Vec<SocketAddr>>);
pub(super) type DialFuture = BoxFuture<'static, io::Result<DialProgress>>;

/// The result of one wait of an attempt to connect.
pub(super) enum DialProgress {
    /// The attempt stops waiting for the addresses of its server.
    LookupTimedOut(io::Error),
    Connected(Box<ServerConnection>, ServerAddress),
}

/// An open connection.
pub(super) struct ServerConnection {
    stream: ServerStream,
    /// The received bytes that are not a complete frame yet.
    input: BytesMut,
    /// False after a failed write.
    is_writable: bool,
    /// `None` without SASL, and after the login.
    #[cfg(feature = "sasl")]
    login: Option<PendingLogin>,
}

impl Driver {
    /// Connects to the next address. If there is none left, looks up the next server.
    pub(super) fn dial(&mut self, time_limit: Duration) {
        self.connection = None;
        self.dialed_server = None;
        self.pending_dial = Some(match self.hosts.next_action() {
            ConnectAction::Dial(server) => {
                self.dialed_server = Some(server.clone());
                dial_server(server, self.dialer.clone(), time_limit)
            }
            ConnectAction::Resolve(host) => self.start_lookup(host, time_limit / 2),
        });
    }

    /// Starts the probes when they are due, and drops them when their reason has ended.
    pub(super) fn update_probe(&mut self, now: Duration) {
        let due_at = self.session.probe_at().filter(|at| *at <= now);
        let due_at = due_at.filter(|_| self.session.can_move());
        if due_at == self.probe.as_ref().map(|(at, _)| *at) {
            return;
        }
        let due = due_at.zip(self.dialed_server.clone());
        self.probe = due.map(|(at, server)| (at, self.start_probes(server)));
    }

    fn start_probes(&self, own_server: ServerAddress) -> BoxFuture<'static, ServerAddress> {
        let dialer = self.dialer.clone();
        let step = self.session.probe_step();
        if self.session.is_read_only() {
            // This search can take hours, so each round looks up the names. It includes the own
            // address, which may be a load balancer.
            let names = self.hosts.names().into_iter();
            let hosts = names.map(|name| (name, Vec::new())).collect();
            return find_replacement(None, hosts, dialer, step, Duration::ZERO).boxed();
        }
        let hosts = self.hosts.known_addresses();
        let answer_timeout = self.session.measured_probe_timeout();
        find_replacement(Some(own_server), hosts, dialer, step, answer_timeout).boxed()
    }

    pub(super) fn move_to(&mut self, now: Duration, server: ServerAddress) {
        self.probe = None;
        if let Some(from) = &self.dialed_server {
            tracing::info!(target: "zk_client", %from, to = %server, "moving to a writable server");
        }
        self.hosts.prefer(server);
        self.session.on_writable_server_found(now);
    }

    /// Looks up a server. The attempt waits for the answer for at most `wait`, but the lookup
    /// continues. Otherwise the client could never connect with a slow name service.
    fn start_lookup(&mut self, host: HostPort, wait: Duration) -> DialFuture {
        let timed_out = DialProgress::LookupTimedOut(lookup_timeout_error(&host));
        if self.lookups.len() < LOOKUPS_MAX {
            let lookup = resolve(host.clone(), self.dialer.clone());
            self.lookups.push(lookup.map(|found| (host, found)).boxed());
        }
        tokio::time::sleep(wait).map(|()| Ok(timed_out)).boxed()
    }

    /// Continues an attempt that waits for this name, or that has no address at all. Otherwise,
    /// keeps the addresses for a later attempt.
    pub(super) fn on_lookup_finished(&mut self, now: Duration, (host, found): LookupResult) {
        let is_waiting = self.pending_dial.is_some() && !self.hosts.is_dialing();
        if let Ok(addresses) = &found {
            if is_waiting {
                self.hosts.replace_unresolved(&host);
            }
            self.hosts.set_addresses(&host, addresses);
        }
        if is_waiting && self.hosts.is_current(&host) {
            self.continue_after_lookup(now, found.err());
        } else if let Err(error) = found {
            tracing::debug!(target: "zk_client", %error, "a late lookup failed");
        }
    }

    pub(super) fn on_dial_progress(&mut self, now: Duration, result: io::Result<DialProgress>) {
        self.pending_dial = None;
        match result {
            Ok(DialProgress::LookupTimedOut(error)) => self.continue_after_lookup(now, Some(error)),
            Ok(DialProgress::Connected(connection, server)) => {
                self.last_connect_error.send_replace(format!(
                    "{} accepts connections but does not open a session",
                    server.address
                ));
                self.hosts.on_connected(server);
                self.connection = Some(*connection);
                self.session.on_connected(now);
            }
            Err(error) => self.on_connection_lost(now, &error),
        }
    }

    /// Uses the last known addresses if the lookup has failed. A failing name service must not end
    /// the session.
    fn continue_after_lookup(&mut self, now: Duration, error: Option<io::Error>) {
        self.pending_dial = None;
        let has_addresses = self.hosts.queue_addresses();
        if let Some(error) = error {
            if !has_addresses {
                return self.on_connection_lost(now, &error);
            }
            tracing::debug!(target: "zk_client", %error, "using the last addresses");
        }
        let time_limit = self
            .session
            .set_server_count(now, self.hosts.address_count());
        self.dial(time_limit);
    }

    /// Records that the server of the last connection refuses the client's credentials.
    pub(super) fn report_refusal(&mut self, reason: &str) {
        self.hosts.on_answered();
        self.report_problem(ConnectProblem::Login, &reason);
        if let Some(server) = self.hosts.last_server() {
            self.last_connect_error
                .send_replace(format!("{server}: {reason}"));
        }
    }

    /// Reports a problem with the server of the last connection.
    fn report_problem(&self, problem: fn(ServerAddress) -> ConnectProblem, reason: &dyn Display) {
        if let Some(server) = self.hosts.last_server() {
            self.dialer.problems.report(problem(server.clone()), reason);
        }
    }

    /// Closes the session as soon as it has no lease. This works without a runtime.
    pub(super) fn close_session_without_waiting(&mut self) {
        let Some(connection) = self.connection.take() else {
            return;
        };
        let Some(output) = self.session.take_closing_output() else {
            return;
        };
        if let Some(deferred_close) = self.deferred_close.take() {
            deferred_close.arm(connection.stream, output);
        }
    }

    fn on_connection_lost(&mut self, now: Duration, error: &io::Error) {
        let server = self.hosts.last_address();
        tracing::debug!(target: "zk_client", %error, ?server, "no connection");
        self.last_connect_error.send_replace(error.to_string());
        self.connection = None;
        if error.kind() == io::ErrorKind::TimedOut {
            self.session.count_timed_out_attempt();
        } else {
            self.hosts.on_answered();
        }
        self.session.on_connection_lost(now);
    }

    /// Writes as much of the session's output as the connection takes.
    ///
    /// A failed write does not end the connection, because the server's last replies may still be
    /// unread. A read reports the end after these replies.
    pub(super) fn write(&mut self) {
        while let Some(connection) = &mut self.connection
            && connection.is_writable
            && !self.session.output_buffer().is_empty()
        {
            match connection.stream.try_write(self.session.output_buffer()) {
                Ok(written) => self.session.output_buffer().advance(written),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) => {
                    tracing::debug!(target: "zk_client", %error, "a write failed");
                    connection.is_writable = false;
                }
            }
        }
    }

    /// Reads the bytes that have arrived, and handles the complete frames.
    pub(super) fn read(&mut self, now: Duration) {
        let Some(ServerConnection { stream, input, .. }) = &mut self.connection else {
            return;
        };
        if input.capacity() - input.len() < READ_BUFFER_FREE_BYTES_MIN {
            input.reserve(READ_BUFFER_GROWTH_BYTES);
        }
        match stream.try_read(input) {
            Ok(0) => {
                let error = "the server closed the connection";
                let error = io::Error::new(io::ErrorKind::UnexpectedEof, error);
                self.on_connection_lost(now, &error);
            }
            Ok(_) => self.handle_frames(now),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // In TLS 1.3, the client learns only here that the server has refused its certificate.
            #[cfg(feature = "tls")]
            Err(error) if error.kind() == io::ErrorKind::InvalidData && self.dialer.has_tls() => {
                let error = zk_tls::explain(error);
                self.report_problem(ConnectProblem::Tls, &error);
                self.on_connection_lost(now, &error);
            }
            Err(error) => self.on_connection_lost(now, &error),
        }
    }

    fn handle_frames(&mut self, now: Duration) {
        while let Some(ServerConnection { input, .. }) = &mut self.connection {
            let error = match split_frame(input, self.max_reply_bytes) {
                Ok(Some(frame)) => {
                    self.on_frame(now, &frame);
                    continue;
                }
                Ok(None) => return,
                Err(_) if input.starts_with(&TLS_ALERT_START) => {
                    "the server expects TLS on this port, and the client has sent plain text".into()
                }
                Err(error) => error.to_string(),
            };
            self.report_problem(ConnectProblem::Protocol, &error);
            self.last_connect_error.send_replace(error);
            return self.session.on_protocol_violation(now);
        }
    }

    /// Passes a frame to the login while there is one, and otherwise to the session.
    fn on_frame(&mut self, now: Duration, frame: &Bytes) {
        #[cfg(feature = "sasl")]
        if let Some(connection) = &mut self.connection
            && let Some(login) = &mut connection.login
        {
            match login.on_frame(frame, self.session.output_buffer()) {
                Ok(None) => {}
                Ok(Some(frames)) => {
                    connection.login = None;
                    for frame in &frames {
                        self.session.on_frame(now, frame);
                    }
                }
                Err(reason) => {
                    self.connection = None;
                    self.session.on_credentials_refused(now, reason);
                }
            }
            return;
        }
        self.session.on_frame(now, frame);
    }
}

/// Opens a connection, with its TLS, and prepares its login.
fn dial_server(server: ServerAddress, dialer: Dialer, time_limit: Duration) -> DialFuture {
    let connecting = async move {
        let connection = ServerConnection {
            stream: connect(&server, &dialer, time_limit).await?,
            input: BytesMut::new(),
            is_writable: true,
            #[cfg(feature = "sasl")]
            login: PendingLogin::begin(&server, &dialer).await?,
        };
        Ok(DialProgress::Connected(Box::new(connection), server))
    };
    connecting.boxed()
}

/// Waits until the connection can be read or, if `writing` is set, written.
pub(super) async fn wait_until_ready(connection: Option<&mut ServerConnection>, writing: bool) {
    match connection {
        Some(connection) => {
            let writing = writing && connection.is_writable;
            connection.stream.ready(writing).await;
        }
        None => std::future::pending().await,
    }
}
