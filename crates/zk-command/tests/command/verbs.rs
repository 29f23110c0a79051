//! Tests of the verbs: the text is the same as in zkCli, the JSON has the same content, and errors
//! contain a hint.

use std::io::{Read as _, Write as _};

use tokio::io::{AsyncBufReadExt, BufReader};
use zk_testkit::TestServer;

use super::{expect_output, run_zk, run_zk_with_args, spawn_zk, wait_for_line, wait_for_output};

#[tokio::test(flavor = "multi_thread")]
async fn ensemble_prints_working_and_unreachable_servers() {
    let server = TestServer::start().await.unwrap();
    let nobody = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let absent = nobody.local_addr().unwrap();
    drop(nobody);
    let list = format!("{},{absent}", server.address());
    let run = run_zk_with_args(&server, &["--server", &list, "--json", "ensemble"]).await;
    // A standalone server forms no ensemble with another one.
    assert_eq!(run.code, Some(1));
    let shown = &serde_json::from_str::<serde_json::Value>(&run.out).unwrap()["members"];
    assert_eq!(shown[0]["role"], "standalone");
    assert!(shown[0]["zxid"].is_string(), "{shown}");
    assert_eq!(shown[1]["server"], absent.to_string());
    assert!(shown[1]["zxid"].is_null(), "{shown}");
    assert!(
        shown[1]["role"].as_str().unwrap().contains("refused"),
        "{shown}"
    );
    let list = absent.to_string();
    let run = run_zk_with_args(&server, &["--server", &list, "ensemble"]).await;
    assert_eq!(run.code, Some(3));
    assert!(run.out.contains("refused"), "{}", run.out);
}

#[tokio::test(flavor = "multi_thread")]
async fn top_prints_the_busiest_client_first() {
    use zk_testkit::raw::{AsyncRawClient, exists};
    let server = TestServer::start().await.unwrap();
    let _idle = AsyncRawClient::connect(server.address()).await.unwrap();
    let mut busy = AsyncRawClient::connect(server.address()).await.unwrap();
    busy.call_ok(exists("/", true)).await.unwrap();
    let run = run_zk(&server, "--json top").await;
    let first = &run.json()[0]["clients"][0];
    assert_eq!(
        first["client"],
        busy.socket().local_addr().unwrap().to_string()
    );
    assert!(first["memory_bytes"].as_u64() >= Some(100), "{first}");
    let id = busy.session().session_id.to_string();
    assert_eq!(first["session"], format!("..{}", &id[id.len() - 6..]));
    assert_eq!(run_zk(&server, "top").await.out.lines().count(), 3);

    let silent = TestServer::start_with_config("4lw.commands.whitelist=srvr");
    let run = run_zk(&silent.await.unwrap(), "top").await;
    run.assert_exit(1, "add load to 4lw.commands.whitelist");
}

#[tokio::test(flavor = "multi_thread")]
async fn ensemble_waits_only_seconds_for_a_server_that_hangs() {
    let server = TestServer::start().await.unwrap();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let list = format!("{},{}", server.address(), silent.local_addr().unwrap());
    let run = run_zk_with_args(&server, &["--server", &list, "ensemble"]).await;
    assert!(run.out.contains("no answer within 5s"), "{}", run.out);
    run.assert_exit(1, "not one ensemble: a standalone server");
}

#[tokio::test(flavor = "multi_thread")]
async fn ensemble_suggests_listing_all_servers_if_the_membership_is_unknown() {
    let server = TestServer::start().await.unwrap();
    let follower = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = follower.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for mut client in follower.incoming().map(Result::unwrap) {
            client.read_exact(&mut [0; 4]).unwrap();
            client
                .write_all(b"Zxid: 0x100000002\nMode: follower\n")
                .unwrap();
        }
    });
    let run = run_zk_with_args(
        &server,
        &["--server", &address, "--timeout", "2s", "ensemble"],
    )
    .await;
    run.assert_exit(0, "ZK_SERVER");
}

