//! The port to which clients connect.

use super::address::ListenAddress;
use super::four_letter::FourLetterWords;
use super::port_settings::{ClientEndpoint, PortSettings};
use super::tls::TlsSettings;
use std::num::NonZeroU32;

/// Settings of the client port.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ClientPortConfig {
    /// The address on which the port listens.
    pub address: ListenAddress,
    /// The TCP port. If it is 0, the system chooses one.
    pub port: u16,
    /// The number of connections that can wait to be accepted. `None` means the system's default.
    pub backlog: Option<NonZeroU32>,
    /// Whether the system probes idle connections (TCP keep-alive).
    pub has_keep_alive: bool,
    /// The four-letter words that the server answers.
    pub four_letter_words: FourLetterWords,
    /// A further port, which accepts only TLS.
    pub secure: Option<SecurePortConfig>,
    /// The settings with which a reconfig computes the plain port again.
    pub port_settings: PortSettings,
    /// Whether the port at `address` also accepts TLS.
    pub accepts_tls: bool,
    /// The stores and rules of both ports.
    pub tls: TlsSettings,
    /// The most TLS handshakes in progress. The server closes further connections.
    pub handshakes_max: Option<NonZeroU32>,
}

/// The port for clients that accepts only TLS.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecurePortConfig {
    /// The address on which the port listens.
    pub address: ListenAddress,
    /// The TCP port. If it is 0, the system chooses one.
    pub port: u16,
}

impl ClientPortConfig {
    /// The ordinary port and the secure one.
    #[must_use]
    pub fn endpoints(&self) -> [ClientEndpoint; 2] {
        let secure = match &self.secure {
            Some(secure) => (secure.address.clone(), secure.port),
            None => (ListenAddress::Nowhere, 0),
        };
        [(self.address.clone(), self.port), secure]
    }

    /// Sets the ordinary port and the secure one.
    pub fn set_endpoints(&mut self, [ordinary, (address, port)]: [ClientEndpoint; 2]) {
        (self.address, self.port) = ordinary;
        let is_open = address != ListenAddress::Nowhere;
        self.secure = is_open.then_some(SecurePortConfig { address, port });
    }

    /// Whether clients can connect with TLS.
    #[must_use]
    pub const fn has_tls(&self) -> bool {
        self.secure.is_some() || self.accepts_tls
    }
}
