//! `zk restore --subtree` loses no znode in silence, and keeps the order of sequential znodes.

use std::ops::Range;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Command;
use zk_client::{Acl, Client, ErrorKind, Id, OpCode, Perms};
use zk_testkit::Direction;

use super::backup::BackupFixture;
use super::{wait_for_output, with_hang_timeout};

const RESTORE: &str = "restore b --subtree /q";

/// Appends items with the data `{name}{number}` to the queue.
async fn add_items(zk: &Client, name: &str, numbers: Range<usize>) {
    let mut txn = zk.txn();
    for number in numbers {
        txn = txn.op(zk
            .create("/q/item-", format!("{name}{number}"))
            .sequential());
    }
    txn.await.unwrap();
}

/// The data of the items, in the order of their names.
async fn read_items(zk: &Client) -> Vec<String> {
    let mut items = Vec::new();
    for name in zk.child_pages("/q").names().await.unwrap().names {
        let data = zk.get(format!("/q/{name}")).await.unwrap().data;
        items.push(String::from_utf8(data.to_vec()).unwrap());
    }
    items
}

fn items(name: &str, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("{name}{number}")).collect()
}

/// A backup has a queue with this many items, and the ensemble has lost the queue.
async fn with_deleted_queue(count: usize) -> BackupFixture {
    let test = BackupFixture::start().await;
    test.client.create("/q", "").await.unwrap();
    add_items(&test.client, "old", 0..count).await;
    test.back_up("b").await.text();
    test.zk("deleteall /q").await.text();
    test
}

#[tokio::test]
async fn items_whose_numbers_are_in_use_return_only_with_new_numbers() {
    // The newer items have some of the old numbers, or all. Their data may equal the old data.
    for (name, count) in [("new", 3), ("new", 12), ("old", 3)] {
        let test = with_deleted_queue(10).await;
        let zk = &test.client;
        zk.create("/q", "").await.unwrap();
        add_items(zk, name, 0..count).await;
        for policy in ["fail", "keep", "overwrite"] {
            let run = test.zk(&format!("{RESTORE} --existing {policy}")).await;
            run.assert_exit(1, "--renumber");
            assert!(
                run.out.contains("conflict /q: 10 sequential"),
                "{}",
                run.out
            );
        }
        let renumber = format!("{RESTORE} --existing keep --renumber");
        let plan = test.zk(&format!("{renumber} --dry-run")).await;
        assert!(plan.text().contains("renumber /q: 10 sequential"));
        assert_eq!(read_items(zk).await, items(name, 0..count));

        let run = test.zk(&renumber).await;
        let first = format!("Restored /q/item-0000000000 as /q/item-{count:010}\n");
        assert!(run.text().contains(&first), "{}", run.out);
        add_items(zk, "later", 0..1).await;
        let expected = [(name, count), ("old", 10), ("later", 1)];
        let expected = expected.map(|(name, count)| items(name, 0..count));
        assert_eq!(read_items(zk).await, expected.concat());
    }
}

#[tokio::test]
async fn the_items_of_a_client_that_writes_during_the_restore_follow_the_restored_ones() {
    let test = with_deleted_queue(300).await;
    let zk = &test.client;
    let mut added = 0;
    let produce = async {
        loop {
            let create = zk.create("/q/item-", format!("new{added}")).sequential();
            match create.await {
                Ok(_) => added += 1,
                Err(error) => assert_eq!(error.kind(), ErrorKind::NoNode),
            }
        }
    };
    let run = tokio::select! {
        run = test.zk(RESTORE) => run,
        () = produce => unreachable!(),
    };
    run.text();
    add_items(zk, "later", 0..1).await;
    let seen = read_items(zk).await;
    let new = items("new", 0..seen.len() - 301);
    assert!(new.len() >= added);
    assert_eq!(
        seen,
        [items("old", 0..300), new, items("later", 0..1)].concat()
    );
}

