//! The one rule for the addresses of both client ports. A start, `zk-server check`, a reconfig and
//! the rewrite of `zoo.cfg` use it. So a running server has the ports that a restart would open.
//!
//! `--set` wins over this server's `server.N` line, and the line wins over all other settings. Once
//! the line has named a port, the server deletes the settings of this port from `zoo.cfg`. Source:
//! `QuorumPeerConfig.setupClientPort` and `editStaticConfig`, 3.9.5.

use zk_proto::quorum::{Address, EnsembleServer};

use super::address::ListenAddress;
use super::format::SettingValue;
use super::origin::SettingOrigin;
use super::settings::Setting;

/// The address and the number of a client port. A closed port is at [`ListenAddress::Nowhere`].
pub type ClientEndpoint = (ListenAddress, u16);

/// The keys of a client port, and its part of a `server.N` line.
pub(super) struct PortKeys {
    pub(super) port: &'static str,
    pub(super) address: &'static str,
    pub(super) in_line: fn(&EnsembleServer) -> Option<&Address>,
    /// Whether the address key narrows a line that names all interfaces. Otherwise the line
    /// replaces this key too, because Apache's server refuses the key without the port key.
    pub(super) keeps_address: bool,
}

/// The ordinary client port and the secure one.
pub(super) const PORT_KEYS: [PortKeys; 2] = [
    PortKeys {
        port: "clientPort",
        address: "clientPortAddress",
        in_line: EnsembleServer::client_address,
        keeps_address: false,
    },
    PortKeys {
        port: "secureClientPort",
        address: "secureClientPortAddress",
        in_line: EnsembleServer::secure_client_address,
        keeps_address: true,
    },
];

/// The settings that decide, together with this server's `server.N` line, where clients connect.
#[derive(Debug, Clone, Default)]
pub struct PortSettings {
    settings: Vec<Setting>,
    is_ipv4_only: bool,
}

impl PortSettings {
    pub(super) fn new(all: &[Setting], is_ipv4_only: bool) -> Self {
        let keys = PORT_KEYS.map(|keys| [keys.port, keys.address]);
        let is_for_port = |setting: &&Setting| keys.as_flattened().contains(&&*setting.name);
        Self {
            settings: all.iter().filter(is_for_port).cloned().collect(),
            is_ipv4_only,
        }
    }

    /// The ordinary client port and the secure one of a server with this line.
    #[must_use]
    pub fn endpoints(&self, line: Option<&EnsembleServer>) -> [ClientEndpoint; 2] {
        PORT_KEYS.map(|keys| self.endpoint(&keys, line.and_then(keys.in_line)))
    }

    /// Drops the settings that the server deletes from `zoo.cfg` when its line changes.
    pub fn remove_replaced(&mut self, old_and_new: [&EnsembleServer; 2]) {
        self.settings.retain(|setting| {
            let is_in_file = matches!(setting.origin, SettingOrigin::File { .. });
            !(is_in_file && is_replaced(&setting.name, old_and_new))
        });
    }

    fn endpoint(&self, keys: &PortKeys, in_line: Option<&Address>) -> ClientEndpoint {
        let get = |name: &str| self.settings.iter().find(|setting| setting.name == name);
        let wins =
            |setting: &&Setting| in_line.is_none() || setting.origin == SettingOrigin::CommandLine;
        let set_port = get(keys.port).filter(wins).map(|port| port.value.number());
        let Some(port) = set_port.or(in_line.map(|address| address.port)) else {
            return (ListenAddress::Nowhere, 0);
        };
        let narrows = keys.keeps_address && in_line.is_some_and(|line| line.host.is_wildcard());
        let set_address = get(keys.address).filter(|address| narrows || wins(address));
        let address = match set_address.map(|address| &address.value) {
            Some(SettingValue::Host(address)) => address.clone(),
            _ => in_line.map_or(ListenAddress::Any, |line| ListenAddress::from(&line.host)),
        };
        if address == ListenAddress::Any && self.is_ipv4_only {
            (ListenAddress::AnyIpv4, port)
        } else {
            (address, port)
        }
    }
}

/// Whether the server deletes `key` from `zoo.cfg` when its line changes.
pub(super) fn is_replaced(key: &str, old_and_new: [&EnsembleServer; 2]) -> bool {
    PORT_KEYS.iter().any(|keys| {
        let is_own_key = key == keys.port || (key == keys.address && !keys.keeps_address);
        let has_port = |line| (keys.in_line)(line).is_some();
        is_own_key && old_and_new.into_iter().any(has_port)
    })
}
