//! Unauthenticated clients that occupy connections, logins or memory on a port do not lock others
//! out.

use std::net::SocketAddr;
use std::num::NonZeroU32;

use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;
use zk_proto::{CreateMode, MultiOp, Request};
use zk_server::config::{ConsoleMode, ListenAddress};
use zk_server::{Config, RunningServer};
use zk_testkit::raw::{AsyncRawClient, create_op, exists, get_data};

use crate::common::{
    WAIT_MAX, assert_contains, create_request, open_session, send_four_letter_word,
    start_temp_server, start_with_session, wait_until,
};

/// The last byte of an address 127.0.0.x.
const OPERATOR: u8 = 1;
const ATTACKER: u8 = 7;
const BUDGET_BYTES: usize = 64 << 20;

fn enable_http(config: &mut Config) {
    (config.admin.is_enabled, config.admin.port) = (true, 0);
    config.admin.console = Some(ConsoleMode::Writable);
    (config.metrics.is_enabled, config.metrics.port) = (true, 0);
    config.metrics.address = ListenAddress::Loopback;
    config.core.memory.client_bytes = Some(BUDGET_BYTES);
    // No time limit may free a slot before the test has ended.
    config.admin.idle_timeout = 10 * WAIT_MAX;
    config.limits.handshake_deadline = 10 * WAIT_MAX;
}

/// Connects from 127.0.0.`host` with a small receive buffer, and sends `text`.
async fn send_from(host: u8, to: SocketAddr, text: &str) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    socket.bind(([127, 0, 0, host], 0).into()).unwrap();
    let to = SocketAddr::from(([127, 0, 0, 1], to.port()));
    let mut stream = socket.connect(to).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    stream
}

async fn open_session_from(host: u8, to: SocketAddr) -> std::io::Result<AsyncRawClient> {
    AsyncRawClient::connect_on(send_from(host, to, "").await).await
}

async fn read_answer(mut stream: TcpStream) -> String {
    let mut answer = String::new();
    let read = timeout(WAIT_MAX, stream.read_to_string(&mut answer));
    read.await.unwrap().unwrap();
    answer
}

