//! Stored text controls no terminal and begins no row. A pipe gets the exact bytes of data.

use serde_json::json;
use zk_client::{Acl, Client, Id, Parents, Perms};
use zk_recipes::tasks::Task;
use zk_recipes::{ConfigStore, Queue, TaskPool};
use zk_testkit::TestServer;

use crate::terminal::run_at_terminal;
use crate::{run_zk, spawn_zk, with_hang_timeout};

const TEXT: &str = "a\x1b]0;title\x07\u{9b}2J\r\nFORGED\tcolumn";
const BINARY: &[u8] = b"\x08\x96\xff\n\x1b";

async fn store(zk: &Client, path: &str, data: impl ToString) {
    let create = zk.create(path, data.to_string());
    create.parents(Parents::Persistent).await.unwrap();
}

async fn read_stdout(server: &TestServer, args: &[&str]) -> Vec<u8> {
    let output = with_hang_timeout(spawn_zk(server, args).wait_with_output()).await;
    let output = output.unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

#[tokio::test]
async fn stored_text_controls_no_terminal_and_begins_no_row() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let acl = [
        Acl::open(),
        Acl::new(Perms::READ, Id::new("digest", format!("{TEXT}:hash"))),
    ];
    zk.create("/acl", "").acl(acl).await.unwrap();
    let instance = json!({ "name": "web", "id": TEXT, "address": TEXT, "rack": TEXT });
    let job = json!({ "args": TEXT, "last_error": { "message": TEXT, "host": TEXT } });
    store(&zk, "/s/web/a", instance).await;
    store(&zk, "/j/ready/qn-0000000000", job).await;
    TaskPool::new(&zk, "/p")
        .publish("t", &Task::new(TEXT))
        .await
        .unwrap();
    store(&zk, "/p/progress/t", TEXT).await;
    for path in ["/g/member", "/l/lock-0000000000"] {
        let create = zk.create(path, TEXT).ephemeral();
        create.parents(Parents::Persistent).await.unwrap();
    }
    for name in ["zookeeper_limits", "zookeeper_stats"] {
        let path = format!("/zookeeper/quota/g/{name}");
        store(&zk, &path, format!("count=9,bytes=-1=;{TEXT}=1")).await;
    }
    ConfigStore::new(&zk, "/c")
        .publish(&TEXT.to_owned())
        .await
        .unwrap();
    Queue::new(&zk, "/q").put(TEXT).await.unwrap();

    let listings = [
        "getAcl /acl",
        "group list /g",
        "discover /s web",
        "task list /p",
        "holders /l",
        "jobs list /j",
        "config get /c",
        "config history /c",
        "listquota /g",
        "dump /g",
    ];
    let mut outputs = vec![run_at_terminal(&server, &["queue", "take", "/q"]).await];
    for line in listings {
        let args = Vec::from_iter(line.split(' '));
        outputs.push(run_at_terminal(&server, &args).await);
        outputs.push(run_zk(&server, line).await.text().to_owned());
        let as_json = run_zk(&server, &format!("{line} --json")).await;
        assert!(
            !as_json.json().is_empty() && !as_json.out.contains('\u{9b}'),
            "{line}"
        );
    }
    for output in outputs {
        assert!(output.contains("FORGED"), "{output:?}");
        for raw in ["\x1b", "\x07", "\u{9b}", "\r", "\nFORGED", "\tcolumn"] {
            assert!(!output.contains(raw), "{raw:?} in {output:?}");
        }
    }
    let member = run_zk(&server, "group list /g --json").await.json();
    assert_eq!(member, [json!({ "member": "member", "data": TEXT })]);
}

#[tokio::test]
async fn data_is_escaped_at_a_terminal_and_exact_in_a_pipe() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.create("/binary", BINARY).await.unwrap();
    zk.create("/text", "Zoë\n\t東京 C:\\temp").await.unwrap();
    let shown = run_at_terminal(&server, &["get", "/binary"]).await;
    assert!(shown.ends_with("\\u{8}\\x96\\xff\n\\u{1b}\n"), "{shown:?}");
    let shown = run_at_terminal(&server, &["get", "/text"]).await;
    assert!(shown.ends_with("Zoë\n\t東京 C:\\temp\n"), "{shown:?}");
    let line = [BINARY, b"\n"].concat();
    assert_eq!(read_stdout(&server, &["get", "/binary"]).await, line);

    let queue = Queue::new(&zk, "/q");
    for _ in 0..3 {
        queue.put(BINARY).await.unwrap();
    }
    assert_eq!(read_stdout(&server, &["queue", "take", "/q"]).await, line);
    let remove_first = ["queue", "take", "--remove-first", "/q"];
    assert_eq!(read_stdout(&server, &remove_first).await, line);
    let taken = run_zk(&server, "queue take /q --json").await.json();
    assert_eq!(taken, [json!({ "item_base64": "CJb/Chs=" })]);
}
