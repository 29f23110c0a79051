//! The statuses of a provider's channel for `tonic`, and which of them count against an instance.
#![expect(clippy::disallowed_methods, reason = "a test opens sockets")]

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use http_body_util::StreamBody;
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Status};
use tower::service_fn;
use zk_client::{CancellationToken, Client};
use zk_recipes::discovery::{ChannelOptions, GrpcChannel};
use zk_recipes::{Registry, ServiceInstance};

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// No test waits for this time.
const LONG: Duration = Duration::from_secs(600);
const SHORT: Duration = Duration::from_millis(200);

/// Messages without content.
struct EmptyCodec;

impl Codec for EmptyCodec {
    type Encode = ();
    type Decode = ();
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for EmptyCodec {
    type Item = ();
    type Error = Status;

    fn encode(&mut self, (): (), _: &mut EncodeBuf<'_>) -> Result<(), Status> {
        Ok(())
    }
}

impl Decoder for EmptyCodec {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, _: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        Ok(Some(()))
    }
}

/// Does what a generated client does. The servers answer each call with a status.
async fn call(channel: &GrpcChannel, path: &'static str, deadline: Option<Duration>) -> Status {
    let mut client = Grpc::new(channel.clone());
    client.ready().await.unwrap();
    let mut request = Request::new(());
    if let Some(deadline) = deadline {
        request.set_timeout(deadline);
    }
    let path = http::uri::PathAndQuery::from_static(path);
    client.unary(request, path, EmptyCodec).await.unwrap_err()
}

async fn publish(zk: &Client, id: &str, address: SocketAddr) {
    let instance = ServiceInstance::new("web", id).address(address.ip().to_string());
    let registry: Registry = Registry::new(zk, "/services");
    let instance = instance.port(address.port());
    registry.publish(instance).await.unwrap();
}

fn open_channel(zk: &Client, options: ChannelOptions) -> GrpcChannel {
    let provider = Registry::new(zk, "/services").provider("web");
    provider.channel_with_options(options)
}

fn patient_options() -> ChannelOptions {
    ChannelOptions::default()
        .connect_timeout(LONG)
        .timeout(LONG)
}

/// Starts an instance that answers `NOT_FOUND` with its id, and never answers the path `/hang`.
async fn start_instance(zk: &Client, id: &'static str, host: IpAddr) {
    let incoming = TcpIncoming::bind((host, 0).into()).unwrap();
    publish(zk, id, incoming.local_addr().unwrap()).await;
    let reply = move |request: http::Request<Body>| async move {
        if request.uri().path() == "/hang" {
            pending::<()>().await;
        }
        Ok::<_, Infallible>(Status::not_found(id).into_http::<Body>())
    };
    tokio::spawn(Server::builder().serve_with_incoming(service_fn(reply), incoming));
}

/// The socket keeps its port from other tests, and refuses connections until it listens.
async fn publish_socket(zk: &Client, id: &str) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((LOCALHOST, 0).into()).unwrap();
    publish(zk, id, socket.local_addr().unwrap()).await;
    socket
}

/// The ids of the instances that answer 20 calls.
async fn answering_instances(channel: &GrpcChannel) -> Vec<String> {
    let mut ids = BTreeSet::new();
    for _ in 0..20 {
        let status = call(channel, "/ping", None).await;
        assert_eq!(status.code(), Code::NotFound, "{status}");
        ids.insert(status.message().to_owned());
    }
    Vec::from_iter(ids)
}

#[zk_testkit::test]
async fn calls_avoid_a_crashed_instance_and_keep_those_that_return_a_status(zk: Client) {
    start_instance(&zk, "a", LOCALHOST).await;
    start_instance(&zk, "b", Ipv6Addr::LOCALHOST.into()).await;
    let _crashed = publish_socket(&zk, "c").await;
    let channel = open_channel(&zk, patient_options());
    let mut unavailable_count = 0;
    while unavailable_count < 2 {
        match call(&channel, "/ping", None).await.code() {
            Code::NotFound => {}
            Code::Unavailable => unavailable_count += 1,
            code => panic!("{code}"),
        }
    }
    assert_eq!(answering_instances(&channel).await, ["a", "b"]);
}

#[zk_testkit::test]
async fn a_service_without_a_usable_instance_is_unavailable(zk: Client) {
    let status = call(&open_channel(&zk, patient_options()), "/ping", None).await;
    assert_eq!(status.code(), Code::Unavailable, "{status}");

    let registry: Registry = Registry::new(&zk, "/services");
    let instance = ServiceInstance::new("web", "no-port");
    registry.publish(instance).await.unwrap();
    let status = call(&open_channel(&zk, patient_options()), "/ping", None).await;
    assert_eq!(status.code(), Code::Unavailable, "{status}");
}

