//! Collects what the sender of a request has proved, and passes it to the policy.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::header::AUTHORIZATION;
use axum::http::request::Parts;
use bytes::Bytes;
use zk_proto::Auth;
use zk_server_core::{ConnId, Core, TreePermissions};
use zk_tls::CertificateInfo;

use super::policy::{Action, Caller, Entrance, Refusal, accepts_login, authorize, can_reach};
use crate::clients::ConnectionHandle;
use crate::context::ServerContext;
use crate::http::HttpConnection;
use crate::mutex::lock;
use crate::security::check_client_certificate;

/// The origin and the proofs of a request.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) peer: IpAddr,
    server: Arc<ServerContext>,
    /// The field `rights` is empty here, because the rights depend on the ACLs in the tree. A check
    /// that needs them reads them from the core, and fills them into a copy.
    caller: Caller,
    proof: Proof,
}

#[derive(Clone)]
enum Proof {
    Http {
        /// The subject of a certificate that the secure client port would accept.
        subject: Option<String>,
        auth: Option<Auth>,
    },
    /// The core has the identities of this connection.
    Connection(ConnId),
}

impl Credentials {
    /// The credentials of a request on the admin port or on a port for metrics.
    pub(crate) fn of_request(
        server: &Arc<ServerContext>,
        entrance: Entrance,
        request: &Parts,
    ) -> Self {
        let connection = request.extensions.get::<Arc<HttpConnection>>();
        let connection = connection.expect("http::serve adds it to each request");
        let peer = connection.peer.ip();
        let subject = cached_client_subject(server, connection);
        // The console's sessions do not use this header.
        let auth = parse_authorization(request).filter(|_| entrance != Entrance::Console);
        let has_digest = auth.as_ref().is_some_and(|auth| auth.scheme == "digest");
        let mut schemes = Vec::from_iter(has_digest.then_some("digest"));
        schemes.extend(subject.is_some().then_some("x509"));
        let reaches = server.client_ports.local_addrs().map(|port| {
            port.is_some_and(|port| can_reach(port.ip(), connection.listening, connection.dialled))
        });
        Self {
            peer,
            server: Arc::clone(server),
            caller: Caller {
                entrance,
                reaches,
                has_port_certificate: !connection.chain.is_empty(),
                has_client_certificate: subject.is_some(),
                has_required_login: accepts_login(&server.config, entrance, &schemes),
                rights: TreePermissions::default(),
            },
            proof: Proof::Http { subject, auth },
        }
    }

    /// The credentials of a connection on a client port.
    pub(crate) fn of_connection(
        server: &Arc<ServerContext>,
        entrance: Entrance,
        handle: &ConnectionHandle,
    ) -> Self {
        let peer = handle.peer.ip();
        let has_certificate = matches!(handle.tls_subject.get(), Some(Some(_)));
        let scheme = has_certificate.then_some("x509");
        let is_secure = handle.is_on_secure_port();
        Self {
            peer,
            server: Arc::clone(server),
            caller: Caller {
                entrance,
                reaches: [!is_secure, is_secure],
                has_port_certificate: has_certificate,
                has_client_certificate: has_certificate,
                has_required_login: accepts_login(&server.config, entrance, scheme.as_slice()),
                rights: TreePermissions::default(),
            },
            proof: Proof::Connection(handle.id),
        }
    }

    /// The credentials that the caller has after any digest login.
    #[cfg(feature = "console")]
    pub(crate) fn with_digest_login(mut self) -> Self {
        let config = &self.server.config;
        let entrance = self.caller.entrance;
        self.caller.has_required_login |= accepts_login(config, entrance, &["digest"]);
        self
    }

    /// Decides as if the ACLs gave the caller nothing. This does not wait for the core.
    pub(crate) fn authorize(&self, action: Action) -> Result<(), Refusal> {
        authorize(&self.server.config, &self.caller, action)
    }

    /// Decides with the current ACLs. This may read thousands of their entries.
    pub(crate) fn authorize_with_acls(&self, core: &Core, action: Action) -> Result<(), Refusal> {
        if self.authorize(action).is_ok() {
            return Ok(());
        }
        let mut caller = self.caller;
        let rights = match &self.proof {
            Proof::Http { subject, auth } => {
                let rights_with = |auth| core.tree_permissions(self.peer, subject.as_deref(), auth);
                let rights = auth.as_ref().and_then(|auth| rights_with(Some(auth)));
                match action {
                    // These need the header, as in Apache's server. A page of another site cannot
                    // add it, but the browser would add its certificate.
                    Action::Backup | Action::Restore | Action::Administer => rights,
                    // A proxy may have added a header of its own, such as `Basic`.
                    _ => rights.or_else(|| rights_with(None)),
                }
            }
            Proof::Connection(conn) => {
                let rights = core.tree_permissions_of_connection(*conn);
                caller.has_required_login = rights.is_some();
                rights
            }
        };
        caller.rights = rights.ok_or(Refusal::BadCredentials)?;
        authorize(&self.server.config, &caller, action)
    }
}

fn parse_authorization(request: &Parts) -> Option<Auth> {
    let text = str::from_utf8(request.headers.get(AUTHORIZATION)?.as_bytes()).ok()?;
    let (scheme, proof) = text.split_once(' ').unwrap_or((text, ""));
    Some(Auth {
        kind: 0,
        scheme: scheme.into(),
        auth: Bytes::copy_from_slice(proof.as_bytes()),
    })
}

fn cached_client_subject(server: &ServerContext, connection: &HttpConnection) -> Option<String> {
    let generation = server.security.clients.as_ref()?.context.generation();
    let mut cached = lock(&connection.client_subject);
    cached.take_if(|(verified, _)| *verified != generation);
    let verify = || (generation, client_subject(server, connection));
    cached.get_or_insert_with(verify).1.clone()
}

/// Each HTTPS port has its own trust store. Ids in ACLs come only from that of the clients.
fn client_subject(server: &ServerContext, connection: &HttpConnection) -> Option<String> {
    let certificate = CertificateInfo::parse(connection.chain.first()?)?;
    if !server.config.client_port.tls.requests_certificates() {
        return None;
    }
    let tls = server.security.clients.as_ref()?;
    tls.context.verify_client(&connection.chain).ok()?;
    check_client_certificate(&server.config, &certificate, connection.peer.ip()).ok()?;
    Some(certificate.subject)
}
