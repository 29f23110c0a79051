//! Tests the client with real servers, ours and Apache's. Both run the same tests.

use std::time::Duration;

use tokio::time::timeout;
use zk_client::ops::ReadResult;
use zk_client::{
    Acl, Client, ErrorKind, GapCause, Id, Outcome, Parents, Perms, SessionEnd, State, TxnResult,
    WatchEvent, Zxid,
};
use zk_tests::{ServerKind, ServerProcess, ServerSettings};

use crate::common::WAIT_MAX;

/// The longest session timeout that the servers grant, because a restart of Apache's server takes
/// long.
const SESSION_TIMEOUT: Duration = Duration::from_secs(40);

async fn connect_client(server: &ServerProcess, chroot: &str) -> Client {
    Client::builder()
        .servers(format!("{}{chroot}", server.address()))
        .session_timeout(SESSION_TIMEOUT)
        .connect()
        .await
        .expect("the server serves")
}

async fn create_with_parents(zk: &Client, path: &str, data: &'static str) -> zk_client::Created {
    let create = zk.create(path, data).parents(Parents::Persistent);
    create.await.unwrap()
}

async fn next_event(stream: &mut zk_client::WatchStream) -> WatchEvent {
    let event = timeout(WAIT_MAX, stream.next()).await.unwrap();
    event.unwrap().unwrap()
}

#[track_caller]
fn assert_changed(event: &WatchEvent, expected: &str) {
    assert!(matches!(event, WatchEvent::Changed { path, .. } if path == expected));
}

/// Tests every operation. Each group of tests uses its own part of the tree.
pub(crate) async fn check_every_operation(kind: ServerKind) {
    let directory = tempfile::tempdir().unwrap();
    let server = &ServerProcess::start(kind, &ServerSettings::new(directory.path()));
    let zk = connect_client(server, "").await;
    check_operations(&zk.chroot("/operations").unwrap()).await;
    check_create_modes(&zk.chroot("/modes").unwrap()).await;
    check_errors(&zk.chroot("/errors").unwrap()).await;
    check_transactions(&zk.chroot("/transactions").unwrap()).await;
    check_watches(&zk.chroot("/watches").unwrap()).await;
    check_mixed_watch_kinds(&zk.chroot("/beside").unwrap()).await;
    check_owned_znodes(&zk.chroot("/owned").unwrap()).await;
    check_commit_once(&zk.chroot("/once").unwrap()).await;
    check_subtrees(&zk.chroot("/subtrees").unwrap()).await;
    check_protected_creates(&zk.chroot("/protection").unwrap()).await;
    check_pipelining(&zk.chroot("/pipelining").unwrap()).await;
    check_identities(&zk.chroot("/identities").unwrap()).await;
    check_sessions(server).await;
    let report = zk.close(WAIT_MAX).await;
    assert!(report.session_closed, "{report:?}");
    assert_eq!((report.requests_failed, report.cleanups_left), (0, 0));
    let error = zk.get("/").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Closed);
}

async fn check_operations(zk: &Client) {
    let created = create_with_parents(zk, "/a", "1").await;
    assert_eq!((created.path(), created.seq()), ("/a", None));
    let node = zk.get("/a").await.unwrap();
    assert_eq!((&node.data[..], &node.stat), (&b"1"[..], created.stat()));
    assert_eq!(zk.get("/a").linearizable().await.unwrap(), node);
    let stat = zk.set("/a", "22").version(0).await.unwrap();
    assert_eq!((stat.version, stat.data_length), (1, 2));
    assert_eq!(zk.exists("/a").await.unwrap(), Some(stat));
    assert_eq!(zk.exists("/b").await.unwrap(), None);
    zk.create("/a/x", "").await.unwrap();
    zk.create("/a/y", "").await.unwrap();
    let mut children = zk.children("/a").await.unwrap();
    children.names.sort();
    assert_eq!(children.names, ["x", "y"]);
    assert_eq!(children.stat.num_children, 2);
    assert_eq!(zk.all_children_number("/").await.unwrap(), 3);
    zk.sync("/a").await.unwrap();
    zk.check("/a").version(1).await.unwrap();
    let error = zk.check("/a").version(7).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::BadVersion);
    let acl = vec![Acl::new(Perms::READ | Perms::ADMIN, Id::anyone())];
    let stat = zk.set_acl("/a/x", acl.clone()).version(0).await.unwrap();
    assert_eq!(zk.get_acl("/a/x").await.unwrap(), (acl, stat));
    let error = zk.set("/a/x", "no").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoAuth);
    assert!(zk.get_config().await.is_ok());
    let refused = zk.reconfig().leaving("1").await.unwrap_err();
    assert!(matches!(
        refused.kind(),
        ErrorKind::Server(_) | ErrorKind::Unimplemented | ErrorKind::NoAuth
    ));
    zk.delete("/a/y").version(0).await.unwrap();
    assert_eq!(zk.exists("/a/y").await.unwrap(), None);
}

