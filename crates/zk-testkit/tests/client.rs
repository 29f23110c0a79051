//! Tests of the client while servers fail.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;
use zk_client::{Client, ErrorKind, HostPort, Resolve, async_trait};
use zk_testkit::{FaultProxy, OpCode, TestServer};

/// One name for several servers, like a headless service in Kubernetes.
#[derive(Debug)]
struct FixedResolver(Vec<SocketAddr>);

#[async_trait]
impl Resolve for FixedResolver {
    async fn resolve(&self, _: &HostPort) -> io::Result<Vec<SocketAddr>> {
        Ok(self.0.clone())
    }
}

/// A paused server still accepts connections. The client must find another server before its lease
/// ends, because then other clients could get its locks.
#[tokio::test]
#[ignore = "real time: cargo xtask test slow"]
async fn a_client_keeps_its_lease_if_one_server_of_a_shared_name_is_silent() {
    let server = TestServer::start().await.unwrap();
    let mut proxies = Vec::new();
    for _ in 0..3 {
        proxies.push(server.proxy().await.unwrap());
    }
    let name = FixedResolver(proxies.iter().map(FaultProxy::address).collect());
    let zk = Client::builder().servers("ensemble").resolver(name);
    let zk = zk.session_timeout(Duration::from_secs(3)).connect();
    let zk = zk.await.unwrap();
    let session = zk.session();
    let lease = session.lease();
    // The order of the servers is random.
    for silent in proxies.iter().chain(&proxies) {
        lease.renewed().await;
        let valid_until = session.valid_until();
        let silence = silent.stall_new_connections();
        proxies.iter().for_each(FaultProxy::cut_connections);
        session.sync("/").await.unwrap();
        assert!(Instant::now() < valid_until);
        drop(silence);
    }
}

const WRITER_COUNT: u64 = 3;
const INCREMENTS_PER_WRITER: u64 = 20;

async fn increment_counter(zk: &Client) {
    loop {
        let counter = zk.get("/counter").await.unwrap();
        let number = std::str::from_utf8(&counter.data).unwrap();
        let next = number.parse::<u64>().unwrap() + 1;
        let set = zk.set("/counter", next.to_string());
        let set = set.version(counter.stat.version);
        match zk.txn().op(set).commit_once().await {
            Ok(_) => return,
            Err(error) => assert_eq!(error.kind(), ErrorKind::BadVersion, "{error}"),
        }
    }
}

async fn increment_with_lost_replies(proxy: FaultProxy) {
    let zk = Client::builder().servers(proxy.connect_string());
    let zk = zk.connect().await.unwrap();
    for round in 0..INCREMENTS_PER_WRITER {
        let fault = (round % 3 == 0).then(|| proxy.drop_reply(OpCode::MULTI));
        increment_counter(&zk).await;
        if let Some(fault) = fault {
            fault.wait_until_triggered().await;
        }
    }
}

#[tokio::test]
async fn lost_replies_do_not_repeat_or_lose_an_increment() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.create("/counter", "0").await.unwrap();
    let mut writers = Vec::new();
    for _ in 0..WRITER_COUNT {
        writers.push(tokio::spawn(increment_with_lost_replies(
            server.proxy().await.unwrap(),
        )));
    }
    for writer in writers {
        writer.await.unwrap();
    }
    let counter = zk.get("/counter").await.unwrap();
    let expected = (WRITER_COUNT * INCREMENTS_PER_WRITER).to_string();
    assert_eq!(&counter.data[..], expected.as_bytes());
}

#[zk_testkit::test(check_leaks)]
async fn the_error_of_a_rejected_transaction_has_the_zxid_of_its_reply(zk: Client) {
    let earlier = zk.set("/", "1").await.unwrap().mzxid;
    let error = zk.txn().delete("/missing").await.unwrap_err();
    assert!(error.zxid() >= earlier, "{}", error.zxid());
}
