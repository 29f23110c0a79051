//! TLS and SASL between servers (`QuorumCnxManager` and `server/quorum/auth`, 3.9.5).
//!
//! ```text
//! quorum port, observer port    TLS ──> SASL ──> FOLLOWERINFO or OBSERVERINFO
//! election port                 TLS ──> initial message ──> SASL ──> votes
//! ```
//!
//! The loop receives nothing that an accepted connection has sent before its last check.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use zk_proto::Record as _;
use zk_proto::quorum::{AuthPacket, AuthStatus};
use zk_sasl::{ClientLogin, Principal, SaslService, ServerLogin, TOKEN_BYTES_MAX};
use zk_tls::{MaybeTlsStream, explain};

use super::PeerContext;
use crate::limits::log_limit::warn_limited;
use crate::limits::slots::SlotOwner;
use crate::security::accept_with;

/// The time limit for a TLS handshake, and for a login. A JVM that has just started is slow, and so
/// may be a KDC.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(15);
/// A server that authenticates does so at once. Another one may send nothing for a long time. After
/// this time, the peer counts as unauthenticated.
const OPTIONAL_LOGIN_WAIT: Duration = Duration::from_secs(1);

impl PeerContext {
    /// Makes the TLS handshake of an accepted connection, if it has TLS. Returns `None` after it
    /// has logged a refusal.
    pub(super) async fn accept_tls(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        owner: &Arc<SlotOwner>,
    ) -> Option<MaybeTlsStream> {
        let handshake = accept_with(self.security.peers.as_ref(), stream, owner);
        let stream = timeout(AUTHENTICATION_TIMEOUT, handshake)
            .await
            .ok()?
            .ok()?;
        let certificate = stream.peer_certificate();
        if let Some(certificate) = certificate.filter(|_| self.config.tls.checks_client_host())
            && !self.is_member_host(|host| certificate.names_host(host))
        {
            warn_limited!(
                %peer, subject = ?certificate.subject, hosts = ?certificate.hosts(),
                "refusing another server: its certificate names no host of a server.N line"
            );
            return None;
        }
        Some(stream)
    }

    /// Makes the TLS handshake of a connection that this server has opened, if it uses TLS.
    pub(super) async fn connect_tls(
        &self,
        stream: TcpStream,
        host: &str,
    ) -> io::Result<MaybeTlsStream> {
        let Some(context) = self.security.dialling.clone() else {
            return Ok(MaybeTlsStream::Plain(stream));
        };
        let owner = SlotOwner::for_peer(stream.peer_addr()?.ip(), true);
        let name = host.to_owned();
        let handshake = async move { context.connect_tracked(&name, stream).await };
        let handshake = self.security.peer_worker.run(&owner, handshake);
        let stream = timeout(AUTHENTICATION_TIMEOUT, handshake).await?;
        stream.inspect_err(|error| {
            warn_limited!(host, %error, "the TLS handshake with another server has failed");
        })
    }

    /// Checks the login of an accepted connection, if there is one. `input` has the bytes that are
    /// read and not used. Returns `None` after it has logged a refusal.
    pub(super) async fn accept_login(
        &self,
        stream: &mut MaybeTlsStream,
        input: &mut BytesMut,
        peer: SocketAddr,
        owner: &SlotOwner,
    ) -> Option<()> {
        let Some(login) = &self.sasl.peers else {
            return Some(());
        };
        let is_required = self.sasl.requires_peer_login;
        let wait = if is_required {
            AUTHENTICATION_TIMEOUT
        } else {
            OPTIONAL_LOGIN_WAIT
        };
        let result = match timeout(wait, begins_with_login(stream, input)).await {
            Ok(Ok(true)) => {
                let checking = self.check_login(login, stream, input, owner);
                timeout(AUTHENTICATION_TIMEOUT, checking)
                    .await
                    .unwrap_or_else(|late| Err(late.into()))
            }
            _ if !is_required => Ok(()),
            // Health checks connect and send nothing.
            Ok(Err(_)) => return None,
            Ok(Ok(false)) | Err(_) => Err(io::Error::other("it does not authenticate")),
        };
        let log = |error| warn_limited!(%peer, %error, "refusing the login of another server");
        result.map_err(log).ok()
    }

    async fn check_login(
        &self,
        login: &ServerLogin,
        stream: &mut MaybeTlsStream,
        input: &mut BytesMut,
        owner: &SlotOwner,
    ) -> io::Result<()> {
        let mut exchange = login.begin(SaslService::Quorum);
        let refusal = loop {
            let token = read_packet(stream, input).await?.token.unwrap_or_default();
            let work = async move { (exchange.evaluate(&token), exchange) };
            let answer;
            (answer, exchange) = self.security.peer_worker.run(owner, work).await;
            let answer = match answer {
                Ok(answer) => answer,
                Err(error) => break error.to_string(),
            };
            match answer.name {
                None => write_packet(stream, AuthStatus::InProgress, answer.token).await?,
                Some(name)
                    if may_join(login, &name, |host| {
                        self.is_member_host(|member_host| member_host.eq_ignore_ascii_case(host))
                    }) =>
                {
                    return write_packet(stream, AuthStatus::Success, answer.token).await;
                }
                Some(name) => {
                    break format!("{name:?} has no host of a server.N line, or another realm");
                }
            }
        };
        write_packet(stream, AuthStatus::Error, Some(Vec::new())).await?;
        Err(io::Error::other(refusal))
    }

