//! How the client finds servers. It resolves names for every attempt, tries servers and addresses
//! in random order, and gives up silent ones in time.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use zk_client::{ClientBuilder, ErrorKind, HostPort, OpCode, Resolve, Stat, async_trait};
use zk_proto::{EventType, Request, Response};

use crate::fake::{FIRST_SESSION_ID, FakeConnector, FakeServer, client_builder, connect_with};

/// Answers of a name service, in order. The last one is repeated. Also records the requested names.
#[derive(Debug, Clone, Default)]
struct FakeResolver(Arc<Mutex<FakeResolverState>>);

#[derive(Debug, Default)]
struct FakeResolverState {
    answers: VecDeque<Vec<SocketAddr>>,
    looked_up_names: Vec<String>,
}

impl FakeResolver {
    fn new(answers: impl IntoIterator<Item = Vec<SocketAddr>>) -> Self {
        let names = Self::default();
        names.set_answers(answers);
        names
    }

    fn set_answers(&self, answers: impl IntoIterator<Item = Vec<SocketAddr>>) {
        self.0.lock().unwrap().answers = answers.into_iter().collect();
    }

    fn looked_up_names(&self) -> Vec<String> {
        self.0.lock().unwrap().looked_up_names.clone()
    }

    fn client_builder(&self, servers: &str) -> ClientBuilder {
        client_builder(servers)
            .backoff(Duration::from_millis(1))
            .max_backoff(Duration::from_millis(5))
            .resolver(self.clone())
    }
}

#[async_trait]
impl Resolve for FakeResolver {
    async fn resolve(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        let mut book = self.0.lock().unwrap();
        book.looked_up_names.push(host.to_string());
        let answer = match book.answers.len() {
            0 | 1 => book.answers.front().cloned(),
            _ => book.answers.pop_front(),
        };
        answer.ok_or_else(|| io::Error::other("the name is unknown"))
    }
}

/// An address without a listener.
fn unused_address() -> SocketAddr {
    FakeServer::start().address()
}

/// ZOOKEEPER-2184: the client must not keep an old address forever.
#[tokio::test(start_paused = true)]
async fn a_server_name_is_resolved_for_every_attempt() {
    let (before, after) = (FakeServer::start(), FakeServer::start());
    let gone = unused_address();
    let names = FakeResolver::new([vec![gone], vec![], vec![before.address()]]);
    let (client, connection) = tokio::join!(
        names.client_builder("zk.test").connect(),
        before.accept(FIRST_SESSION_ID)
    );
    let client = client.unwrap();
    assert_eq!(names.looked_up_names(), ["zk.test:2181"; 3]);
    // The server moves, and its name gets another address.
    names.set_answers([vec![after.address()]]);
    drop((connection, before));
    let (_connection, handshake) = after.read_handshake().await;
    assert_eq!(handshake.session_id, client.session().id());
    assert_eq!(names.looked_up_names(), ["zk.test:2181"; 4]);
}

/// If the name service fails together with a connection, the client must not lose its locks.
#[tokio::test(start_paused = true)]
async fn the_last_addresses_are_used_while_the_name_service_fails() {
    let fake = FakeServer::start();
    let names = FakeResolver::new([vec![fake.address()]]);
    let (client, connection) = tokio::join!(
        names.client_builder("zk.test").connect(),
        fake.accept(FIRST_SESSION_ID)
    );
    names.set_answers([]);
    drop(connection);
    let (_connection, handshake) = fake.read_handshake().await;
    assert_eq!(handshake.session_id, client.unwrap().session().id());
}

#[tokio::test(start_paused = true)]
async fn an_unknown_server_name_is_reported() {
    let names = FakeResolver::default();
    let builder = names.client_builder("zk.test:7");
    let error = builder.connect_timeout(Duration::from_millis(50)).connect();
    let ErrorKind::Unreachable(reason) = error.await.unwrap_err().kind().clone() else {
        panic!("the client reached something");
    };
    assert_eq!(reason, "zk.test:7: the name is unknown");
}

