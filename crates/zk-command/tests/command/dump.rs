//! Tests of `dump` and `load`.

use std::net::SocketAddr;

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use zk_proto::{Acl, ErrorCode, Id, OpCode, Perms};
use zk_recipes::Queue;
use zk_testkit::TestServer;

use super::{expect_output, run_zk, run_zk_with_args, run_zk_with_input, with_hang_timeout};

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
    loaded.assert_exit(0, "");
    let end = "  skip /gone: it is ephemeral\n703 created, 1 overwritten\n";
    assert!(loaded.out.ends_with(end), "{}", loaded.out);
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
async fn versions_and_the_numbers_of_an_empty_directory_begin_again_after_a_load() {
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

/// Returns a server with a queue whose first three items were taken, and its dump.
async fn dump_used_queue() -> (TestServer, String) {
    let server = TestServer::start().await.unwrap();
    let queue = Queue::new(&server.client().await.unwrap(), "/q");
    for item in ["a", "b", "c", "d", "e"] {
        queue.put(item).await.unwrap();
    }
    for _ in 0..3 {
        run_zk(&server, "queue take /q").await.text();
    }
    let dump = run_zk(&server, "dump /q").await.out;
    (server, dump)
}

async fn take_items(server: &TestServer, count: usize) -> String {
    let mut items = String::new();
    for _ in 0..count {
        items += run_zk(server, "queue take /q").await.text().trim();
    }
    items
}

#[tokio::test]
async fn a_loaded_queue_delivers_its_items_before_later_ones() {
    let (_from, dump) = dump_used_queue().await;
    let to = TestServer::start().await.unwrap();
    run_zk_with_input(&to, &["load"], &dump).await.text();
    assert_eq!(run_zk(&to, "dump /q").await.out, dump);
    for item in ["f", "g", "h"] {
        run_zk(&to, &format!("queue put /q {item}")).await.text();
    }
    assert_eq!(take_items(&to, 5).await, "defgh");
}

#[tokio::test]
async fn a_load_repairs_sequential_znodes_under_their_names() {
    let (server, dump) = dump_used_queue().await;
    let keep = ["load", "--existing", "keep"];
    let unchanged = run_zk_with_input(&server, &keep, &dump).await;
    assert!(!unchanged.text().contains("keep"), "{}", unchanged.out);

    for args in ["set /q/queue-0000000003 bad", "delete /q/queue-0000000004"] {
        run_zk(&server, args).await.text();
    }
    let overwrite = ["load", "--existing", "overwrite"];
    run_zk_with_input(&server, &overwrite, &dump).await.text();
    assert_eq!(run_zk(&server, "dump /q").await.out, dump);
}

#[tokio::test]
async fn a_load_raises_the_counter_of_a_queue_that_exists() {
    let (_from, dump) = dump_used_queue().await;
    let to = TestServer::start().await.unwrap();
    run_zk(&to, "queue put /q x").await.text();
    let keep = ["load", "--existing", "keep"];
    run_zk_with_input(&to, &keep, &dump).await.text();
    run_zk(&to, "queue put /q y").await.text();
    assert_eq!(take_items(&to, 4).await, "xdey");
}

#[tokio::test]
async fn a_negative_sequence_end_is_refused() {
    let server = TestServer::start().await.unwrap();
    let line = r#"{"path":"/q","sequence_end":-1}"#;
    let load = run_zk_with_input(&server, &["load"], line).await;
    load.assert_exit(1, "line 1: the sequence_end of /q is negative");
}

#[tokio::test]
async fn a_number_that_its_parent_has_not_issued_makes_no_znode_sequential() {
    let server = TestServer::start().await.unwrap();
    for args in ["create /a", "create /a/day-2027010912"] {
        run_zk(&server, args).await.text();
    }
    let dump = run_zk(&server, "dump /a").await;
    assert!(!dump.text().contains("sequence_end"), "{}", dump.out);
}

#[tokio::test]
async fn a_subtree_can_be_loaded_below_a_read_only_znode() {
    let server = TestServer::start().await.unwrap();
    for args in ["create /ro", "create /ro/c x", "setAcl /ro world:anyone:rd"] {
        run_zk(&server, args).await.text();
    }
    let dumped = run_zk(&server, "dump /ro").await;
    run_zk(&server, "deleteall /ro").await.text();
    run_zk_with_input(&server, &["load"], &dumped.out)
        .await
        .text();
    expect_output(&server, "dump /ro", &dumped.out).await;
}

/// A line of a dump, whose ACL has one entry.
fn dump_line(path: &str, data: &str, [scheme, id, perms]: [&str; 3]) -> String {
    let acl = json!([{ "scheme": scheme, "id": id, "perms": perms }]);
    format!("{}\n", json!({ "path": path, "data": data, "acl": acl }))
}

const READ_ONLY: [&str; 3] = ["world", "anyone", "r"];
/// No client of the tests has this address.
const FOREIGN: [&str; 3] = ["ip", "192.0.2.1", "r"];
const OVERWRITE: [&str; 3] = ["load", "--existing", "overwrite"];

#[tokio::test]
async fn a_failure_to_set_one_acl_leaves_no_other_temporary_acl() {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let _refusal = proxy.inject_error(OpCode::SET_ACL, ErrorCode::NO_AUTH);
    let input = ["/a", "/a/1", "/b", "/b/1"].map(|path| dump_line(path, "", READ_ONLY));
    let args = ["--server", &proxy.connect_string(), "load"];
    let loaded = run_zk_with_input(&server, &args, &input.concat()).await;
    loaded.assert_exit(1, "the restore is incomplete");
    expect_output(&server, "getAcl /b", "'world,'anyone\n: r\n").await;
}

/// The reply to the transaction is lost, so zk ends before it sets the final ACLs.
#[tokio::test]
async fn a_load_that_ends_early_opens_neither_new_nor_overwritten_znodes() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /old public").await.text();
    let proxy = server.proxy().await.unwrap();
    let lost = proxy.drop_reply(OpCode::MULTI);
    let input = ["/new", "/new/child", "/old"].map(|path| dump_line(path, "secret", FOREIGN));
    let address = format!("--server={}", proxy.address());
    let args = [&[&*address][..], &OVERWRITE].concat();
    let loaded = run_zk_with_input(&server, &args, &input.concat()).await;
    lost.wait_until_triggered().await;
    loaded.assert_exit(3, "the restore is incomplete");
    for path in ["/new", "/old"] {
        for line in ["get PATH", "setAcl PATH world:anyone:r", "create PATH/x"] {
            let run = run_zk(&server, &line.replace("PATH", path)).await;
            run.assert_exit(1, "Insufficient permission");
        }
    }
}