async fn check_create_modes(zk: &Client) {
    // The root of a chroot is a znode like any other.
    assert_eq!(create_with_parents(zk, "/", "").await.path(), "/");
    let sequential = zk.create("/s-", "").sequential();
    let first = sequential.parents(Parents::Persistent).await.unwrap();
    let second = zk.create("/s-", "").sequential().ephemeral().await.unwrap();
    assert_eq!((first.seq(), second.seq()), (Some(0), Some(1)));
    assert_eq!(second.path(), "/s-0000000001");
    assert_eq!(second.stat().ephemeral_owner, zk.session().id().0);
    assert_eq!(zk.get_ephemerals("/s-").await.unwrap(), ["/s-0000000001"]);
    // Servers do not show clients which znodes are containers or have a time to live.
    let container = zk.create("/c", "").container().await.unwrap();
    let ttl = zk
        .create("/t", "")
        .ttl(Duration::from_secs(60))
        .await
        .unwrap();
    for created in [container, ttl] {
        assert_eq!(created.stat().ephemeral_owner, 0);
    }
    let nameless = zk.create("/c/", "").sequential().await.unwrap();
    assert_eq!(nameless.path(), "/c/0000000000");
    let deep = zk
        .create("/p/q/r", "")
        .parents(Parents::Container)
        .await
        .unwrap();
    assert_eq!(deep.path(), "/p/q/r");
    assert_eq!(zk.children("/p").await.unwrap().names, ["q"]);
}

async fn check_errors(zk: &Client) {
    let error = zk.get("/none").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    assert_eq!(error.outcome(), Outcome::NotApplied);
    assert_eq!(error.path(), Some("/none"));
    assert_eq!(error.op().name(), "getData");
    assert_eq!(error.session(), zk.session().id());
    assert!(error.server().is_some());
    let ephemeral = zk.create("/e", "").ephemeral();
    ephemeral.parents(Parents::Persistent).await.unwrap();
    let error = zk.create("/e", "").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NodeExists);
    let error = zk.create("/e/x", "").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoChildrenForEphemerals);
    let error = zk.create("/n/x", "").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoNode);
    let error = zk.get("none").await.unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::InvalidPath(_)));
    create_with_parents(zk, "/full/x", "").await;
    let error = zk.delete("/full").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotEmpty);
    let invalid = zk.create("/acl", "").acl(vec![]).await.unwrap_err();
    assert_eq!(invalid.kind(), ErrorKind::InvalidAcl);
}

async fn check_transactions(zk: &Client) {
    create_with_parents(zk, "/a", "1").await;
    let results = zk
        .txn()
        .check("/a", Some(0))
        .set("/a", "2")
        .op(zk.create("/a/s-", "").sequential().ephemeral())
        .create("/b", "3")
        .delete("/b")
        .await
        .unwrap();
    assert!(matches!(&results[1], TxnResult::Set(stat) if stat.version == 1));
    assert_eq!(results[0], TxnResult::Checked);
    assert_eq!(results[4], TxnResult::Deleted);
    // Apache 3.8.0 returns no Stat for the znodes that a transaction creates.
    let created = results.iter().filter_map(|result| match result {
        TxnResult::Created { path, seq, .. } => Some((path.as_str(), *seq)),
        _ => None,
    });
    assert_eq!(
        created.collect::<Vec<_>>(),
        [("/a/s-0000000000", Some(0)), ("/b", None)]
    );
    let failing = zk.txn().set("/a", "4").delete("/none").set("/a", "5");
    let error = failing.await.unwrap_err();
    assert_eq!(
        (error.kind(), error.txn_index(), error.path()),
        (&ErrorKind::NoNode, Some(1), Some("/none"))
    );
    assert_eq!(error.outcome(), Outcome::NotApplied);
    assert_eq!(&zk.get("/a").await.unwrap().data[..], b"2");
    let read_txn = zk.read_txn().get("/a").children("/a").get("/none");
    let reads = read_txn.await.unwrap();
    let [
        Ok(ReadResult::Node(node)),
        Ok(ReadResult::Children(names)),
        Err(error),
    ] = &reads[..]
    else {
        panic!("{reads:?}");
    };
    assert_eq!(&node.data[..], b"2");
    assert_eq!(names.as_slice(), ["s-0000000000"]);
    assert_eq!(
        (error.kind(), error.path()),
        (&ErrorKind::NoNode, Some("/none"))
    );
}

