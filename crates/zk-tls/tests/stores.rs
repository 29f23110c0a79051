//! The stores of operators load. A store that cannot work is refused with its name and the reason.

use std::fs;

use tempfile::NamedTempFile;
use zk_tls::{StoreFile, TlsContext};

use crate::support::*;

#[tokio::test]
async fn each_key_store_shows_a_valid_chain() {
    let named = [
        "server.jks",
        "pkcs12.jks",
        "with-ca.jks",
        "several.jks",
        "aes-256.p12",
        "aes-128.p12",
        "legacy.p12",
        "rc2-128.p12",
        "mac-sha224.p12",
        "mac-sha384.p12",
        "mac-sha512.p12",
        "mac-sha512-224.p12",
        "mac-sha512-256.p12",
        "one-iteration.p12",
        "only-mac.p12",
        "key-last",
        "leaf-last",
        "crlf",
        "with-text",
        "pbe-3des",
        "pbes2",
        "pbes2-3des",
        "pkcs1",
        "sec1",
        "ed25519",
    ];
    let others = [
        store("long-password.p12").password("a pässword that is longer than one block"),
        StoreFile::new(golden("empty-password.p12")),
        StoreFile::new(golden("unprotected.p12")),
        StoreFile::new(golden("server")),
        StoreFile::new(golden("server.crt")).key_file(golden("server.key")),
    ];
    for keys in named.map(store).into_iter().chain(others) {
        let shown = config("server").key_store(keys);
        assert_both_sides(shown, config("server"), ACCEPTED).await;
    }
}

/// These tools derive their keys with up to 600,000 iterations.
#[test]
#[ignore = "long: cargo xtask test slow"]
fn key_stores_in_ber_load() {
    for name in ["nss.p12", "bouncy-castle.p12"] {
        load(config("server").key_store(store(name)));
    }
}

#[tokio::test]
async fn each_trust_store_trusts_only_its_ca() {
    for name in [
        "trust.jks",
        "trust.p12",
        "trust-legacy.p12",
        "with-ca.jks",
        "ca.crt",
    ] {
        let checker = config("server").trust_store(store(name));
        let trusted = load(checker.clone()).trusted_certificates();
        assert_eq!(
            trusted
                .iter()
                .map(|certificate| &certificate.subject)
                .collect::<Vec<_>>(),
            ["CN=ca"]
        );
        assert_both_sides(config("v1"), checker, ACCEPTED).await;
    }
}

#[test]
fn an_empty_password_may_lack_its_terminating_zero() {
    let context = load(config("server").trust_store(golden("trust-no-password.p12")));
    assert_eq!(context.verify_client(&chain("client")), Ok(()));
}

#[test]
fn a_password_file_loses_only_its_final_line_breaks() {
    for (text, expected) in [
        ("secret", ACCEPTED),
        ("secret\n", ACCEPTED),
        ("secret\r\n", ACCEPTED),
        ("secret\n\n", ACCEPTED),
        ("secret \n", "password"),
    ] {
        let (file, mut keys) = (NamedTempFile::new().unwrap(), store("pbe-3des"));
        fs::write(&file, text).unwrap();
        keys.password_file = Some(file.path().to_owned());
        let result = TlsContext::load(config("server").key_store(keys));
        assert_result(result, expected, text);
    }
}

#[test]
fn an_error_names_the_file_and_never_the_password() {
    let keys = |name, password| config("server").key_store(store(name).password(password));
    let trusted = |name| config("server").trust_store(store(name));
    let mut cases = Vec::new();
    for name in [
        "server.jks",
        "aes-256.p12",
        "legacy.p12",
        "only-mac.p12",
        "pbes2",
        "pbe-3des",
    ] {
        cases.push((name, keys(name, "secret2"), "is wrong"));
    }
    for (name, expected) in [
        ("own-password.jks", "keytool -keypasswd"),
        ("costly.p12", "1000001 iterations"),
        ("rsa-1024", "RSA of 2048 bits"),
        ("rsa-pss", "is not supported"),
        ("ca", "no private key"),
        ("server.key", "none of its certificates"),
        ("ids.txt", "not in PEM, PKCS12 or JKS"),
        ("missing", "os error"),
    ] {
        cases.push((name, keys(name, "secret"), expected));
    }
    for name in ["trust-openssl.p12", "aes-256.p12", "server.jks"] {
        cases.push((name, trusted(name), "no trusted certificate"));
    }
    for (name, config, expected) in cases {
        let error = TlsContext::load(config.clone()).unwrap_err();
        let text = format!("{error} {error:?} {config:?}");
        assert!(
            error.to_string().contains(name) && text.contains(expected),
            "{text}"
        );
        assert!(!text.contains("secret"), "{text}");
    }
}

#[test]
fn a_key_that_needs_aws_lc_is_loaded_or_refused_and_never_ignored() {
    for names in ["p521", "rsa p521"] {
        let keys = join(names);
        let loaded = TlsContext::load(config("server").key_store(keys.path()));
        if cfg!(feature = "aws-lc") {
            loaded.unwrap();
        } else {
            let error = loaded.unwrap_err().to_string();
            assert!(error.contains("the cargo feature aws-lc"), "{error}");
        }
    }
}
