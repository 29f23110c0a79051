//! Tests that each fault occurs only at the chosen operation. The server in these tests answers
//! every request with success, so only the proxy can cause an error.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use futures::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use zk_proto::{
    ConnectRequest, ConnectResponse, ErrorCode, OpCode, Reader, Record, ReplyHeader, Request,
    RequestHeader, Response, SessionId, Zxid, session_password, split_frame, write_frame,
};
use zk_testkit::raw::AsyncRawClient;
use zk_testkit::{Direction, FaultProxy, FrameContent};

struct FakeServer {
    address: SocketAddr,
    requests: Arc<AtomicUsize>,
}

impl FakeServer {
    async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&requests);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve_connection(stream, Arc::clone(&counter)));
            }
        });
        Self { address, requests }
    }

    fn request_count(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }
}

/// Serves one connection. It resumes every requested session, and a new session has the id 1.
async fn serve_connection(mut stream: TcpStream, requests: Arc<AtomicUsize>) -> io::Result<()> {
    let (mut input, mut connected) = (BytesMut::new(), false);
    loop {
        while let Some(frame) = split_frame(&mut input, 1 << 20).unwrap() {
            let mut reader = Reader::new(&frame);
            let mut output = BytesMut::new();
            if connected {
                let request = RequestHeader::decode(&mut reader).unwrap();
                requests.fetch_add(1, Ordering::SeqCst);
                let reply = ReplyHeader {
                    xid: request.xid,
                    zxid: Zxid(1),
                    err: ErrorCode::OK,
                };
                write_frame(&mut output, |out| reply.encode(out));
            } else {
                let connect = ConnectRequest::decode(&mut reader).unwrap();
                let session_id = SessionId(connect.session_id.0.max(1));
                let response = ConnectResponse {
                    protocol_version: 0,
                    timeout_ms: connect.timeout_ms,
                    session_id,
                    password: session_password(session_id).to_vec().into(),
                    read_only: Some(false),
                    disconnect: None,
                    has_extensions: false,
                };
                write_frame(&mut output, |out| response.encode(out));
                connected = true;
            }
            stream.write_all(&output).await?;
        }
        if stream.read_buf(&mut input).await? == 0 {
            return Ok(());
        }
    }
}

async fn connect_through_proxy() -> (FakeServer, FaultProxy, AsyncRawClient) {
    let server = FakeServer::start().await;
    let proxy = FaultProxy::start(server.address).await.unwrap();
    let session = open_session(&proxy).await.unwrap();
    (server, proxy, session)
}

async fn open_session(proxy: &FaultProxy) -> io::Result<AsyncRawClient> {
    AsyncRawClient::connect(proxy.address()).await
}

fn delete_request() -> Request {
    Request::Delete {
        path: "/a".into(),
        version: -1,
    }
}

#[tokio::test]
async fn frames_are_recorded_in_order() {
    let (_server, proxy, mut session) = connect_through_proxy().await;
    let seen = proxy.wait_for_request(OpCode::DELETE);
    assert_eq!(
        session.call_ok(delete_request()).await.unwrap(),
        Response::Empty
    );
    assert_eq!(seen.await.connection, 0);
    let frames: Vec<_> = proxy
        .frames()
        .into_iter()
        .map(|frame| frame.content)
        .collect();
    assert!(matches!(
        &frames[..],
        [
            FrameContent::Connect(_),
            FrameContent::Connected(_),
            FrameContent::Request { request, .. },
            FrameContent::Reply { op: OpCode::DELETE, response: Some(Response::Empty), .. },
        ] if *request == delete_request()
    ));
}

#[tokio::test]
async fn the_server_receives_a_request_whose_reply_is_dropped() {
    let (server, proxy, mut session) = connect_through_proxy().await;
    let fault = proxy.drop_reply(OpCode::DELETE);
    session.call_ok(Request::Ping).await.unwrap();
    session.call(delete_request()).await.unwrap_err();
    fault.wait_until_triggered().await;
    assert_eq!(server.request_count(), 2);
    proxy.wait_for_connections(0).await;
    let mut again = open_session(&proxy).await.unwrap();
    again.call_ok(delete_request()).await.unwrap();
}

#[tokio::test]
async fn a_reply_counts_as_dropped_if_its_connection_is_cut_first() {
    let (_server, proxy, mut session) = connect_through_proxy().await;
    let fault = proxy.drop_reply(OpCode::DELETE);
    let _hold = proxy.pause_frames(Direction::ToClient);
    let passed = proxy.wait_for_request(OpCode::DELETE);
    let cut = async {
        passed.await;
        proxy.cut_connections();
    };
    let (called, ()) = tokio::join!(session.call(delete_request()), cut);
    called.unwrap_err();
    fault.wait_until_triggered().await;
}

#[tokio::test]
async fn a_dropped_request_never_reaches_the_server() {
    let (server, proxy, mut session) = connect_through_proxy().await;
    let fault = proxy.drop_request(OpCode::DELETE);
    session.call(delete_request()).await.unwrap_err();
    fault.wait_until_triggered().await;
    assert_eq!(server.request_count(), 0);
}

