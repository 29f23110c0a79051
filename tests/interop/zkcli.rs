//! Apache's Java clients cannot distinguish our server from Apache's. With either server, Debian's
//! `zkCli.sh` prints the same for `scripts/zkcli.txt`, and the Java client returns the same for
//! `scripts/interop_client.txt`. Zxids are compared, too. Times, addresses, sessions, and the order
//! of lists without one are not.

use std::net::SocketAddr;
use std::process::Command;

use serde_json::Value;
use zk_tests::{
    APACHE_CLASS_PATH, ServerKind, ServerProcess, binary_path, compile_java, golden_directory,
    java_command,
};

use super::protection::{Deployment, Protection};
use crate::common::run_command;

const ZKCLI: &str = "/usr/share/zookeeper/bin/zkCli.sh";

#[test]
fn zkcli_prints_the_same_at_either_server() {
    let script = include_str!("../scripts/zkcli.txt");
    let [ours, apache] = run_on_both_servers(Protection::None, script, |address, _, script| {
        let mut command = Command::new(ZKCLI);
        command.arg("-server").arg(address.to_string());
        ZkCliOutput::parse(&run_command(&mut command, script))
    });
    assert_eq!(ours.lines, apache.lines);
    assert_eq!(ours.errors, apache.errors);
    assert_eq!(ours.events, apache.events);
    assert!(apache.lines.contains(&String::from("Sync is OK")));
    assert_eq!(apache.events.len(), 9, "{:#?}", apache.events);
}

#[test]
fn the_zkcli_of_the_image_prints_what_apaches_prints() {
    // These print a version, a usage text, or the own words of zk about a malformed ACL.
    let has_own_text = |line: &&str| {
        ["version", "nonsense", "create /c none acl"].contains(line) || line.starts_with("reconfig")
    };
    let script = include_str!("../scripts/zkcli.txt").lines();
    let script = Vec::from_iter(script.filter(|line| !has_own_text(line))).join("\n") + "\n";
    let mut own_command = Command::new(binary_path("zk"));
    own_command.arg("--as-zkcli");
    let [ours, apache] = [own_command, Command::new(ZKCLI)].map(|mut command| {
        let directory = tempfile::tempdir().unwrap();
        let deployment = Deployment::new(directory.path(), Protection::None).without_pings();
        let server = ServerProcess::start(ServerKind::Ours, &deployment.settings);
        let address = deployment.address(&server).to_string();
        command.args(["-server", &address]);
        let script = script.replace("ADDRESS", &address);
        ZkCliOutput::parse(&run_command(&mut command, &script))
    });
    assert_eq!(ours.lines, apache.lines);
    let mut errors = apache.errors;
    errors.retain(|line| !line.starts_with("SLF4J"));
    assert_eq!(ours.errors, errors);
    // Debian's version prints no zxid.
    let events = ours.events.iter().map(|line| line.split(" zxid: ").next());
    assert_eq!(Vec::from_iter(events.flatten()), apache.events);
}

#[test]
fn the_java_client_answers_the_same_at_either_server() {
    compare_answers_of_java_client(Protection::None);
}

#[test]
fn the_java_client_answers_the_same_with_tls_and_sasl() {
    compare_answers_of_java_client(Protection::TlsAndSasl);
}

fn compare_answers_of_java_client(protection: Protection) {
    let source = golden_directory().join("make/InteropClient.java");
    let classes = compile_java(&source, APACHE_CLASS_PATH);
    let script = include_str!("../scripts/interop_client.txt");
    let asked: Vec<_> = script.lines().collect();
    let [ours, apache] = run_on_both_servers(protection, script, |_, flags, script| {
        let mut client = java_command(&format!("{}:{APACHE_CLASS_PATH}", classes.path().display()));
        client
            .arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error")
            .args(flags.split_whitespace())
            .arg("InteropClient");
        let printed = run_command(&mut client, script).0;
        let answers = printed
            .lines()
            .map(|line| normalise_answer(serde_json::from_str(line).unwrap()));
        answers.collect::<Vec<_>>()
    });
    assert_eq!(apache.len(), asked.len());
    assert!(
        apache
            .iter()
            .any(|answer| answer.to_string().contains("mzxid"))
    );
    for ((asked, ours), apache) in asked.iter().zip(&ours).zip(&apache) {
        assert_eq!(ours, apache, "{asked}");
    }
    assert_eq!(ours.len(), apache.len());
}

/// The results of `talk` with a new server of ours, and with one of Apache's. `ADDRESS` in the
/// script stands for the server's address. `talk` gets that address, Java's flags and the script.
fn run_on_both_servers<T>(
    protection: Protection,
    script: &str,
    talk: impl Fn(SocketAddr, &str, &str) -> T,
) -> [T; 2] {
    [ServerKind::Ours, ServerKind::Apache].map(|kind| {
        let directory = tempfile::tempdir().unwrap();
        let deployment = Deployment::new(directory.path(), protection).without_pings();
        let server = ServerProcess::start(kind, &deployment.settings);
        let address = deployment.address(&server);
        talk(
            address,
            &deployment.java_flags,
            &script.replace("ADDRESS", &address.to_string()),
        )
    })
}

/// The output of zkCli. Events come from another thread, so their position among the other lines is
/// random.
#[derive(Debug)]
struct ZkCliOutput {
    lines: Vec<String>,
    events: Vec<String>,
    errors: Vec<String>,
}

impl ZkCliOutput {
    fn parse((printed, errors): &(String, String)) -> Self {
        let lines = printed
            .lines()
            .filter(|line| !line.is_empty() && *line != "WATCHER::");
        let (events, lines) = lines
            .map(normalise_line)
            .partition(|line| line.starts_with("WatchedEvent"));
        Self {
            lines,
            events,
            errors: errors.lines().map(normalise_line).collect(),
        }
    }
}

/// Removes times and addresses from a line, and sorts a list.
fn normalise_line(line: &str) -> String {
    let list = line
        .strip_prefix('[')
        .and_then(|line| line.strip_suffix(']'));
    if let Some(list) = list {
        let mut list: Vec<_> = list.split(", ").collect();
        list.sort_unstable();
        return format!("{list:?}");
    }
    for prefix in ["ctime = ", "mtime = ", "Connecting to ", "Closing session"] {
        if line.starts_with(prefix) {
            return prefix.to_owned();
        }
    }
    match line.find("connect 127.0.0.1:") {
        Some(at) => line.split_at(at).0.to_owned(),
        None => line.to_owned(),
    }
}

/// Removes times and sessions from an answer, and sorts its lists.
fn normalise_answer(answer: Value) -> Value {
    match answer {
        Value::Array(values) => {
            let mut values: Vec<_> = values.into_iter().map(normalise_answer).collect();
            if values
                .iter()
                .all(|value| value.is_string() || value.get("scheme").is_some())
            {
                values.sort_by_key(Value::to_string);
            }
            Value::Array(values)
        }
        Value::Object(fields) => {
            let fields = fields.into_iter().map(|(key, value)| match key.as_str() {
                "ctime" | "mtime" | "id" | "password" => (key, Value::Null),
                // A positive owner is a session. Containers and znodes with a time to live have
                // negative owners.
                "ephemeralOwner" if value.as_i64() > Some(0) => (key, Value::Null),
                _ => (key, normalise_answer(value)),
            });
            Value::Object(fields.collect())
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => answer,
    }
}
