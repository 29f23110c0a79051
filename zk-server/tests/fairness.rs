//! A client that sends many or long requests does not delay others, and receives its replies in
//! order.

use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use bytes::BytesMut;
use futures::future::try_join;
use tempfile::tempdir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use zk_proto::{
    CreateMode, ErrorCode, MultiOp, Reader, Record as _, ReplyHeader, Request, Xid, write_request,
};
use zk_server::{Config, RunningServer, Server};
use zk_storage::memory::MemoryFileSystem;
use zk_testkit::raw::{AsyncRawClient, create_op, get_data, set_data};

use crate::common::gated_disk::GatedDisk;
use crate::common::{
    WAIT_MAX, create_ephemeral, create_request, open_session, outstanding_requests, receive_event,
    reply_code, start_server, start_temp_server, start_with_session, wait_until,
};

/// The number of requests that a connection passes to the loop in one message.
const REQUESTS_PER_MESSAGE: usize = 64;
/// The number of operations in a long multi. Another thread decodes it and encodes its reply.
const LONG_MULTI_OPS: usize = 2000;

fn count_znodes_request() -> Request {
    Request::GetAllChildrenNumber {
        path: "/".to_owned(),
    }
}

fn get_children_request(path: &str) -> Request {
    Request::GetChildren {
        path: path.to_owned(),
        watch: false,
    }
}

fn create_children_request(count: usize) -> Request {
    let child = create_op("/", None, CreateMode::PersistentSequential);
    Request::Multi(vec![MultiOp::Create(child); count])
}

fn multi_of_writes(path: &str, ops: usize) -> Request {
    let write = MultiOp::SetData {
        path: path.to_owned(),
        data: None,
        version: -1,
    };
    Request::Multi(vec![write; ops])
}

#[tokio::test]
async fn long_and_short_requests_are_answered_in_order() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    client.call_ok(create_request("/a", b"")).await.unwrap();
    for number in 0..500 {
        let path = format!("/a/{number:0>200}");
        client.call_ok(create_request(&path, b"")).await.unwrap();
    }
    let kinds = [
        get_children_request("/a"),
        set_data("/a", b""),
        count_znodes_request(),
        multi_of_writes("/a", 100),
        get_data("/a"),
        multi_of_writes("/a", LONG_MULTI_OPS),
        set_data("/a", b""),
    ];
    let xids = 502..702;
    let mut requests = BytesMut::new();
    for (xid, request) in xids.clone().zip(kinds.iter().cycle()) {
        write_request(&mut requests, Xid(xid), request);
    }
    // Requests and replies can exceed the socket buffers, so the client reads while it writes.
    let (mut reader, mut writer) = client.socket().split();
    let receive = async {
        for xid in xids {
            let mut frame = vec![0; reader.read_u32().await? as usize];
            reader.read_exact(&mut frame).await?;
            let header = ReplyHeader::decode(&mut Reader::new(&frame.into())).unwrap();
            assert_eq!((header.xid.0, header.err), (xid, ErrorCode::OK));
        }
        Ok(())
    };
    let exchange = try_join(writer.write_all(&requests), receive);
    timeout(4 * WAIT_MAX, exchange).await.unwrap().unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_client_waits_for_only_one_long_request_of_another_client() {
    const CALLS: u64 = 20;
    let (_dir, server) = start_temp_server(|_| {}).await;
    let address = server.local_addr();
    let mut good = open_session(address).await;
    good.call_ok(create_request("/a", b"")).await.unwrap();
    good.call_ok(create_children_request(1_000)).await.unwrap();
    let answered = Arc::new(AtomicU64::new(0));
    let count = Arc::clone(&answered);
    let greedy = tokio::spawn(async move {
        let mut client = open_session(address).await;
        let batch = vec![get_children_request("/"); 4 * REQUESTS_PER_MESSAGE];
        client.send(&batch).await.unwrap();
        loop {
            client.send(&[get_children_request("/")]).await.unwrap();
            client.receive_header().await.unwrap();
            count.fetch_add(1, Relaxed);
        }
    });
    while answered.load(Relaxed) == 0 {
        tokio::task::yield_now().await;
    }
    let before = answered.load(Relaxed);
    for _ in 0..CALLS {
        good.call_ok(get_data("/a")).await.unwrap();
    }
    let meanwhile = answered.load(Relaxed) - before;
    assert!(
        meanwhile < CALLS * REQUESTS_PER_MESSAGE as u64 / 4,
        "{meanwhile} long requests were answered during {CALLS} short ones"
    );
    greedy.abort();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_session_is_closed_although_its_client_does_not_wait_for_replies() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    let mut other = open_session(server.local_addr()).await;
    create_ephemeral(&mut client, "/e").await;
    let mut requests = vec![count_znodes_request(); REQUESTS_PER_MESSAGE - 1];
    requests.push(Request::CloseSession);
    client.send(&requests).await.unwrap();
    client.socket().shutdown().await.unwrap();
    // This happens long before the session would expire.
    loop {
        if reply_code(&mut other, get_data("/e")).await == ErrorCode::NO_NODE {
            break;
        }
    }
    server.shutdown().await.unwrap();
}

