//! A load balancer of `tower` that uses the instances of a service.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tower::balance::p2c::Balance;
use tower::load::Constant;
use tower::{Service, ServiceExt, service_fn};
use zk_recipes::discovery::Registration;
use zk_recipes::{Registry, ServiceInstance};
use zk_testkit::TestServer;

/// Starts a server that answers each connection with its id, and registers it.
async fn start_service_instance(
    registry: &Registry,
    id: &'static str,
) -> (Registration, JoinHandle<()>) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let serving = tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            socket.write_all(id.as_bytes()).await.unwrap();
        }
    });
    let instance = ServiceInstance::new("web", id).address("127.0.0.1");
    let registration = registry.register(instance.port(port)).unwrap();
    registration.ready().await.unwrap();
    (registration, serving)
}

async fn fetch_instance_id(instance: ServiceInstance) -> io::Result<String> {
    let address = instance.address.zip(instance.port).unwrap();
    let mut answer = String::new();
    let mut socket = TcpStream::connect(address).await?;
    socket.read_to_string(&mut answer).await?;
    Ok(answer)
}

/// Calls the service until exactly the expected servers have answered 20 calls in a row.
async fn wait_for_servers<S>(service: &mut S, expected: &[&str])
where
    S: Service<(), Response = String, Error: std::fmt::Debug>,
{
    loop {
        let mut answers = BTreeSet::new();
        for _ in 0..20 {
            answers.extend(service.ready().await.unwrap().call(()).await.ok());
        }
        if answers.iter().eq(expected) {
            return;
        }
    }
}

#[tokio::test]
async fn a_balancer_of_tower_follows_the_instances_of_a_service() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    let registry = Registry::<Value>::new(&zk, "/services");
    let (_first, _) = start_service_instance(&registry, "1").await;
    let (second, second_server) = start_service_instance(&registry, "2").await;
    let services = registry.provider("web").discover(|instance| {
        let service = service_fn(move |()| fetch_instance_id(instance.clone()));
        Constant::new(service, 1)
    });
    let mut balance = Balance::new(services);
    let scenario = async {
        wait_for_servers(&mut balance, &["1", "2"]).await;
        let (_third, _) = start_service_instance(&registry, "3").await;
        wait_for_servers(&mut balance, &["1", "2", "3"]).await;
        second.leave().await.unwrap();
        wait_for_servers(&mut balance, &["1", "3"]).await;
        second_server.abort();
        let disable = |instance: &mut ServiceInstance| instance.enabled = false;
        assert!(registry.update("web", "3", disable).await.unwrap());
        wait_for_servers(&mut balance, &["1"]).await;
    };
    timeout(Duration::from_secs(30), scenario).await.unwrap();
}
