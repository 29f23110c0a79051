//! Java's client, kazoo and `zk` get the same identities from our server as from Apache's, with
//! TLS, DIGEST-MD5 and Kerberos. Java's client and `zk` read the same flags.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use serde_json::{Value, json};
use zk_tests::ServerKind::{self, Apache, Ours};
use zk_tests::{
    APACHE_CLASS_PATH, Kdc, ServerProcess, ServerSettings, binary_path, java_command,
    python_interpreter, reserve_address, script_path,
};

use super::protection::{
    DIGEST_MODULE, JAAS_KEY, golden, java_tls_flags, sasl_settings, with_secure_port, write_file,
};
use crate::common::{python_command, run_command};

fn zk_command(server: &str, flags: &str) -> Command {
    let mut zk = Command::new(binary_path("zk"));
    zk.env("CLIENT_JVMFLAGS", flags)
        .args(["--server", server, "whoami"]);
    zk
}

fn java_client_command(server: &str, flags: &str) -> Command {
    let mut java = java_command(APACHE_CLASS_PATH);
    java.args(flags.split_whitespace())
        .arg("org.apache.zookeeper.ZooKeeperMain");
    java.args(["-server", server, "whoami"]);
    java
}

/// Checks the identity that Java's client and `zk` get with these flags.
fn assert_identity(server: &str, flags: &str, expected: &str) {
    for mut command in [
        java_client_command(server, flags),
        zk_command(server, flags),
    ] {
        let (printed, errors) = run_command(&mut command, "");
        // Java's client also succeeds without a connection, and then prints no identity at all.
        assert!(printed.contains("ip: "), "{command:?}: {printed}{errors}");
        let is_proved = |line: &&str| line.starts_with("x509: ") || line.starts_with("sasl: ");
        let proved = printed.lines().find(is_proved).unwrap_or("anonymous");
        assert_eq!(proved, expected, "{command:?}: {printed}{errors}");
    }
}

fn assert_kazoo_identity(server: SocketAddr, options: &Value, expected: &str) {
    let mut kazoo = python_command("kazoo_secure.py", &server.to_string());
    let (printed, errors) = run_command(kazoo.arg(options.to_string()), "");
    assert_eq!(printed.trim_end(), expected, "{errors}");
}

fn assert_fails(mut command: Command, expected: &str) {
    let output = command.output().unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(printed.contains(expected), "{command:?}: {printed}");
    assert!(!printed.contains("sasl: "), "{printed}");
}

#[test]
fn clients_use_tls_with_our_server() {
    use_tls(Ours);
}

#[test]
fn clients_use_tls_with_apaches_server() {
    use_tls(Apache);
}

fn use_tls(kind: ServerKind) {
    let (directory, secure) = (tempfile::tempdir().unwrap(), reserve_address());
    let settings = with_secure_port(ServerSettings::new(directory.path()), secure);
    let _server = ServerProcess::start(kind, &settings);
    let flags = java_tls_flags();
    let options = json!({ "use_ssl": true, "ca": golden("ca.pem") });
    assert_identity(&secure.to_string(), &flags, "anonymous");
    assert_kazoo_identity(secure, &options, "anonymous");
    let ids = fs::read_to_string(golden("ids.txt")).unwrap();
    let signs = ids
        .lines()
        .find_map(|line| line.strip_prefix("subject-signs.pem ["));
    let signs = signs.unwrap().strip_suffix(']').unwrap();
    for (file, id) in [("client.pem", "CN=client"), ("subject-signs.pem", signs)] {
        let (file, expected) = (golden(file), format!("x509: {id}"));
        let flags = format!("{flags} -Dzookeeper.ssl.keyStore.location={file}");
        assert_identity(&secure.to_string(), &flags, &expected);
        let options =
            json!({ "use_ssl": true, "ca": golden("ca.pem"), "certfile": file, "keyfile": file });
        assert_kazoo_identity(secure, &options, &expected);
    }
    let distrusting = flags.replace("ca.pem", "other-ca.pem");
    assert_fails(zk_command(&secure.to_string(), &distrusting), "unknown CA");
}

