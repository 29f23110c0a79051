//! Chooses the server for the next attempt to connect. This module does no I/O: the caller looks up
//! names, opens connections, and reports the results.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;

use rand::seq::SliceRandom;

use crate::net::connect_string::HostPort;
use crate::random::RandomSource;

/// An address, and the name under which the client has found it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ServerAddress {
    /// TLS and Kerberos check this name.
    pub(crate) host: String,
    pub(crate) address: SocketAddr,
}

impl ServerAddress {
    pub(crate) fn new(name: &HostPort, address: SocketAddr) -> Self {
        let host = name.host.clone();
        Self { host, address }
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.host, self.address)
    }
}

/// What an attempt to connect does next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ConnectAction {
    Dial(ServerAddress),
    /// Look up the name, then call [`HostList::queue_addresses`].
    Resolve(HostPort),
}

/// The servers of a client. It tries one name after the other, and all addresses of each name.
#[derive(Debug)]
pub(crate) struct HostList {
    /// The names in the client's configuration. There is at least one.
    configured: Vec<HostPort>,
    /// The names in random order, and the last known addresses of each.
    hosts: Vec<(HostPort, Vec<SocketAddr>)>,
    /// The index of the name whose addresses the client is trying.
    current: usize,
    /// The servers to try before the next lookup. The next one is at the end.
    untried: Vec<ServerAddress>,
    /// The address of the last attempt, until it accepts or refuses the client.
    unanswered: Option<SocketAddr>,
    /// The addresses that did not answer their last attempt in time.
    silent: BTreeSet<SocketAddr>,
    /// The server of the present or the last connection.
    last_server: Option<ServerAddress>,
}

impl HostList {
    pub(crate) fn new(configured: &[HostPort], random: &RandomSource) -> Self {
        Self {
            configured: configured.to_vec(),
            hosts: shuffle_hosts(configured.to_vec(), random),
            current: 0,
            untried: Vec::new(),
            unanswered: None,
            silent: BTreeSet::new(),
            last_server: None,
        }
    }

