//! Servers, requests and waits that the tests share.

pub(crate) mod gated_disk;
pub(crate) mod secured;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use tempfile::{TempDir, tempdir};
use tokio::time::{sleep, timeout};
use zk_proto::{Auth, ConnectRequest, Create, CreateMode, ErrorCode, OpCode, Request, Xid};
use zk_server::{
    Config, DataError, RunningServer, Server, ServerError, ServerStatus, raise_file_limit,
};
use zk_storage::OpenError;
use zk_testkit::raw::{AsyncRawClient, create_op, is_disconnect, send_four_letter_word_async};
use zk_testkit::{Ensemble, Member};

/// A time limit against hangs. It is shorter than a session, so an expiry ends no wait.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(30);

/// Starts a server on a free port. `change` edits its configuration.
pub(crate) async fn start_server(dir: &Path, change: impl FnOnce(&mut Config)) -> RunningServer {
    let mut config = Config::dev(dir, 0);
    change(&mut config);
    start_when_unlocked(config).await.unwrap()
}

/// Starts a server in a temporary directory. Keep the directory until the server has stopped.
pub(crate) async fn start_temp_server(
    change: impl FnOnce(&mut Config),
) -> (TempDir, RunningServer) {
    let dir = tempdir().unwrap();
    let server = start_server(dir.path(), change).await;
    (dir, server)
}

/// Like [`start_temp_server`], and opens a session.
pub(crate) async fn start_with_session(
    change: impl FnOnce(&mut Config),
) -> (TempDir, RunningServer, AsyncRawClient) {
    let (dir, server) = start_temp_server(change).await;
    let client = open_session(server.local_addr()).await;
    (dir, server, client)
}

/// A child process of another test shares all open files until its `exec`. So the lock of a
/// directory can outlast its server.
pub(crate) async fn start_when_unlocked(config: Config) -> Result<RunningServer, ServerError> {
    raise_file_limit();
    let start = async {
        loop {
            match Server::builder().config(config.clone()).start().await {
                Err(ServerError::Data(DataError::DataDir(OpenError::Locked { .. }))) => {}
                result => return result,
            }
        }
    };
    timeout(WAIT_MAX, start)
        .await
        .expect("the lock is released")
}

/// Creates an ensemble of `size` members, and starts those with these ids.
pub(crate) async fn start_members(size: u8, ids: &[u8], change: fn(&mut Config)) -> Ensemble {
    let builder = Ensemble::builder(size).settings(change);
    let mut ensemble = builder.build().await.unwrap();
    for &id in ids {
        ensemble.member(id).start().await.unwrap();
    }
    ensemble
}

pub(crate) async fn stop_ensemble(mut ensemble: Ensemble) {
    timeout(WAIT_MAX, ensemble.stop()).await.unwrap().unwrap();
}

pub(crate) async fn wait_for_status(member: &Member, accepts: impl FnMut(&ServerStatus) -> bool) {
    let status = timeout(WAIT_MAX, member.server().wait_until(accepts)).await;
    status.expect("in time").expect("the member runs");
}

pub(crate) async fn wait_until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !condition().await {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(WAIT_MAX, poll).await.expect(what);
}

pub(crate) async fn open_connection(address: SocketAddr) -> AsyncRawClient {
    AsyncRawClient::open(address).await.unwrap()
}

pub(crate) async fn open_session(address: SocketAddr) -> AsyncRawClient {
    AsyncRawClient::connect(address).await.unwrap()
}

/// Waits until a member serves clients, and opens a session that passes no relay.
pub(crate) async fn open_session_at(member: &Member) -> AsyncRawClient {
    wait_for_status(member, |status| status.is_serving).await;
    open_session(member.server().local_addr()).await
}

/// Returns `None` if the server closes the connection without an answer.
pub(crate) async fn try_handshake(
    address: SocketAddr,
    request: &ConnectRequest,
) -> Option<AsyncRawClient> {
    match AsyncRawClient::handshake(address, request).await {
        Err(error) if is_disconnect(&error) => None,
        client => Some(client.unwrap()),
    }
}

