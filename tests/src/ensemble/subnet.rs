//! Loopback addresses that belong to one ensemble.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use rand::RngExt;

/// The client port of every member.
const CLIENT_PORT: u16 = 2181;
const GATEWAY_PORT: u16 = 2182;
const QUORUM_PORT: u16 = 2888;
const ELECTION_PORT: u16 = 3888;
/// The highest number of a member.
pub(super) const SID_MAX: u8 = 9;
const RESERVE_ATTEMPTS_MAX: usize = 1000;

/// The addresses `127.A.B.*`, reserved until this is dropped.
///
/// Connections within loopback come from 127.0.0.1. So they never take a port of a member, which
/// has its own address and must be able to listen again after a restart.
///
/// ```text
/// 127.A.B.i      member i
/// 127.A.B.ii     where member i moves to
/// 127.A.B.ij     where member i finds member j, if links can fail
/// 127.A.B.254    shows to other tests that A.B is taken
/// ```
#[derive(Debug)]
pub(super) struct Subnet {
    second_octet: u8,
    third_octet: u8,
    _reservation: TcpListener,
}

impl Subnet {
    pub(super) fn reserve() -> Self {
        let mut random = rand::rng();
        for _ in 0..RESERVE_ATTEMPTS_MAX {
            let (second_octet, third_octet) =
                (random.random_range(1..255), random.random_range(1..255));
            let mark = SocketAddr::new(
                Ipv4Addr::new(127, second_octet, third_octet, 254).into(),
                CLIENT_PORT,
            );
            if let Ok(taken) = TcpListener::bind(mark) {
                return Self {
                    second_octet,
                    third_octet,
                    _reservation: taken,
                };
            }
        }
        panic!("no part of loopback is free after {RESERVE_ATTEMPTS_MAX} tries")
    }

    pub(super) fn client_address(&self, sid: u8) -> SocketAddr {
        SocketAddr::new(self.member_ip(sid), CLIENT_PORT)
    }

    pub(super) fn gateway_address(&self, sid: u8) -> SocketAddr {
        SocketAddr::new(self.member_ip(sid), GATEWAY_PORT)
    }

    pub(super) fn peer_address(&self, sid: u8, port: PeerPort) -> SocketAddr {
        SocketAddr::new(self.member_ip(sid), port.number())
    }

    /// The address at which `from` finds `to` if links can fail.
    pub(super) fn relay_ip(&self, from: u8, to: u8) -> IpAddr {
        self.host_ip(10 * from + to)
    }

    /// The address of a member that has moved.
    pub(super) fn moved_member_ip(&self, sid: u8) -> IpAddr {
        self.host_ip(11 * sid)
    }

    pub(super) fn member_ip(&self, sid: u8) -> IpAddr {
        assert!((1..=SID_MAX).contains(&sid), "member {sid}");
        self.host_ip(sid)
    }

    fn host_ip(&self, last: u8) -> IpAddr {
        Ipv4Addr::new(127, self.second_octet, self.third_octet, last).into()
    }
}

/// The ports between members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PeerPort {
    Quorum,
    Election,
}

impl PeerPort {
    pub(super) const fn number(self) -> u16 {
        match self {
            Self::Quorum => QUORUM_PORT,
            Self::Election => ELECTION_PORT,
        }
    }
}
