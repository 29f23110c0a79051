//! The requests that the extensions save, and the same results without them.

use std::time::Duration;

use futures::StreamExt;
use futures::future::{join_all, try_join_all};
use futures::stream::FuturesUnordered;
use zk_client::{Acl, Client, ErrorKind, Id, Perms};
use zk_proto::{OpCode, Record as _};
use zk_recipes::cache::Change;
use zk_recipes::{
    AtomicLong, ChildrenCache, Error, Layout, LeaderLatch, LockOptions, Mutex, Queue, RwLock,
    Semaphore,
};
use zk_testkit::{FaultProxy, Frame, FrameContent, TestServer};

use crate::common::clock::{freeze_clock, start_server_on_real_clock};
use crate::common::{ProxiedClient, client_builder, connect_to, or_timeout, use_test_runtime};

pub(crate) async fn connect(server: &TestServer, has_extensions: bool) -> (Client, FaultProxy) {
    let proxy = server.proxy().await.unwrap();
    let builder = client_builder()
        .servers(proxy.connect_string())
        .extensions(has_extensions);
    let builder = builder
        .backoff(Duration::from_millis(1))
        .max_backoff(Duration::from_millis(10));
    (builder.connect().await.unwrap(), proxy)
}

/// The requests of the application so far.
pub(crate) fn requests(proxy: &FaultProxy) -> Vec<OpCode> {
    let ops = proxy
        .frames()
        .into_iter()
        .filter_map(|frame| match frame.content {
            FrameContent::Request { request, .. } => Some(request.op()),
            _ => None,
        });
    ops.filter(|op| ![OpCode::PING, OpCode::SET_WATCHES2].contains(op))
        .collect()
}

