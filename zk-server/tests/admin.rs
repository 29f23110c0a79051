//! Tests of the admin server.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::{Value, json};
use tempfile::tempdir;
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use zk_server::config::ConsoleMode;
use zk_server::{Config, RunningServer, Server};
use zk_testkit::Ensemble;
use zk_testkit::raw::AsyncRawClient;

use crate::common::{
    WAIT_MAX, assert_contains, create_ephemeral_request, create_request, exists_watch_request,
    open_connection, open_session, open_session_at, send_four_letter_word, start_members,
    start_server, start_temp_server, start_with_session, stop_ensemble, wait_for_status,
};

/// Enables the admin server on a free port.
fn enable_admin_server(config: &mut Config) {
    config.admin.is_enabled = true;
    config.admin.port = 0;
}

/// Sends a request with HTTP/1.0 and returns the status and the body. With this version, the body
/// is not split into chunks, and it ends with the connection.
async fn http_request(address: SocketAddr, request: &str) -> (u16, String) {
    http_request_with_headers(address, request, "Host: localhost").await
}

async fn http_request_with_headers(
    address: SocketAddr,
    request: &str,
    headers: &str,
) -> (u16, String) {
    let mut client = open_connection(address).await;
    let text = format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n");
    client.send_bytes(text.as_bytes()).await.unwrap();
    let mut answer = String::new();
    let read = client.socket().read_to_string(&mut answer);
    timeout(WAIT_MAX, read).await.unwrap().unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, body.to_owned())
}

async fn http_get(server: &RunningServer, path: &str) -> (u16, String) {
    http_request(server.admin_addr().unwrap(), &format!("GET {path}")).await
}