/// If all clients started with the first server, it would have to serve all of them.
#[tokio::test(start_paused = true)]
async fn every_client_tries_the_servers_in_random_order() {
    let mut orders = BTreeSet::new();
    for _ in 0..30 {
        let fake = FakeServer::start();
        let gone = unused_address();
        let names = FakeResolver::new([vec![gone], vec![gone], vec![fake.address()]]);
        let build = names.client_builder("a,b,c").connect();
        let (client, _connection) = tokio::join!(build, fake.accept(FIRST_SESSION_ID));
        let mut asked = names.looked_up_names();
        drop(client);
        orders.insert(asked.clone());
        // The client tries every server once before it tries one again.
        asked.sort();
        assert_eq!(asked, ["a:2181", "b:2181", "c:2181"]);
    }
    // If the order were random but all 30 clients had chosen the same one, the probability would be
    // 10⁻²².
    assert!(orders.len() > 1, "{orders:?}");
}

#[tokio::test(start_paused = true)]
async fn a_client_that_follows_the_members_uses_a_new_server() {
    let (named, joined) = (FakeServer::start(), FakeServer::start());
    let builder = named.client_builder().follow_members(true);
    let (client, mut connection) = tokio::join!(builder.connect(), named.accept(FIRST_SESSION_ID));
    let _client = client.unwrap();
    let (xid, _) = connection.expect_request(OpCode::GET_DATA).await;
    let members = format!(
        "server.1=127.0.0.1:2888:3888:participant;{}\nversion=0",
        joined.address()
    );
    let data = Response::Data(Some(members.into()), Stat::default());
    connection.reply(xid, Ok(data)).await;
    connection
        .send_event(EventType::NodeDataChanged, "/zookeeper/config")
        .await;
    connection.expect_request(OpCode::GET_DATA).await;
    drop((connection, named));
    joined.accept(FIRST_SESSION_ID).await;
}