fn request(line: &str, cookie: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{line} HTTP/1.0\r\nHost: localhost\r\nCookie: {cookie}\r\n\
         Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

async fn call_admin(server: &RunningServer, host: u8, request: &str) -> String {
    read_answer(send_from(host, server.admin_addr().unwrap(), request).await).await
}

async fn get(server: &RunningServer, path: &str) -> String {
    call_admin(server, OPERATOR, &request(&format!("GET {path}"), "", "")).await
}

async fn get_console(server: &RunningServer, path: &str) -> Value {
    let answer = get(server, &format!("/console/api/{path}")).await;
    assert_contains(&answer, "200 OK");
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
}

async fn read_metric(server: &RunningServer, name: &str) -> usize {
    let mntr = send_four_letter_word(server.local_addr(), "mntr").await;
    let (_, rest) = mntr.split_once(&format!("zk_{name}\t")).unwrap();
    rest.lines().next().unwrap().parse().unwrap()
}

/// Sets watches on 100 paths with 6 MB in total.
async fn watch_long_paths(client: &mut AsyncRawClient) {
    for number in 0..100 {
        let path = format!("/{number}{}", "x".repeat(60_000));
        client.call(exists(&path, true)).await.unwrap();
    }
}

#[tokio::test]
async fn http_ports_answer_beside_more_silent_connections_than_they_have_slots() {
    let (_dir, server) = start_temp_server(enable_http).await;
    let unfinished = [
        "",
        "GET /li",
        "POST /console/api/login HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{",
    ];
    for (port, line) in [
        (server.admin_addr(), "GET /livez"),
        (server.metrics_addr(), "GET /metrics"),
    ] {
        let (port, request) = (port.unwrap(), request(line, "", ""));
        let mut oldest = send_from(OPERATOR, port, "").await;
        let mut crowd = Vec::new();
        for text in unfinished.iter().cycle().take(400) {
            crowd.push(send_from(ATTACKER, port, text).await);
        }
        assert_eq!(read_answer(crowd.remove(0)).await, "");
        oldest.write_all(request.as_bytes()).await.unwrap();
        assert_contains(&read_answer(oldest).await, "200 OK");
        for host in 2..=254 {
            crowd.push(send_from(host, port, "").await);
        }
        let answer = read_answer(send_from(OPERATOR, port, &request).await).await;
        assert_contains(&answer, "200 OK");
    }
    get_console(&server, "children?path=/").await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_address_that_fills_the_server_shares_its_connections_with_another_one() {
    let (_dir, server) = start_temp_server(|config| {
        config.limits.connections_max = NonZeroU32::new(10);
    })
    .await;
    let port = server.local_addr();
    let mut crowd = Vec::new();
    for _ in 0..10 {
        crowd.push(open_session_from(ATTACKER, port).await.unwrap());
    }
    let mut others = Vec::new();
    for _ in 0..5 {
        let socket = send_from(OPERATOR, port, "").await;
        crowd.pop().unwrap().wait_for_close().await.unwrap();
        // The attacker returns before the newcomer has sent its handshake.
        assert!(open_session_from(ATTACKER, port).await.is_err());
        others.push(AsyncRawClient::connect_on(socket).await.unwrap());
    }
    for host in [OPERATOR, ATTACKER] {
        assert!(open_session_from(host, port).await.is_err());
    }
    for client in crowd.iter_mut().chain(&mut others) {
        client.call_ok(get_data("/")).await.unwrap();
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn small_connections_of_one_address_do_not_evict_a_larger_client_of_another_one() {
    let (_dir, server, mut application) = start_with_session(|config| {
        config.core.memory.client_bytes = Some(16 << 20);
    })
    .await;
    watch_long_paths(&mut application).await;
    let mut crowd = Vec::new();
    for member in 0..40 {
        let client = open_session_from(ATTACKER, server.local_addr()).await;
        let mut client = client.unwrap();
        for number in 0..10 {
            let path = format!("/{member}-{number}{}", "x".repeat(60_000));
            // The server may disconnect this client.
            _ = client.call(exists(&path, true)).await;
        }
        crowd.push(client);
    }
    let mut open = 0;
    for client in &mut crowd {
        open += usize::from(client.call(get_data("/")).await.is_ok());
    }
    assert!(open < 20, "{open}");
    application.call_ok(get_data("/")).await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_connection_without_a_session_makes_room_for_a_client_and_a_session_does_not() {
    for (host, per_address, total) in [(OPERATOR, 3, 0), (ATTACKER, 0, 3)] {
        let (_dir, server, mut first) = start_with_session(|config| {
            enable_http(config);
            config.limits.connections_per_address_max = NonZeroU32::new(per_address);
            config.limits.connections_max = NonZeroU32::new(total);
        })
        .await;
        let (port, mut sessions) = (server.local_addr(), Vec::new());
        for silent in [
            send_from(host, port, "").await,
            send_from(host, port, "").await,
        ] {
            sessions.push(open_session(port).await);
            assert_eq!(read_answer(silent).await, "");
        }
        assert!(AsyncRawClient::connect(port).await.is_err());
        first.call_ok(get_data("/")).await.unwrap();
        server.shutdown().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "long: cargo xtask test slow"]
async fn unread_answers_and_unfinished_bodies_stay_within_a_quarter_of_the_budget() {
    let (_dir, server, mut client) = start_with_session(enable_http).await;
    watch_long_paths(&mut client).await;
    let before = read_metric(&server, "client_memory_bytes").await;
    let admin = server.admin_addr().unwrap();
    let mut body = request("POST /console/api/login", "", &" ".repeat(2 << 20));
    body.pop();
    let pipeline = "GET /commands/wchp HTTP/1.1\r\nHost: a\r\n\r\n".repeat(2);
    for (port, text) in [
        (admin, &*pipeline),
        (server.local_addr(), "wchc"),
        (admin, &body),
    ] {
        let mut crowd = Vec::new();
        for host in 2..12 {
            let mut stream = send_from(host, port, text).await;
            if text != body {
                stream.read_u8().await.unwrap();
            }
            crowd.push(stream);
        }
        assert_contains(&get(&server, "/commands/stat").await, "\"error\" : null");
        let dump = send_four_letter_word(server.local_addr(), "dump").await;
        assert_contains(&dump, "Session");
        let held = async || {
            read_metric(&server, "client_memory_bytes")
                .await
                .saturating_sub(before)
        };
        let is_bounded = async || (4 << 20..=BUDGET_BYTES / 4).contains(&held().await);
        wait_until("some buffers are charged, and the others freed", is_bounded).await;
        drop(crowd);
        wait_until("all buffers are freed", async || held().await < 1 << 20).await;
    }
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_list_above_the_budget_is_refused() {
    let (_dir, server) = start_temp_server(enable_http).await;
    let mut clients = Vec::new();
    for _ in 0..4 {
        clients.push(open_session(server.local_addr()).await);
        watch_long_paths(clients.last_mut().unwrap()).await;
    }
    let refusal = "too large for limits.memoryBytes";
    assert_contains(&get(&server, "/commands/wchc").await, refusal);
    assert_contains(
        &send_four_letter_word(server.local_addr(), "wchc").await,
        refusal,
    );
    let view = get_console(&server, "clients").await;
    assert_eq!(view["total"], 5, "{view}");
    assert_contains(&view["notes"].to_string(), "does not show its watches");
    server.shutdown().await.unwrap();
}

/// Returns the cookie.
async fn authenticate(server: &RunningServer, host: u8, cookie: &str) -> String {
    let login = request(
        "POST /console/api/login",
        cookie,
        r#"{"user":"x","password":"x"}"#,
    );
    let answer = call_admin(server, host, &login).await;
    let (_, cookie) = answer.split_once("set-cookie: ").expect(&answer);
    cookie.split(';').next().unwrap().to_owned()
}

#[tokio::test]
async fn logins_of_attackers_displace_each_other() {
    let (_dir, server) = start_temp_server(enable_http).await;
    let has_sessions = async |count| read_metric(&server, "global_sessions").await == count;
    let mut cookie = String::new();
    for _ in 0..3 {
        cookie = authenticate(&server, OPERATOR, &cookie).await;
    }
    wait_until("one session per browser", async || has_sessions(1).await).await;
    for (hosts, logins, sessions) in [(2..3, 66, 1 + 16), (3..8, 16, 64)] {
        for host in hosts.flat_map(|host| vec![host; logins]) {
            authenticate(&server, host, "").await;
        }
        wait_until("displaced sessions end", async || {
            has_sessions(sessions).await
        })
        .await;
    }
    let read = request("GET /console/api/node?path=/", &cookie, "");
    assert_contains(&call_admin(&server, OPERATOR, &read).await, "200 OK");
    get_console(&server, "children?path=/").await;
    server.shutdown().await.unwrap();
}

/// No client can read this list, so the console has not copied it either.
#[tokio::test]
#[ignore = "long: cargo xtask test slow"]
async fn the_console_shows_children_without_reading_the_whole_list() {
    let (_dir, server, mut client) = start_with_session(|config| {
        enable_http(config);
        config.core.limits.list_bytes_max = 1;
    })
    .await;
    client.call_ok(create_request("/q", b"")).await.unwrap();
    let item = |n| create_op(&format!("/q/queue-{n:010}"), None, CreateMode::Persistent);
    for first in (0..80_000).step_by(10_000) {
        let items = (first..first + 10_000).rev().map(item).map(MultiOp::Create);
        client
            .call_ok(Request::Multi(items.collect()))
            .await
            .unwrap();
    }
    let page = get_console(&server, "children?path=/q&after=queue-0000000099").await;
    assert_eq!(page["total"], 80_000);
    assert_eq!(page["next"], "queue-0000000199");
    let search = get_console(&server, "search?path=/&text=queue").await;
    assert_eq!(search["found"][0]["count"], 80_000);
    assert_eq!(
        get_console(&server, "recipes?path=/").await["found"][0]["length"],
        80_000
    );
    assert_eq!(
        get_console(&server, "subtrees?path=/q").await["children"],
        80_000
    );
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_console_allows_only_what_its_setting_names() {
    use ConsoleMode::{Off, ReadOnly, Writable};
    use ListenAddress::{AnyIpv4, Loopback};
    for (mode, address, host, read, write) in [
        (None, Loopback, OPERATOR, "404 Not", "404 Not"),
        (None, AnyIpv4, ATTACKER, "404 Not", "404 Not"),
        (Some(Writable), AnyIpv4, ATTACKER, "200 OK", "200 OK"),
        (Some(ReadOnly), Loopback, OPERATOR, "200 OK", "is read-only"),
        (Some(Off), Loopback, OPERATOR, "404 Not", "404 Not"),
    ] {
        let (_dir, server) = start_temp_server(|config| {
            enable_http(config);
            config.client_port.address = AnyIpv4;
            (config.admin.console, config.admin.address) = (mode, address);
        })
        .await;
        assert_contains(&get(&server, "/livez").await, "200 OK");
        assert_contains(&get(&server, "/commands/ruok").await, "200 OK");
        assert_contains(&get(&server, "/console/api/node?path=/").await, read);
        let has_hint = get(&server, "/").await.contains("admin.console=read-only");
        assert_eq!(has_hint, read != "200 OK", "{mode:?}");
        let jobs = ["change_job", "change_jobs", "pause_jobs"];
        let others = ["set", "set_acl", "set_quota", "delete"]
            .into_iter()
            .chain(jobs);
        for change in others.filter(|_| write != "200 OK").chain(["create"]) {
            let change = request(
                &format!("POST /console/api/{change}"),
                "",
                r#"{"path":"/a"}"#,
            );
            assert_contains(&call_admin(&server, host, &change).await, write);
        }
        server.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn an_idle_connection_is_charged_the_figure_of_the_sizing_guide() {
    let (_dir, server, _client) = start_with_session(enable_http).await;
    let mut crowd = Vec::new();
    for _ in 0..19 {
        crowd.push(open_session(server.local_addr()).await);
    }
    let is_charged =
        async |count: usize| read_metric(&server, "client_memory_bytes").await / (4 << 10) == count;
    wait_until("all are charged", async || is_charged(20).await).await;
    drop(crowd);
    wait_until("the others are released", async || is_charged(1).await).await;
    server.shutdown().await.unwrap();
}
