//! Where the super user's password goes.

use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::cli::Cli;
use crate::pod::files::tests::create_files;
use crate::pod::names::tests::{ids, names};

#[test]
fn only_the_first_line_of_the_secret_counts() {
    assert_eq!(choose_super_login(Some("a b\r\nc")), "super:a b");
    for secret in [None, Some(""), Some("\nc")] {
        assert_ne!(choose_super_login(secret), choose_super_login(secret));
    }
}

#[test]
fn only_the_owner_can_read_the_login() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("login");
    write_login(&path, "super:a b").unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "digest:super:a b\n");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn the_server_has_no_secret_in_its_arguments() {
    let command = build_server_command(
        "zoo.cfg".into(),
        "-Da=b",
        "super:test",
        DigestAlgorithm::Sha1,
    );
    let arguments: Vec<_> = command.get_args().collect();
    assert_eq!(arguments, ["start-foreground", "zoo.cfg"]);
    let flags = "-Da=b -Dzookeeper.DigestAuthenticationProvider.superDigest=\
                 super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
    let variables: Vec<_> = command.get_envs().collect();
    assert_eq!(
        variables,
        [("SERVER_JVMFLAGS".as_ref(), Some(flags.as_ref()))]
    );
}

#[test]
fn an_empty_pod_uses_the_client_port_of_other_pods_without_the_password() {
    for (setting, servers, has_tls) in [
        ("", "zk-1.test:2181,zk-2.test:2181", false),
        (
            "clientPortAddress=127.0.0.1",
            "zk-1.test:2281,zk-2.test:2281",
            true,
        ),
    ] {
        let (root, files) = create_files("");
        let login = root.path().join("login");
        fs::write(root.path().join("chart/zoo.cfg"), setting).unwrap();
        write_login(&login, "super:test").unwrap();
        let words = ["zk", "--tls", "--auth-file", login.to_str().unwrap()];
        let pod = ChartPod {
            id: PodId::FIRST,
            addresses: Vec::new(),
            namespace: String::new(),
            names: names(),
            files,
            options: Cli::parse_words(&words.map(Into::into)).unwrap().options,
        };
        let config = pod.configure_peer_client(&ids(&[2, 3])).unwrap();
        assert_eq!(config.servers, servers);
        assert_eq!(config.java_tls.is_some(), has_tls);
        assert!(config.auth.is_empty());
    }
}
