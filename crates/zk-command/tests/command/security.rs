//! zk honours the options and the flags for TLS and SASL, and its advice fits the error.

use zk_startup::config::{ServerLogin, TlsConfig};
use zk_testkit::Ensemble;

use super::*;

/// `@` stands for the directory of the certificates.
fn expand(text: &str) -> String {
    text.replace('@', "../../tests/golden/tls/")
}

#[tokio::test]
async fn the_settings_for_tls_and_sasl_have_their_effect() {
    let files = TlsConfig::default().key_store(expand("@server.pem"));
    let ensemble = Ensemble::builder(2).settings(|config| {
        config.use_tls(&files.trust_store(expand("@ca.pem")), 0);
        config.sasl.clients = Some(ServerLogin::digest_md5([("bob", "secret")]));
    });
    let ensemble = ensemble.start().await.unwrap();
    let server = ensemble[1].server().secure_addr().unwrap().to_string();
    let jaas = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&jaas, "Client { M required username=bob password=wrong; };").unwrap();
    let login = |start| {
        format!(
            "-Djava.security.auth.login.config={start}{}",
            jaas.path().display()
        )
    };
    let whoami = "--tls-cert=@client.pem whoami";
    let trusting = "--tls-ca=@ca.pem --tls-cert=@client.pem whoami";
    for (args, flags, code, message) in [
        (whoami, "-Dzookeeper.ssl.trustStore.location=@ca.pem", 0, ""),
        (whoami, "-Djavax.net.ssl.trustStore=@ca.pem", 0, ""),
        (
            whoami,
            "-Djavax.net.ssl.trustStore=@other-ca.pem",
            3,
            "unknown CA",
        ),
        (
            trusting,
            "-Dzookeeper.ssl.crl.location=@revokes-server.crl",
            3,
            "is revoked",
        ),
        (
            trusting,
            "-Dcom.sun.net.ssl.checkRevocation=true",
            2,
            "not supported",
        ),
        (trusting, "-Dzookeeper.ssl.crl=FALSE", 0, ""),
        (
            trusting,
            "-Dzookeeper.ssl.typo=1",
            0,
            "ignoring zookeeper.ssl.typo",
        ),
        (trusting, &login("file:"), 1, "check the SASL login"),
        (trusting, &login("="), 1, "check the SASL login"),
        (
            "--tls-ca=@ca.pem --tls-cert=@server.crt whoami --tls-key=@server.key",
            "",
            0,
            "",
        ),
        ("whoami --tls-key=@server.key", "", 2, "needs --tls-cert"),
    ] {
        let mut zk = Command::new(env!("CARGO_BIN_EXE_zk"));
        zk.args(["--server", &server]).args(expand(args).split(' '));
        zk.env("CLIENT_JVMFLAGS", expand(flags));
        zk.stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        wait_for_output(zk.spawn().unwrap())
            .await
            .assert_exit(code, message);
    }
}

/// The servers would reject this certificate, so the check must not depend on their answers.
#[tokio::test]
async fn the_doctor_finds_that_its_own_certificate_has_expired() {
    let mut zk = Command::new(env!("CARGO_BIN_EXE_zk"));
    let args = expand("--server=127.0.0.1:1 --tls-ca=@ca.pem --tls-cert=@expired.pem doctor");
    zk.args(args.split(' '));
    zk.stdout(Stdio::piped()).stderr(Stdio::piped());
    let run = wait_for_output(zk.kill_on_drop(true).spawn().unwrap()).await;
    let expected = "the certificate with which zk connects, CN=expired, has expired";
    assert!(run.out.contains(expected), "{run:?}");
}

/// The only identity of the super user is its SASL login, and the admin port is off.
#[tokio::test]
async fn a_backup_needs_only_the_options_of_every_other_command() {
    let files = TlsConfig::default().key_store(expand("@server.pem"));
    let ensemble = Ensemble::builder(2).settings(|config| {
        config.use_tls(&files.trust_store(expand("@ca.pem")), 0);
        let users = [("admin", "secret"), ("bob", "secret")];
        config.sasl.clients = Some(ServerLogin::digest_md5(users));
        config.core.auth.super_users = vec![zk_proto::Id::new("sasl", "admin")];
        config.admin.is_enabled = false;
    });
    let ensemble = ensemble.start().await.unwrap();
    let server = ensemble[1].server().secure_addr().unwrap().to_string();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    let backup = ["backup", file.to_str().unwrap()];
    for (user, args, code, message) in [
        (
            "admin",
            &[
                "create",
                "/a",
                "x",
                "digest:a:D/InIHSb7yEEbrWz8b9l71RjZJU=:r",
            ][..],
            0,
            "",
        ),
        ("bob", &backup, 1, "access denied"),
        ("admin", &backup, 0, ""),
    ] {
        let mut zk = Command::new(env!("CARGO_BIN_EXE_zk"));
        zk.args(["--server", &server, "--sasl-user", user]);
        zk.args(expand("--tls-ca=@ca.pem --tls-cert=@client.pem").split(' '));
        zk.args(args).env("ZK_SASL_PASSWORD", "secret");
        zk.stdout(Stdio::piped()).stderr(Stdio::piped());
        let output = wait_for_output(zk.kill_on_drop(true).spawn().unwrap()).await;
        output.assert_exit(code, message);
    }
    assert!(file.exists());
}