#[tokio::test(start_paused = true)]
async fn after_silent_addresses_there_is_time_for_the_others() {
    let silent = SocketAddr::from(([127, 0, 0, 1], 0));
    // The order is random, so the silent addresses come first in some rounds.
    for _ in 0..6 {
        let fake = FakeServer::start();
        let names = FakeResolver::new([vec![silent, silent, silent, fake.address()]]);
        let builder = names.client_builder("zk.test");
        let build = builder
            .session_timeout(Duration::from_millis(900))
            .connect();
        let (client, _connection) = tokio::join!(build, fake.accept(FIRST_SESSION_ID));
        assert_eq!(
            names.looked_up_names().len(),
            1,
            "one lookup must return all addresses"
        );
        drop(client);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connector_replaces_tcp() {
    let connector = FakeConnector { buffer_bytes: 7 };
    let (fake, client, mut connection) = connect_with(|builder| builder.connector(connector)).await;
    let data = "x".repeat(10_000);
    // The client writes a long request while it reads a long reply.
    let read = client.get("/a").submit();
    let written = client.set("/a", data.clone()).submit();
    let (xid, _) = connection.expect_request(OpCode::GET_DATA).await;
    let reply = Response::Data(Some(data.clone().into()), Stat::default());
    connection.reply(xid, Ok(reply)).await;
    let (xid, request) = connection.expect_request(OpCode::SET_DATA).await;
    assert!(matches!(request, Request::SetData { data: Some(sent), .. } if sent == data));
    connection
        .reply(xid, Ok(Response::Stat(Stat::default())))
        .await;
    assert_eq!(read.await.unwrap().data, data);
    written.await.unwrap();
    // The client notices the end of the stream and connects again.
    drop(connection);
    let (_connection, handshake) = fake.read_handshake().await;
    assert_eq!(handshake.session_id, client.session().id());
}

/// Each attempt at a silent address uses up a part of the lease.
#[tokio::test(start_paused = true)]
async fn an_address_that_stayed_silent_is_tried_last() {
    let [a, b, silent] = [(); 3].map(|()| FakeServer::start());
    let names = FakeResolver::new([[&a, &b, &silent].map(FakeServer::address).to_vec()]);
    let mut unanswered = Vec::new();
    let mut accept = async || loop {
        tokio::select! {
            connection = a.accept(FIRST_SESSION_ID) => return connection,
            connection = b.accept(FIRST_SESSION_ID) => return connection,
            connection = silent.read_handshake() => unanswered.push(connection),
        }
        assert_eq!(unanswered.len(), 1, "tried the silent address again");
    };
    let (client, mut connection) =
        tokio::join!(names.client_builder("zk.test").connect(), accept());
    let client = client.unwrap();
    // The order of the addresses is random.
    for _ in 0..20 {
        let answer = connection.expect_exists("/a", FIRST_SESSION_ID);
        tokio::join!(client.exists("/a"), answer).0.unwrap();
        drop(connection);
        connection = accept().await;
    }
}

#[cfg(feature = "sasl")]
#[tokio::test]
async fn a_client_outlasts_refused_logins_and_uses_a_changed_password() {
    use zk_client::{Client, ClientLogin};
    use zk_testkit::{Ensemble, FaultProxy};

    let mut ensemble = Ensemble::builder(3).secured().start().await.unwrap();
    let plain_address = ensemble.member(1).server().local_addr();
    let proxy = FaultProxy::start(plain_address).await.unwrap();
    let login = |password| ClientLogin::digest_md5("client", password);
    let builder = Client::builder().servers(proxy.connect_string());
    let builder = builder
        .backoff(Duration::from_millis(1))
        .max_backoff(Duration::from_millis(5));
    let refused = builder.clone().sasl(login("wrong")).connect().await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::AuthFailed);

    let zk = builder
        .sasl(login("client-password"))
        .connect()
        .await
        .unwrap();
    let session = zk.session();
    zk.set_credentials(login("wrong")).unwrap();
    session.exists("/").await.unwrap();
    proxy.cut_connections();
    // Each login has two requests, so these are more refusals than a new client accepts.
    for _ in 0..20 {
        proxy.wait_for_request(OpCode::SASL).await;
    }
    zk.set_credentials(login("client-password")).unwrap();
    let identities = session.who_am_i().await.unwrap();
    assert!(identities.iter().any(|id| id.scheme == "sasl"));
}

/// Takes 5 s for each lookup, as glibc does while its first name server is down.
#[derive(Debug)]
struct SlowResolver(FakeResolver);

#[async_trait]
impl Resolve for SlowResolver {
    async fn resolve(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        tokio::time::sleep(Duration::from_secs(5)).await;
        self.0.resolve(host).await
    }
}

#[tokio::test(start_paused = true)]
async fn slow_lookups_find_a_server_and_follow_it_when_it_moves() {
    for servers in ["a", "a,b,c", "a,b,c,d,e"] {
        let (before, after) = (FakeServer::start(), FakeServer::start());
        let names = FakeResolver::new([vec![before.address()]]);
        let builder = client_builder(servers).resolver(SlowResolver(names.clone()));
        let connect = builder.connect_timeout(Duration::from_secs(6)).connect();
        let (client, connection) = tokio::join!(connect, before.accept(FIRST_SESSION_ID));
        names.set_answers([vec![after.address()]]);
        drop((connection, before));
        let (_connection, handshake) = after.read_handshake().await;
        assert_eq!(handshake.session_id, client.unwrap().session().id());
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_connects_in_the_background_outlasts_refused_identities() {
    let fake = FakeServer::start();
    let builder = fake.client_builder().auth("digest", "user:password");
    let zk = builder.connect_in_background().unwrap();
    // These are more refusals than `connect` accepts.
    for _ in 0..10 {
        let mut connection = fake.accept(FIRST_SESSION_ID).await;
        connection
            .reject_request(OpCode::AUTH, zk_client::ErrorCode::AUTH_FAILED)
            .await;
    }
    assert_ne!(zk.state(), zk_client::State::Closed);
}
