//! Tests of `dump` and `load`.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use zk_client::Client;
use zk_proto::{Acl, Id, Perms};
use zk_testkit::TestServer;

use super::{
    SHORT_REQUEST_TIMEOUT, expect_output, run_zk, run_zk_with_args, run_zk_with_input,
    spawn_zk_with_stdin, wait_for_output, with_hang_timeout,
};

#[tokio::test]
async fn a_loaded_dump_produces_the_same_dump() {
    let from = TestServer::start().await.unwrap();
    let client = from.client().await.unwrap();
    client.set("/", "the root").await.unwrap();
    let acl = [
        Acl::open(),
        Acl::new(Perms::READ, Id::new("ip", "10.0.0.0/8")),
    ];
    client
        .create("/a", &b"\xff\x00"[..])
        .acl(acl)
        .await
        .unwrap();
    client.create("/a/\u{e9}", "\u{4e2d}\n\"").await.unwrap();
    client.create("/many", "").await.unwrap();
    for number in 0..700 {
        client
            .create(format!("/many/{number}"), number.to_string())
            .await
            .unwrap();
    }
    client.create("/gone", "").ephemeral().await.unwrap();
    let dumped = run_zk(&from, "dump").await;
    assert_eq!(dumped.text().lines().count(), 1 + 1 + 1 + 1 + 700 + 1);

    let to = TestServer::start().await.unwrap();
    let loaded = run_zk_with_input(&to, &["load"], &dumped.out).await;
    let counts = "703 created, 1 overwritten, 0 kept, 1 ephemeral znodes skipped\n";
    assert_eq!(loaded.text(), counts);
    let again = run_zk(&to, "dump").await;
    let kept: Vec<&str> = dumped
        .out
        .lines()
        .filter(|line| !line.contains("\"/gone\""))
        .collect();
    assert_eq!(again.text().lines().collect::<Vec<_>>(), kept);
}

#[tokio::test]
async fn a_dump_without_extensions_sends_a_handshake_that_clickhouse_keeper_accepts() {
    let server = TestServer::start().await.unwrap();
    for args in ["create /a", "create /a/b x"] {
        run_zk(&server, args).await.text();
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let line = format!("--server {address} --no-extensions dump /a");
    let forwarding = with_hang_timeout(forward_connection(listener, server.address()));
    let (dumped, handshake_bytes) = tokio::join!(run_zk(&server, &line), forwarding);
    // Keeper takes any length other than 44 and 45 for a four-letter word.
    assert_eq!(handshake_bytes, 45);
    expect_output(&server, "dump /a", dumped.text()).await;
}

/// Forwards one connection until it ends. Returns the length of its first frame.
async fn forward_connection(listener: TcpListener, server: SocketAddr) -> u32 {
    let (mut client, _) = listener.accept().await.unwrap();
    let mut server = TcpStream::connect(server).await.unwrap();
    let length = client.read_u32().await.unwrap();
    server.write_u32(length).await.unwrap();
    // Either side may end the connection with a reset.
    _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
    length
}

#[tokio::test]
async fn versions_and_sequence_numbers_begin_again_after_a_load() {
    let from = TestServer::start().await.unwrap();
    for args in ["create /a", "set /a x", "create -s /a/log-"] {
        run_zk(&from, args).await.text();
    }
    run_zk(&from, "delete /a/log-0000000000").await.text();
    let dumped = run_zk(&from, "dump /a").await;

    let to = TestServer::start().await.unwrap();
    run_zk_with_input(&to, &["load"], &dumped.out).await.text();
    let client = to.client().await.unwrap();
    assert_eq!(client.get("/a").await.unwrap().stat.version, 0);
    let created = client.create("/a/log-", "").sequential().await.unwrap();
    assert_eq!(created.path(), "/a/log-0000000000");
}

#[tokio::test]
async fn a_subtree_can_be_loaded_below_a_read_only_znode() {
    let server = TestServer::start().await.unwrap();
    for args in ["create /ro", "create /ro/c x", "setAcl /ro world:anyone:rd"] {
        run_zk(&server, args).await.text();
    }
    let dumped = run_zk(&server, "dump /ro").await;
    run_zk(&server, "deleteall /ro").await.text();
    let broken = format!("{}{{", dumped.text());
    for (input, code) in [(&dumped.out, 0), (&broken, 1)] {
        let loaded = run_zk_with_input(&server, &["load"], input).await;
        assert_eq!(loaded.code, Some(code), "{}", loaded.err);
        expect_output(&server, "dump /ro", &dumped.out).await;
        run_zk(&server, "deleteall /ro").await.text();
    }
}

#[tokio::test]
async fn a_failure_to_set_one_acl_leaves_no_other_znode_open() {
    let server = TestServer::start().await.unwrap();
    // The client can overwrite the data of this znode, but not its ACL.
    run_zk_with_args(&server, &["create", "/a", "", "world:anyone:cdrw"])
        .await
        .text();
    let acl = r#""acl":[{"scheme":"world","id":"anyone","perms":"r"}]"#;
    let line = |path| format!("{{\"path\":\"{path}\",{acl}}}\n");
    let input = ["/a", "/a/1", "/b", "/b/1"].map(line).concat();
    let args = ["load", "--existing", "overwrite"];
    let loaded = run_zk_with_input(&server, &args, &input).await;
    loaded.assert_exit(1, "line 1: ");
    expect_output(&server, "getAcl /b", "'world,'anyone\n: r\n").await;
}

#[tokio::test]
async fn existing_znodes_are_rejected_kept_or_overwritten() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /a old").await.text();
    let input = "{\"path\":\"/a\",\"data\":\"new\"}\n\n{\"path\":\"/b\"}\n";
    let refused = run_zk_with_input(&server, &["load"], input).await;
    refused.assert_exit(1, "line 1: Node already exists: /a; see --existing");
    let kept = run_zk_with_input(&server, &["load", "--existing", "keep"], input).await;
    assert_eq!(kept.code, Some(0), "{}", kept.err);
    expect_output(&server, "get /a", "old\n").await;
    let args = ["--json", "load", "--existing", "overwrite"];
    let overwritten = run_zk_with_input(&server, &args, input).await;
    assert_eq!(overwritten.json()[0]["overwritten"], 2);
    expect_output(&server, "get /a", "new\n").await;
}