#[test]
fn clients_use_digest_md5_with_both_servers() {
    for kind in [Ours, Apache] {
        let directory = tempfile::tempdir().unwrap();
        let jaas = format!("Server {{ {DIGEST_MODULE} user_bob=\"pa55 word\"; }};");
        let settings = sasl_settings(directory.path(), &jaas);
        let server = ServerProcess::start(kind, &settings);
        let flags = |password| {
            let jaas = format!("Client {{ {DIGEST_MODULE} username=bob password={password:?}; }};");
            format!(
                "-D{JAAS_KEY}={}",
                write_file(directory.path(), "client.jaas", &jaas)
            )
        };
        let address = server.address().to_string();
        assert_identity(&address, &flags("pa55 word"), "sasl: bob");
        let login =
            json!({ "mechanism": "DIGEST-MD5", "username": "bob", "password": "pa55 word" });
        assert_kazoo_identity(
            server.address(),
            &json!({ "sasl_options": login }),
            "sasl: bob",
        );
        assert_fails(java_client_command(&address, &flags("pa55")), "AuthFailed");
        assert_fails(zk_command(&address, &flags("pa55")), "AUTHFAILED");
        let shown = server.send_word("conf").unwrap() + &settings.read_server_output();
        assert!(kind == Apache || !shown.contains("pa55"), "{shown}");
    }
}

#[test]
fn clients_use_kerberos_with_our_server() {
    use_kerberos(Ours);
}

#[test]
fn clients_use_kerberos_with_apaches_server() {
    use_kerberos(Apache);
}

fn use_kerberos(kind: ServerKind) {
    let (directory, kdc) = (tempfile::tempdir().unwrap(), Kdc::start());
    for (principal, keytab) in [
        ("zookeeper/localhost", "server"),
        ("hdfs/localhost", "server"),
        ("hbase/h1", "client"),
    ] {
        kdc.add_key(principal, keytab);
    }
    let krb5_conf = kdc.path("krb5.conf").display().to_string();
    let rules = r"RULE:[2:$1@$0](hbase@\QZK.TEST\E$)s/(.*)@.*/$1_user/DEFAULT";
    let settings = sasl_settings(
        directory.path(),
        &kdc.jaas_section("Server", "zookeeper/localhost", "server"),
    )
    .with_system_property("java.security.krb5.conf", &krb5_conf)
    .with_system_property("zookeeper.security.auth_to_local", rules)
    .set("kerberos.removeHostFromPrincipal", "true");
    let server = ServerProcess::start(kind, &settings);
    let (address, expected) = (
        format!("localhost:{}", server.address().port()),
        "sasl: hbase_user@ZK.TEST",
    );
    let jaas = write_file(
        directory.path(),
        "client.jaas",
        &kdc.jaas_section("Client", "hbase/h1", "client"),
    );
    let flags = format!("-D{JAAS_KEY}={jaas} -Djava.security.krb5.conf={krb5_conf}");
    assert_identity(&address, &flags, expected);

    kdc.run(&[
        "kinit",
        "-kt",
        kdc.path("client").to_str().unwrap(),
        "hbase/h1",
    ]);
    let mut zk = kdc.command(binary_path("zk"));
    zk.args(["--kerberos", "--server", &address, "whoami"]);
    let login = json!({ "sasl_options": { "mechanism": "GSSAPI", "principal": "hbase/h1" } });
    let mut kazoo = kdc.command(python_interpreter());
    kazoo
        .arg(script_path("kazoo_secure.py"))
        .arg(&address)
        .arg(login.to_string());
    for command in [&mut zk, &mut kazoo] {
        let (printed, errors) = run_command(command, "");
        assert!(printed.contains(expected), "{printed}{errors}");
    }
    if kind == Ours {
        let other_service = format!("{flags} -Dzookeeper.sasl.client.username=hdfs");
        assert_fails(zk_command(&address, &other_service), "AUTHFAILED");
        // The ticket cache keeps a ticket for the old key, and the keytab gets one for the new key.
        kdc.add_key("zookeeper/localhost", "server");
        for command in [&mut zk, &mut zk_command(&address, &flags)] {
            assert!(run_command(command, "").0.contains(expected));
        }
    }
}