/// ZOOKEEPER-4466: servers before 3.9 keep one watch per session and path.
async fn check_mixed_watch_kinds(zk: &Client) {
    zk.ensure("/w").await.unwrap();
    for recursive in [false, true] {
        let watch = zk.watch("/w");
        let watch = if recursive { watch.recursive() } else { watch };
        let mut stream = watch.await.unwrap();
        let (_, changed) = zk.get("/w").watched().await.unwrap();
        let (_, children) = zk.children("/w").watched().await.unwrap();
        for data in ["1", "2", "3"] {
            zk.set("/w", data).await.unwrap();
            let event = next_event(&mut stream).await;
            assert!(
                matches!(event, WatchEvent::Changed { .. }),
                "{data}: {event:?}"
            );
        }
        let created = zk.create("/w/x-", "").sequential().await.unwrap();
        let event = next_event(&mut stream).await;
        let expected = if recursive { created.path() } else { "/w" };
        assert_eq!(event.path(), Some(expected));
        let changed = timeout(WAIT_MAX, changed).await.unwrap().unwrap();
        assert!(matches!(changed, WatchEvent::Changed { .. }));
        let children = timeout(WAIT_MAX, children).await.unwrap().unwrap();
        assert!(matches!(&children, WatchEvent::Children { path, .. } if path == "/w"));
    }
}

#[tokio::test]
async fn watches_of_all_kinds_share_a_path() {
    check_merged_watches(ServerKind::Ours).await;
}

/// Each watcher receives each of its events once, in whichever order the watches are set.
pub(crate) async fn check_merged_watches(kind: ServerKind) {
    let directory = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(kind, &ServerSettings::new(directory.path()));
    let proxy = zk_testkit::FaultProxy::start(server.address())
        .await
        .unwrap();
    let zk = Client::connect(proxy.connect_string()).await.unwrap();
    // The letters stand for one-shot, persistent and recursive.
    for order in ["opr", "orp", "por", "pro", "rop", "rpo"] {
        let zk = zk.chroot(&format!("/{order}")).unwrap();
        zk.ensure("/").await.unwrap();
        let (mut reads, mut node, mut tree) = (None, None, None);
        for kind in order.chars() {
            match kind {
                'o' => {
                    reads = Some((
                        zk.get("/").watched().submit(),
                        zk.children("/").watched().submit(),
                    ))
                }
                'p' => node = Some(zk.watch("/").submit()),
                _ => tree = Some(zk.watch("/").recursive().submit()),
            }
        }
        let (data, children) = reads.unwrap();
        let mut one_shots = vec![data.await.unwrap().1, children.await.unwrap().1];
        let mut node = node.unwrap().await.unwrap();
        let mut tree = Some(tree.unwrap().await.unwrap());
        for znode in ["/first", "/second", "/reconnected", "/alone"] {
            if znode == "/reconnected" {
                proxy.cut_connections();
                for stream in tree.iter_mut().chain([&mut node]) {
                    assert!(matches!(next_event(stream).await, WatchEvent::Gap { .. }));
                }
            } else if znode == "/alone" {
                tree = None;
            }
            zk.txn()
                .create(znode, "")
                .set(znode, "1")
                .set("/", "1")
                .await
                .unwrap();
            let event = next_event(&mut node).await;
            assert!(
                matches!(event, WatchEvent::Children { .. }),
                "{order}{znode}"
            );
            assert_changed(&next_event(&mut node).await, "/");
            if let Some(tree) = &mut tree {
                for path in [znode, znode, "/"] {
                    assert_eq!(next_event(tree).await.path(), Some(path));
                }
            }
            for event in one_shots.drain(..) {
                timeout(WAIT_MAX, event).await.unwrap().unwrap();
            }
        }
    }
}