#[tokio::test]
async fn a_serving_server_is_alive_and_ready() {
    let (_dir, server) = start_temp_server(enable_admin_server).await;
    server.wait_until(|status| status.is_serving).await;
    assert_eq!(http_get(&server, "/livez").await, (200, "ok\n".to_owned()));
    assert_eq!(http_get(&server, "/readyz").await, (200, "ok\n".to_owned()));
    assert_eq!(http_get(&server, "/nothing").await.0, 404);
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_server_starts_without_its_admin_server_if_the_port_is_taken() {
    let dirs = [tempdir().unwrap(), tempdir().unwrap()];
    let first = start_server(dirs[0].path(), enable_admin_server).await;
    let port = first.admin_addr().unwrap().port();
    let second = start_server(dirs[1].path(), |config| {
        enable_admin_server(config);
        config.admin.port = port;
    })
    .await;
    assert_eq!(second.admin_addr(), None);
    open_session(second.local_addr()).await;
    second.shutdown().await.unwrap();
    first.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_member_without_a_leader_is_alive_and_not_ready() {
    let mut ensemble = start_members(3, &[1], enable_admin_server).await;
    assert_eq!(http_get(ensemble[1].server(), "/livez").await.0, 200);
    let (status, text) = http_get(ensemble[1].server(), "/readyz").await;
    assert_eq!(status, 503);
    assert_contains(&text, "does not serve clients");
    ensemble.member(2).start().await.unwrap();
    wait_for_status(&ensemble[1], |status| status.is_serving).await;
    assert_eq!(http_get(ensemble[1].server(), "/readyz").await.0, 200);
    stop_ensemble(ensemble).await;
}

/// The names of all fields in a JSON value, including the fields of inner objects. A name that is a
/// number becomes `N`, and a name that is a path becomes `/`.
fn field_names(value: &Value) -> BTreeSet<String> {
    let name = |key: &str| match key {
        _ if key.starts_with('/') => "/".to_owned(),
        _ if key.parse::<i64>().is_ok() => "N".to_owned(),
        _ => key.to_owned(),
    };
    match value {
        Value::Object(object) => {
            let inner = |(key, value): (&String, &Value)| {
                let inner = field_names(value).into_iter();
                let inner = inner.map(|field| format!("{}.{field}", name(key)));
                inner.chain([name(key)]).collect::<Vec<_>>()
            };
            object.iter().flat_map(inner).collect()
        }
        Value::Array(values) => values.iter().flat_map(field_names).collect(),
        _ => BTreeSet::new(),
    }
}

/// A recorded answer of Apache's server.
fn golden_answer(server: &str, command: &str) -> String {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/fourletter");
    std::fs::read_to_string(format!("{directory}/{server}/admin/{command}.json")).unwrap()
}

async fn run_command(server: &RunningServer, name: &str) -> Value {
    let (status, text) = http_get(server, &format!("/commands/{name}")).await;
    assert_eq!(status, 200);
    serde_json::from_str(&text).unwrap()
}

/// Commands whose answers have the same fields in every state of the server.
const FIXED_FIELD_COMMANDS: [&str; 17] = [
    "configuration",
    "connections",
    "dirs",
    "dump",
    "environment",
    "get_trace_mask",
    "hash",
    "initial_configuration",
    "is_read_only",
    "last_snapshot",
    "server_stats",
    "stats",
    "voting_view",
    "watch_summary",
    "watches",
    "watches_by_path",
    "zabstate",
];

/// Executes 128 transactions. Afterwards the session has ephemeral znodes and a watch.
async fn create_ephemerals_and_watch(client: &mut AsyncRawClient) {
    let creations: Vec<_> = (0..128)
        .map(|number| create_ephemeral_request(&format!("/{number}")))
        .collect();
    client.send(&creations).await.unwrap();
    for _ in &creations {
        assert!(client.receive_header().await.unwrap().err.is_ok());
    }
    client.call_ok(exists_watch_request("/1")).await.unwrap();
}

#[tokio::test]
async fn answers_of_a_standalone_server_have_the_fields_of_apache() {
    let (_dir, server, mut client) = start_with_session(enable_admin_server).await;
    create_ephemerals_and_watch(&mut client).await;
    for name in FIXED_FIELD_COMMANDS {
        let answer = run_command(&server, name).await;
        let recorded = serde_json::from_str(&golden_answer("standalone", name)).unwrap();
        let expected = field_names(&recorded);
        assert_eq!(field_names(&answer), expected, "{name}: {answer:#}");
        assert_eq!(answer["error"], Value::Null, "{name}");
    }
    for (path, name) in [("ruok", "ruok"), ("nosuch", "unknown")] {
        let (_, text) = http_get(&server, &format!("/commands/{path}")).await;
        assert_eq!(text, golden_answer("standalone", name));
    }
    let answer = run_command(&server, "lead").await;
    assert_eq!(answer["error"], "server is not initialized");
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn answers_of_a_leader_have_the_fields_of_apache() {
    let ensemble = start_members(3, &[1, 2, 3], enable_admin_server).await;
    let leader = ensemble.leader().await.unwrap();
    let mut client = open_session_at(&ensemble[leader]).await;
    create_ephemerals_and_watch(&mut client).await;
    let server = ensemble[leader].server();
    for name in FIXED_FIELD_COMMANDS
        .into_iter()
        .chain(["leader", "observers"])
    {
        let answer = run_command(server, name).await;
        let recorded = serde_json::from_str(&golden_answer("leader", name)).unwrap();
        let expected = field_names(&recorded);
        assert_eq!(field_names(&answer), expected, "{name}: {answer:#}");
    }
    assert_eq!(run_command(server, "leader").await["leader_id"], leader);
    let state = run_command(server, "zabstate").await;
    assert_eq!(state["zabstate"], "broadcast");
    assert_eq!(state["voting"], true);
    stop_ensemble(ensemble).await;
}

#[tokio::test]
async fn observers_shows_the_traffic_of_each_observer() {
    const OBSERVER: u8 = 4;
    let builder = Ensemble::builder(3).settings(enable_admin_server);
    let ensemble = builder.observers(1).start().await.unwrap();
    let leader = ensemble[ensemble.leader().await.unwrap()].server();
    let mut client = open_session_at(&ensemble[OBSERVER]).await;
    client.send(&[create_request("/a", b"")]).await.unwrap();
    let zxid = client.receive_header().await.unwrap().zxid;
    // The leader counts a packet after it has written it, so the observer can answer first.
    let has_sent_all = async {
        loop {
            let answer = run_command(leader, "observers").await;
            let observer = &answer["observers"][0];
            if observer["last_zxid"] == zxid.0 && observer["queued_packets"] == 0 {
                return answer;
            }
        }
    };
    let answer = timeout(WAIT_MAX, has_sent_all).await.unwrap();
    assert_eq!(answer["synced_observers"], 1);
    let observer = &answer["observers"][0];
    assert_eq!(field_names(observer).len(), 9, "{answer:#}");
    let address = observer["remote_socket_address"].as_str().unwrap();
    assert!(address.starts_with("/127.0.0.1:"), "{address}");
    for (name, range) in [
        ("sid", OBSERVER.into()..=OBSERVER.into()),
        ("established", 1_600_000_000_000..=i64::MAX),
        ("queued_packets_size", 0..=0),
        // The new session and the create.
        ("requests", 2..=2),
        // OBSERVERINFO, ACKEPOCH, ACK and the requests.
        ("packets_received", 5..=10_000),
        // LEADERINFO, DIFF, NEWLEADER, UPTODATE and an INFORM for each request.
        ("packets_sent", 6..=10_000),
    ] {
        let value = observer[name].as_i64().unwrap();
        assert!(range.contains(&value), "{name}: {answer:#}");
    }
    stop_ensemble(ensemble).await;
}

#[tokio::test]
async fn commands_show_the_stats_of_the_four_letter_words() {
    let (_dir, server, mut client) = start_with_session(enable_admin_server).await;
    let opened = client.session().clone();
    create_ephemerals_and_watch(&mut client).await;
    let monitor = run_command(&server, "mntr").await;
    let mntr = send_four_letter_word(server.local_addr(), "mntr").await;
    for line in mntr.lines() {
        let (name, _) = line.split_once('\t').unwrap();
        assert!(monitor.get(&name["zk_".len()..]).is_some(), "{name}");
    }
    assert_eq!(monitor["ephemerals_count"], 128);
    assert_eq!(monitor["command"], "monitor");
    let session = opened.session_id.0;
    let dump = run_command(&server, "dump").await;
    let paths = &dump["session_id_to_ephemeral_paths"][session.to_string()];
    assert_eq!(paths.as_array().unwrap().len(), 128);
    let watches = run_command(&server, "wchp").await;
    assert_eq!(watches["path_to_session_ids"], json!({ "/1": [session] }));
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn long_lists_are_complete() {
    const WATCHES: usize = 2_500;
    let (_dir, server, mut client) = start_with_session(enable_admin_server).await;
    let watch = |number| exists_watch_request(&format!("/{number}"));
    let watches: Vec<_> = (0..WATCHES).map(watch).collect();
    client.send(&watches).await.unwrap();
    for _ in &watches {
        client.receive_header().await.unwrap();
    }
    let answer = run_command(&server, "watches_by_path").await;
    let paths = answer["path_to_session_ids"].as_object().unwrap().len();
    assert_eq!(paths, WATCHES);
    // Each path has two lines, and an empty line ends the answer.
    let wchp = send_four_letter_word(server.local_addr(), "wchp").await;
    assert_eq!(wchp.lines().count(), 2 * WATCHES + 1);
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn commands_reset_the_statistics_and_set_the_trace_mask() {
    let (_dir, server) = start_temp_server(enable_admin_server).await;
    let _client = open_session(server.local_addr()).await;
    for (reset, report, counter) in [
        ("srst", "srvr", "/server_stats/packets_received"),
        ("crst", "cons", "/connections/0/packets_received"),
    ] {
        let read = async || {
            json!(run_command(&server, report).await)
                .pointer(counter)
                .cloned()
        };
        assert_eq!(read().await.unwrap(), 1, "{reset}");
        run_command(&server, reset).await;
        assert_eq!(read().await.unwrap(), 0, "{reset}");
    }
    assert!(run_command(&server, "orst").await["error"].is_null());
    assert!(run_command(&server, "stmk").await["error"].is_string());
    run_command(&server, "stmk?traceMask=7").await;
    assert_eq!(run_command(&server, "gtmk").await["tracemask"], 7);
    let address = server.admin_addr().unwrap();
    assert_eq!(http_request(address, "POST /commands/ruok").await.0, 405);
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn commands_reject_foreign_pages_and_answer_programs_at_any_host_name() {
    let (_dir, server) = start_temp_server(|config| {
        enable_admin_server(config);
        config.admin.console = Some(ConsoleMode::ReadOnly);
        config.admin.host_names = vec!["zk.example".to_owned()];
    })
    .await;
    let address = server.admin_addr().unwrap();
    for (host, header, expected) in [
        ("a.example", "User-Agent: curl/8.5.0", 200),
        ("a.example", "User-Agent: Mozilla/5.0 PowerShell/7.4", 200),
        (
            "a.example",
            "Accept-Language: *\r\nSec-Fetch-Mode: cors",
            200,
        ),
        ("zk.example", "Accept-Language: en", 200),
        ("localhost", "Sec-Fetch-Site: none", 200),
        ("a.example", "Accept-Language: en", 403),
        ("a.example", "User-Agent: Mozilla/5.0 Gecko/20100101", 403),
        ("localhost", "Origin: http://a.example", 403),
        ("localhost", "Sec-Fetch-Site: cross-site", 403),
    ] {
        let headers = format!("Host: {host}\r\n{header}");
        let (status, _) = http_request_with_headers(address, "GET /commands/envi", &headers).await;
        assert_eq!(status, expected, "{headers}");
        // The console rejects an unknown host name also from programs.
        let expected = if host == "a.example" { 403 } else { expected };
        let (status, _) = http_request_with_headers(address, "GET /console/api/me", &headers).await;
        assert_eq!(status, expected, "console: {headers}");
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_command_url_moves_the_commands() {
    let (_dir, server) = start_temp_server(|config| {
        enable_admin_server(config);
        config.admin.command_url = "/zk/admin".to_owned();
    })
    .await;
    let (_, text) = http_get(&server, "/zk/admin/envi").await;
    assert_contains(&text, "zookeeper.version");
    let (_, links) = http_get(&server, "/zk/admin").await;
    assert_contains(&links, "href=\"/zk/admin/ruok\"");
    for path in ["/commands/envi", "/zk/adminenvi"] {
        assert_eq!(http_get(&server, path).await.0, 404, "{path}");
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn secrets_of_the_configuration_are_hidden() {
    let dir = tempdir().unwrap();
    let file = dir.path().join("zoo.cfg");
    let text = format!(
        "dataDir={}\nclientPort=0\nadmin.serverPort=0\n\
         DigestAuthenticationProvider.superDigest=super:c9T5yFYCHEoR\n",
        dir.path().join("data").display()
    );
    std::fs::write(&file, text).unwrap();
    let loaded = Config::load(&file, &[], &[]).unwrap();
    let builder = Server::builder().config(loaded.config);
    let server = builder.start().await.unwrap();
    for name in ["initial_configuration", "system_properties"] {
        let answer = run_command(&server, name).await.to_string();
        assert_contains(&answer, "superDigest");
        assert!(!answer.contains("c9T5yFYCHEoR"), "{answer}");
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_member_without_a_leader_answers_commands_that_need_no_leader() {
    let ensemble = start_members(3, &[1], enable_admin_server).await;
    let server = ensemble[1].server();
    let answer = run_command(server, "srvr").await;
    let error = "This ZooKeeper instance is not currently serving requests";
    assert_eq!(answer["error"], error);
    let state = run_command(server, "zabstate").await;
    assert_eq!(state["zabstate"], "election");
    assert_eq!(run_command(server, "envi").await["error"], Value::Null);
    stop_ensemble(ensemble).await;
}

#[tokio::test]
async fn commands_that_are_not_in_the_whitelist_show_a_part_of_each_session_id() {
    let (_dir, server, mut client) = start_with_session(|config| {
        enable_admin_server(config);
        config.client_port.four_letter_words = zk_server::config::FourLetterWords::parse("");
    })
    .await;
    create_ephemerals_and_watch(&mut client).await;
    let id = client.session().session_id;
    for command in ["cons", "dump", "wchc", "wchp"] {
        let answer = run_command(&server, command).await.to_string();
        assert!(answer.contains(&id.suffix().0.to_string()), "{answer}");
        assert!(!answer.contains(&id.0.to_string()), "{answer}");
    }
    server.shutdown().await.unwrap();
}