/// If an option occurs twice, the later one counts. Options after `--` belong to the command that
/// zk runs.
#[tokio::test]
async fn options_can_be_before_or_after_the_command() {
    let server = TestServer::start().await.unwrap();
    let created = run_zk(&server, "create /a hello --json").await;
    assert_eq!(created.json()[0]["created"], "/a");
    for words in [
        "--json get /a",
        "get --json /a",
        "get /a --json",
        "get /a --timeout 10s --json",
    ] {
        let run = run_zk(&server, words).await;
        assert_eq!(run.json()[0]["data"], "hello", "{words:?}");
    }
    let chroot = format!("{}/a", server.address());
    let below = run_zk_with_args(&server, &["get", "/", "--server", &chroot]).await;
    assert_eq!(below.text(), "hello\n");
    let refused = run_zk(&server, "get /none --json").await;
    assert_eq!(refused.code, Some(1));
    let error: serde_json::Value = serde_json::from_str(&refused.err).unwrap();
    assert_eq!(error["error"]["path"], "/none", "{error}");
    expect_output(&server, "lock /held --json -- echo --json", "--json\n").await;
}

#[tokio::test]
async fn znodes_can_be_created_read_changed_and_deleted() {
    let server = TestServer::start().await.unwrap();
    expect_output(&server, "create /a hello", "Created /a\n").await;
    expect_output(&server, "get /a", "hello\n").await;
    expect_output(&server, "get -b /a", "aGVsbG8=\n").await;
    expect_output(&server, "create -s /a/n- 1", "Created /a/n-0000000000\n").await;
    expect_output(&server, "create -s /a/n-", "Created /a/n-0000000001\n").await;
    expect_output(&server, "create -c /c", "Created /c\n").await;
    expect_output(&server, "ls /a", "[n-0000000000, n-0000000001]\n").await;
    let expected = "/a\n/a/n-0000000000\n/a/n-0000000001\n";
    expect_output(&server, "ls -R /a", expected).await;
    expect_output(&server, "set -v 0 /a other", "").await;
    expect_output(&server, "set -b /c AP8=", "").await;
    assert_eq!(
        run_zk(&server, "--json get /c").await.json()[0]["data_base64"],
        "AP8="
    );
    expect_output(&server, "getAllChildrenNumber /a", "2\n").await;
    expect_output(&server, "sync /a", "Sync is OK\n").await;
    expect_output(&server, "delete /a/n-0000000000", "").await;
    expect_output(&server, "deleteall -b 2 /a", "").await;
    expect_output(&server, "ls /", "[c, zookeeper]\n").await;
}

#[tokio::test]
async fn commands_without_text_output_print_one_json_object() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /a").await.text();
    run_zk(&server, "create /a/b").await.text();
    for (args, name, value) in [
        (&["set", "/a", "x"][..], "path", "/a"),
        (&["setAcl", "/a", "world:anyone:cdrwa"], "path", "/a"),
        (&["setquota", "-n", "5", "/a"], "path", "/a"),
        (&["delquota", "/a"], "path", "/a"),
        (&["addauth", "digest", "bob:secret"], "scheme", "digest"),
        (&["delete", "/a/b"], "deleted", "/a/b"),
        (&["deleteall", "/a"], "deleted", "/a"),
    ] {
        let answers = run_zk_with_args(&server, &[&["--json"], args].concat())
            .await
            .json();
        assert_eq!(answers.len(), 1, "{args:?}");
        assert_eq!(answers[0][name], value, "{args:?}");
    }
}

#[tokio::test]
async fn a_stat_has_the_field_names_of_zkcli() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /a hello").await.text();
    for args in ["stat /a", "get -s /a", "set -s /a hello"] {
        let run = run_zk(&server, args).await;
        let names: Vec<&str> = run
            .text()
            .lines()
            .filter_map(|line| Some(line.split_once(" = ")?.0))
            .collect();
        let expected = "cZxid ctime mZxid mtime pZxid cversion dataVersion aclVersion \
                        ephemeralOwner dataLength numChildren";
        assert_eq!(names, Vec::from_iter(expected.split(' ')), "{args:?}");
    }
    let stat = &run_zk(&server, "--json stat /a").await.json()[0];
    assert_eq!(stat["path"], "/a");
    assert_eq!(stat["stat"]["version"], 1);
    assert_eq!(stat["stat"]["dataLength"], 5);
    assert_eq!(stat["stat"]["ephemeralOwner"], "0x0");
}