async fn create_children(zk: &Client, parent: &str, count: usize) {
    zk.ensure(parent).await.unwrap();
    for first in (0..count).step_by(5000) {
        let paths = (first..count.min(first + 5000)).map(|n| format!("{parent}/{n}"));
        paths
            .fold(zk.txn(), |txn, path| txn.create(path, "data"))
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn an_increment_is_one_request_with_any_number_of_contenders() {
    let server = TestServer::start().await.unwrap();
    let clients = join_all((0..10).map(|_| connect(&server, true))).await;
    for (zk, _) in &clients {
        AtomicLong::new(zk, "/n").add(1).await.unwrap();
    }
    let sums = join_all(clients.iter().map(async |(zk, proxy)| {
        let (before, mut sums) = (requests(proxy).len(), Vec::new());
        for _ in 0..20 {
            sums.push(AtomicLong::new(zk, "/n").add(1).await.unwrap());
        }
        assert_eq!(requests(proxy)[before..], [OpCode::MULTI; 20]);
        sums
    }));
    let mut sums = sums.await.concat();
    sums.sort_unstable();
    assert!(sums.into_iter().eq(11..=210));
}

#[tokio::test(start_paused = true)]
#[ignore = "long: cargo xtask test slow"]
async fn the_bytes_of_a_hand_over_do_not_depend_on_the_number_of_waiters() {
    // Timers would add requests on a slow machine.
    let _frozen = freeze_clock();
    expect_constant_hand_over(async |zk| Mutex::new(zk, "/locks").lock().await).await;
    expect_constant_hand_over(async |zk| RwLock::new(zk, "/locks").write().await).await;
    expect_constant_hand_over(async |zk| LeaderLatch::new(zk, "/locks", "id").campaign().await)
        .await;
    expect_constant_hand_over(async |zk| Semaphore::new(zk, "/", 1).acquire().await).await;
}

async fn expect_constant_hand_over<G>(acquire: impl AsyncFn(&Client) -> zk_recipes::Result<G>) {
    let few = or_timeout(count_hand_over_bytes(20, &acquire)).await;
    let many = or_timeout(count_hand_over_bytes(500, &acquire)).await;
    let guard = std::any::type_name::<G>();
    // A semaphore needs a watch only if it counts the permits before the release.
    assert!(many < few * 3 / 2, "{guard}: {few} and {many} bytes");
}

/// Returns the mean bytes of a hand-over. After each release, another contender joins the queue.
async fn count_hand_over_bytes<G>(
    waiter_count: usize,
    acquire: &impl AsyncFn(&Client) -> zk_recipes::Result<G>,
) -> usize {
    const HAND_OVERS: usize = 20;
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    client.zk.ensure("/locks").await.unwrap();
    client.zk.ensure("/leases").await.unwrap();
    let contenders = (0..=waiter_count).map(|_| acquire(&client.zk));
    let mut contenders = FuturesUnordered::from_iter(contenders);
    let mut hand_over_and_sum_bytes = async || {
        for _ in 0..HAND_OVERS {
            drop(contenders.next().await.unwrap().unwrap());
            contenders.push(acquire(&client.zk));
        }
        client.wait_for_replies().await;
        client.proxy.frames().iter().map(body_bytes).sum::<usize>()
    };
    // The first contenders find their positions during the first hand-overs.
    let before = hand_over_and_sum_bytes().await;
    (hand_over_and_sum_bytes().await - before) / HAND_OVERS
}

/// Creates sequential children of `/locks`, each in a transaction of its own.
async fn create_contenders(zk: &Client, label: &str, count: usize) {
    zk.ensure("/locks").await.unwrap();
    let create = |_| {
        zk.create(format!("/locks/{label}"), "")
            .ephemeral()
            .sequential()
    };
    let creates = (0..count).map(create).map(IntoFuture::into_future);
    try_join_all(creates).await.unwrap();
}

#[tokio::test]
async fn a_reader_does_not_list_the_other_readers() {
    for (layout, label) in [(Layout::Curator, "__READ__"), (Layout::Kazoo, "__rlock__")] {
        let server = TestServer::start().await.unwrap();
        let other_readers = connect_to(&server).await;
        create_contenders(&other_readers, label, 1000).await;
        let (zk, proxy) = connect(&server, true).await;
        let lock = RwLock::with_options(&zk, "/locks", LockOptions::default().layout(layout));
        let _reader = lock.read().await.unwrap();
        let bytes = proxy.frames().iter().map(body_bytes).sum::<usize>();
        assert!(bytes < 2000, "{layout:?}: {bytes} bytes");
        assert_eq!(listed_children(&proxy, 0).len(), 9);
    }
}

#[tokio::test]
async fn a_reader_finds_a_writer_and_its_own_znode_among_many_readers() {
    for has_extensions in [true, false] {
        let server = TestServer::start().await.unwrap();
        let (other, (zk, proxy)) = (
            connect_to(&server).await,
            connect(&server, has_extensions).await,
        );
        let writer = RwLock::new(&other, "/locks").write().await.unwrap();
        create_contenders(&other, "__READ__", 30).await;
        let lock = RwLock::new(&zk, "/locks");
        assert!(lock.try_read().await.unwrap().is_none());

        let watched = proxy.wait_for_request(OpCode::GET_DATA);
        let reader = tokio::spawn(async move { lock.read().await });
        or_timeout(watched).await;
        create_contenders(&other, "__READ__", 30).await;
        let _downgraded = writer.downgrade().await.unwrap();
        let _reader = or_timeout(reader).await.unwrap().unwrap();
        let has_listed_all = requests(&proxy).contains(&OpCode::GET_CHILDREN2);
        assert_eq!(has_listed_all, !has_extensions);
        assert_eq!(other.children("/locks").await.unwrap().names.len(), 62);
    }
}

#[tokio::test]
async fn a_reader_finds_a_reader_of_kazoo_among_many_readers() {
    let server = TestServer::start().await.unwrap();
    let zk = connect_to(&server).await;
    create_contenders(&zk, &format!("{:032x}__rlock__", 1), 1).await;
    create_contenders(&zk, "__READ__", 30).await;
    let refused = RwLock::new(&zk, "/locks").read().await;
    assert!(matches!(refused, Err(Error::OtherLayout { .. })));
}

/// The length of a request, reply or event, without its header.
pub(crate) fn body_bytes(frame: &Frame) -> usize {
    let mut bytes = Vec::new();
    match &frame.content {
        FrameContent::Request { request, .. } => request.encode(&mut bytes),
        FrameContent::Reply {
            response: Some(response),
            ..
        } => response.encode(&mut bytes),
        FrameContent::Event(event) => event.encode(&mut bytes),
        _ => {}
    }
    bytes.len()
}

#[tokio::test]
async fn a_take_is_one_request_and_gets_the_oldest_item() {
    let server = TestServer::start().await.unwrap();
    let clients = join_all((0..4).map(|_| connect(&server, true))).await;
    let items = (0..2000).map(|n| n.to_string());
    Queue::new(&*connect_to(&server).await, "/q")
        .put_all(items)
        .await
        .unwrap();
    let mut streams = Vec::from_iter(clients.iter().map(|(zk, _)| Queue::new(zk, "/q").items()));
    for n in 0..40 {
        let (proxy, before) = (&clients[n % 4].1, requests(&clients[n % 4].1).len());
        assert_eq!(streams[n % 4].next().await.unwrap().unwrap(), n.to_string());
        assert!(n < 4 || requests(proxy)[before..] == [OpCode::MULTI]);
        assert!(!requests(proxy).contains(&OpCode::GET_CHILDREN2));
    }
}

#[tokio::test]
#[ignore = "long: cargo xtask test slow"]
async fn a_cache_fills_in_pages_and_reads_only_changes_after_a_lost_connection() {
    let server = TestServer::start().await.unwrap();
    let (writer, (zk, proxy)) = (connect_to(&server).await, connect(&server, true).await);
    writer.ensure("/c/.zk-keep").await.unwrap();
    create_children(&writer, "/c", 100_000).await;
    let cache = ChildrenCache::new(&zk, "/c");
    assert_eq!(cache.ready().await.unwrap().len(), 100_000);
    let (before, frames_before) = (requests(&proxy).len(), proxy.frames().len());
    assert!(before <= 200, "{before}");

    let mut changes = cache.changes();
    while !matches!(
        changes.next().await.unwrap().unwrap(),
        Change::Synced { .. }
    ) {}
    let outage = proxy.refuse_connections();
    proxy.cut_connections();
    let txn = writer.txn().delete("/c/5").create("/c/new", "");
    (10..18)
        .fold(txn, |txn, n| txn.set(format!("/c/{n}"), ""))
        .await
        .unwrap();
    drop(outage);
    let mut count = 0;
    while !matches!(
        changes.next().await.unwrap().unwrap(),
        Change::Synced { .. }
    ) || count == 0
    {
        count += 1;
    }
    assert_eq!(count, 10);
    // Finding `/c/5` and `.zk-keep` takes 9 splits and a page each. Four more requests read the
    // parent, the changes, the Stat of `.zk-keep` and the last digest.
    assert!(
        requests(&proxy).len() - before <= 2 * (9 + 1) + 4,
        "{:?}",
        &requests(&proxy)[before..]
    );
    let data = proxy
        .frames()
        .into_iter()
        .skip(frames_before)
        .map(|frame| match frame.content {
            FrameContent::Reply {
                response: Some(zk_proto::Response::Page(page)),
                ..
            } => {
                assert!(page.to_bytes().len() < (1 << 20) + 1000);
                page.children
                    .iter()
                    .filter(|child| child.node.is_some())
                    .count()
            }
            _ => 0,
        });
    assert_eq!(data.sum::<usize>(), 9);
    assert!(listed_children(&proxy, frames_before).len() < 1000);
}

/// The children in all pages, without the first frames.
fn listed_children(proxy: &FaultProxy, frames_before: usize) -> Vec<zk_proto::ChildEntry> {
    let mut children = Vec::new();
    for frame in proxy.frames().into_iter().skip(frames_before) {
        if let FrameContent::Reply { response, .. } = frame.content
            && let Some(zk_proto::Response::Page(page)) = response
        {
            children.extend(page.children);
        }
    }
    children
}

/// The children of one transaction have equal digests. Many deletions use up the splits.
#[tokio::test]
async fn a_cache_finds_any_number_of_deletions_without_reading_data() {
    use_test_runtime();
    const COUNT: usize = 12_000;
    let server = TestServer::start().await.unwrap();
    let writer = connect_to(&server).await;
    let (zk, proxy) = connect(&server, true).await;
    create_children(&writer, "/c", COUNT).await;
    writer.ensure("/c/.zk-keep").await.unwrap();
    let mut cache = ChildrenCache::new(&zk, "/c");
    cache.changed().await.unwrap();

    for distance in [COUNT, 5000, 100, 2] {
        let before = cache.current();
        let frames_before = proxy.frames().len();
        let outage = proxy.refuse_connections();
        proxy.cut_connections();
        proxy.wait_for_connections(0).await;
        let mut deletions = writer.txn();
        let mut expected = Vec::new();
        for (index, node) in before.iter().enumerate() {
            match index % distance {
                0 => deletions = deletions.delete(node.path()),
                _ => expected.push(node),
            }
        }
        deletions.await.unwrap();
        drop(outage);

        cache.changed().await.unwrap();
        assert!(cache.current().iter().eq(expected), "{distance}");
        let mut listed = listed_children(&proxy, frames_before);
        listed.retain(|child| child.node.is_some() && child.name != ".zk-keep");
        assert_eq!(listed.len(), 0, "{distance}");
    }
}

#[tokio::test]
async fn a_subtree_is_deleted_with_one_request() {
    let server = TestServer::start().await.unwrap();
    let (zk, proxy) = connect(&server, true).await;
    create_children(&zk, "/a/b", 5000).await;
    let before = requests(&proxy).len();
    zk.delete_all("/a").await.unwrap();
    assert_eq!(requests(&proxy)[before..], [OpCode::REMOVE_RECURSIVE]);
    assert_eq!(zk.exists("/a").await.unwrap(), None);
}

#[tokio::test]
async fn each_method_has_the_same_result_with_and_without_the_extensions() {
    for has_extensions in [true, false] {
        let server = TestServer::start().await.unwrap();
        let (zk, proxy) = connect(&server, has_extensions).await;
        zk.ensure("/app/claims").await.unwrap();
        let zk = zk.chroot("/app").unwrap();
        assert_eq!(zk.add("/n", i64::MAX - 1).await.unwrap(), i64::MAX - 1);
        let _lost = proxy.drop_reply(OpCode::MULTI);
        assert_eq!(zk.add("/n", 1).await.unwrap(), i64::MAX);
        let overflow = zk.add("/n", 1).await.unwrap_err();
        assert!(matches!(overflow.kind(), ErrorKind::BadArguments(_)));
        assert_eq!(zk.create_or_set("/q", "a").await.unwrap().version, 1);
        assert_eq!(zk.create_or_set("/q", "b").await.unwrap().version, 2);
        assert_eq!(zk.get("/q").linearizable().await.unwrap().data, "b");
        assert!(matches!(
            zk.add("/q", 1).await.unwrap_err().kind(),
            ErrorKind::BadArguments(_)
        ));

        for data in ["0", "1", "2", "3"] {
            zk.create("/q/job-", data).sequential().await.unwrap();
        }
        let hidden = [Acl::new(Perms::WRITE, Id::anyone())];
        zk.create("/q/other", "").acl(hidden).await.unwrap();
        let mut pages = zk.child_pages("/q").with_data().max_count(2);
        let mut data = Vec::new();
        while let Some(page) = pages.try_next().await.unwrap() {
            for child in page.children {
                data.push(child.node.map(|node| node.data));
            }
        }
        assert_eq!(
            (data.len(), data[3].as_deref(), &data[4]),
            (5, Some(&b"3"[..]), &None)
        );

        let data = |taken: Vec<(_, zk_client::Node)>| {
            Vec::from_iter(taken.into_iter().map(|(_, node)| node.data))
        };
        let take = || zk.take("/q", "job-").skip_claimed("/claims");
        assert_eq!(data(take().claim("/claims").await.unwrap()), ["0"]);
        let _lost = proxy.drop_reply(OpCode::MULTI);
        assert_eq!(data(take().max_count(2).await.unwrap()), ["1", "2"]);
        assert_eq!(data(take().max_count(2).await.unwrap()), ["3"]);
        assert_eq!(take().await.unwrap(), []);
        let names = zk
            .child_pages("/q")
            .max_count(1)
            .names()
            .await
            .unwrap()
            .names;
        assert_eq!(names, ["job-0000000000", "other"]);
        zk.delete_all("/claims").await.unwrap();
        assert_eq!(zk.exists("/claims").await.unwrap(), None);
        assert_eq!(requests(&proxy).contains(&OpCode::PAGE), has_extensions);
    }
}

#[tokio::test]
async fn an_item_that_is_put_back_keeps_its_place() {
    let server = TestServer::start().await.unwrap();
    let queue = Queue::new(&*connect_to(&server).await, "/q");
    queue.put_all(["1", "2", "3"]).await.unwrap();
    let zk = connect_to(&server).await;
    let (name, node) = zk.take("/q", "queue-").await.unwrap().remove(0);
    zk.create(format!("/q/{name}"), node.data).await.unwrap();
    let mut items = queue.items();
    for expected in ["1", "2", "3"] {
        assert_eq!(items.next().await.unwrap().unwrap(), expected);
    }
}

#[tokio::test]
async fn a_delivery_gets_the_oldest_item_without_a_list() {
    let server = TestServer::start().await.unwrap();
    let clients = join_all((0..4).map(|_| connect(&server, true))).await;
    let items = (0..2000).map(|n| n.to_string());
    Queue::new(&clients[0].0, "/q")
        .put_all(items)
        .await
        .unwrap();
    let mut streams = Vec::from_iter(
        clients
            .iter()
            .map(|(zk, _)| Queue::new(zk, "/q").deliveries()),
    );
    let mut jobs = Vec::new();
    for n in 0..40 {
        let _lost = (n == 20).then(|| clients[0].1.drop_reply(OpCode::MULTI));
        jobs.push(streams[n % 4].next().await.unwrap().unwrap());
        assert_eq!(jobs[n].item(), n.to_string().as_bytes());
    }
    for (_, proxy) in &clients {
        assert!(!requests(proxy).contains(&OpCode::GET_CHILDREN2));
    }
    jobs.remove(20).release().await.unwrap();
    assert_eq!(streams[1].next().await.unwrap().unwrap().item(), "20");
}

#[tokio::test]
async fn a_create_that_has_lost_its_reply_leaves_the_claim_of_a_take_alone() {
    let server = TestServer::start().await.unwrap();
    let (zk, proxy) = connect(&server, true).await;
    zk.ensure("/claims").await.unwrap();
    zk.ensure("/q/job-0000000000").await.unwrap();
    let take = zk.take("/q", "job-");
    let claim = take
        .claim_in_one_request("/claims")
        .await
        .unwrap()
        .unwrap()
        .remove(0);
    let _lost = proxy.drop_request(OpCode::MULTI);
    let create = zk.create(claim.path(), "taken").ephemeral().owned();
    assert_eq!(create.await.unwrap_err().kind(), ErrorKind::NodeExists);
    let stat = zk.exists(claim.path()).await.unwrap().unwrap();
    assert_eq!(stat.czxid, claim.stat().czxid);
    claim.release().await.unwrap();
    assert_eq!(zk.children("/claims").await.unwrap().names, [""; 0]);
}