#[tokio::test]
async fn the_same_login_completes_a_load_that_has_ended_early() {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let _lost = proxy.drop_reply(OpCode::MULTI);
    let input = ["/a", "/a/1"].map(|path| dump_line(path, "x", READ_ONLY));
    for (address, code) in [(proxy.address(), 3), (server.address(), 0)] {
        let address = format!("--server={address}");
        let args = [&[&*address, "--auth=digest:a:b"][..], &OVERWRITE].concat();
        let run = run_zk_with_input(&server, &args, &input.concat()).await;
        run.assert_exit(code, "");
    }
    expect_output(&server, "getAcl /a", "'world,'anyone\n: r\n").await;
}

#[tokio::test]
async fn a_znode_that_cannot_be_protected_keeps_its_data_and_the_others_their_acls() {
    let server = TestServer::start().await.unwrap();
    // The client can overwrite the data of /b, but not its ACL.
    for line in ["create /a old", "create /b old world:anyone:cdrw"] {
        run_zk(&server, line).await.text();
    }
    let before = run_zk(&server, "dump /").await;
    let input = ["/a", "/b"].map(|path| dump_line(path, "secret", FOREIGN));
    let loaded = run_zk_with_input(&server, &OVERWRITE, &input.concat()).await;
    loaded.assert_exit(1, "Insufficient permission : /b");
    expect_output(&server, "dump /", before.text()).await;

    // An equal ACL needs no right to change it.
    let input =
        dump_line("/b", "new", ["world", "anyone", "cdrw"]) + &dump_line("/a", "new", READ_ONLY);
    run_zk_with_input(&server, &OVERWRITE, &input).await.text();
    expect_output(&server, "get /b", "new\n").await;
    expect_output(&server, "get /a", "new\n").await;
    expect_output(&server, "getAcl /a", "'world,'anyone\n: r\n").await;
}

#[tokio::test]
async fn a_load_that_needs_a_login_and_gets_none_writes_nothing() {
    let own = dump_line("/own", "", ["auth", "", "cdrwa"]);
    for (has_digests, further) in [(false, ""), (true, &*own)] {
        let server = TestServer::start_with(|config| config.core.auth.digest_enabled = has_digests);
        let server = server.await.unwrap();
        let lines = ["/a", "/b", "/b/1"].map(|path| dump_line(path, "", READ_ONLY));
        let run = run_zk_with_input(&server, &["load"], &(lines.concat() + further)).await;
        run.assert_exit(1, "nothing was restored: /b needs a temporary ACL");
        expect_output(&server, "ls /", "[zookeeper]\n").await;
        run_zk_with_input(&server, &["load"], &lines[0])
            .await
            .text();
    }
}