    /// Authenticates on a connection that this server has opened, if the settings require that.
    pub(super) async fn authenticate(
        &self,
        stream: &mut MaybeTlsStream,
        input: &mut BytesMut,
        host: &str,
    ) -> io::Result<()> {
        let Some(login) = &self.sasl.own_login else {
            return Ok(());
        };
        let result = timeout(
            AUTHENTICATION_TIMEOUT,
            exchange_tokens(login, stream, input, host),
        );
        let result = result.await.unwrap_or_else(|late| Err(late.into()));
        result.inspect_err(
            |error| warn_limited!(host, %error, "cannot authenticate to another server"),
        )
    }

    /// Whether a member must prove the very name in its `server.N` line.
    pub(super) fn authenticates_host_names(&self) -> bool {
        let has_kerberos = matches!(self.sasl.peers, Some(ServerLogin::Kerberos { .. }));
        has_kerberos || self.security.peers.is_some() && self.config.tls.files.verifies_host_name
    }

    fn is_member_host(&self, matches: impl Fn(&str) -> bool) -> bool {
        let is_wildcard = |host: &str| {
            host.parse()
                .is_ok_and(|address: std::net::IpAddr| address.is_unspecified())
        };
        self.hosts()
            .iter()
            .any(|host| !is_wildcard(host) && matches(host))
    }
}

/// Whether a proved name is that of a server. Every user of a realm can get a ticket for this
/// server, so a principal needs the host of a member and this server's realm (CVE-2023-44981).
fn may_join(login: &ServerLogin, name: &str, is_member_host: impl Fn(&str) -> bool) -> bool {
    let ServerLogin::Kerberos { principal: own, .. } = login else {
        return true;
    };
    let own_realm = Principal::parse(own).map(|own| own.realm.to_owned());
    let own_realm = own_realm.or_else(zk_sasl::default_realm);
    Principal::parse(name).is_some_and(|peer| {
        own_realm.as_deref() == Some(peer.realm) && peer.host.is_some_and(is_member_host)
    })
}

async fn exchange_tokens(
    login: &ClientLogin,
    stream: &mut MaybeTlsStream,
    input: &mut BytesMut,
    host: &str,
) -> io::Result<()> {
    let (login, host) = (login.clone(), host.to_owned());
    let begun = spawn_blocking(move || login.begin(SaslService::Quorum, &host)).await?;
    let (mut exchange, mut token) = begun.map_err(io::Error::other)?;
    loop {
        write_packet(stream, AuthStatus::InProgress, Some(token)).await?;
        let answer = read_packet(stream, input).await?;
        if answer.status == AuthStatus::Error {
            return Err(io::Error::other(
                "the other server has refused the credentials",
            ));
        }
        let next = exchange
            .evaluate(answer.token.as_deref())
            .map_err(io::Error::other)?;
        match (next, answer.status) {
            (Some(next), AuthStatus::InProgress) => token = next,
            (None, AuthStatus::Success) => return Ok(()),
            _ => {
                return Err(io::Error::other(
                    "the other server has not proved its identity",
                ));
            }
        }
    }
}

async fn begins_with_login(stream: &mut MaybeTlsStream, input: &mut BytesMut) -> io::Result<bool> {
    loop {
        match AuthPacket::is_at_start_of(input) {
            Some(is_login) => return Ok(is_login),
            None => read_more(stream, input).await?,
        }
    }
}

async fn read_packet(stream: &mut MaybeTlsStream, input: &mut BytesMut) -> io::Result<AuthPacket> {
    loop {
        match AuthPacket::split_from(input, TOKEN_BYTES_MAX).map_err(io::Error::other)? {
            Some(packet) => return Ok(packet),
            None => read_more(stream, input).await?,
        }
    }
}

async fn read_more(stream: &mut MaybeTlsStream, input: &mut BytesMut) -> io::Result<()> {
    input.reserve(1024);
    match stream.read_buf(input).await.map_err(explain)? {
        0 => Err(io::Error::other(
            "the other server has closed the connection",
        )),
        _ => Ok(()),
    }
}

async fn write_packet(
    stream: &mut MaybeTlsStream,
    status: AuthStatus,
    token: Option<Vec<u8>>,
) -> io::Result<()> {
    let token = token.map(Bytes::from);
    stream
        .write_all(&AuthPacket { status, token }.to_bytes())
        .await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_principal_with_the_host_of_a_member_and_the_own_realm_may_join() {
        let (principal, keytab) = ("zkquorum/zk1@R".into(), None);
        let login = ServerLogin::Kerberos { principal, keytab };
        let may_join = |name| may_join(&login, name, |host| host == "zk2");
        assert!(may_join("learner/zk2@R"));
        for name in [
            "alice@R",
            "zk2@R",
            "a/zk9@R",
            "a/zk2@X",
            "a/zk2/b@R",
            r"a\/zk2@R",
            "a/zk2",
        ] {
            assert!(!may_join(name), "{name}");
        }
    }
}