#[tokio::test]
async fn a_second_run_completes_the_first_and_duplicates_nothing() {
    let test = with_deleted_queue(5).await;
    test.zk(RESTORE).await.text();
    test.zk("delete /q/item-0000000004").await.text();
    test.zk(RESTORE).await.assert_exit(1, "see --existing");
    let run = test.zk(&format!("{RESTORE} --existing keep")).await;
    run.assert_exit(0, "only one version");
    assert!(run.out.contains("keep /q: 4 sequential"), "{}", run.out);
    assert_eq!(read_items(&test.client).await, items("old", 0..5));
}

#[tokio::test]
async fn a_single_item_raises_the_counter_of_its_parent() {
    let test = with_deleted_queue(5).await;
    test.zk("create /q").await.text();
    test.zk(&format!("{RESTORE}/item-0000000003")).await.text();
    add_items(&test.client, "new", 0..4).await;
    let expected = [items("old", 3..4), items("new", 0..4)].concat();
    assert_eq!(read_items(&test.client).await, expected);
}

#[tokio::test]
async fn a_renumbered_znode_takes_its_children_and_its_acl_along() {
    let test = BackupFixture::start().await;
    for line in [
        "create /q",
        "create -s /q/job- old",
        "create /q/job-0000000000/parts",
        "create -s /q/job-0000000000/parts/ part",
        "setAcl /q/job-0000000000 world:anyone:rda",
        "backup b",
        "deleteall /q",
        "create /q",
        "create -s /q/job- new",
        "restore b --subtree /q --existing keep --renumber",
    ] {
        test.zk(line).await.text();
    }
    for (line, expected) in [
        ("ls /q/job-0000000000", "[]\n"),
        ("get /q/job-0000000001/parts/0000000000", "part\n"),
        ("getAcl /q/job-0000000001", "'world,'anyone\n: dra\n"),
    ] {
        assert_eq!(test.zk(line).await.text(), expected, "{line}");
    }
}

#[tokio::test]
async fn the_plan_names_each_znode_of_which_only_one_version_remains() {
    let test = BackupFixture::start().await;
    for line in ["create /q", "create /q/a old", "create /q/b", "backup b"] {
        test.zk(line).await.text();
    }
    for line in ["set /q/a new", "delete /q/b"] {
        test.zk(line).await.text();
    }
    for (policy, code, action, data) in [
        ("fail", 1, "conflict", "new\n"),
        ("keep", 0, "keep", "new\n"),
        ("overwrite", 0, "overwrite", "old\n"),
    ] {
        let run = test.zk(&format!("{RESTORE} --existing {policy}")).await;
        run.assert_exit(code, "/q");
        let line = format!("  {action} /q/a: it exists with other data\n");
        assert!(run.out.contains(&line), "{}", run.out);
        assert_eq!(test.zk("get /q/a").await.text(), data);
        let is_restored = test.client.exists("/q/b").await.unwrap().is_some();
        assert_eq!(is_restored, code == 0, "{policy}");
    }
}

#[tokio::test]
async fn an_item_counts_as_restored_only_with_the_descendants_of_the_source() {
    let test = BackupFixture::start().await;
    let zk = &test.client;
    let payload = "/q/job-0000000000/payload";
    let create_job = async |data: &'static str| {
        zk.create("/q", "").await.unwrap();
        zk.create("/q/job-", "").sequential().await.unwrap();
        zk.create(payload, data).await.unwrap();
    };
    create_job("old").await;
    test.back_up("b").await.text();
    test.zk("deleteall /q").await.text();
    create_job("new").await;
    for policy in ["keep", "overwrite"] {
        let run = test.zk(&format!("{RESTORE} --existing {policy}")).await;
        run.assert_exit(1, "--renumber");
    }
    assert_eq!(zk.get(payload).await.unwrap().data, "new");

    let keep = format!("{RESTORE} --existing keep");
    zk.set(payload, "old").await.unwrap();
    test.zk(&keep).await.text();
    zk.create(format!("{payload}/more"), "").await.unwrap();
    test.zk(&keep).await.assert_exit(1, "--renumber");
}

