//! Tests of the behaviour at each limit, and that the limits hold.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use tempfile::tempdir;
use tokio::time::timeout;
use zk_proto::{
    CreateMode, ErrorCode, MultiOp, Request, Response, Xid, write_frame, write_request,
};
use zk_server::{Config, Server};
use zk_storage::memory::MemoryFileSystem;
use zk_testkit::raw::{AsyncRawClient, get_data};

use crate::common::gated_disk::GatedDisk;
use crate::common::{
    WAIT_MAX, assert_contains, create_ephemeral, create_request, create_request_with_mode,
    exists_watch_request, mntr_value, open_connection, open_session, outstanding_requests,
    reply_code, send_four_letter_word, start_temp_server, start_with_session, wait_until,
};

fn zeroed_frame(bytes: usize) -> BytesMut {
    let mut out = BytesMut::new();
    write_frame(&mut out, |out| out.put_bytes(0, bytes));
    out
}

#[tokio::test]
async fn the_length_of_a_long_frame_before_login_closes_the_connection() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    let mut client = open_connection(server.local_addr()).await;
    client.send_bytes(&4097_u32.to_be_bytes()).await.unwrap();
    client.wait_for_close().await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_long_frame_after_login_closes_only_its_own_connection() {
    let (_dir, server, mut client) = start_with_session(|config| {
        config.limits.frame_bytes_max = NonZeroUsize::new(2000).unwrap();
    })
    .await;
    let mut other = open_session(server.local_addr()).await;
    let request = create_request("/a", &[1; 1900]);
    client.call_ok(request).await.unwrap();
    client.send_bytes(&zeroed_frame(2001)).await.unwrap();
    client.wait_for_close().await.unwrap();
    other.call_ok(get_data("/a")).await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_frame_that_is_shorter_than_a_header_closes_the_connection() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    client.send_bytes(&zeroed_frame(7)).await.unwrap();
    client.wait_for_close().await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_connection_without_a_handshake_is_closed_at_the_deadline() {
    const DEADLINE: Duration = Duration::from_secs(600);
    let (_dir, server) = start_temp_server(|config| {
        config.limits.handshake_deadline = DEADLINE;
        config.core.session_timeout_min = 2 * DEADLINE;
        config.core.session_timeout_max = 2 * DEADLINE;
    })
    .await;
    let silent = open_connection(server.local_addr()).await;
    let mut slow = open_connection(server.local_addr()).await;
    slow.send_bytes(&[0, 0, 0, 45, 0]).await.unwrap();
    // The server accepts in order, so all three deadlines run when this session is open.
    let mut client = open_session(server.local_addr()).await;
    tokio::time::pause();
    tokio::time::advance(DEADLINE).await;
    tokio::time::resume();
    silent.wait_for_close().await.unwrap();
    slow.wait_for_close().await.unwrap();
    let mntr = send_four_letter_word(server.local_addr(), "mntr").await;
    assert_contains(&mntr, "zk_sessionless_connections_expired\t2\n");
    client.call_ok(Request::Ping).await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_connections_from_one_address_are_limited() {
    let (_dir, server) = start_temp_server(|config| {
        config.limits.connections_per_address_max = NonZeroU32::new(2);
    })
    .await;
    let first = open_session(server.local_addr()).await;
    let _second = open_session(server.local_addr()).await;
    let third = open_connection(server.local_addr()).await;
    third.wait_for_close().await.unwrap();
    drop(first);
    // The server notices the closed connection only when it reads from it. Until then it also
    // rejects the next attempt.
    let is_accepted = async || AsyncRawClient::connect(server.local_addr()).await.is_ok();
    wait_until("a free connection", is_accepted).await;
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_connections_from_all_addresses_are_limited() {
    let (_dir, server) = start_temp_server(|config| {
        config.limits.connections_max = NonZeroU32::new(1);
    })
    .await;
    let _first = open_session(server.local_addr()).await;
    let second = open_connection(server.local_addr()).await;
    second.wait_for_close().await.unwrap();
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_multi_can_fill_a_frame() {
    const OPS: usize = 55_000;
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    let check = MultiOp::Check {
        path: "/".to_owned(),
        version: -1,
    };
    let request = Request::Multi(vec![check; OPS]);
    let reply = client.call_ok(request).await.unwrap();
    assert!(matches!(reply, Response::Multi(results) if results.len() == OPS));
    server.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_flood_of_watches_is_never_refused_and_costs_only_its_client_the_connection() {
    let (_dir, server, mut flooder) =
        start_with_session(|config| config.core.memory.memory_bytes = 8 << 20).await;
    let mut bystander = open_session(server.local_addr()).await;
    bystander.call_ok(exists_watch_request("/")).await.unwrap();
    let name = "x".repeat(10_000);
    for count in 0.. {
        let request = exists_watch_request(&format!("/{count}{name}"));
        let sent = flooder.send(&[request]).await;
        let Ok(header) = sent.and(flooder.receive_header().await) else {
            assert!(count > 300, "{count} watches have filled the memory");
            break;
        };
        assert_eq!(header.err, ErrorCode::NO_NODE);
        assert!(count < 800, "the watches exceed the memory");
    }
    bystander.call_ok(get_data("/")).await.unwrap();
    server.shutdown().await.unwrap();
}

/// The client sends far more requests than the server accepts at a time, and reads no reply. So the
/// server stops reading from it, and its memory stays within the limit.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_server_stops_reading_from_a_client_that_reads_no_replies() {
    let (_dir, server, mut client) = start_with_session(|_| {}).await;
    let request = create_request("/a", &[1; 1 << 19]);
    client.call_ok(request).await.unwrap();
    let mut one = BytesMut::new();
    write_request(&mut one, Xid(9), &get_data("/a"));
    // Socket buffers hold a few MB at most. If the server continued to read, the client could write
    // all of this.
    let flood = one.repeat(1_000_000);
    let took_all = timeout(Duration::from_secs(2), client.send_bytes(&flood)).await;
    assert!(took_all.is_err(), "the server must stop reading");
    let mut other = open_session(server.local_addr()).await;
    other.call_ok(get_data("/a")).await.unwrap();
    drop(client);
    server.shutdown().await.unwrap();
}

/// Sends requests whose replies are larger than the socket buffers, and closeSession after them.
/// The client reads nothing until the session has ended. Returns the client and the number of
/// replies that it must receive.
async fn close_session_with_unread_replies(address: SocketAddr) -> (AsyncRawClient, usize) {
    const REPLY_COUNT: usize = 30;
    let mut client = open_session(address).await;
    let mut other = open_session(address).await;
    // With more data, the closeSession would not pass the reads.
    let data = vec![1; 200_000];
    client.call_ok(create_request("/a", &data)).await.unwrap();
    create_ephemeral(&mut client, "/e").await;
    // Behind a write, the reads do not wait until the client takes the earlier replies.
    let mut requests = vec![create_request("/b", b"")];
    requests.extend(vec![get_data("/a"); REPLY_COUNT]);
    requests.push(Request::CloseSession);
    client.send(&requests).await.unwrap();
    loop {
        if reply_code(&mut other, get_data("/e")).await == ErrorCode::NO_NODE {
            return (client, REPLY_COUNT + 2);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_is_outstanding_after_all_replies_of_a_closed_session() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    let (mut client, replies) = close_session_with_unread_replies(server.local_addr()).await;
    for _ in 0..replies {
        client.receive_header().await.unwrap();
    }
    client.wait_for_close().await.unwrap();
    assert_eq!(outstanding_requests(server.local_addr()).await, 0);
    server.shutdown().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_client_receives_all_replies_of_a_closed_session() {
    let (_dir, server) = start_temp_server(|_| {}).await;
    let (mut client, replies) = close_session_with_unread_replies(server.local_addr()).await;
    for _ in 0..replies {
        tokio::time::sleep(Duration::from_millis(100)).await;
        client.receive_header().await.unwrap();
    }
    client.wait_for_close().await.unwrap();
    server.shutdown().await.unwrap();
}

/// A client does not request each event. So the server cannot stop them by reading no requests, and
/// must close the connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_too_many_unread_events_is_disconnected() {
    let (_dir, server, mut lazy) = start_with_session(|config| {
        config.core.memory.client_bytes = Some(4 << 20);
    })
    .await;
    let add_watch = Request::AddWatch(zk_proto::AddWatch {
        path: "/".to_owned(),
        mode: 1,
    });
    lazy.call_ok(add_watch).await.unwrap();
    let mut busy = open_session(server.local_addr()).await;
    let long = "x".repeat(30_000);
    for number in 0.. {
        // The events then have 60 MB, far more than the limit and the buffers of the sockets.
        assert!(number < 1_000, "the server keeps the lazy client");
        let path = format!("/{long}{number}");
        busy.call_ok(create_request(&path, b"")).await.unwrap();
        let request = Request::Delete { path, version: -1 };
        busy.call_ok(request).await.unwrap();
        if number % 10 == 0 {
            let cons = send_four_letter_word(server.local_addr(), "cons").await;
            if cons.matches("sid=").count() == 1 {
                break;
            }
        }
    }
    while lazy.receive_frame().await.unwrap().is_some() {}
    let response = busy.call_ok(get_data("/")).await.unwrap();
    assert!(matches!(response, Response::Data(..)));
    server.shutdown().await.unwrap();
}

/// The disk of the log hangs while more data waits for it than the server accepts at a time.
#[tokio::test]
async fn a_slow_disk_delays_only_the_clients_that_write() {
    const WRITERS: usize = 80;
    let dir = tempdir().unwrap();
    let disk = GatedDisk::new(MemoryFileSystem::new(), "log.");
    let mut config = Config::dev(dir.path(), 0);
    config.limits.connections_per_address_max = None;
    config.core.snapshot_txns = 2;
    config.storage.pre_alloc_bytes = None;
    config.core.session_timeout_min = 20 * WAIT_MAX;
    config.core.session_timeout_max = 20 * WAIT_MAX;
    let builder = Server::builder().config(config).file_system(disk.clone());
    let server = builder.start().await.unwrap();
    let mut reader = open_session(server.local_addr()).await;
    let mut writers = Vec::new();
    for _ in 0..WRITERS {
        writers.push(open_session(server.local_addr()).await);
    }
    disk.close_gate();
    let write =
        |data: &[u8]| create_request_with_mode("/-", data, CreateMode::PersistentSequential);
    let (first, others) = writers.split_first_mut().unwrap();
    // The log that is already open accepts some writes.
    let writes = async {
        loop {
            first.call_ok(write(b"")).await.unwrap();
        }
    };
    tokio::select! {
        () = disk.wait_for_blocked_open() => {}
        () = writes => {}
    }
    let count_logged = async || {
        let count = mntr_value(server.local_addr(), "sync_processor_request_queued");
        count.await.unwrap()
    };
    let expected_logged = count_logged().await + others.len() as u64;
    for writer in others {
        writer.send(&[write(&[7; 1_000_000])]).await.unwrap();
    }
    let all_wait = async || outstanding_requests(server.local_addr()).await >= WRITERS;
    wait_until("all writes are outstanding", all_wait).await;
    // A write is outstanding from the moment it is read, but only the log's queue counts its bytes.
    let all_are_logged = async || count_logged().await >= expected_logged;
    wait_until("all writes wait for the disk", all_are_logged).await;
    reader.call_ok(Request::Ping).await.unwrap();
    reader.call_ok(get_data("/")).await.unwrap();
    // The server reads no further requests from a client whose write is waiting.
    let (busy, _) = writers.split_first_mut().unwrap();
    busy.send(&[get_data("/")]).await.unwrap();
    reader.call_ok(Request::Ping).await.unwrap();
    assert_eq!(outstanding_requests(server.local_addr()).await, WRITERS);
    disk.open_gate();
    for writer in &mut writers {
        assert_eq!(writer.receive_header().await.unwrap().err, ErrorCode::OK);
    }
    server.shutdown().await.unwrap();
}