async fn check_owned_znodes(zk: &Client) {
    let write = zk.create("/l/write-", "").ephemeral().sequential();
    let write = write.parents(Parents::Container).owned().await.unwrap();
    let read = zk.create("/l/read-", "").ephemeral().sequential().owned();
    let txn = zk.txn().create("/l/log", "downgraded").release(&write);
    let read = txn.own(read).await.unwrap();
    assert_eq!(zk.get("/l/log").await.unwrap().data, "downgraded");
    assert_eq!(read.stat().ephemeral_owner, zk.session().id().0);
    assert_eq!(zk.exists(write.path()).await.unwrap(), None);
    let path = read.path().to_owned();
    read.release().await.unwrap();
    assert_eq!(zk.exists(path).await.unwrap(), None);
    write.release().await.unwrap();
}

async fn check_commit_once(zk: &Client) {
    for _ in 0..2 {
        let create = zk.create("/item-", "").sequential();
        let results = zk.txn().op(create).commit_once().await.unwrap();
        assert_eq!(results.len(), 1);
    }
    let refused = zk.txn().create("/a", "").delete("/absent").commit_once();
    let error = refused.await.unwrap_err();
    assert_eq!(
        (error.kind(), error.txn_index()),
        (&ErrorKind::NoNode, Some(1))
    );
    assert_eq!(error.path(), Some("/absent"));
    assert_eq!(error.outcome(), Outcome::NotApplied);
    zk.txn().create("/a", "").commit_once().await.unwrap();
}

async fn check_subtrees(zk: &Client) {
    for path in ["/a/b/c", "/a/b/d", "/a/e", "/a/e"] {
        zk.ensure(path).await.unwrap();
    }
    let mut walk = zk.walk("/a").prune(|path, _| path == "/a/b/c");
    let mut seen = Vec::new();
    while let Some(znode) = walk.try_next().await.unwrap() {
        seen.push((znode.path, znode.depth));
    }
    let expected = [("/a", 0), ("/a/b", 1), ("/a/b/d", 2), ("/a/e", 1)];
    assert_eq!(seen, expected.map(|(path, depth)| (path.to_owned(), depth)));
    zk.delete_all("/a").await.unwrap();
    zk.delete_all("/a").await.unwrap();
    let (gone, zxid) = zk.get("/a").optional().with_zxid().await.unwrap();
    assert_eq!(gone, None);
    assert!(zxid > Zxid::ZERO);
}

async fn check_watches(zk: &Client) {
    create_with_parents(zk, "/w", "").await;
    let (absent, created) = zk.exists("/w/x").watched().await.unwrap();
    assert_eq!(absent, None);
    let (_, children) = zk.children("/w").watched().await.unwrap();
    let mut stream = zk.watch("/w").await.unwrap();
    let mut second = zk.watch("/w").data().await.unwrap();
    let mut tree = zk.watch("/").recursive().await.unwrap();
    zk.create("/w/x", "").await.unwrap();
    let (_, changed) = zk.get("/w/x").watched().await.unwrap();
    zk.set("/w/x", "1").await.unwrap();
    zk.set("/w", "2").await.unwrap();
    let created = timeout(WAIT_MAX, created).await.unwrap().unwrap();
    assert!(matches!(&created, WatchEvent::Created { path, .. } if path == "/w/x"));
    let children = timeout(WAIT_MAX, children).await.unwrap().unwrap();
    assert!(matches!(&children, WatchEvent::Children { path, .. } if path == "/w"));
    let changed = timeout(WAIT_MAX, changed).await.unwrap().unwrap();
    assert!(matches!(&changed, WatchEvent::Changed { path, .. } if path == "/w/x"));
    let event = next_event(&mut stream).await;
    assert!(matches!(event, WatchEvent::Children { path, .. } if path == "/w"));
    assert_changed(&next_event(&mut stream).await, "/w");
    assert_changed(&next_event(&mut second).await, "/w");
    let event = next_event(&mut tree).await;
    assert!(matches!(event, WatchEvent::Created { path, .. } if path == "/w/x"));
    assert_changed(&next_event(&mut tree).await, "/w/x");
    assert_changed(&next_event(&mut tree).await, "/w");
    // Two streams are dropped. The third one still receives events.
    drop(second);
    drop(tree);
    zk.set("/w", "3").await.unwrap();
    assert_changed(&next_event(&mut stream).await, "/w");
}