#[tokio::test]
async fn existing_znodes_are_rejected_kept_or_overwritten() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /a old").await.text();
    let input = "{\"path\":\"/a\",\"data\":\"new\"}\n\n{\"path\":\"/b\"}\n";
    let refused = run_zk_with_input(&server, &["load"], input).await;
    refused.assert_exit(1, "nothing was restored: /a already exists; see --existing");
    let kept = run_zk_with_input(&server, &["load", "--existing", "keep"], input).await;
    assert_eq!(kept.code, Some(0), "{}", kept.err);
    expect_output(&server, "get /a", "old\n").await;
    let args = ["--json", "load", "--existing", "overwrite"];
    let overwritten = run_zk_with_input(&server, &args, input).await;
    overwritten.assert_exit(0, "only one version");
    expect_output(&server, "get /a", "new\n").await;
}

#[tokio::test]
async fn an_invalid_line_is_named_and_nothing_is_loaded() {
    let server = TestServer::start().await.unwrap();
    for input in [
        "{\"path\":\"/a\"}\n{\"path\":",
        "{\"path\":\"/a\"}\n{\"path\":\"/b\",\"data_base64\":\"?\"}",
        "{\"path\":\"/a\"}\n{\"path\":\"/b\",\"kind\":\"ttl\"}",
        "{\"path\":\"/a\"}\n{\"path\":\"/a/b/c\"}",
        "{\"path\":\"/a\"}\n{\"path\":\"/a\"}",
        "{\"path\":\"/a\"}\n{\"path\":\"/\"}",
        "{\"path\":\"/a\"}\n{\"path\":\"b/\"}",
        "{\"path\":\"/a\"}\n{\"path\":\"/b\",\"acl\":[]}",
        "{\"path\":\"/a\",\"kind\":\"ephemeral\"}\n{\"path\":\"/a/b\"}",
    ] {
        let args = ["load", "--existing", "keep"];
        let run = run_zk_with_input(&server, &args, input).await;
        assert_eq!(run.code, Some(1), "{input}");
        assert!(run.err.contains("line 2: "), "{input}: {}", run.err);
    }
    expect_output(&server, "ls /", "[zookeeper]\n").await;
}

#[tokio::test]
async fn a_load_neither_creates_nor_changes_the_ancestors_of_its_subtrees() {
    let server = TestServer::start().await.unwrap();
    let args = ["load", "--existing", "overwrite"];
    let input = r#"{"path":"/parent/top"}"#;
    let refused = run_zk_with_input(&server, &args, input).await;
    refused.assert_exit(1, "/parent/top");

    run_zk(&server, "create /parent old").await.text();
    run_zk_with_input(&server, &args, input).await.text();
    expect_output(&server, "ls /parent", "[top]\n").await;
    expect_output(&server, "get /parent", "old\n").await;
}