#[tokio::test]
async fn an_error_contains_the_number_of_an_invalid_line() {
    let server = TestServer::start().await.unwrap();
    for input in [
        "{\"path\":\"/a\"}\n{\"path\":",
        "{\"path\":\"/a\"}\n{\"path\":\"/b\",\"data_base64\":\"?\"}",
        "{\"path\":\"/a\"}\n{\"path\":\"/b\",\"kind\":\"ttl\"}",
        "{\"path\":\"/a\"}\n{\"path\":\"/b/c\"}",
    ] {
        let args = ["load", "--existing", "keep"];
        let run = run_zk_with_input(&server, &args, input).await;
        assert_eq!(run.code, Some(1), "{input}");
        assert!(run.err.contains("line 2: "), "{input}: {}", run.err);
    }
}

#[tokio::test]
async fn an_error_names_only_the_line_that_failed() {
    let server = TestServer::start().await.unwrap();
    let many = (0..600).map(|number| format!("{{\"path\":\"/{number}\"}}\n"));
    let input = format!("{{\"path\":\"/no/way\"}}\n{}", many.collect::<String>());
    let run = run_zk_with_input(&server, &["load"], &input).await;
    assert_eq!(run.code, Some(1));
    assert_eq!(run.err.matches("line ").count(), 1, "{}", run.err);
    assert!(run.err.contains("standard input, line 1: "), "{}", run.err);
}

/// Together, these znodes exceed the client's limit for unanswered requests.
#[tokio::test]
async fn large_znodes_are_loaded_with_their_children() {
    let server = TestServer::start().await.unwrap();
    let data = "x".repeat(1_000_000);
    let line = |number| {
        format!(
            "{{\"path\":\"/{number}\",\"data\":\"{data}\"}}\n{{\"path\":\"/{number}/child\"}}\n"
        )
    };
    let input = (0..20).map(line).collect::<String>();
    let loaded = run_zk_with_input(&server, &["load"], &input).await;
    let counts = "40 created, 0 overwritten, 0 kept, 0 ephemeral znodes skipped\n";
    assert_eq!(loaded.text(), counts);
}

#[tokio::test]
async fn znodes_are_created_while_the_input_pauses() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let (load, mut lines) = spawn_zk_with_stdin(&server, &["load"]);
    let first = b"{\"path\":\"/0\"}\n{\"path\":\"/1\"}\n";
    lines.write_all(first).await.unwrap();
    wait_for_znode(&client, "/0").await;
    drop(lines);
    assert!(wait_for_output(load).await.text().starts_with("2 created"));
}

#[tokio::test]
async fn a_load_that_loses_its_server_has_the_exit_code_for_connections() {
    let mut server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let args = [SHORT_REQUEST_TIMEOUT, "load"];
    let (load, mut lines) = spawn_zk_with_stdin(&server, &args);
    let line = |number| format!("{{\"path\":\"/{number}\"}}\n");
    // After two lines, `zk load` waits for more input. If it waited for a reply instead, it
    // could end as soon as the server stops, and the second write would find a closed pipe.
    let two = (0..2).map(line).collect::<String>();
    lines.write_all(two.as_bytes()).await.unwrap();
    wait_for_znode(&client, "/0").await;
    server.stop().await.unwrap();
    let many = (2..300).map(line).collect::<String>();
    lines.write_all(many.as_bytes()).await.unwrap();
    drop(lines);
    let run = wait_for_output(load).await;
    assert_eq!(run.code, Some(3), "{}", run.err);
}

#[tokio::test]
async fn dump_fails_if_the_server_hides_a_part_of_an_acl() {
    let server = TestServer::start().await.unwrap();
    let create = "--auth digest:bob:secret create /a x auth::cdrwa,world:anyone:r";
    run_zk(&server, create).await.text();
    let run = run_zk(&server, "dump /a").await;
    run.assert_exit(1, "--auth");
    let run = run_zk(&server, "--auth digest:bob:secret dump /a").await;
    assert_eq!(run.code, Some(0));
}

async fn wait_for_znode(client: &Client, path: &str) {
    let created = async {
        while client.exists(path).await.unwrap().is_none() {
            tokio::task::yield_now().await;
        }
    };
    with_hang_timeout(created).await;
}
