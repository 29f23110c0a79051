//! The value of a `server.N` line (`QuorumPeer.QuorumServer`, 3.9.5).
//!
//! ```text
//! line    = address { "|" address } [ ";" client ]
//! client  = [ host ":" ] port
//! address = host ":" quorum port ":" election port [ ":" ( "participant" | "observer" ) ]
//! ```
//!
//! An IPv6 address has brackets. The written form contains the role once, after the last address.

use alloc::borrow::ToOwned;
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use super::address::split_host;
use super::{Address, Host};

const EXPECTED_FORM: &str = "host:port:port[:participant|observer][|…][;[host:]port]";
const EXPECTED_PORT: &str = "a port from 0 to 65535";
const EXPECTED_UNIQUE_ADDRESSES: &str = "every host and port only once";
const EXPECTED_ONE_CLIENT_PORT: &str =
    "one client port, and the TLS port in secureClientPort and secureClientPortAddress";
const EXPECTED_HOST: &str = "a host name or an IP address";
const WILDCARD_CLIENT_HOST: &str = "0.0.0.0";

/// An error in the value of a `server.N` line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{seen:?}, expected {expected}")]
pub struct ServerLineError {
    /// The invalid part.
    pub seen: String,
    /// The form that is expected.
    pub expected: &'static str,
}

impl ServerLineError {
    fn new(seen: &str, expected: &'static str) -> Self {
        Self {
            seen: seen.to_owned(),
            expected,
        }
    }
}

/// Whether a member of an ensemble votes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServerRole {
    /// The member votes and can lead.
    Participant,
    /// The member only receives committed transactions.
    Observer,
}

impl ServerRole {
    /// The role in a configuration text.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Participant => "participant",
            Self::Observer => "observer",
        }
    }

    fn parse(text: &str) -> Option<Self> {
        [Self::Participant, Self::Observer]
            .into_iter()
            .find(|role| role.as_str().eq_ignore_ascii_case(text))
    }
}

/// An address of a member for the other servers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerAddress {
    /// The host of both ports.
    pub host: Host,
    /// The port on which a leader accepts learners.
    pub quorum_port: u16,
    /// The port on which the member accepts votes.
    pub election_port: u16,
}

impl ServerAddress {
    /// The address for learners.
    #[must_use]
    pub fn quorum_address(&self) -> Address {
        self.with_port(self.quorum_port)
    }

    /// The address for votes.
    #[must_use]
    pub fn election_address(&self) -> Address {
        self.with_port(self.election_port)
    }

    fn with_port(&self, port: u16) -> Address {
        Address {
            host: self.host.clone(),
            port,
        }
    }
}

impl fmt::Display for ServerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            host,
            quorum_port,
            election_port,
        } = self;
        write!(f, "{host}:{quorum_port}:{election_port}")
    }
}

/// A member of an ensemble, without its id.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct EnsembleServer {
    addresses: Vec<ServerAddress>,
    role: ServerRole,
    client: Option<Address>,
}

impl EnsembleServer {
    /// Creates a member. The addresses are sorted by their text, as Apache's server prints them.
    ///
    /// # Errors
    /// [`ServerLineError`] if there is no address, or if a host and port occur twice.
    pub fn new(
        mut addresses: Vec<ServerAddress>,
        role: ServerRole,
        client: Option<Address>,
    ) -> Result<Self, ServerLineError> {
        if addresses.is_empty() {
            return Err(ServerLineError::new("", EXPECTED_FORM));
        }
        let mut sockets = BTreeSet::new();
        for address in &addresses {
            for port in [address.quorum_port, address.election_port] {
                if !sockets.insert((&address.host, port)) {
                    let seen = alloc::format!("{address}");
                    return Err(ServerLineError::new(&seen, EXPECTED_UNIQUE_ADDRESSES));
                }
            }
        }
        addresses.sort();
        Ok(Self {
            addresses,
            role,
            client,
        })
    }

    /// The addresses for the other servers. There is at least one. There are more only if
    /// `multiAddress.enabled` is set.
    #[must_use]
    pub fn addresses(&self) -> &[ServerAddress] {
        &self.addresses
    }

    /// Whether the member votes.
    #[must_use]
    pub fn role(&self) -> ServerRole {
        self.role
    }

    /// The address for clients, if the text contains one. The host can be a
    /// [wildcard](Host::is_wildcard).
    #[must_use]
    pub fn client_address(&self) -> Option<&Address> {
        self.client.as_ref()
    }

    /// The address for clients. A wildcard becomes the host of the member.
    #[must_use]
    pub fn reachable_client_address(&self) -> Option<Address> {
        let address = self.client_address()?;
        if address.host.is_wildcard() {
            return Some(self.address_with_port(address.port));
        }
        Some(address.clone())
    }

    /// The member's first host, with a port that no line contains, such as its `secureClientPort`.
    #[must_use]
    pub fn address_with_port(&self, port: u16) -> Address {
        let first = self.addresses.first().expect("a member has an address");
        first.with_port(port)
    }
}

/// Parses the value of a `server.N` line.
impl FromStr for EnsembleServer {
    type Err = ServerLineError;