#[tokio::test]
async fn a_login_from_a_file_or_a_variable_matches_the_printed_digest() {
    let server = TestServer::start().await.unwrap();
    let (digest, mut stdin) = spawn_zk_with_stdin(&server, &["digest", "super"]);
    stdin.write_all(b"test\n").await.unwrap();
    let id = "super:D/InIHSb7yEEbrWz8b9l71RjZJU=";
    assert_eq!(wait_for_output(digest).await.text().trim_end(), id);
    run_zk(&server, "digest super")
        .await
        .assert_exit(2, "expected the password");
    run_zk(&server, &format!("create /a x digest:{id}:r"))
        .await
        .assert_exit(0, "");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "digest:a:b\r\n\ndigest:super:test\r\n").unwrap();
    for (variable, value, code) in [
        ("ZK_AUTH", "", 1),
        ("ZK_AUTH", "digest:super:test", 0),
        ("ZK_AUTH", "hush", 2),
        ("ZK_AUTH_FILE", file.path().to_str().unwrap(), 0),
        ("ZK_AUTH_FILE", "/nowhere", 2),
    ] {
        let mut zk = zk_command(&server, &["get", "/a"]);
        let output = wait_for_output(zk.env(variable, value).spawn().unwrap()).await;
        output.assert_exit(code, "");
        assert!(!output.err.contains("hush"), "{}", output.err);
    }
}

/// The server has no TLS, so each of these commands could succeed only in plain text.
#[tokio::test]
async fn zk_with_tls_settings_never_logs_in_without_tls() {
    let server = TestServer::start().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("backup");
    for (variable, value, code) in [
        ("ZK_TLS_CA", "@ca.pem", 3),
        (
            "CLIENT_JVMFLAGS",
            "-Dzookeeper.ssl.trustStore.location=@ca.pem",
            2,
        ),
    ] {
        let mut zk = zk_command(&server, &["--timeout=2s", "backup", file.to_str().unwrap()]);
        zk.env("ZK_AUTH", "digest:super:hush")
            .env(variable, expand(value));
        wait_for_output(zk.spawn().unwrap())
            .await
            .assert_exit(code, "");
    }
}

#[tokio::test]
async fn addauth_needs_tls_as_every_other_login_does() {
    let server = TestServer::start().await.unwrap();
    let flags = expand("-Dzookeeper.ssl.trustStore.location=@ca.pem");
    let mut zk = zk_command(&server, &["addauth", "digest", "super:hush"]);
    let output = wait_for_output(zk.env("CLIENT_JVMFLAGS", flags).spawn().unwrap()).await;
    output.assert_exit(2, "refusing to authenticate without TLS");
}

#[tokio::test]
async fn the_command_under_a_lock_inherits_no_password() {
    let server = TestServer::start().await.unwrap();
    let mut zk = zk_command(&server, &["lock", "/lock", "--", "env"]);
    for variable in ["ZK_AUTH", "ZK_SASL_PASSWORD", "ZK_TLS_PASSWORD"] {
        zk.env(variable, "digest:a:secret-password");
    }
    let output = wait_for_output(zk.spawn().unwrap()).await;
    assert!(output.text().contains("ZK_TOKEN="));
    assert!(!output.text().contains("secret-password"));
}

#[tokio::test]
async fn a_command_without_a_session_needs_no_file_of_logins() {
    let server = TestServer::start().await.unwrap();
    let mut zk = zk_command(&server, &["version"]);
    let output = wait_for_output(zk.env("ZK_AUTH_FILE", "/nowhere").spawn().unwrap()).await;
    output.assert_exit(0, "");
}