/// Sends requests, and returns whether the connection was still open.
pub(crate) async fn try_send(client: &mut AsyncRawClient, requests: &[Request]) -> bool {
    let sent = client.send(requests).await;
    assert!(sent.as_ref().err().is_none_or(is_disconnect), "{sent:?}");
    sent.is_ok()
}

/// Sends a request and returns the error code of the reply.
pub(crate) async fn reply_code(client: &mut AsyncRawClient, request: Request) -> ErrorCode {
    client.call(request).await.unwrap().header.err
}

pub(crate) async fn assert_no_node(client: &mut AsyncRawClient, request: Request) {
    assert_eq!(reply_code(client, request).await, ErrorCode::NO_NODE);
}

pub(crate) async fn create_ephemeral(client: &mut AsyncRawClient, path: &str) {
    let request = create_ephemeral_request(path);
    client.call_ok(request).await.unwrap();
}

/// Receives the next frame, which must be a watch event.
pub(crate) async fn receive_event(client: &mut AsyncRawClient) {
    let header = client.receive_header().await.unwrap();
    assert_eq!(header.xid, Xid::NOTIFICATION);
}

pub(crate) fn connect_request() -> ConnectRequest {
    ConnectRequest::new(2 * WAIT_MAX)
}

pub(crate) fn resume_request(client: &AsyncRawClient) -> ConnectRequest {
    connect_request().with_session(client.session().session_id, &client.session().password)
}

/// A request for a persistent znode.
pub(crate) fn create_request(path: &str, data: &[u8]) -> Request {
    create_request_with_mode(path, data, CreateMode::Persistent)
}

pub(crate) fn create_ephemeral_request(path: &str) -> Request {
    create_request_with_mode(path, b"", CreateMode::Ephemeral)
}

pub(crate) fn create_request_with_mode(path: &str, data: &[u8], mode: CreateMode) -> Request {
    let (op, create) = (OpCode::CREATE, create_op(path, Some(data), mode));
    Request::Create(Create { op, ..create })
}

pub(crate) fn create_ttl_request(path: &str, ttl_ms: i64) -> Request {
    let create = create_op(path, None, CreateMode::PersistentWithTtl);
    Request::Create(Create { ttl_ms, ..create })
}

pub(crate) fn clear_data_request(path: &str) -> Request {
    Request::SetData {
        path: path.to_owned(),
        data: None,
        version: -1,
    }
}

pub(crate) fn exists_watch_request(path: &str) -> Request {
    let path = path.to_owned();
    Request::Exists { path, watch: true }
}

pub(crate) fn digest_auth_request(credentials: &'static str) -> Request {
    Request::Auth(Auth {
        kind: 0,
        scheme: "digest".to_owned(),
        auth: credentials.as_bytes().into(),
    })
}

/// Sends a four-letter word and returns the complete answer.
pub(crate) async fn send_four_letter_word(address: SocketAddr, word: &str) -> String {
    send_four_letter_word_async(address, word).await.unwrap()
}

/// The value of a whole number in `mntr`, by its name without `zk_`.
pub(crate) async fn mntr_value(address: SocketAddr, name: &str) -> Option<u64> {
    let mntr = send_four_letter_word(address, "mntr").await;
    assert_contains(&mntr, "zk_server_state");
    let prefix = format!("zk_{name}\t");
    let value = mntr.lines().find_map(|line| line.strip_prefix(&prefix));
    value.map(|value| value.parse().unwrap())
}

pub(crate) async fn assert_answer(address: SocketAddr, word: &str, expected: &str) {
    let answer = send_four_letter_word(address, word).await;
    assert_eq!(answer, expected, "{word}");
}

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in: {text}");
}

/// The number of requests that the server has read and not answered yet.
pub(crate) async fn outstanding_requests(address: SocketAddr) -> usize {
    let srvr = send_four_letter_word(address, "srvr").await;
    let mut lines = srvr.lines();
    let count = lines.find_map(|line| line.strip_prefix("Outstanding: "));
    count.expect("the server serves").parse().unwrap()
}
