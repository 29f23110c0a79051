//! Authentication and rate limits of the commands that copy all data or change the server
//! (`Commands.runCommand`, 3.9.5).
//!
//! Apache's server requires all permissions on `/`. That alone protects nothing while `/` has its
//! default ACL, so this server also considers the other ACLs: see
//! `docs/adr/0020-backup-and-restore.md`.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::extract::ConnectInfo;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use zk_proto::Auth;
use zk_server_core::{AdminAccess, ConnId, Core};
use zk_tls::CertificateInfo;

use crate::clients::ConnectionHandle;
use crate::context::ServerContext;
use crate::http::PeerChain;
use crate::mutex::lock;

/// The HTTP status and the error text of a command that the server has not run.
#[derive(Debug)]
pub(crate) struct AdminError(pub(crate) StatusCode, pub(crate) String);

impl AdminError {
    pub(super) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self(status, text.into())
    }

    pub(super) fn stopping() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "the server is stopping")
    }

    fn unauthenticated() -> Self {
        let text = "the credentials are missing or not accepted: send the header \
                    'Authorization: digest USER:PASSWORD', 'Authorization: x509' or \
                    'Authorization: ip'";
        Self::new(StatusCode::UNAUTHORIZED, text)
    }
}

/// The address and the credentials of a request.
#[derive(Clone)]
pub(crate) struct AdminCaller {
    pub(super) peer: IpAddr,
    credentials: Credentials,
    trusts_root_acl: bool,
}

#[derive(Clone)]
enum Credentials {
    /// Those of a request on the admin port.
    Http {
        /// The subject of a certificate that the client port would trust too.
        subject: Option<String>,
        auth: Auth,
    },
    /// The identities that a client has proved on this connection of a client port.
    Connection(ConnId),
}

/// Identifies the caller and runs `check` on it. The server need not serve clients.
pub(super) async fn authorize(
    server: &ServerContext,
    request: &Parts,
    check: fn(&AdminCaller, &Core) -> Result<(), AdminError>,
) -> Result<AdminCaller, AdminError> {
    let caller = AdminCaller::of_request(server, request)?;
    let checked = server.query_core(move |core| check(&caller, core).map(|()| caller));
    checked.await.ok_or_else(AdminError::stopping)?
}

impl AdminCaller {
    fn new(server: &ServerContext, peer: IpAddr, credentials: Credentials) -> Self {
        let trusts_root_acl = server.config.admin.trusts_root_acl;
        Self {
            peer,
            credentials,
            trusts_root_acl: trusts_root_acl.unwrap_or(peer.is_loopback()),
        }
    }

    /// The caller of an HTTP request. Fails if the request has no credentials.
    pub(super) fn of_request(server: &ServerContext, request: &Parts) -> Result<Self, AdminError> {
        let peer = request.extensions.get::<ConnectInfo<SocketAddr>>();
        let header = request.headers.get(header::AUTHORIZATION);
        let text = header.and_then(|header| str::from_utf8(header.as_bytes()).ok());
        let (ConnectInfo(peer), text) = peer.zip(text).ok_or_else(AdminError::unauthenticated)?;
        let (scheme, proof) = text.split_once(' ').unwrap_or((text, ""));
        let credentials = Credentials::Http {
            subject: client_subject(server, request).filter(|_| scheme == "x509"),
            auth: Auth {
                kind: 0,
                scheme: scheme.into(),
                auth: Bytes::copy_from_slice(proof.as_bytes()),
            },
        };
        Ok(Self::new(server, peer.ip().to_canonical(), credentials))
    }

    /// The client of a connection on a client port.
    pub(crate) fn of_connection(server: &ServerContext, handle: &ConnectionHandle) -> Self {
        Self::new(server, handle.peer.ip(), Credentials::Connection(handle.id))
    }