#[tokio::test]
async fn json_has_the_exact_zxid_and_session_id_as_text() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    client.create("/a", "").ephemeral().await.unwrap();
    let stat = client.get("/a").await.unwrap().stat;

    let printed = &run_zk(&server, "--json stat /a").await.json()[0]["stat"];
    assert_eq!(printed["czxid"], stat.czxid.to_string());
    assert_eq!(printed["ephemeralOwner"], client.session().id().to_string());
}

#[tokio::test]
async fn acls_quotas_and_identities_are_shown() {
    let server = TestServer::start_with(|config| config.core.enforce_quota = true);
    let server = server.await.unwrap();
    let as_bob =
        async |line: &str| run_zk(&server, &format!("--auth digest:bob:secret {line}")).await;
    let created = as_bob("create /a x auth::cdrwa,world:anyone:r").await;
    created.text();
    let shown = as_bob("getAcl /a").await;
    assert!(shown.text().starts_with("'digest,'bob:"), "{}", shown.out);
    let expected = "\n: cdrwa\n'world,'anyone\n: r\n";
    assert!(shown.out.ends_with(expected), "{}", shown.out);
    let whoami = as_bob("whoami").await;
    assert!(whoami.text().starts_with("Auth scheme: User\n"));
    assert!(whoami.out.contains("digest: bob\n"), "{}", whoami.out);
    let set_acl = "--auth digest:bob:secret setAcl -R /a world:anyone:cdrwa";
    expect_output(&server, set_acl, "").await;
    expect_output(&server, "getAcl /a", "'world,'anyone\n: cdrwa\n").await;

    expect_output(&server, "setquota -n 5 /a", "").await;
    expect_output(&server, "setquota -B 100 /a", "").await;
    let expected = "absolute path is /zookeeper/quota/a/zookeeper_limits\n\
         Output quota for /a count=5,bytes=-1=;byteHardLimit=100;countHardLimit=-1\n\
         Output stat for /a count=1,bytes=1\n";
    expect_output(&server, "listquota /a", expected).await;
    expect_output(&server, "delquota -n /a", "").await;
    let quota = &run_zk(&server, "--json listquota /a").await.json()[0];
    assert_eq!(quota["limits"]["count"], -1);
    assert_eq!(quota["limits"]["byteHardLimit"], 100);
    run_zk(&server, "create /a/b").await.text();
    let nested = run_zk(&server, "setquota -n 5 /a/b").await;
    nested.assert_exit(1, "/a/b has a parent /a which has a quota");
    expect_output(&server, "delquota /a", "").await;
    expect_output(&server, "ls /zookeeper/quota", "[]\n").await;
}

/// A server that answers only the four-letter words that it allows by default.
async fn start_quota_server(is_enforced: bool) -> TestServer {
    let server = TestServer::start_with(|config| {
        config.core.enforce_quota = is_enforced;
        config.client_port.four_letter_words = Default::default();
    });
    let server = server.await.unwrap();
    run_zk(&server, "create /a").await.text();
    server
}

#[tokio::test]
async fn a_limit_that_would_have_no_effect_is_refused() {
    let server = start_quota_server(false).await;
    for flag in ["-N", "-B"] {
        let run = run_zk(&server, &format!("setquota {flag} 5 /a")).await;
        run.assert_exit(1, "set enforceQuota=true on all servers");
    }
    let run = run_zk(&server, "setquota -n 5 /").await;
    run.assert_exit(2, "no quota to /");
    expect_output(&server, "ls /zookeeper/quota", "[]\n").await;
    expect_output(&server, "setquota -n 5 /a", "").await;
    let listed = run_zk(&server, "listquota /a").await;
    assert_eq!((listed.code, &*listed.err), (Some(0), ""));

    // zkCli sets such a limit.
    let set = "set /zookeeper/quota/a/zookeeper_limits count=5,bytes=-1=;countHardLimit=9";
    run_zk(&server, set).await.text();
    let listed = run_zk(&server, "listquota /a").await;
    listed.assert_exit(0, "enforceQuota=false");
}

