//! A client with PEM files follows the rules of rustls, also in a build that has Java's rules.

use std::{fs, io};

use tokio::io::duplex;
use zk_tls::{ClientAuth, ClientTls, StoreFile, TlsConfig, TlsError};

use crate::support::*;

fn load_pem(config: TlsConfig) -> Result<ClientTls, TlsError> {
    // Another test may have installed the same provider.
    _ = rustls::crypto::ring::default_provider().install_default();
    ClientTls::load_pem(config)
}

/// Connects to a server that shows `server_keys` and requires a certificate.
async fn connect(client: &ClientTls, server_keys: &str) -> io::Result<()> {
    let server = load(config(server_keys));
    let (near, far) = duplex(BUFFER_BYTES);
    let connecting = async { client.connect("localhost", near).await.map(drop) };
    let (connected, accepted) = tokio::join!(connecting, server.accept(ClientAuth::Need, far));
    connected?;
    accepted.map(drop)
}

#[tokio::test]
async fn a_refusal_of_rustls_names_its_cause() {
    for version in VERSIONS {
        let mut settings = config("by-intermediate");
        settings.protocols = vec![version.to_owned()];
        let client = load_pem(settings).unwrap();
        for (server, expected) in [
            ("server", ACCEPTED),
            ("by-intermediate", ACCEPTED),
            ("expired", "has expired"),
            ("future", "is not valid yet"),
            ("by-other-ca", "unknown CA"),
            ("other-name", "wrong name"),
            ("client-only", "is not for this use"),
            ("v1", "try java_tls"),
            ("ca-true", "try java_tls"),
        ] {
            assert_result(connect(&client, server).await, expected, server);
        }
    }
}

#[tokio::test]
async fn a_separate_key_file_and_a_server_name_are_used() {
    let keys = StoreFile::new(golden("server.crt")).key_file(golden("server.key"));
    let mut settings = config("client").key_store(keys);
    settings.server_name = Some("zk1.example".to_owned());
    let client = load_pem(settings).unwrap();
    connect(&client, "other-name").await.unwrap();
    assert_result(connect(&client, "server").await, "wrong name", "server");
}

#[tokio::test]
async fn revocation_lists_are_applied() {
    for (list, expected) in [
        ("v2-current.crl", ACCEPTED),
        ("v2-revokes.crl", "is revoked"),
        ("v2-expired.crl", "without a current revocation list"),
    ] {
        let mut settings = config("client").trust_store(golden("p384"));
        settings.crl_file = Some(golden(list));
        let client = load_pem(settings).unwrap();
        assert_result(connect(&client, "by-p384").await, expected, list);
    }
}

#[test]
fn settings_that_need_the_rules_of_java_are_refused() {
    for keys in ["server.jks", "aes-256.p12", "pbes2"] {
        assert_result(load_pem(config(keys)), "feature java-tls", keys);
    }
    let mut settings = config("client");
    settings.verifies_host_name = false;
    assert_result(load_pem(settings), "set server_name", "any host");
}

#[tokio::test]
async fn a_reload_takes_valid_files_and_keeps_the_old_ones_otherwise() {
    let trusted = join("ca");
    let client = load_pem(config("client").trust_store(trusted.path())).unwrap();

    fs::write(&trusted, &read("other-ca")[..100]).unwrap();
    assert_result(client.reload(), "malformed PEM", "half a file");
    connect(&client, "server").await.unwrap();

    fs::write(&trusted, read("other-ca")).unwrap();
    client.reload().unwrap();
    connect(&client, "by-other-ca").await.unwrap();
    assert_result(connect(&client, "server").await, "unknown CA", "old CA");
}

#[tokio::test]
async fn the_second_block_of_a_bundle_counts_or_is_refused() {
    let first = String::from_utf8(read("other-ca")).unwrap();
    let second = String::from_utf8(read("ca")).unwrap();
    let bundle = join("ca");
    let settings = || config("client").trust_store(bundle.path());

    fs::write(&bundle, format!("{}{second}", first.trim_end())).unwrap();
    for client in [load_pem(settings()), ClientTls::load_java(settings())] {
        connect(&client.unwrap(), "server").await.unwrap();
    }

    fs::write(&bundle, first + &second.replace("-----", "—–")).unwrap();
    for client in [load_pem(settings()), ClientTls::load_java(settings())] {
        assert_result(client, "malformed PEM block in line", "long dashes");
    }
}