/// The server and the clients share one thread, so the count does not depend on their speed.
#[tokio::test]
#[ignore = "long: cargo xtask test slow"]
async fn the_server_reads_its_sockets_between_the_chunks_of_a_request() {
    let (_dir, server, mut greedy) = start_with_session(|_| {}).await;
    for _ in 0..10 {
        greedy
            .call_ok(create_children_request(10_000))
            .await
            .unwrap();
    }
    let mut good = open_session(server.local_addr()).await;
    // The list takes 100 turns.
    greedy.send(&[get_children_request("/")]).await.unwrap();
    let begins_to_arrive = tokio::spawn(async move { greedy.socket().peek(&mut [0]).await });
    let mut reads = 0;
    while !begins_to_arrive.is_finished() {
        good.call_ok(get_data("/")).await.unwrap();
        reads += 1;
    }
    assert!(
        reads >= 25,
        "only {reads} reads were answered during the list"
    );
    server.shutdown().await.unwrap();
}

/// Starts a server, and opens a session for each client.
async fn server_with_clients(dir: &Path, clients: usize) -> (RunningServer, Vec<AsyncRawClient>) {
    let server = start_server(dir, |config| {
        config.limits.connections_per_address_max = None;
    })
    .await;
    let mut all = Vec::new();
    for _ in 0..clients {
        all.push(open_session(server.local_addr()).await);
    }
    (server, all)
}

#[tokio::test]
async fn long_writes_of_clients_that_disconnect_do_not_block_later_ones() {
    let dir = tempdir().unwrap();
    let (server, mut clients) = server_with_clients(dir.path(), 10).await;
    let mut last = clients.pop().unwrap();
    for mut client in clients {
        let batch = vec![multi_of_writes("/", 600); 3];
        client.send(&batch).await.unwrap();
    }
    last.call_ok(multi_of_writes("/", 600)).await.unwrap();
    server.shutdown().await.unwrap();
}

/// The server and the clients share one thread, so the count does not depend on their speed.
#[tokio::test]
#[ignore = "long: cargo xtask test slow"]
async fn the_server_answers_reads_while_it_sends_an_event_to_many_clients() {
    let dir = tempdir().unwrap();
    let (server, mut watchers) = server_with_clients(dir.path(), 1602).await;
    let (mut writer, mut reader) = (watchers.pop().unwrap(), watchers.pop().unwrap());
    for watcher in &mut watchers {
        let (path, watch) = ("/".to_owned(), true);
        let request = Request::GetData { path, watch };
        watcher.call_ok(request).await.unwrap();
    }
    writer.call_ok(set_data("/", b"")).await.unwrap();
    let all_notified = tokio::spawn(async move {
        for watcher in &mut watchers {
            receive_event(watcher).await;
        }
    });
    let mut reads = 0;
    while !all_notified.is_finished() {
        reader.call_ok(get_data("/")).await.unwrap();
        reads += 1;
    }
    all_notified.await.unwrap();
    assert!(reads >= 5, "only {reads} reads were answered meanwhile");
    server.shutdown().await.unwrap();
}

/// Otherwise its pings would not arrive, and its session would expire.
#[tokio::test]
async fn the_server_keeps_reading_from_a_throttled_client() {
    let dir = tempdir().unwrap();
    let disk = GatedDisk::new(MemoryFileSystem::new(), "log.");
    let mut config = Config::dev(dir.path(), 0);
    config.limits.outstanding_requests_max = NonZeroU32::MIN;
    config.core.session_timeout_max = config.core.session_timeout_min;
    config.core.snapshot_txns = 2;
    config.storage.pre_alloc_bytes = None;
    let server = Server::builder()
        .config(config)
        .file_system(disk.clone())
        .start()
        .await
        .unwrap();
    let mut client = open_session(server.local_addr()).await;
    disk.close_gate();
    // The log that is already open accepts some writes.
    let writes = async {
        loop {
            client.call_ok(create_children_request(1)).await.unwrap();
        }
    };
    tokio::select! {
        () = disk.wait_for_blocked_open() => {}
        () = writes => {}
    }
    client.send(&[create_children_request(1)]).await.unwrap();
    let reads = vec![get_data("/"); 3 * REQUESTS_PER_MESSAGE];
    client.send(&reads).await.unwrap();
    wait_until("the server reads more", async || {
        outstanding_requests(server.local_addr()).await > REQUESTS_PER_MESSAGE
    })
    .await;
    disk.open_gate();
    drop(client);
    server.shutdown().await.unwrap();
}