#[tokio::test]
async fn a_hard_limit_is_set_only_if_each_server_enforces_it() {
    let (server, other) = tokio::join!(start_quota_server(true), start_quota_server(false));
    // The session goes to one of the two servers, at random.
    let both = format!("--server {},{}", server.address(), other.address());
    for _ in 0..4 {
        let run = run_zk(&server, &format!("{both} setquota -N 2 /a")).await;
        run.assert_exit(1, "enforceQuota=false");
    }
    let run = run_zk(&server, "setquota -N 2 /a").await;
    assert_eq!((run.code, &*run.err), (Some(0), ""));
    run_zk(&server, "create /a/1").await.text();
    let run = run_zk(&server, "create /a/2").await;
    run.assert_exit(1, "Quota has exceeded");
}

#[tokio::test]
async fn a_refused_reconfig_names_the_znode_and_the_super_user() {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let _refusal = proxy.inject_error(zk_proto::OpCode::RECONFIG, zk_proto::ErrorCode::NO_AUTH);
    let line = format!("--server {} reconfig -remove 3", proxy.address());
    let run = run_zk(&server, &line).await;
    run.assert_exit(1, "Insufficient permission : /zookeeper/config (reconfig)");
    run.assert_exit(1, "authenticate as the super user");
}

#[tokio::test]
async fn a_tree_is_printed_with_branches() {
    let server = TestServer::start().await.unwrap();
    for path in ["/a", "/a/b", "/a/c", "/a/b/d"] {
        run_zk_with_args(&server, &["create", path]).await.text();
    }
    let drawn = "/a\n├── b\n│   └── d\n└── c\n";
    expect_output(&server, "tree /a", drawn).await;
    let drawn = "/a\n├── b … 1 children\n└── c\n";
    expect_output(&server, "tree -L 1 /a", drawn).await;
}

#[tokio::test]
async fn errors_contain_the_operation_the_path_and_a_hint() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /a").await.text();
    for (args, code, error, hint) in [
        (
            "get /no/way",
            1,
            "Node does not exist: /no/way",
            "zk ls /no",
        ),
        ("stat /no", 1, "Node does not exist: /no", "zk ls /"),
        ("create /a", 1, "Node already exists: /a", "zk set /a"),
        (
            "create /no/way",
            1,
            "Node does not exist: /no, the parent",
            "create /no first",
        ),
        (
            "set -v 7 /a x",
            1,
            "version No is not valid : /a",
            "zk stat /a",
        ),
        ("delete /zookeeper/quota", 2, "delete", "zookeeper"),
        ("get relative", 2, "does not start with /", "zk:"),
        ("get", 2, "required", "Usage"),
        ("create -e -c /b", 2, "cannot be used with", "Usage"),
        ("removewatches /a", 1, "No such watcher", "/a"),
        ("quit", 2, "shell", "zk"),
    ] {
        let run = run_zk(&server, args).await;
        assert_eq!(run.code, Some(code), "{args:?}: {}", run.err);
        assert!(run.err.contains(error), "{args:?}: {}", run.err);
        assert!(run.err.contains(hint), "{args:?}: {}", run.err);
        assert_eq!(run.out, "", "{args:?}");
    }
    let run = run_zk(&server, "--json get /no").await;
    let error: serde_json::Value = serde_json::from_str(&run.err).unwrap();
    assert_eq!(error["error"]["code"], "NONODE");
    assert_eq!(error["error"]["path"], "/no");
    assert_eq!(error["error"]["op"], "getData");
    assert_eq!(error["error"]["outcome"], "not applied");
}

#[tokio::test]
async fn an_unreachable_server_has_its_own_exit_code() {
    let mut server = TestServer::start().await.unwrap();
    server.stop().await.unwrap();
    for args in ["--timeout 300ms ls /", "bench read"] {
        let run = run_zk(&server, args).await;
        run.assert_exit(3, "--server");
    }
}

/// The session timeout is longer than the time limit of the test.
#[tokio::test]
async fn a_command_does_not_wait_for_its_timeout_when_no_server_runs() {
    let mut server = TestServer::start().await.unwrap();
    server.stop().await.unwrap();
    let run = run_zk(&server, "--timeout 1h get /a").await;
    assert_eq!((run.code, run.out.as_str()), (Some(3), ""));
    let first = run.err.lines().next().unwrap();
    let expected = format!("{}: Connection refused", server.address());
    assert!(first.contains(&expected), "{first}");
}

