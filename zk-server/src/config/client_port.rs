//! The port to which clients connect.

use super::address::ListenAddress;
use super::four_letter::FourLetterWords;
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
}
