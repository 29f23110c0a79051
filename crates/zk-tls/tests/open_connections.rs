//! A reload ends the connections whose peers the new files do not trust, and no others.

use std::fs;
use std::pin::pin;

use futures::poll;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use zk_tls::{ClientAuth, MaybeTlsStream, TlsConfig, TlsContext};

use crate::support::*;

/// Key stores that are valid in both roles.
const PEERS: [&str; 4] = ["server", "p384", "by-intermediate", "by-other-ca"];

async fn socket_pair() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await;
    (near.unwrap(), listener.accept().await.unwrap().0)
}

/// Returns the end of `checker`, and that of `peer`.
async fn open(checker: &TlsContext, peer: &TlsContext, accepts: bool) -> [MaybeTlsStream; 2] {
    let (client, server) = if accepts {
        (peer, checker)
    } else {
        (checker, peer)
    };
    let (near, far) = socket_pair().await;
    let connecting = client.connect_tracked("localhost", near);
    let (client, server) = tokio::join!(connecting, server.accept_tracked(ClientAuth::Want, far));
    let (client, server) = (client.unwrap(), server.unwrap());
    if accepts {
        [server, client]
    } else {
        [client, server]
    }
}

/// Whether the checker's end reads a byte and writes one.
async fn is_usable([own, other]: &mut [MaybeTlsStream; 2]) -> bool {
    other.write_u8(1).await.unwrap();
    other.flush().await.unwrap();
    let (read, written) = (own.read_u8().await, own.write_u8(2).await);
    assert_eq!(read.is_ok(), written.is_ok());
    read.is_ok()
}

/// The oracle is a new handshake.
#[tokio::test]
async fn a_connection_stays_exactly_if_a_new_handshake_succeeds() {
    let peers = PEERS.map(|name| load(config(name)));
    let mut ended = 0;
    for (cas, lists) in [
        ("other-ca ca", None),
        ("ca", None),
        ("other-ca", None),
        ("p384", None),
        ("ca", Some("intermediate.crl current.crl")),
        ("ca", Some("revokes-server.crl intermediate.crl")),
        ("ca", Some("revokes-intermediate.crl intermediate.crl")),
        ("ca", Some("current.crl")),
    ] {
        let (trusted, revoked) = (join("ca other-ca"), join("current.crl intermediate.crl"));
        let mut settings = config("v1").trust_store(trusted.path());
        settings.crl_file = lists.map(|_| revoked.path().to_owned());
        let checker = load(settings);
        let mut connections = Vec::new();
        // The other CA has no list.
        for (name, peer) in PEERS
            .iter()
            .zip(&peers)
            .take(4 - usize::from(lists.is_some()))
        {
            for accepts in [false, true, true] {
                connections.push((name, peer, open(&checker, peer, accepts).await));
            }
        }
        assert!(checker.close_distrusted().is_empty());
        fs::copy(join(cas), &trusted).unwrap();
        fs::copy(join(lists.unwrap_or("current.crl")), &revoked).unwrap();
        assert!(checker.reload().unwrap());
        let mut unreported: usize = checker
            .close_distrusted()
            .iter()
            .map(|peer| peer.connections)
            .sum();
        for (name, peer, mut ends) in connections {
            let is_trusted = handshake(peer, &checker).await.server.is_ok();
            assert_eq!(
                is_usable(&mut ends).await,
                is_trusted,
                "{name}: {cas} {lists:?}"
            );
            unreported -= usize::from(!is_trusted);
            ended += usize::from(!is_trusted);
        }
        assert_eq!(unreported, 0, "{cas} {lists:?}");
    }
    assert_eq!(ended, 3 * (1 + 3 + 3 + 1 + 1 + 1));
}

#[tokio::test]
async fn an_expired_list_ends_no_connection_and_a_later_revocation_does() {
    let lists = join("current.crl");
    let mut settings = config("v1");
    settings.crl_file = Some(lists.path().to_owned());
    let (checker, peer) = (load(settings), load(config("server")));
    let mut ends = open(&checker, &peer, true).await;
    for (list, stays) in [("expired.crl", true), ("revokes-server.crl", false)] {
        fs::write(&lists, read(list)).unwrap();
        assert!(checker.reload().unwrap());
        assert!(handshake(&peer, &checker).await.server.is_err(), "{list}");
        checker.close_distrusted();
        assert_eq!(is_usable(&mut ends).await, stays, "{list}");
    }
}

#[tokio::test]
async fn a_peer_without_a_certificate_stays() {
    let trusted = join("ca");
    let checker = load(config("server").trust_store(trusted.path()));
    let anonymous = load(TlsConfig::default().trust_store(store("ca")));
    let mut ends = open(&checker, &anonymous, true).await;
    fs::write(&trusted, read("other-ca")).unwrap();
    assert!(checker.reload().unwrap() && checker.close_distrusted().is_empty());
    assert!(is_usable(&mut ends).await);
}

#[tokio::test]
async fn a_handshake_that_spans_a_reload_ends_with_the_next_check() {
    let trusted = join("ca");
    let checker = load(config("server").trust_store(trusted.path()));
    let (near, far) = socket_pair().await;
    let mut accepting = pin!(checker.accept_tracked(ClientAuth::Need, far));
    assert!(poll!(&mut accepting).is_pending());
    fs::write(&trusted, read("other-ca")).unwrap();
    assert!(checker.reload().unwrap() && checker.close_distrusted().is_empty());
    let client = load(config("client"));
    let (_client, accepted) = tokio::join!(client.connect("localhost", near), accepting);
    let mut accepted = accepted.unwrap();
    let reading = tokio::spawn(async move { accepted.read_u8().await });
    tokio::task::yield_now().await;
    assert_eq!(checker.close_distrusted()[0].subject, "CN=client");
    assert_result(
        reading.await.unwrap(),
        "no longer trusted",
        "a waiting read",
    );
}