#[tokio::test]
async fn waitforconnection_waits_for_a_server_that_starts_later() {
    let mut server = TestServer::start().await.unwrap();
    server.stop().await.unwrap();
    let args = ["--waitforconnection", "ls", "/"];
    let mut child = spawn_zk(&server, &args);
    let mut err = BufReader::new(child.stderr.take().unwrap()).lines();
    let first = err.next_line().await.unwrap().unwrap();
    let expected = "Connection refused; trying for 20s";
    assert!(first.contains(expected), "{first}");
    server.resume().await.unwrap();
    assert_eq!(wait_for_output(child).await.text(), "[zookeeper]\n");
}

#[tokio::test]
async fn a_chroot_applies_to_all_paths() {
    let server = TestServer::start().await.unwrap();
    run_zk(&server, "create /app").await.text();
    let below = format!("{}/app", server.address());
    let args = ["--server", below.as_str(), "create", "/x", "1"];
    assert_eq!(
        run_zk_with_args(&server, &args).await.text(),
        "Created /x\n"
    );
    expect_output(&server, "get /app/x", "1\n").await;
    let args = ["--server", below.as_str(), "setquota", "-n", "3", "/x"];
    assert_eq!(run_zk_with_args(&server, &args).await.text(), "");
    assert_eq!(
        run_zk(&server, "ls /zookeeper/quota/app/x").await.code,
        Some(0)
    );
}

#[tokio::test]
async fn an_error_names_a_missing_chroot() {
    let server = TestServer::start().await.unwrap();
    let below = format!("{}/none", server.address());
    let run = async |args: &[&str]| {
        run_zk_with_args(&server, &[&["--server", &below], args].concat()).await
    };
    for args in [&["ls", "/"][..], &["stat", "/"], &["create", "/a"]] {
        let refused = run(args).await;
        assert_eq!(refused.code, Some(1), "{args:?}");
        let expected = "Node does not exist: /none, the path of --server";
        assert!(refused.err.contains(expected), "{args:?}: {}", refused.err);
    }
    run_zk(&server, "create /none").await.text();
    assert_eq!(run(&["ls", "/"]).await.text(), "[]\n");
}

#[tokio::test]
async fn a_command_with_a_watch_waits_for_its_event() {
    let server = TestServer::start().await.unwrap();
    let client = server.client().await.unwrap();
    client.create("/a", "1").await.unwrap();
    let mut child = spawn_zk(&server, &["get", "-w", "/a"]);
    let mut out = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(out.next_line().await.unwrap().unwrap(), "1");
    client.set("/a", "2").await.unwrap();
    let event = out.next_line().await.unwrap().unwrap();
    let expected = "WatchedEvent state:SyncConnected type:NodeDataChanged path:/a zxid: ";
    assert!(event.starts_with(expected), "{event}");
    assert_eq!(out.next_line().await.unwrap(), None);
    assert_eq!(wait_for_output(child).await.code, Some(0));
}

#[tokio::test]
async fn gaps_in_a_stream_of_events_are_printed() {
    let mut server = TestServer::start().await.unwrap();
    let args = ["--json", "watch", "--recursive", "/"];
    let mut child = spawn_zk(&server, &args);
    let mut out = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut err = BufReader::new(child.stderr.take().unwrap()).lines();
    wait_for_line(&mut err, "watching /").await;
    assert_eq!(server.watch_count().await.unwrap(), 1);
    run_zk(&server, "create /a").await.text();
    let event = out.next_line().await.unwrap().unwrap();
    let event: serde_json::Value = serde_json::from_str(&event).unwrap();
    assert_eq!(event["event"], "NodeCreated");
    assert_eq!(event["path"], "/a");
    server.stop().await.unwrap();
    server.resume().await.unwrap();
    let gap = out.next_line().await.unwrap().unwrap();
    let gap: serde_json::Value = serde_json::from_str(&gap).unwrap();
    assert_eq!(gap["event"], "Gap");
    assert_eq!(gap["cause"], "Reconnected");
}