/// The command shows its own environment, and waits while the test reads the arguments of zk.
#[tokio::test]
async fn a_login_in_an_argument_applies_and_leaves_the_list_of_processes() {
    let server = TestServer::start().await.unwrap();
    let created = run_zk(&server, "--auth digest:a:hush1 create /a x auth::cdrwa").await;
    created.assert_exit(0, "");
    let directory = tempfile::tempdir().unwrap();
    let ready = directory.path().join("ready");
    let script = r#"env; echo "$1"; touch "$0"; read -r _"#;
    let mut args = vec![
        "--auth",
        "digest:b:hush2",
        "--auth=digest:a:hush1",
        "lock",
        "/a/lock",
    ];
    args.extend([
        "--",
        "sh",
        "-c",
        script,
        ready.to_str().unwrap(),
        "(hidden)",
    ]);
    let (zk, mut stdin) = spawn_zk_with_stdin(&server, &args);
    wait_until("the command runs", || ready.exists()).await;
    let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", zk.id().unwrap())).unwrap();
    stdin.write_all(b"\n").await.unwrap();
    let output = wait_for_output(zk).await;
    assert!(
        arguments.contains("/a/lock") && !arguments.contains("hush"),
        "{arguments}"
    );
    assert!(
        output.text().ends_with("\n(hidden)\n") && !output.text().contains("hush"),
        "{output:?}"
    );
}

#[tokio::test]
async fn a_login_behind_the_command_is_no_name_of_a_file() {
    let server = TestServer::start().await.unwrap();
    let behind = run_zk(&server, "whoami --auth digest:ann:hush").await;
    assert!(behind.text().contains("ann"), "{behind:?}");
    let both = run_zk(&server, "--auth digest:a:hush whoami --auth digest:b:hush").await;
    both.assert_exit(2, "each --auth before the command");
    assert!(!format!("{behind:?} {both:?}").contains("hush"));
}

#[tokio::test]
async fn a_quota_needs_no_permission_to_read_its_path() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /tenant x ip:192.0.2.1:cdrwa")
        .await
        .text();
    run_zk(&server, "setAcl / ip:127.0.0.1:cdrwa").await.text();
    run_zk(&server, "setquota -n 5 /tenant").await.text();
}

#[tokio::test]
async fn a_recursive_set_acl_names_the_claims_that_it_leaves() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "queue put /q item").await.text();
    let protect = "setAcl -R /q ip:127.0.0.1:cdrwa";
    assert_eq!(run_zk(&server, protect).await.err, "");
    run_zk(&server, "create /q-claims").await.text();
    run_zk(&server, protect)
        .await
        .assert_exit(0, "/q-claims keeps its ACL");
}

#[tokio::test]
async fn the_login_of_addauth_leaves_the_list_of_processes_while_zk_waits() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut zk = Command::new(env!("CARGO_BIN_EXE_zk"));
    zk.args(["--server", &silent.local_addr().unwrap().to_string()]);
    let zk = zk
        .args(["addauth", "digest", "a:hush"])
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let _connection = with_hang_timeout(silent.accept()).await.unwrap();
    let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", zk.id().unwrap())).unwrap();
    assert!(
        arguments.contains("addauth") && !arguments.contains("hush"),
        "{arguments}"
    );
}

#[tokio::test]
async fn a_digest_login_without_a_user_is_refused_at_each_entrance() {
    let server = TestServer::start().await.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    for (auth, code) in [("hush", 2), ("a:hush", 0), ("a:", 0)] {
        let login = format!("digest:{auth}");
        std::fs::write(&file, &login).unwrap();
        let from_file = ["--auth-file", file.path().to_str().unwrap(), "sync", "/"];
        let (shell, mut stdin) = spawn_zk_with_stdin(&server, &[]);
        stdin
            .write_all(format!("addauth digest {auth}\n").as_bytes())
            .await
            .unwrap();
        drop(stdin);
        for zk in [
            shell,
            spawn_zk(&server, &["--auth", &login, "sync", "/"]),
            spawn_zk(&server, &from_file),
            spawn_zk(&server, &["addauth", "digest", auth]),
            zk_command(&server, &["sync", "/"])
                .env("ZK_AUTH", &login)
                .spawn()
                .unwrap(),
        ] {
            let output = wait_for_output(zk).await;
            output.assert_exit(code, if code == 0 { "" } else { "without a user" });
            assert!(!format!("{output:?}").contains("hush"), "{output:?}");
        }
    }
    let output = run_zk(&server, "addauth a:hush").await;
    output.assert_exit(2, "expected the scheme");
    assert!(!output.err.contains("hush"), "{}", output.err);
}

#[tokio::test]
async fn only_the_owner_of_a_path_changes_its_quota() {
    let server = TestServer::start().await.unwrap();
    for (line, code, message) in [
        (
            "--auth digest:a:b create /a x auth::cdrwa,world:anyone:r",
            0,
            "",
        ),
        ("setquota -n 1 /a", 1, "the path that it limits"),
        ("--auth digest:a:b setquota -n 5 /a", 0, ""),
        ("setquota -n 1 /a", 1, "the path that it limits"),
        ("delquota /a", 1, "the path that it limits"),
        ("listquota /a", 0, ""),
        ("--auth digest:a:b delquota /a", 0, ""),
    ] {
        run_zk(&server, line).await.assert_exit(code, message);
    }
}
