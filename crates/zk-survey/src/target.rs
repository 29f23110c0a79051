//! The addresses at which members answer four-letter words.

use zk_proto::ServerId;
use zk_proto::quorum::{Address, EnsembleConfig, EnsembleServer};

/// A server to query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurveyTarget {
    /// The id in the membership. `None` if only the address is known.
    pub id: Option<ServerId>,
    /// The client port.
    pub address: Address,
    /// Whether another member has the same address. An answer could then be that member's.
    pub is_ambiguous: bool,
}

impl SurveyTarget {
    /// A server of which only the address is known.
    #[must_use]
    pub const fn at(address: Address) -> Self {
        Self {
            id: None,
            address,
            is_ambiguous: false,
        }
    }

    /// All members. With TLS, or if a line has no client port, this assumes `default_port`.
    #[must_use]
    pub fn list_members(
        membership: &EnsembleConfig,
        default_port: u16,
        uses_tls: bool,
    ) -> Vec<Self> {
        let addresses = membership
            .servers()
            .iter()
            .map(|(&id, server)| (id, find_client_address(server, default_port, uses_tls)));
        let addresses: Vec<_> = addresses.collect();
        let targets = addresses.iter().map(|(id, address)| Self {
            id: Some(*id),
            address: address.clone(),
            is_ambiguous: addresses
                .iter()
                .any(|(other_id, other)| other == address && other_id != id),
        });
        targets.collect()
    }
}

fn find_client_address(server: &EnsembleServer, default_port: u16, uses_tls: bool) -> Address {
    // The port of a line may have no TLS, and may listen only on loopback.
    let in_line = server.reachable_client_address().filter(|_| !uses_tls);
    in_line.unwrap_or_else(|| server.address_with_port(default_port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list_addresses(lines: &str, uses_tls: bool) -> Vec<String> {
        let targets = SurveyTarget::list_members(&lines.parse().unwrap(), 9, uses_tls);
        let clear = targets.iter().filter(|target| !target.is_ambiguous);
        clear.map(|target| target.address.to_string()).collect()
    }

    #[test]
    fn words_go_to_the_client_port_in_the_line_or_else_to_the_default_port() {
        let lines = "server.1=a:2888:3888;0.0.0.0:2181\nserver.2=b:2888:3888;10.0.0.2:2182\n\
                     server.3=[::3]:2888:3888:observer";
        let third = "[0:0:0:0:0:0:0:3]:9";
        assert_eq!(
            list_addresses(lines, false),
            ["a:2181", "10.0.0.2:2182", third]
        );
        assert_eq!(list_addresses(lines, true), ["a:9", "b:9", third]);
    }

    #[test]
    fn members_on_one_host_need_client_ports_in_their_lines() {
        let lines = "server.1=a:2888:3888\nserver.2=a:2889:3889\nserver.3=a:2890:3890;2183";
        assert_eq!(list_addresses(lines, false), ["a:2183"]);
    }
}
