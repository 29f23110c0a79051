//! Where the super user's password goes, and with which volumes the server starts.

use std::os::unix::fs::PermissionsExt as _;

use super::*;
use crate::cli::Cli;
use crate::pod::files::PodFiles;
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
        let pod = create_first_pod(files, &login);
        let config = pod.configure_peer_client(&ids(&[2, 3])).unwrap();
        assert_eq!(config.servers, servers);
        assert_eq!(config.java_tls.is_some(), has_tls);
        assert!(config.auth.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_with_a_copied_volume_waits_and_names_both_hosts() {
    // The second membership lacks the pod itself.
    for (is_dynamic, members) in [
        (false, "server.1=zk-0.test:1:2\nserver.2=zk-1.prod:1:2"),
        (true, "server.2=zk-1.prod:1:2"),
    ] {
        let (root, files) = create_files("data/conf/zoo.cfg");
        let dynamic = root.path().join("members");
        fs::write(&dynamic, members).unwrap();
        let pointer = format!("dynamicConfigFile={}", dynamic.display());
        let config = format!(
            "tickTime=1\n{}",
            if is_dynamic { &pointer } else { members }
        );
        fs::write(files.config_path(), &config).unwrap();
        let pod = create_first_pod(files, &root.path().join("login"));

        let start = tokio::time::timeout(100 * RETRY_INTERVAL, pod.serve()).await;
        assert!(start.is_err(), "{start:?}");
        assert_eq!(fs::read_to_string(pod.files.config_path()).unwrap(), config);
        let refusal = pod.check_joined().await.unwrap_err().to_string();
        for part in ["zk-1.prod", "zk-1.test", "Start from copied volumes"] {
            assert!(refusal.contains(part), "{refusal}");
        }
    }
}

#[tokio::test]
async fn a_copy_of_a_lone_member_that_has_proposed_another_member_keeps_its_host() {
    let (root, files) = create_files("data/conf/zoo.cfg");
    let own_line = "server.1=zk-0.prod:1:2";
    fs::write(files.config_path(), own_line).unwrap();
    let proposal = format!("{own_line}\nserver.2=zk-1.prod:1:2\nversion=100000005");
    fs::write(root.path().join("data/conf/zoo.cfg.dynamic.next"), proposal).unwrap();
    let pod = create_first_pod(files, &root.path().join("login"));

    let memberships = pod.files.read_memberships().unwrap();
    let mismatch = decisions::check_hosts(&pod.names, &memberships).unwrap_err();
    let refusal = pod.change_lone_host(&mismatch).await.unwrap_err();
    assert_eq!(refusal.to_string(), mismatch.explain(&pod.names));
    assert_eq!(pod.files.read_memberships().unwrap(), memberships);
}

#[test]
fn a_pod_accepts_the_members_that_it_has_written_and_volumes_without_members() {
    // These are the files of Bitnami's chart.
    let (_root, files) = create_files("data/myid data/version-2/snapshot.0 log/version-2/log.1");
    let check = || decisions::check_hosts(&names(), &files.read_memberships().unwrap());
    assert_eq!(check(), Ok(()));
    let lines = names().server_lines(&ids(&[1, 2, 3, 101]));
    files.write_members(&lines, false).unwrap();
    files.prepare_start(PodId::FIRST).unwrap();
    assert_eq!(check(), Ok(()));
}

fn create_first_pod(files: PodFiles, login: &Path) -> ChartPod {
    let words = ["zk", "--tls", "--auth-file", login.to_str().unwrap()];
    ChartPod {
        id: PodId::FIRST,
        addresses: Vec::new(),
        namespace: String::new(),
        names: names(),
        files,
        options: Cli::parse_words(&words.map(Into::into)).unwrap().options,
    }
}
