//! The one rule for the address of the plain client port. A start, `zk-server check`, a reconfig
//! and the rewrite of `zoo.cfg` use it. So a running server has the port that a restart would open.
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

/// The keys of a port's number and of its address.
type PortKeys = [&'static str; 2];

const PLAIN_KEYS: PortKeys = ["clientPort", "clientPortAddress"];
const SECURE_KEYS: PortKeys = ["secureClientPort", "secureClientPortAddress"];

/// The settings that decide, together with this server's `server.N` line, where clients connect.
#[derive(Debug, Clone, Default)]
pub struct PortSettings {
    settings: Vec<Setting>,
    is_ipv4_only: bool,
}

impl PortSettings {
    pub(super) fn new(all: &[Setting], is_ipv4_only: bool) -> Self {
        let keys = [PLAIN_KEYS, SECURE_KEYS];
        let is_for_port = |setting: &&Setting| keys.as_flattened().contains(&&*setting.name);
        Self {
            settings: all.iter().filter(is_for_port).cloned().collect(),
            is_ipv4_only,
        }
    }

    /// The plain client port of a server with this line.
    #[must_use]
    pub fn plain_endpoint(&self, line: Option<&EnsembleServer>) -> ClientEndpoint {
        self.endpoint(PLAIN_KEYS, line.and_then(EnsembleServer::client_address))
    }

    pub(super) fn secure_endpoint(&self) -> ClientEndpoint {
        self.endpoint(SECURE_KEYS, None)
    }

    /// Drops the settings that the server deletes from `zoo.cfg` when its line changes.
    pub fn remove_replaced(&mut self, old_and_new: [&EnsembleServer; 2]) {
        self.settings.retain(|setting| {
            let is_in_file = matches!(setting.origin, SettingOrigin::File { .. });
            !(is_in_file && is_replaced(&setting.name, old_and_new))
        });
    }

    fn endpoint(
        &self,
        [port_key, address_key]: PortKeys,
        in_line: Option<&Address>,
    ) -> ClientEndpoint {
        let get = |name: &str| self.settings.iter().find(|setting| setting.name == name);
        let wins =
            |setting: &&Setting| in_line.is_none() || setting.origin == SettingOrigin::CommandLine;
        let set_port = get(port_key).filter(wins).map(|port| port.value.number());
        let Some(port) = set_port.or(in_line.map(|address| address.port)) else {
            return (ListenAddress::Nowhere, 0);
        };
        let set_address = get(address_key).filter(wins);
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
    let has_port = |line: &EnsembleServer| line.client_address().is_some();
    PLAIN_KEYS.contains(&key) && old_and_new.into_iter().any(has_port)
}
