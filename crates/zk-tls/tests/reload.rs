//! A reload applies changed files to the next handshake, and only if all files can be used.

use std::fs;

use zk_tls::{TlsConfig, TlsContext};

use crate::support::*;

async fn subject_of(server: &TlsContext) -> String {
    let result = handshake(&load(config("client")), server).await;
    result.client.unwrap()
}

/// Kubernetes links each file into `..data`, and replaces only that link.
#[cfg(unix)]
#[tokio::test]
async fn a_reload_follows_the_swap_of_a_link() {
    use std::os::unix::fs::symlink;

    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let publish = |name: &str| {
        fs::create_dir(path(name)).unwrap();
        fs::write(path(name).join("tls.pem"), read(name)).unwrap();
        symlink(name, path("..data_tmp")).unwrap();
        fs::rename(path("..data_tmp"), path("..data")).unwrap();
    };
    publish("server");
    symlink("..data/tls.pem", path("tls.pem")).unwrap();
    let server = load(config("server").key_store(path("tls.pem")));
    assert!(!server.reload().unwrap());
    publish("p384");
    assert_eq!(subject_of(&server).await, "CN=server");
    assert!(server.reload().unwrap() && !server.reload().unwrap());
    assert_eq!(subject_of(&server).await, "CN=p384");
}

#[tokio::test]
async fn a_reload_replaces_the_trust_store_and_the_revocation_lists() {
    for version in VERSIONS {
        let (trusted, lists) = (join("ca"), join("current.crl"));
        let mut server = config("v1").trust_store(trusted.path());
        server.crl_file = Some(lists.path().to_owned());
        let (client, server) = (load(config("server")), load_for(version, server));
        for (file, content, expected) in [
            (&trusted, "other-ca", "unknown CA"),
            (&trusted, "ca", ACCEPTED),
            (&lists, "revokes-server.crl", "is revoked"),
        ] {
            fs::write(file, read(content)).unwrap();
            assert!(server.reload().unwrap());
            assert_result(handshake(&client, &server).await.server, expected, content);
        }
    }
}

#[tokio::test]
async fn the_old_files_stay_while_one_file_is_broken() {
    let (keys, trusted) = (join("server"), join("ca"));
    let config = TlsConfig::default().key_store(keys.path());
    let server = load(config.trust_store(trusted.path()));
    let (new_keys, ca) = (read("p384"), read("ca"));
    let other_key = [read("server.key"), read("intermediate")].concat();
    // A writer has not finished the last certificate of these files.
    let [cut_keys, cut_cas] = ["by-intermediate", "other-ca ca"].map(|names| {
        let content = fs::read(join(names)).unwrap();
        content[..content.len() - 100].to_vec()
    });
    for (keys_content, trusted_content) in [
        (&Vec::new(), &ca),
        (&other_key, &ca),
        (&cut_keys, &ca),
        (&read("expired"), &ca),
        (&read("future"), &ca),
        (&new_keys, &Vec::new()),
        (&new_keys, &cut_cas),
    ] {
        fs::write(&keys, keys_content).unwrap();
        fs::write(&trusted, trusted_content).unwrap();
        assert!(server.reload().is_err());
        assert_eq!(subject_of(&server).await, "CN=server");
    }
    fs::write(&trusted, ca).unwrap();
    assert!(server.reload().unwrap());
    assert_eq!(subject_of(&server).await, "CN=p384");
}

#[test]
fn an_expired_certificate_can_be_replaced_by_any_other() {
    let keys = join("expired");
    let server = load(config("server").key_store(keys.path()));
    fs::write(&keys, read("future")).unwrap();
    assert!(server.reload().unwrap());
}