#[tokio::test]
async fn a_request_can_be_answered_with_an_error() {
    let (_server, proxy, mut session) = connect_through_proxy().await;
    let fault = proxy.inject_error(OpCode::DELETE, ErrorCode::THROTTLED_OP);
    session.call_ok(Request::Ping).await.unwrap();
    let answer = session.call(delete_request()).await.unwrap();
    assert_eq!(answer.header.err, ErrorCode::THROTTLED_OP);
    fault.wait_until_triggered().await;
    session.call_ok(delete_request()).await.unwrap();
}

#[tokio::test]
async fn a_silent_proxy_answers_when_the_silence_ends() {
    let (_server, proxy, mut session) = connect_through_proxy().await;
    let silence = proxy.stall_new_connections();
    let opening = open_session(&proxy);
    let answered = async {
        proxy.wait_for_connections(2).await;
        session.call_ok(delete_request()).await.unwrap();
        let connected =
            |frame: &zk_testkit::Frame| matches!(frame.content, FrameContent::Connected(_));
        let frames = proxy.frames();
        assert_eq!(frames.iter().filter(|frame| connected(frame)).count(), 1);
        drop(silence);
    };
    let (opened, ()) = tokio::join!(opening, answered);
    opened.unwrap();
}

#[tokio::test]
async fn a_fault_whose_handle_is_dropped_never_occurs() {
    let (_server, proxy, mut session) = connect_through_proxy().await;
    drop(proxy.drop_reply(OpCode::DELETE));
    drop(proxy.drop_request(OpCode::DELETE));
    drop(proxy.cut_after_bytes(Direction::ToServer, 1));
    session.call_ok(delete_request()).await.unwrap();
}

#[tokio::test]
async fn a_cut_ends_only_the_existing_connections() {
    let (_server, proxy, mut session) = connect_through_proxy().await;
    proxy.cut_connections();
    session.call(delete_request()).await.unwrap_err();
    let mut again = open_session(&proxy).await.unwrap();
    again.call_ok(delete_request()).await.unwrap();
}

#[tokio::test]
async fn cut_after_forwards_exactly_the_given_number_of_bytes() {
    let server = FakeServer::start().await;
    let proxy = FaultProxy::start(server.address).await.unwrap();
    let response_bytes = 4 + 37;
    for (bytes, is_complete) in [(response_bytes - 1, false), (response_bytes, true)] {
        let fault = proxy.cut_after_bytes(Direction::ToClient, bytes);
        let mut stream = TcpStream::connect(proxy.address()).await.unwrap();
        let connect = ConnectRequest::new(Duration::from_secs(1));
        let mut output = BytesMut::new();
        write_frame(&mut output, |out| connect.encode(out));
        stream.write_all(&output).await.unwrap();
        let mut input = BytesMut::new();
        while stream.read_buf(&mut input).await.is_ok_and(|read| read > 0) {}
        fault.wait_until_triggered().await;
        assert_eq!(input.len(), bytes);
        assert_eq!(split_frame(&mut input, 100).unwrap().is_some(), is_complete);
    }
}

#[tokio::test]
async fn paused_frames_pass_when_they_are_released() {
    let (server, proxy, mut session) = connect_through_proxy().await;
    let hold = proxy.pause_frames(Direction::ToClient);
    let passed = proxy.wait_for_request(OpCode::DELETE);
    let mut call = Box::pin(session.call_ok(delete_request()));
    assert!((&mut call).now_or_never().is_none());
    passed.await;
    assert!((&mut call).now_or_never().is_none());
    drop(hold);
    call.await.unwrap();
    let hold = proxy.pause_frames(Direction::ToServer);
    assert!(session.call(delete_request()).now_or_never().is_none());
    assert_eq!(server.request_count(), 1);
    let passed = proxy.wait_for_request(OpCode::DELETE);
    drop(hold);
    passed.await;
}

#[tokio::test]
async fn delayed_frames_arrive_late() {
    let (_server, proxy, mut session) = connect_through_proxy().await;
    let before = tokio::time::Instant::now();
    proxy.delay_frames(Direction::ToServer, Duration::from_millis(200));
    session.call_ok(delete_request()).await.unwrap();
    assert!(before.elapsed() >= Duration::from_millis(200));
}

#[tokio::test]
async fn refused_connections_get_no_session() {
    let (_server, proxy, mut session) = connect_through_proxy().await;
    let refusal = proxy.refuse_connections();
    open_session(&proxy).await.unwrap_err();
    session.call_ok(delete_request()).await.unwrap();
    drop(refusal);
    open_session(&proxy).await.unwrap();
}

#[tokio::test]
async fn an_attempt_to_resume_can_open_a_new_session() {
    let (_server, proxy, _session) = connect_through_proxy().await;
    let fault = proxy.new_session_on_resume();
    let resume = async || {
        let client = AsyncRawClient::resume(proxy.address(), SessionId(77)).await;
        client.unwrap().unwrap().session().session_id
    };
    assert_eq!(resume().await, SessionId(1));
    fault.wait_until_triggered().await;
    assert_eq!(resume().await, SessionId(77));
}