#[tokio::test]
async fn a_load_does_not_open_a_protected_chroot() {
    let server = TestServer::start().await.unwrap();
    run_zk_with_args(&server, &["create", "/app", "", "ip:127.0.0.1:cdrwa"])
        .await
        .text();
    let chroot = format!("--server={}/app", server.address());
    let refused = run_zk_with_input(&server, &[&chroot, "load"], r#"{"path":"/"}"#).await;
    refused.assert_exit(1, "nothing was restored");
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
    assert!(loaded.text().ends_with("\n40 created, 0 overwritten\n"));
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

#[tokio::test]
async fn commands_for_a_subtree_continue_after_an_unreadable_znode_and_then_fail() {
    let server = TestServer::start().await.unwrap();
    let owner = "--auth digest:bob:secret";
    for node in ["/t", "/t/a", "/t/b x auth::cdrwa", "/t/b/below", "/t/c"] {
        let create = format!("{owner} create {node}");
        run_zk(&server, &create).await.text();
    }
    let dump = ["/t", "/t/a", "/t/c"].map(|path| {
        let acl = r#"[{"scheme":"world","id":"anyone","perms":"cdrwa"}]"#;
        format!("{{\"path\":\"{path}\",\"kind\":\"persistent\",\"data\":\"\",\"acl\":{acl}}}\n")
    });
    for (line, expected) in [
        ("ls -R /t", "/t\n/t/a\n/t/b\n/t/c\n"),
        ("tree /t", "/t\n├── a\n├── b (unreadable)\n└── c\n"),
        ("dump /t", &dump.concat()),
    ] {
        let run = run_zk(&server, line).await;
        run.assert_exit(1, "Insufficient permission : /t/b ");
        assert_eq!(run.out, expected, "{line}");
        let complete = run_zk(&server, &format!("{owner} {line}")).await;
        assert!(complete.text().contains("below"), "{line}");
        let top = run_zk(&server, &format!("{line}/b")).await;
        assert_eq!((top.code, &*top.out), (Some(1), ""), "{line}");
    }
    let run = run_zk(&server, "setAcl -R /t world:anyone:ra").await;
    run.assert_exit(1, "Insufficient permission : /t/b ");
    expect_output(&server, "getAcl /t/c", "'world,'anyone\n: ra\n").await;
}

#[tokio::test]
async fn a_dump_leaves_out_the_subtree_of_a_hidden_acl_and_can_be_loaded() {
    let server = TestServer::start().await.unwrap();
    let readable = "/t/a x auth::cdrwa,world:anyone:r";
    for node in ["/t", readable, "/t/a/below", "/t/b"] {
        let create = format!("--auth digest:bob:secret create {node}");
        run_zk(&server, &create).await.text();
    }
    let dumped = run_zk(&server, "dump /t").await;
    dumped.assert_exit(1, "the ACL of /t/a hides");
    let other = TestServer::start().await.unwrap();
    let loaded = run_zk_with_input(&other, &["load"], &dumped.out).await;
    loaded.text();
    expect_output(&other, "ls -R /t", "/t\n/t/b\n").await;
}

#[tokio::test]
async fn containers_and_ttls_are_dumped_and_loaded_if_the_server_reports_them() {
    let server = TestServer::start_with(|config| config.core.extended_types = true);
    let server = server.await.unwrap();
    for line in ["create /t", "create -c /t/c", "create -t 1h /t/ttl"] {
        run_zk(&server, line).await.text();
    }
    let dumped = run_zk(&server, "dump /t").await;
    let lines = dumped.json();
    let kinds = Vec::from_iter(lines.iter().map(|line| &line["kind"]));
    assert_eq!(kinds, ["persistent", "container", "ttl"]);
    assert_eq!((&lines[2]["ttl_ms"], &*dumped.err), (&json!(3_600_000), ""));

    run_zk(&server, "deleteall /t").await.text();
    let loaded = run_zk_with_input(&server, &["load"], &dumped.out).await;
    loaded.text();
    expect_output(&server, "dump /t", &dumped.out).await;
    let plain = run_zk(&server, "--no-extensions dump /t").await;
    plain.assert_exit(0, "does not report containers and TTLs");
}

#[tokio::test]
async fn a_dump_reads_a_limited_number_of_bytes_ahead_and_a_quiet_tree_once() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    let data = "x".repeat(1_000_000);
    for number in 0..24 {
        client.create(format!("/{number}"), &data).await.unwrap();
    }
    let proxy = server.proxy().await.unwrap();
    let dumped = run_zk(&server, &format!("--server={} dump", proxy.address())).await;
    let lines = dumped.json();
    assert_eq!(lines.iter().filter(|line| line["data"] == data).count(), 24);

    let frames = proxy.frames();
    let mut unanswered = 0;
    for frame in &frames {
        unanswered += usize::from(frame.is_request(OpCode::GET_DATA));
        unanswered -= usize::from(frame.is_reply(OpCode::GET_DATA));
        // 16 MiB, and the empty root.
        assert!(unanswered <= 17);
    }
    let lists = frames.iter().filter(|frame| frame.is_request(OpCode::PAGE));
    assert_eq!(lists.count(), 25);
}

#[tokio::test]
async fn a_load_that_fails_midway_does_not_say_that_nothing_has_changed() {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let _failure = proxy.inject_error(OpCode::SET_ACL, ErrorCode::INVALID_ACL);
    let input = ["/a", "/a/1"].map(|path| dump_line(path, "", READ_ONLY));
    let args = ["--json", "--server", &proxy.connect_string(), "load"];
    let loaded = run_zk_with_input(&server, &args, &input.concat()).await;
    loaded.assert_exit(1, "with at least 2 created");
    loaded.assert_exit(1, r#""outcome":"partly applied""#);
}

#[tokio::test]
async fn deleteall_refuses_the_root_first_and_counts_what_it_has_deleted() {
    let server = TestServer::start().await.unwrap();
    for node in ["/t", "/t/a", "/t/a/kept", "/t/b", "/t/c"] {
        run_zk(&server, &format!("create {node}")).await.text();
    }
    run_zk(&server, "setAcl /t/a world:anyone:r").await.text();
    let root = run_zk(&server, "--no-extensions deleteall /").await;
    root.assert_exit(2, "nothing was deleted");
    let atomic = run_zk(&server, "deleteall /t").await;
    atomic.assert_exit(1, "nothing was deleted");
    let partial = run_zk(&server, "--no-extensions deleteall /t").await;
    partial.assert_exit(1, "partly deleted: 2 of its znodes are gone");
    expect_output(&server, "ls /t", "[a]\n").await;
}
