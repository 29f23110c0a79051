//! A search of the console needs few requests, and finds only what the user may read.

use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use zk_client::{Acl, Client, Handle, Id, Perms, Txn};
use zk_server::RunningServer;
use zk_server::config::ConsoleMode;
use zk_testkit::client_builder;

use crate::common::{assert_contains, mntr_value, start_temp_server};

/// Returns a client of the user alice.
async fn start_console() -> (TempDir, RunningServer, Client) {
    let (dir, server) = start_temp_server(|config| {
        (config.admin.is_enabled, config.admin.port) = (true, 0);
        config.admin.console = Some(ConsoleMode::Writable);
    })
    .await;
    let builder = client_builder().servers(format!("127.0.0.1:{}", server.local_addr().port()));
    let zk = builder.auth("digest", "alice:secret").connect().await;
    (dir, server, zk.unwrap())
}

async fn call(server: &RunningServer, line: &str, cookie: &str, body: &str) -> String {
    let request = format!(
        "{line} HTTP/1.0\r\nHost: localhost\r\nCookie: {cookie}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let address = ("127.0.0.1", server.admin_addr().unwrap().port());
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert_contains(&answer, "200 OK");
    answer
}

/// Requests all chunks of a walk. Returns the paths that it has found, and the number of names.
async fn walk(server: &RunningServer, query: &str, cookie: &str) -> (Vec<String>, u64) {
    let mut paths = Vec::new();
    let mut seen = 0;
    let mut cursor = String::new();
    loop {
        let line = format!("GET /console/api/{query}{cursor}");
        let answer = call(server, &line, cookie, "").await;
        let chunk: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
        for found in chunk.get("found").unwrap().as_array().unwrap() {
            paths.push(found.get("path").unwrap().as_str().unwrap().to_owned());
        }
        seen += chunk.get("seen").unwrap().as_u64().unwrap();
        match chunk.get("cursor").unwrap().as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return (paths, seen),
        }
    }
}

/// Creates `/t` with this many children for each znode of each level. Returns their number.
async fn create_tree(zk: &Handle, fan_outs: &[usize]) -> u64 {
    zk.create("/t", "").await.unwrap();
    let mut level = vec!["/t".to_owned()];
    let mut count = 0;
    for &fan_out in fan_outs {
        let children = |parent| (0..fan_out).map(move |index| format!("{parent}/n{index}"));
        level = level.into_iter().flat_map(children).collect();
        count += level.len() as u64;
        for batch in level.chunks(1000) {
            let create = |txn: Txn, path| txn.create(path, "");
            batch.iter().fold(zk.txn(), create).await.unwrap();
        }
    }
    count
}

#[tokio::test]
async fn a_walk_sends_no_request_for_each_directory() {
    // The last shape has directories that exceed one query of the core.
    for fan_outs in [[12, 10, 10, 3].as_slice(), &[2500, 2], &[2, 6000]] {
        let (_dir, server, zk) = start_console().await;
        let count = create_tree(&zk, fan_outs).await;
        let received = async || mntr_value(server.local_addr(), "packets_received").await;
        for query in ["search?path=/t&text=missing", "recipes?path=/t"] {
            let before = received().await.unwrap();
            assert_eq!(walk(&server, query, "").await, (Vec::new(), count));
            let requests = received().await.unwrap() - before;
            println!("{query} {fan_outs:?}: {requests} requests");
            assert!(requests <= 50, "{query} {fan_outs:?}: {requests} requests");
        }
        _ = zk.close(Duration::ZERO).await;
        server.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn a_walk_enters_only_the_directories_that_the_user_may_read() {
    let (_dir, server, zk) = start_console().await;
    for directory in ["/t/a/open", "/t/a/private", "/t/a/private/below", "/t/b"] {
        zk.ensure(directory).await.unwrap();
        let member = zk.create(format!("{directory}/needle"), "");
        member.ephemeral().await.unwrap();
    }
    let only_alice = Acl::new(Perms::ALL, Id::new("auth", ""));
    zk.set_acl("/t/a/private", [only_alice]).await.unwrap();

    let search = "search?path=/t&text=needle";
    for query in [search, "recipes?path=/t"] {
        assert_eq!(walk(&server, query, "").await.0, ["/t/a/open", "/t/b"]);
    }
    let login = r#"{"user":"alice","password":"secret"}"#;
    let answer = call(&server, "POST /console/api/login", "", login).await;
    let (_, cookie) = answer.split_once("set-cookie: ").unwrap();
    let (found, _) = walk(&server, search, cookie.split(';').next().unwrap()).await;
    let expected = ["/t/a/open", "/t/a/private", "/t/a/private/below", "/t/b"];
    assert_eq!(found, expected);
    _ = zk.close(Duration::ZERO).await;
    server.shutdown().await.unwrap();
}
