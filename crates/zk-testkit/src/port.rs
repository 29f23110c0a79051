//! Keeps a port for a server while that server is down.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::ops::Range;

use tokio::net::TcpSocket;

/// These ports are below the default ephemeral ports of Linux, macOS and Windows.
pub(crate) const PORTS: Range<u16> = 10_000..30_000;
const ATTEMPTS_MAX: usize = 1_000;

/// A free TCP port, on which a server can start and restart. While this value exists, no other
/// `ReservedPort` on this machine gets the same number. The system does not assign it either,
/// unless its range of ephemeral ports was extended below 30,000.
///
/// ```
/// let port = zk_testkit::ReservedPort::new()?;
/// let _listener = std::net::TcpListener::bind(("127.0.0.1", port.number()))?;
/// # std::io::Result::Ok(())
/// ```
#[derive(Debug)]
pub struct ReservedPort {
    number: u16,
    /// The UDP port of the same number is the reservation. Only Linux could keep the TCP port bound
    /// beside the server, and still refuse connections while the server is down.
    _reservation: UdpSocket,
}

impl ReservedPort {
    /// Reserves a random port.
    ///
    /// # Errors
    /// If no port is free, or no socket can be opened.
    pub fn new() -> io::Result<Self> {
        let mut attempts = 1;
        loop {
            match Self::reserve(rand::random_range(PORTS)) {
                Err(_) if attempts < ATTEMPTS_MAX => attempts += 1,
                result => return result,
            }
        }
    }

    /// The number of the port.
    #[must_use]
    pub const fn number(&self) -> u16 {
        self.number
    }

    pub(crate) fn reserve(number: u16) -> io::Result<Self> {
        let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, number))?;
        // macOS reports a conflict only with a socket on the same address.
        for address in [Ipv4Addr::UNSPECIFIED, Ipv4Addr::LOCALHOST] {
            // The probe does not listen: a child process of another test keeps a copy of it until
            // its `exec`, and a listening copy would block the server.
            let probe = TcpSocket::new_v4()?;
            // On Windows, this option would hide all conflicts.
            probe.set_reuseaddr(cfg!(unix))?;
            probe.bind((address, number).into())?;
        }
        Ok(Self {
            number,
            _reservation: reservation,
        })
    }
}