/// Forms of flags that zkCli accepts, although its help does not list them.
#[tokio::test]
async fn old_and_combined_flags_work() {
    let server = TestServer::start().await.unwrap();
    for path in ["/a", "/a/b"] {
        run_zk_with_args(&server, &["create", path, "x"])
            .await
            .text();
    }
    assert!(run_zk(&server, "get -b -x /a").await.text().contains("78"));
    let set_acl = "--json setAcl -s -R /a world:anyone:cdrwa";
    let stats = run_zk(&server, set_acl).await.json();
    let changed = |stat: &serde_json::Value| stat["stat"]["aversion"] == 1;
    assert!(stats.len() == 2 && stats.iter().all(changed), "{stats:?}");
    let help = run_zk(&server, "ls -?").await;
    assert!(help.text().contains("Usage: zk ls"), "{}", help.out);
    for (args, changes) in [
        (&["ls", "-R", "-w", "/a"][..], 2),
        (&["ls", "/a", "watch"], 1),
        (&["get", "/a", "watch"], 1),
        (&["stat", "/a", "watch"], 1),
    ] {
        let mut child = spawn_zk(&server, args);
        let mut out = BufReader::new(child.stdout.take().unwrap()).lines();
        while server.watch_count().await.unwrap() < changes {
            tokio::task::yield_now().await;
        }
        run_zk(&server, "create /a/b/c").await.text();
        run_zk(&server, "deleteall /a/b").await.text();
        run_zk(&server, "create /a/b").await.text();
        run_zk(&server, "set /a y").await.text();
        let mut events = 0;
        while let Some(line) = out.next_line().await.unwrap() {
            events += usize::from(line.starts_with("WatchedEvent"));
        }
        assert_eq!(events, changes, "{args:?}");
        assert_eq!(wait_for_output(child).await.code, Some(0), "{args:?}");
    }
}

/// The reader closes the pipe, as `head` does.
#[tokio::test]
async fn all_acls_are_set_although_stdout_is_closed() {
    let server = TestServer::start().await.unwrap();
    for path in ["/a", "/a/b", "/a/b/c"] {
        run_zk_with_args(&server, &["create", path]).await.text();
    }
    let args = ["setAcl", "-R", "-s", "/a", "world:anyone:rwa"];
    let mut child = spawn_zk(&server, &args);
    drop(child.stdout.take());
    let run = wait_for_output(child).await;
    assert_eq!((run.code, run.err.as_str()), (Some(0), ""));
    expect_output(&server, "getAcl /a/b/c", "'world,'anyone\n: rwa\n").await;
}

#[tokio::test]
async fn an_error_in_the_command_line_is_also_printed_as_json() {
    let server = TestServer::start().await.unwrap();
    for args in ["--json get", "--json --nonsense ls"] {
        let run = run_zk(&server, args).await;
        assert_eq!(run.code, Some(2), "{args:?}");
        let error: serde_json::Value = serde_json::from_str(&run.err).unwrap();
        assert_eq!(error["error"]["exit_code"], 2, "{args:?}");
    }
}

#[tokio::test]
async fn settings_of_the_client_of_zkcli_are_applied() {
    let server = TestServer::start().await.unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    for (text, code, expected) in [
        ("zookeeper.request.timeout=5000\n", 0, ""),
        ("zookeeper.kinit=x\n", 0, ":1: ignoring zookeeper.kinit"),
        (
            "\nzookeeper.client.secure=on\n",
            2,
            ":2: zookeeper.client.secure=on",
        ),
    ] {
        std::fs::write(path, text).unwrap();
        for verb in [
            &["ls", "/"][..],
            &["bench", "idle", "--warm-up", "0", "--duration", "10ms"],
        ] {
            let options = ["-waitforconnection", "-client-configuration", path];
            let run = run_zk_with_args(&server, &[&options, verb].concat()).await;
            assert_eq!(run.code, Some(code), "{text}: {}", run.err);
            assert!(run.err.contains(expected), "{}", run.err);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_atomic_deleteall_never_deletes_one_by_one() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.ensure("/a/b").await.unwrap();
    run_zk(&server, "--no-extensions deleteall --atomic /a").await;
    assert!(zk.exists("/a/b").await.unwrap().is_some());
    run_zk(&server, "deleteall --atomic /a").await;
    assert!(zk.exists("/a").await.unwrap().is_none());
}