    /// Uses the members of the ensemble. The configured names stay, because the names of the
    /// members may have no meaning in the client's network.
    pub(crate) fn set_members(&mut self, members: Vec<HostPort>, random: &RandomSource) {
        let mut names = Vec::new();
        for name in members.into_iter().chain(self.configured.clone()) {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        self.hosts = shuffle_hosts(names, random);
        self.current = 0;
    }

    /// The port of the configured names, if they all have the same.
    pub(crate) fn common_port(&self) -> Option<u16> {
        let port = self.configured.first()?.port;
        self.configured
            .iter()
            .all(|name| name.port == port)
            .then_some(port)
    }

    pub(crate) fn names(&self) -> Vec<HostPort> {
        self.hosts.iter().map(|(name, _)| name.clone()).collect()
    }

    /// Each name with its last known addresses.
    pub(crate) fn known_addresses(&self) -> Vec<(HostPort, Vec<SocketAddr>)> {
        self.hosts.clone()
    }

    /// The number of addresses. A name without known addresses counts as one.
    pub(crate) fn address_count(&self) -> usize {
        self.hosts.iter().map(|(_, known)| known.len().max(1)).sum()
    }

    /// The server of the present or the last connection.
    pub(crate) const fn last_server(&self) -> Option<&ServerAddress> {
        self.last_server.as_ref()
    }

    pub(crate) fn last_address(&self) -> Option<SocketAddr> {
        self.last_server().map(|server| server.address)
    }

    /// Makes `server` the next one to try.
    pub(crate) fn prefer(&mut self, server: ServerAddress) {
        self.untried.push(server);
    }

    /// Takes the next address. If there is none left, the next name becomes the current one.
    pub(crate) fn next_action(&mut self) -> ConnectAction {
        if let Some(address) = self.unanswered.take() {
            self.silent.insert(address);
        }

        if let Some(server) = self.untried.pop() {
            self.unanswered = Some(server.address);
            return ConnectAction::Dial(server);
        }
        self.current = (self.current + 1) % self.hosts.len();
        let (name, _) = self.hosts.get(self.current).expect("the index is in range");
        ConnectAction::Resolve(name.clone())
    }

    /// Whether the last attempt has an address that has neither accepted nor refused the client.
    pub(crate) const fn is_dialing(&self) -> bool {
        self.unanswered.is_some()
    }

    /// Whether the client is trying the addresses of `name`.
    pub(crate) fn is_current(&self, name: &HostPort) -> bool {
        let current = self.hosts.get(self.current);
        current.is_some_and(|(current, _)| current == name)
    }

    /// Stores the result of a lookup, which may belong to an earlier attempt.
    pub(crate) fn set_addresses(&mut self, name: &HostPort, addresses: &[SocketAddr]) {
        for (_, known) in self.hosts.iter_mut().filter(|(host, _)| host == name) {
            addresses.clone_into(known);
        }
        let is_known = |address: &_| self.hosts.iter().any(|(_, known)| known.contains(address));
        self.silent.retain(is_known);
    }

    /// Continues with `name` if the current name has no known address.
    pub(crate) fn replace_unresolved(&mut self, name: &HostPort) {
        let current = self.hosts.get(self.current);
        if current.is_some_and(|(_, known)| known.is_empty())
            && let Some(index) = self.hosts.iter().position(|(host, _)| host == name)
        {
            self.current = index;
        }
    }

    /// Queues the last known addresses of the current name. Returns whether there are any.
    pub(crate) fn queue_addresses(&mut self) -> bool {
        let last_address = self.last_address();
        let Some((name, known)) = self.hosts.get(self.current) else {
            return false;
        };
        let servers = known.iter().map(|known| ServerAddress::new(name, *known));
        self.untried = servers.collect();
        // Each attempt at a silent address uses up a part of the lease, so these come late. The
        // address of the last connection comes at the end, because its server has just failed.
        self.untried.sort_by_key(|server| {
            let is_last = Some(server.address) == last_address;
            let is_silent = self.silent.contains(&server.address);
            (!is_last, !is_silent)
        });
        !self.untried.is_empty()
    }

    /// Records that a connection is open.
    pub(crate) fn on_connected(&mut self, server: ServerAddress) {
        self.last_server = Some(server);
    }

    /// Records that the address of the last attempt is not silent.
    pub(crate) fn on_answered(&mut self) {
        if let Some(address) = self.unanswered.take() {
            self.silent.remove(&address);
        }
    }

    /// Records that the server has accepted the session. The next attempt begins with a lookup,
    /// because addresses change.
    pub(crate) fn on_accepted(&mut self) {
        self.untried.clear();
        self.on_answered();
    }
}

/// Returns the names in random order, without known addresses.
fn shuffle_hosts(
    mut names: Vec<HostPort>,
    random: &RandomSource,
) -> Vec<(HostPort, Vec<SocketAddr>)> {
    random.with_rng(|random| names.shuffle(random));
    names.into_iter().map(|name| (name, Vec::new())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(host: &str) -> HostPort {
        let host = host.to_owned();
        HostPort { host, port: 2181 }
    }

    fn address(last: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last], 2181))
    }

    fn host_list(hosts: &[&str]) -> HostList {
        let names = hosts.iter().copied().map(name).collect::<Vec<_>>();
        HostList::new(&names, &RandomSource::from_seed(1))
    }

    /// Returns the server of the next attempt. A lookup finds `addresses`.
    fn next_server(hosts: &mut HostList, addresses: &[SocketAddr]) -> ServerAddress {
        loop {
            match hosts.next_action() {
                ConnectAction::Dial(server) => return server,
                ConnectAction::Resolve(name) => {
                    hosts.set_addresses(&name, addresses);
                    assert!(hosts.queue_addresses());
                }
            }
        }
    }

    /// The search for a writable server makes its own lookups, so the list lacks that address.
    #[test]
    fn a_preferred_server_keeps_its_name_although_the_list_has_not_resolved_it() {
        let mut hosts = host_list(&["zk1", "zk2"]);
        let read_only = next_server(&mut hosts, &[address(1)]);
        let mut names = hosts.names().into_iter();
        let other = names.find(|name| name.host != read_only.host).unwrap();
        hosts.on_connected(read_only);
        hosts.on_accepted();
        hosts.prefer(ServerAddress::new(&other, address(2)));
        let server = next_server(&mut hosts, &[]);
        assert_eq!((server.host, server.address), (other.host, address(2)));
    }

    #[test]
    fn an_address_keeps_its_name_when_the_members_change() {
        let mut hosts = host_list(&["zk"]);
        next_server(&mut hosts, &[address(1), address(2)]);
        hosts.set_members(vec![name("member")], &RandomSource::from_seed(1));
        assert_eq!(next_server(&mut hosts, &[]).host, "zk");
        assert_eq!(hosts.names().len(), 2);
    }

    #[test]
    fn silent_addresses_come_late_and_the_last_server_comes_last() {
        let mut hosts = host_list(&["zk"]);
        let addresses = [1, 2, 3].map(address);
        let silent = next_server(&mut hosts, &addresses);
        let last = next_server(&mut hosts, &addresses);
        hosts.on_connected(last.clone());
        hosts.on_accepted();
        let [_, second, third] = [(); 3].map(|()| next_server(&mut hosts, &addresses));
        assert_eq!((second, third), (silent, last));
    }
}