async fn check_protected_creates(zk: &Client) {
    let create = zk
        .create("/l/lock-", "")
        .ephemeral()
        .sequential()
        .parents(Parents::Persistent);
    let node = create.clone().owned().await.unwrap();
    assert!(node.path().starts_with("/l/_c_") && node.path().ends_with("-lock-0000000000"));
    let path = node.path().to_owned();
    assert!(zk.exists(path.clone()).await.unwrap().is_some());
    node.release().await.unwrap();
    assert_eq!(zk.exists(path).await.unwrap(), None);
    // After a drop, the client deletes the znode before it sends any later request.
    let node = create.clone().owned().await.unwrap();
    let path = node.path().to_owned();
    drop(node);
    assert_eq!(zk.exists(path).await.unwrap(), None);
    // The handle is dropped while the create is under way. No znode may be left.
    drop(create.clone().owned().submit());
    drop(create.protected().submit());
    let emptied = async {
        while !zk.children("/l").await.unwrap().names.is_empty() {
            tokio::task::yield_now().await;
        }
    };
    timeout(WAIT_MAX, emptied).await.unwrap();
    // An owned ephemeral without protection.
    let plain = zk.create("/l/plain", "").ephemeral().owned().await.unwrap();
    drop(plain);
    let gone = async {
        while zk.exists("/l/plain").await.unwrap().is_some() {
            tokio::task::yield_now().await;
        }
    };
    timeout(WAIT_MAX, gone).await.unwrap();
}

async fn check_pipelining(zk: &Client) {
    create_with_parents(zk, "/n", "").await;
    let sets = (0..1000)
        .map(|i| zk.set("/n", i.to_string()).version(i).submit())
        .collect::<Vec<_>>();
    let read = zk.get("/n").submit();
    for (i, set) in sets.into_iter().enumerate() {
        let stat = set.await.unwrap();
        assert_eq!(usize::try_from(stat.version).unwrap(), i + 1);
    }
    assert_eq!(&read.await.unwrap().data[..], b"999");
}

async fn check_identities(zk: &Client) {
    create_with_parents(zk, "/x", "").await;
    zk.add_auth("digest", "user:password").await.unwrap();
    let ids = zk.who_am_i().await.unwrap();
    assert!(
        ids.iter()
            .any(|id| id.scheme == "digest" && id.id.starts_with("user")),
        "{ids:?}"
    );
    let refused = zk.add_auth("nonsense", "x").await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::AuthFailed);
    // The client connects again, and proves again the identity that was accepted.
    let ids = zk.who_am_i().await.unwrap();
    assert!(ids.iter().any(|id| id.scheme == "digest"), "{ids:?}");
    assert_eq!(zk.state(), State::Connected);
}

async fn check_sessions(server: &ServerProcess) {
    let zk = connect_client(server, "").await;
    let session = zk.session();
    assert_eq!(
        (session.generation(), session.timeout()),
        (1, SESSION_TIMEOUT)
    );
    session.create("/mine", "").ephemeral().await.unwrap();
    let mut events = session.watch("/mine").await.unwrap();
    let token = zk.detach(WAIT_MAX).await.unwrap();
    let end = timeout(WAIT_MAX, session.ended()).await.unwrap();
    assert_eq!(end, SessionEnd::Detached);
    let last_event = timeout(WAIT_MAX, events.next()).await.unwrap();
    assert_eq!(
        last_event.unwrap().unwrap_err().reason,
        SessionEnd::Detached
    );
    let copy: zk_client::SessionToken =
        serde_json::from_str(&serde_json::to_string(&token).unwrap()).unwrap();
    let builder = || Client::builder().servers(server.address().to_string());
    let resumed = builder().resume(copy).connect().await.unwrap();
    assert_eq!(resumed.session().id(), session.id());
    let stat = resumed.exists("/mine").await.unwrap().unwrap();
    assert_eq!(stat.ephemeral_owner, session.id().0);
    let _report = resumed.close(WAIT_MAX).await;
    let error = builder().resume(token).connect().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::SessionEnded(SessionEnd::Expired));
}