#[zk_testkit::test]
async fn only_the_timeout_of_the_channel_counts_against_an_instance(zk: Client) {
    for id in ["a", "b"] {
        start_instance(&zk, id, LOCALHOST).await;
    }
    let channel = open_channel(&zk, patient_options());
    for deadline in [Duration::ZERO, Duration::from_millis(20)].repeat(4) {
        let status = call(&channel, "/hang", Some(deadline)).await;
        // A server of tonic reports the same deadline as CANCELLED, and may be first.
        let codes = [Code::DeadlineExceeded, Code::Cancelled];
        assert!(codes.contains(&status.code()), "{status}");
    }
    assert_eq!(answering_instances(&channel).await, ["a", "b"]);

    let channel = open_channel(&zk, patient_options().timeout(SHORT));
    for _ in 0..3 {
        let status = call(&channel, "/hang", None).await;
        assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
    }
    let first = call(&channel, "/ping", Some(LONG)).await;
    let second = call(&channel, "/ping", Some(LONG)).await;
    assert_eq!(first.message(), second.message());
}

/// Linux drops the packets to a listener whose backlog is full.
#[cfg(target_os = "linux")]
#[zk_testkit::test]
async fn all_calls_to_a_silent_host_share_one_connect_timeout(zk: Client) {
    let listener = publish_socket(&zk, "silent").await.listen(0).unwrap();
    let _backlog = TcpStream::connect(listener.local_addr().unwrap()).await;
    let channel = open_channel(&zk, patient_options().connect_timeout(SHORT));

    // These are more than the buffer of tonic holds. One attempt for each would take 400 s.
    let calls = futures::future::join_all((0..2_000).map(|_| call(&channel, "/ping", None)));
    let statuses = tokio::time::timeout(Duration::from_secs(60), calls).await;
    for status in statuses.unwrap() {
        assert_eq!(status.code(), Code::Unavailable, "{status}");
    }

    let channel = open_channel(&zk, patient_options());
    let status = call(&channel, "/ping", Some(SHORT)).await;
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
}

#[zk_testkit::test]
async fn a_refused_connection_spares_the_call_that_a_stopping_server_still_answers(zk: Client) {
    let listener = publish_socket(&zk, "stopping").await.listen(8).unwrap();
    // The listener closes after its only connection.
    let accept_once = async move { listener.accept().await.map(|(stream, _)| stream) };
    let incoming = futures::stream::once(accept_once);
    let incoming = futures::StreamExt::chain(incoming, futures::stream::pending());
    let (arrivals, mut arrived) = mpsc::unbounded_channel();
    let reply = move |request: http::Request<Body>| {
        let (answer, may_answer) = oneshot::channel::<()>();
        if request.uri().path() == "/slow" {
            arrivals.send(answer).unwrap();
        }
        async move {
            let _dropped = may_answer.await;
            Ok::<_, Infallible>(Status::not_found("done").into_http::<Body>())
        }
    };
    let stop = CancellationToken::new();
    let stopped = stop.clone().cancelled_owned();
    let server = Server::builder();
    tokio::spawn(server.serve_with_incoming_shutdown(service_fn(reply), incoming, stopped));

    let channel = open_channel(&zk, patient_options());
    let stop_server = async {
        let _answer = arrived.recv().await;
        stop.cancel();
        let is_refused = |status: Status| status.message().contains("refused");
        while !is_refused(call(&channel, "/ping", None).await) {}
    };
    let (status, ()) = tokio::join!(call(&channel, "/slow", None), stop_server);
    assert_eq!(status.message(), "done", "{status}");
}

#[zk_testkit::test]
async fn a_stream_whose_connection_breaks_is_unavailable(zk: Client) {
    let incoming = TcpIncoming::bind((LOCALHOST, 0).into()).unwrap();
    let server_address = incoming.local_addr().unwrap();
    let reply = |_| async {
        let endless = StreamBody::new(futures::stream::pending::<Result<_, Status>>());
        Ok::<_, Infallible>(http::Response::new(Body::new(endless)))
    };
    tokio::spawn(Server::builder().serve_with_incoming(service_fn(reply), incoming));
    let listener = publish_socket(&zk, "relayed").await.listen(1).unwrap();
    let relay = tokio::spawn(async move {
        let (mut caller, _) = listener.accept().await?;
        let mut server = TcpStream::connect(server_address).await?;
        tokio::io::copy_bidirectional(&mut caller, &mut server).await
    });

    let mut client = Grpc::new(open_channel(&zk, patient_options()));
    client.ready().await.unwrap();
    let path = http::uri::PathAndQuery::from_static("/stream");
    let response = client.server_streaming(Request::new(()), path, EmptyCodec);
    let mut stream = response.await.unwrap().into_inner();
    relay.abort();
    let status = stream.message().await.unwrap_err();
    assert_eq!(status.code(), Code::Unavailable, "{status}");
}