    fn access(&self, core: &Core) -> AdminAccess {
        match &self.credentials {
            Credentials::Http { subject, auth } => {
                core.admin_access(self.peer, subject.as_deref(), auth)
            }
            Credentials::Connection(conn) => core.admin_access_of_connection(*conn),
        }
    }

    /// Checks that the caller may change the server. Open ACLs admit only a local caller, because a
    /// member that has lost its data has open ACLs too.
    pub(super) fn check_change_access(&self, core: &Core) -> Result<(), AdminError> {
        let is_local = self.peer.is_loopback() && self.trusts_root_acl;
        if !is_local && self.access(core) == AdminAccess::OpenTree {
            let text = "/ is open to every client, so its ACL does not identify administrators: \
                        use the super user, or give the permission ADMIN on / only to them";
            return Err(AdminError::new(StatusCode::FORBIDDEN, text));
        }
        self.check_access(core)
    }

    /// Checks the credentials against the current ACLs.
    pub(super) fn check_access(&self, core: &Core) -> Result<(), AdminError> {
        let text = match self.access(core) {
            AdminAccess::WholeTree | AdminAccess::OpenTree => return Ok(()),
            AdminAccess::ProtectedRoot if self.trusts_root_acl => return Ok(()),
            AdminAccess::Unauthenticated => return Err(AdminError::unauthenticated()),
            AdminAccess::Denied => "this command needs an identity with all permissions on /",
            AdminAccess::OpenRoot => {
                "ACLs protect some znodes from this identity, and / is open to every client: use \
                 the super user, or give the permission ADMIN on / only to administrators"
            }
            AdminAccess::ProtectedRoot => {
                "ACLs protect some znodes from this identity: use the super user, or set \
                 admin.trustRootAcl=true"
            }
        };
        Err(AdminError::new(StatusCode::FORBIDDEN, text))
    }
}

/// The admin server has the trust store of the quorum. Ids in ACLs come from that of the clients.
fn client_subject(server: &ServerContext, request: &Parts) -> Option<String> {
    let PeerChain(chain) = request.extensions.get()?;
    server
        .security
        .clients
        .as_ref()?
        .context
        .verify_client(chain)
        .ok()?;
    Some(CertificateInfo::parse(chain.first()?)?.subject)
}

/// Allows one run of a command at a time, and one start in each interval. Use it after
/// [`authorize`], so that strangers cannot use up the limit.
#[derive(Debug)]
pub(super) struct RateLimiter {
    interval: Duration,
    next_start: Mutex<Duration>,
    permit: Arc<Semaphore>,
}

impl RateLimiter {
    pub(super) fn new(interval: Duration) -> Self {
        Self {
            interval,
            next_start: Mutex::default(),
            permit: Arc::new(Semaphore::new(1)),
        }
    }

    /// Starts a run at `now` on the server's clock. The run ends when the permit is dropped.
    pub(super) fn try_acquire(&self, now: Duration) -> Result<OwnedSemaphorePermit, AdminError> {
        let status = StatusCode::TOO_MANY_REQUESTS;
        let Ok(permit) = Arc::clone(&self.permit).try_acquire_owned() else {
            return Err(AdminError::new(
                status,
                "this command is still running: try again later",
            ));
        };
        let mut next_start = lock(&self.next_start);
        if now < *next_start {
            let wait_ms = (*next_start - now).as_millis() + 1;
            let text = format!(
                "admin.rateLimiterIntervalInMS limits this command: try again in {wait_ms} ms"
            );
            return Err(AdminError::new(status, text));
        }
        *next_start = now + self.interval;
        Ok(permit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_runs_once_per_interval_and_once_at_a_time() {
        let limiter = RateLimiter::new(Duration::from_secs(10));
        let start_at = |seconds| limiter.try_acquire(Duration::from_secs(seconds));
        assert!(start_at(0).is_ok());
        assert!(start_at(9).is_err());
        let permit = start_at(10).unwrap();
        assert!(start_at(30).is_err());
        drop(permit);
        assert!(start_at(30).is_ok());
    }
}
