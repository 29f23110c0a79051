//! A client of `tonic` avoids a crashed instance through the service of a provider.

use std::convert::Infallible;

use tonic::body::Body;
use tonic::client::{Grpc, GrpcService};
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::transport::server::TcpIncoming;
use tonic::transport::{Endpoint, Server};
use tonic::{Code, Request, Status};
use tower::{BoxError, service_fn};
use zk_client::Client;
use zk_recipes::{Registry, ServiceInstance};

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

/// Does what a generated client does, with the same bounds.
async fn call<T>(client: &mut Grpc<T>) -> Status
where
    T: GrpcService<Body, ResponseBody = Body>,
    T::Error: Into<BoxError>,
{
    assert!(client.ready().await.is_ok());
    let path = http::uri::PathAndQuery::from_static("/web.Web/Ping");
    let reply = client.unary(Request::new(()), path, EmptyCodec).await;
    reply.unwrap_err()
}

#[zk_testkit::test]
async fn calls_avoid_a_crashed_instance_and_keep_those_that_return_a_status(zk: Client) {
    let registry: Registry = Registry::new(&zk, "/services");
    for id in ["a", "b"] {
        let incoming = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let port = incoming.local_addr().unwrap().port();
        let instance = ServiceInstance::new("web", id).port(port);
        registry.publish(instance).await.unwrap();
        let reply =
            move |_| async move { Ok::<_, Infallible>(Status::not_found(id).into_http::<Body>()) };
        tokio::spawn(Server::builder().serve_with_incoming(service_fn(reply), incoming));
    }
    // The socket keeps its port from other tests, and refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let crashed = ServiceInstance::new("web", "c").port(closed.local_addr().unwrap().port());
    registry.publish(crashed).await.unwrap();

    let web = registry.provider("web").service(|instance| {
        let port = instance.port.ok_or("no port")?;
        Ok(Endpoint::from_shared(format!("http://127.0.0.1:{port}"))?.connect_lazy())
    });
    let calls = tokio::spawn(async move {
        let mut client = Grpc::new(web);
        let mut replies = Vec::new();
        for _ in 0..300 {
            replies.push(call(&mut client).await);
        }
        replies
    });
    let replies = calls.await.unwrap();
    let count_of = |id| replies.iter().filter(|reply| reply.message() == id).count();
    let failed = replies
        .iter()
        .filter(|reply| reply.code() != Code::NotFound);
    assert!((2..6).contains(&failed.count()));
    assert!(count_of("a") > 140 && count_of("b") > 140);
}
