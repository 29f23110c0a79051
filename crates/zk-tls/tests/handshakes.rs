//! A peer must have the key of its certificate. Settings apply, and errors name their cause.

use std::sync::Arc;

use rustls::crypto::ring::default_provider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio_rustls::{TlsAcceptor, TlsConnector};
use zk_tls::{ClientAuth, TlsConfig, TlsContext, explain};

use crate::support::*;

#[tokio::test]
async fn a_certificate_counts_only_with_its_key() {
    for (shown, signer, expected) in [
        ("server", "server", ACCEPTED),
        ("server", "client", "does not fit the key"),
        ("v1", "client", "does not fit the key"),
        ("rsa", "rsa-4096", "does not fit the key"),
        ("rsa", "client", "the peer's certificate"),
        ("rsa-1024", "rsa", "the peer's certificate"),
        ("rsa-pss", "rsa", "the peer's certificate"),
    ] {
        assert_with_rustls(CertifiedKey::new(chain(shown), key(signer)), expected).await;
    }
}

#[tokio::test]
async fn a_chain_may_be_out_of_order_and_have_spare_certificates() {
    let name = "by-second-intermediate";
    let mut shown = [chain(name), chain("other-ca"), chain("ca")].concat();
    shown[1..].reverse();
    assert_with_rustls(CertifiedKey::new(shown, key(name)), ACCEPTED).await;
}

#[tokio::test]
async fn a_root_in_the_chain_of_a_peer_is_not_trusted() {
    let shown = [chain("by-other-ca"), chain("other-ca")].concat();
    assert_with_rustls(CertifiedKey::new(shown, key("by-other-ca")), "unknown CA").await;
}

/// rustls sends any chain with any key, as a client and as a server.
async fn assert_with_rustls(shown: CertifiedKey, expected: &str) {
    let shown = Arc::new(SingleCertAndKey::from(shown));
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(chain("ca"));
    let client = ClientConfig::builder_with_provider(default_provider().into());
    let client = client
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_cert_resolver(shown.clone());
    let server = ServerConfig::builder_with_provider(default_provider().into());
    let server = server
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(shown);
    let client = TlsConnector::from(Arc::new(client));
    let server = TlsAcceptor::from(Arc::new(server));
    for version in VERSIONS {
        let checker = load_for(version, config("server"));
        let (near, far) = duplex(BUFFER_BYTES);
        let (result, _) = tokio::join!(checker.connect("localhost", near), server.accept(far));
        assert_result(result, expected, version);
        let (near, far) = duplex(BUFFER_BYTES);
        let connecting =
            async { drop(client.connect("localhost".try_into().unwrap(), near).await) };
        let (result, ()) = tokio::join!(checker.accept(ClientAuth::Need, far), connecting);
        assert_result(result, expected, version);
    }
}

#[tokio::test]
async fn a_client_checks_the_host_unless_the_settings_turn_that_off() {
    for (shown, name, verifies, expected) in [
        ("server", "127.0.0.1", true, ACCEPTED),
        ("server", "127.0.0.2", true, "wrong name"),
        ("server", "server", true, "wrong name"),
        ("wildcard", "zk-0.zk.svc", true, ACCEPTED),
        ("wildcard", "a.b.zk.svc", true, "wrong name"),
        ("server", "zk1", false, ACCEPTED),
        ("by-other-ca", "zk1", false, "unknown CA"),
    ] {
        let mut client = config("client");
        (client.server_name, client.verifies_host_name) = (Some(name.to_owned()), verifies);
        let result = handshake(&load(client), &load(config(shown))).await;
        assert_result(result.client, expected, name);
    }
}

#[tokio::test]
async fn a_refused_client_learns_the_reason() {
    let anonymous = TlsConfig::default().trust_store(golden("ca"));
    for (client, client_auth, expected) in [
        (
            anonymous.clone(),
            ClientAuth::Need,
            "requires a client cert",
        ),
        (anonymous, ClientAuth::Want, ACCEPTED),
        (
            config("other-client"),
            ClientAuth::Want,
            "has an unknown CA",
        ),
        (config("other-client"), ClientAuth::None, ACCEPTED),
        (config("expired"), ClientAuth::Need, "has expired"),
    ] {
        for version in VERSIONS {
            let (client, server) = (load_for(version, client.clone()), load(config("server")));
            let (near, far) = duplex(BUFFER_BYTES);
            let reading = async {
                let mut stream = client.connect("localhost", near).await?;
                stream.read_u8().await.map_err(explain)
            };
            let writing = async { server.accept(client_auth, far).await?.write_u8(1).await };
            assert_result(tokio::join!(reading, writing).0, expected, version);
        }
    }
}

#[tokio::test]
async fn a_server_without_a_trust_store_trusts_no_client() {
    let server = load(TlsConfig::default().key_store(golden("server")));
    let result = handshake(&load(config("client")), &server).await;
    assert_result(result.server, "unknown CA", "");
}

#[tokio::test]
async fn plain_text_is_named_as_the_cause() {
    let context = load(config("server"));
    for text in [&b"\0\0\0\x2d\0\0\0\0"[..], b"ruok\n", b""] {
        for is_server in [false, !text.is_empty()] {
            let (mut near, far) = duplex(BUFFER_BYTES);
            near.write_all(text).await.unwrap();
            near.shutdown().await.unwrap();
            let result = match is_server {
                true => context.accept(ClientAuth::Need, far).await,
                false => context.connect("localhost", far).await,
            };
            assert_result(result, "not speak TLS on this port", "");
        }
    }
}

#[tokio::test]
async fn only_listed_versions_and_cipher_suites_are_used() {
    let cbc = "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256";
    let gcm = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let (aes_128, aes_256) = ("TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384");
    let with = |protocols: &[&str], suites: &[&str]| {
        let mut config = config("server");
        config.protocols = protocols
            .iter()
            .map(|&protocol| protocol.to_owned())
            .collect();
        config.cipher_suites = suites.iter().map(|&suite| suite.to_owned()).collect();
        TlsContext::load(config)
    };
    for (client, server, expected) in [
        (with(&[], &[]), with(&[], &[cbc, gcm]), ACCEPTED),
        (with(&["TLSv1.1", "TLSv1.2"], &[]), with(&[], &[]), ACCEPTED),
        (with(&[], &[aes_128]), with(&[], &[aes_128]), ACCEPTED),
        (with(&[], &[aes_128]), with(&[], &[aes_256]), "no common"),
        (with(&["TLSv1.3"], &[]), with(&[], &[gcm]), "no common"),
        (
            with(&["TLSv1.2"], &[]),
            with(&["TLSv1.3"], &[]),
            "no common",
        ),
    ] {
        let result = handshake(&client.unwrap(), &server.unwrap()).await;
        assert_result(result.server, expected, "");
    }
    for result in [
        with(&[], &[cbc]),
        with(&["TLSv1.1"], &[]),
        with(&["TLSv1.3"], &[gcm]),
    ] {
        assert_result(result, "allow no connection", "");
    }
}