#[tokio::test]
async fn an_ephemeral_znode_never_counts_as_restored() {
    let test = BackupFixture::start().await;
    let zk = &test.client;
    zk.create("/q", "").await.unwrap();
    zk.create("/q/a", "same").await.unwrap();
    test.back_up("b").await.text();
    zk.delete("/q/a").await.unwrap();
    zk.create("/q/a", "same").ephemeral().await.unwrap();
    for policy in ["fail", "keep", "overwrite"] {
        let run = test.zk(&format!("{RESTORE} --existing {policy}")).await;
        run.assert_exit(1, "/q/a is ephemeral");
    }
}

#[tokio::test]
async fn original_items_do_not_hinder_raising_the_counter() {
    // The ensemble returns to an earlier state, which has only the first items of the backup.
    let mut test = BackupFixture::start().await;
    test.client.create("/q", "").await.unwrap();
    add_items(&test.client, "old", 0..2).await;
    test.back_up("early").await.text();
    add_items(&test.client, "old", 2..4).await;
    test.back_up("b").await.text();
    test.server.stop().await.unwrap();
    let go_back = "restore early --config zoo.cfg --overwrite --start-delay 0";
    test.zk(go_back).await.text();
    test.server.resume().await.unwrap();
    test.zk(&format!("{RESTORE} --existing keep")).await.text();
    let zk = test.server.client().await.unwrap();
    assert_eq!(read_items(&zk).await, items("old", 0..4));
}

#[tokio::test]
async fn a_temporary_acl_adds_only_zk_and_a_signal_does_not_leave_it_behind() {
    let test = BackupFixture::start().await;
    let zk = &test.client;
    let acl = vec![Acl::new(Perms::READ | Perms::ADMIN, Id::anyone())];
    zk.create("/q", "").await.unwrap();
    zk.create("/q/a", "").await.unwrap();
    // Each queue begins another transaction.
    for queue in ["/q/b", "/q/c", "/q/d"] {
        zk.create(queue, "").await.unwrap();
        let item = zk.create(format!("{queue}/item-"), "");
        item.sequential().await.unwrap();
    }
    zk.set_acl("/q", acl.clone()).await.unwrap();
    test.back_up("b").await.text();
    let backup = test.path("b");

    for (signal, login, user) in [
        (Signal::INT, None, "zk-restore:"),
        (Signal::TERM, Some("--auth=digest:a:b"), "a:"),
    ] {
        zk.set_acl("/q", vec![Acl::open()]).await.unwrap();
        test.zk("deleteall /q").await.text();
        // The proxy holds the reply to the first transaction until zk has received the signal.
        let proxy = test.server.proxy().await.unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_zk"));
        command
            .args(["--server", &proxy.connect_string()])
            .args(login);
        command
            .arg("restore")
            .arg(&backup)
            .args(["--subtree", "/q"]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let sent = proxy.wait_for_request(OpCode::MULTI);
        let child = command.kill_on_drop(true).spawn().unwrap();
        with_hang_timeout(sent).await;
        let held = proxy.pause_frames(Direction::ToClient);
        let created = async { while zk.exists("/q").await.unwrap().is_none() {} };
        with_hang_timeout(created).await;
        let mut temporary = zk.get_acl("/q").await.unwrap().0;
        let own = temporary.pop().unwrap().id;
        assert!(
            own.scheme == "digest" && own.id.starts_with(user),
            "{own:?}"
        );
        assert_eq!(temporary, acl);
        let pid = Pid::from_raw(child.id().unwrap().try_into().unwrap());
        kill_process(pid.unwrap(), signal).unwrap();
        drop(held);
        wait_for_output(child).await.assert_exit(130, "incomplete");
        assert_eq!(zk.get_acl("/q").await.unwrap().0, acl);
    }
}
