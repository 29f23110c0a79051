//! Checks the addresses from which other servers connect.
//!
//! Without TLS and SASL, only the address of a caller can show that it is not a
//! member, because a `server.N` line should contain that address. Address translation
//! can change the address of a real member, so by default the server only logs a foreign address.

#![expect(
    clippy::disallowed_methods,
    reason = "addresses that were looked up count for some time"
)]

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use hashbrown::{HashMap, HashSet};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tracing::warn;
use zk_proto::ServerId;

use super::PeerContext;
use crate::limits::log_limit::warn_limited;
use crate::mutex::lock;
use crate::net::resolve;

/// Time for which looked-up addresses are valid. If a member moves, its first connection starts a
/// look-up earlier.
const DNS_CACHE_TTL: Duration = Duration::from_secs(60);
/// Minimum time between two look-ups, so that unknown callers cannot cause one each.
const DNS_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Time limit for the look-up of one name.
const DNS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of learners that get a log line of their own.
const LOGGED_LEARNERS_MAX: usize = 1024;

/// The addresses of members, and the learners with other addresses.
#[derive(Debug)]
pub(super) struct AddressChecker {
    members: Mutex<ResolvedHosts>,
    /// Allows one look-up at a time. Connections that waited for it use its result.
    lookup_permit: Semaphore,
    /// The learners with foreign addresses that have been logged.
    logged_learners: Mutex<HashSet<(Option<ServerId>, IpAddr)>>,
}

/// The addresses of each host in a `server.N` line, from the last successful look-up.
#[derive(Debug, Default)]
struct ResolvedHosts {
    hosts: HashMap<String, Vec<IpAddr>>,
    resolved_at: Option<Instant>,
}

impl ResolvedHosts {
    fn is_younger_than(&self, age: Duration) -> bool {
        self.resolved_at
            .is_some_and(|resolved_at| resolved_at.elapsed() < age)
    }

    fn contains(&self, address: IpAddr) -> bool {
        self.hosts.values().any(|found| found.contains(&address))
    }
}

impl Default for AddressChecker {
    fn default() -> Self {
        Self {
            members: Mutex::default(),
            lookup_permit: Semaphore::new(1),
            logged_learners: Mutex::default(),
        }
    }
}

impl AddressChecker {
    /// Whether a recent look-up found this address for a member.
    fn is_cached_member_address(&self, address: IpAddr) -> bool {
        let members = lock(&self.members);
        members.is_younger_than(DNS_CACHE_TTL) && members.contains(address)
    }

    fn is_dns_lookup_allowed(&self) -> bool {
        !lock(&self.members).is_younger_than(DNS_INTERVAL_MIN)
    }

    /// Looks up all hosts. If a look-up fails, the host keeps its earlier addresses.
    async fn resolve_hosts(&self, hosts: HashSet<String>) {
        let found = hosts.iter().map(async |host| {
            let found = timeout(DNS_TIMEOUT, resolve(host, 0)).await;
            let found = found.ok()?.ok()?;
            let addresses = found.iter().map(|address| address.ip().to_canonical());
            Some((host.clone(), addresses.collect()))
        });
        let found = join_all(found).await;
        let mut members = lock(&self.members);
        members.hosts.retain(|host, _| hosts.contains(host));
        members.hosts.extend(found.into_iter().flatten());
        members.resolved_at = Some(Instant::now());
    }
}

impl PeerContext {
    /// Whether a `server.N` line or the last look-up has this address. A new connection does not
    /// wait for DNS, so a look-up of an unknown address only helps later connections.
    pub(super) fn is_known_member_address(self: &Arc<Self>, address: IpAddr) -> bool {
        let check = &self.address_check;
        let is_resolved = lock(&check.members).contains(address);
        if is_resolved || self.hosts().iter().any(|host| host.parse() == Ok(address)) {
            return true;
        }
        if check.is_dns_lookup_allowed() && check.lookup_permit.available_permits() > 0 {
            let peers = Arc::clone(self);
            self.spawn(async move { _ = peers.is_address_of_member(address).await });
        }
        false
    }

    /// Whether a `server.N` line contains this address, or a name that has it.
    async fn is_address_of_member(&self, address: IpAddr) -> bool {
        if self.address_check.is_cached_member_address(address) {
            return true;
        }
        let _permit = self.address_check.lookup_permit.acquire().await;
        if !self.address_check.is_cached_member_address(address)
            && self.address_check.is_dns_lookup_allowed()
        {
            self.address_check.resolve_hosts(self.hosts()).await;
        }
        self.address_check.is_cached_member_address(address)
    }

    /// Whether the server accepts a connection from this address.
    pub(super) async fn admits_address(&self, peer: SocketAddr) -> bool {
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
            let mut logged_learners = lock(&self.address_check.logged_learners);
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ServerClock;
    use crate::config::{Config, Membership};

    #[tokio::test]
    async fn the_address_of_a_name_is_known_after_its_first_connection() {
        let lines = "server.1=10.0.0.1:1:2\nserver.2=localhost:3:4";
        let membership = Membership::new(ServerId(1), lines.parse().unwrap()).unwrap();
        let (config, clock) = (Config::default(), ServerClock::start());
        let (peers, _) = PeerContext::new(
            &config,
            &membership,
            &Arc::default(),
            &Arc::default(),
            clock,
        );
        let is_known = |address: &str| peers.is_known_member_address(address.parse().unwrap());
        assert!(is_known("10.0.0.1") && !is_known("127.0.0.1"));
        peers.tasks.close();
        peers.tasks.wait().await;
        assert!(is_known("127.0.0.1") && !is_known("10.0.0.2"));
    }
}
