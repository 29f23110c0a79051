//! Checks the addresses from which other servers connect.
//!
//! Without TLS and SASL, only the address of a caller can show that it is not a
//! member, because a `server.N` line should contain that address. Address translation
//! can change the address of a real member, so by default the server only logs a foreign address.

use std::future::ready;
use std::net::{IpAddr, SocketAddr};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tracing::warn;
use zk_proto::ServerId;

use super::PeerContext;
use super::resolver::contains_ip;
use crate::limits::log_limit::warn_limited;
use crate::mutex::lock;

/// Maximum number of learners that get a log line of their own.
const LOGGED_LEARNERS_MAX: usize = 1024;

impl PeerContext {
    /// Whether a `server.N` line contains this address, or a name that has it.
    async fn is_address_of_member(&self, address: IpAddr) -> bool {
        let hosts = self.hosts();
        let lookups: FuturesUnordered<_> = hosts
            .iter()
            .map(|host| self.resolver.resolve(host))
            .collect();
        lookups
            .any(|result| ready(result.is_ok_and(|found| contains_ip(&found, address))))
            .await
    }

    /// Whether the server accepts a connection from this address.
    pub(super) async fn admits_address(&self, peer: SocketAddr) -> bool {
        // The caller may be a member that has moved. DNS may be gone when it becomes the leader.
        if !self.resolver.is_known(peer.ip()) {
            self.resolver.refresh(self.hosts());
        }
        if !self.config.only_member_addresses || self.is_address_of_member(peer.ip()).await {
            return true;
        }
        warn_limited!(
            %peer,
            "refusing another server: its address matches no server.N line \
             (quorum.onlyMemberAddresses)"
        );
        false
    }

    /// Logs a learner whose address is in no `server.N` line. Each server and address gets one line
    /// of its own.
    pub(super) async fn warn_if_unknown_address(&self, server: Option<ServerId>, peer: SocketAddr) {
        if self.is_address_of_member(peer.ip()).await {
            return;
        }
        let has_line = {
            let mut logged_learners = lock(&self.logged_learners);
            logged_learners.len() < LOGGED_LEARNERS_MAX
                && logged_learners.insert((server, peer.ip()))
        };
        let server = server.map(|server| server.0);
        if has_line {
            warn!(
                server, %peer,
                "learner address matches no server.N line; check for NAT or an unknown server"
            );
        } else {
            warn_limited!(
                server, %peer,
                "a learner reconnected from an address that matches no server.N line"
            );
        }
    }
}