#[tokio::test]
async fn every_operation_works_against_ours() {
    check_every_operation(ServerKind::Ours).await;
}

/// Restarts the server. The session stays open, persistent watches report a gap, and one-shot
/// watches miss nothing.
pub(crate) async fn check_server_restart(kind: ServerKind) {
    let directory = tempfile::tempdir().unwrap();
    let settings = ServerSettings::new(directory.path());
    let server = ServerProcess::start(kind, &settings);
    let zk = connect_client(&server, "").await;
    let session = zk.session();
    zk.create("/a", "").await.unwrap();
    zk.create("/mine", "").ephemeral().await.unwrap();
    let (_, once) = zk.get("/a").watched().await.unwrap();
    let mut stream = zk.watch("/a").await.unwrap();
    let address = server.address();
    server.kill();
    let pending = zk.get("/a").submit();
    let server = ServerProcess::start_at(kind, &settings, address);
    assert!(timeout(WAIT_MAX, pending).await.unwrap().is_ok());
    let gap = next_event(&mut stream).await;
    assert!(matches!(gap, WatchEvent::Gap { cause, .. } if cause == GapCause::Reconnected));
    let other = connect_client(&server, "").await;
    other.set("/a", "changed").await.unwrap();
    let event = timeout(WAIT_MAX, once).await.unwrap().unwrap();
    assert!(matches!(event, WatchEvent::Changed { .. }));
    assert_eq!(session.end(), None);
    let stat = zk.exists("/mine").await.unwrap().unwrap();
    assert_eq!(stat.ephemeral_owner, session.id().0);
    let _report = zk.close(WAIT_MAX).await;
    assert_eq!(other.exists("/mine").await.unwrap(), None);
}

#[tokio::test]
async fn sessions_and_watches_outlive_a_restart_of_ours() {
    check_server_restart(ServerKind::Ours).await;
}

/// All servers refuse a client that has seen newer transactions than they have. It must notice that
/// these are gone for good.
pub(crate) async fn check_lost_data(kind: ServerKind) {
    let directory = tempfile::tempdir().unwrap();
    let settings = ServerSettings::new(directory.path());
    let server = ServerProcess::start(kind, &settings);
    let zk = connect_client(&server, "").await;
    let session = zk.session();
    zk.create("/a", "").await.unwrap();
    for _ in 0..50 {
        zk.set("/a", "newer").await.unwrap();
    }
    let (_, once) = zk.get("/a").watched().await.unwrap();
    let mut stream = zk.watch("/a").await.unwrap();
    let address = server.address();
    server.kill();
    std::fs::remove_dir_all(directory.path().join("version-2")).unwrap();
    let _server = ServerProcess::start_at(kind, &settings, address);
    let end = timeout(WAIT_MAX, session.ended()).await.unwrap();
    assert_eq!(end, SessionEnd::HistoryLost);
    let gap = timeout(WAIT_MAX, stream.next()).await.unwrap().unwrap();
    let Ok(WatchEvent::Gap { since, cause, .. }) = gap else {
        panic!("{gap:?}")
    };
    assert_eq!((since, cause), (Zxid::ZERO, GapCause::HistoryLost));
    let event = timeout(WAIT_MAX, once).await.unwrap().unwrap();
    assert!(matches!(event, WatchEvent::Deleted { .. }), "{event:?}");
    assert_eq!(zk.exists("/a").await.unwrap(), None);
    zk.create("/a", "").await.unwrap();
    assert_eq!(zk.session().generation(), session.generation() + 1);
}

#[tokio::test]
async fn a_client_continues_after_our_server_has_lost_its_data() {
    check_lost_data(ServerKind::Ours).await;
}