    fn from_str(text: &str) -> Result<Self, ServerLineError> {
        // Java's `split` drops empty parts at the end.
        let text = text.trim_end_matches(';');
        let (servers, client) = match text.split_once(';') {
            Some((_, client)) if client.contains(';') => {
                return Err(ServerLineError::new(client, EXPECTED_ONE_CLIENT_PORT));
            }
            Some((servers, client)) => (servers, Some(parse_client_address(client)?)),
            None => (text, None),
        };
        let mut addresses = Vec::new();
        let mut role = None;
        for part in servers.split('|') {
            let (address, named) = parse_server_address(part)?;
            if role.is_some() && named.is_some() && role != named {
                return Err(ServerLineError::new(
                    part,
                    "the role of the other addresses",
                ));
            }
            role = role.or(named);
            addresses.push(address);
        }
        Self::new(addresses, role.unwrap_or(ServerRole::Participant), client)
    }
}

fn parse_server_address(
    text: &str,
) -> Result<(ServerAddress, Option<ServerRole>), ServerLineError> {
    let malformed = || ServerLineError::new(text, EXPECTED_FORM);
    let (host, rest) = split_host(text).ok_or_else(malformed)?;
    let mut parts = rest.split(':');
    let (quorum, election) = parts.next().zip(parts.next()).ok_or_else(malformed)?;
    let role = match parts.next() {
        None => None,
        Some(seen) => match ServerRole::parse(seen.trim()) {
            None => return Err(ServerLineError::new(seen, "participant or observer")),
            role => role,
        },
    };
    if parts.next().is_some() {
        return Err(malformed());
    }
    let address = ServerAddress {
        host: parse_host(host)?,
        quorum_port: parse_port(quorum)?,
        election_port: parse_port(election)?,
    };
    Ok((address, role))
}

fn parse_client_address(text: &str) -> Result<Address, ServerLineError> {
    let (host, port) = split_host(text).unwrap_or((WILDCARD_CLIENT_HOST, text));
    Ok(Address {
        host: parse_host(host)?,
        port: parse_port(port)?,
    })
}

fn parse_host(text: &str) -> Result<Host, ServerLineError> {
    Host::parse(text).ok_or_else(|| ServerLineError::new(text, EXPECTED_HOST))
}

fn parse_port(text: &str) -> Result<u16, ServerLineError> {
    text.parse()
        .map_err(|_| ServerLineError::new(text, EXPECTED_PORT))
}

/// Writes the text like `QuorumServer.toString`.
impl fmt::Display for EnsembleServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, address) in self.addresses.iter().enumerate() {
            let separator = if index == 0 { "" } else { "|" };
            write!(f, "{separator}{address}")?;
        }
        write!(f, ":{}", self.role.as_str())?;
        match &self.client {
            Some(client) => write!(f, ";{client}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;

    fn parse_and_format(text: &str) -> String {
        text.parse::<EnsembleServer>().unwrap().to_string()
    }

    #[test]
    fn a_server_line_is_written_with_its_role_and_client_host() {
        for (text, expected) in [
            ("zk1:2888:3888", "zk1:2888:3888:participant"),
            ("a:1:2:Observer;2181", "a:1:2:observer;0.0.0.0:2181"),
            ("a:1:2;3;", "a:1:2:participant;0.0.0.0:3"),
            ("a:1:2;zk1:2181", "a:1:2:participant;zk1:2181"),
            (
                "[::2]:1:2;[::1]:2181",
                "[0:0:0:0:0:0:0:2]:1:2:participant;[0:0:0:0:0:0:0:1]:2181",
            ),
            ("b:1:2|a:1:2:observer|c:3:4", "a:1:2|b:1:2|c:3:4:observer"),
        ] {
            assert_eq!(parse_and_format(text), expected);
            assert_eq!(parse_and_format(expected), expected);
        }
    }

    #[test]
    fn an_invalid_server_line_is_rejected_with_its_invalid_part() {
        for (text, seen, expected) in [
            ("", "", EXPECTED_FORM),
            ("a", "a", EXPECTED_FORM),
            ("a:1", "a:1", EXPECTED_FORM),
            ("[::1:1:2", "[::1:1:2", EXPECTED_FORM),
            ("|a:1:2", "", EXPECTED_FORM),
            ("a:1:2:observer:3", "a:1:2:observer:3", EXPECTED_FORM),
            ("a:1:1", "a:1:1", EXPECTED_UNIQUE_ADDRESSES),
            ("a:1:2|b:1:2|a:3:1", "a:3:1", EXPECTED_UNIQUE_ADDRESSES),
            ("a:1:2:leader", "leader", "participant or observer"),
            (
                "a:1:2:observer|b:1:2:participant",
                "b:1:2:participant",
                "the role of the other addresses",
            ),
            ("a:1:70000", "70000", EXPECTED_PORT),
            ("a:1:2;x:", "", EXPECTED_PORT),
            ("a b:1:2", "a b", EXPECTED_HOST),
            ("a:1:2;3;4", "3;4", EXPECTED_ONE_CLIENT_PORT),
            ("a:1:2;;b:4", ";b:4", EXPECTED_ONE_CLIENT_PORT),
        ] {
            let error = text.parse::<EnsembleServer>().unwrap_err();
            assert_eq!(error, ServerLineError::new(seen, expected), "{text}");
        }
    }

    #[test]
    fn a_member_without_an_address_is_rejected() {
        let seen = EnsembleServer::new(Vec::new(), ServerRole::Participant, None);
        assert!(seen.is_err());
    }
}
