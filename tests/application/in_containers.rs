//! An ensemble in containers works while the test process has no route to the containers.
//!
//! `check` runs these tests through `without-route`, with a local and with a remote engine.

use std::io::ErrorKind;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use zk_client::Client;
use zk_testkit::container::testcontainers::bollard::query_parameters::ListContainersOptions;
use zk_testkit::container::testcontainers::core::client::docker_client_instance;
use zk_testkit::container::testcontainers::runners::AsyncRunner;
use zk_testkit::container::testcontainers::{ContainerRequest, GenericImage, ImageExt};
use zk_testkit::container::{Ensemble, Error, ZooKeeper};

use crate::{TestResult, run_application};

const IMAGE: &str = "zk-server";
const TAG: &str = "latest";
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn the_application_works_with_an_ensemble() -> TestResult {
    let ensemble = start_ensemble(3).await?;
    run_application(&ensemble.client().await?).await
}

#[tokio::test]
async fn the_application_works_with_one_server() -> TestResult {
    let request = ZooKeeper::default().with_name(IMAGE).with_tag(TAG);
    let server = request.with_label("zk-testkit", "server").start().await?;
    let host = server.get_host().await?;
    let port = server.get_host_port_ipv4(ZooKeeper::CLIENT_PORT).await?;
    run_application(&Client::connect(format!("{host}:{port}")).await?).await
}

#[tokio::test]
async fn only_a_remote_engine_publishes_the_client_port_beyond_loopback() -> TestResult {
    let ensemble = start_ensemble(1).await?;
    let server = ensemble.server(1);
    let host = server.get_host().await?.to_string();
    assert_eq!(ensemble.address(1).ip().to_string(), host);

    let docker = docker_client_instance().await?;
    let details = docker.inspect_container(server.id(), None).await?;
    let ports = details.network_settings.unwrap().ports.unwrap();
    let bindings: Vec<_> = ports.into_values().flatten().flatten().collect();
    assert!(!bindings.is_empty());
    for binding in bindings {
        let port: u16 = binding.host_port.unwrap().parse()?;
        assert_eq!(port, ensemble.address(1).port());
        assert_eq!(binding.host_ip.unwrap() == "127.0.0.1", host == "127.0.0.1");
    }
    Ok(())
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Stop,
    Kill,
    Pause,
    Disconnect,
    Upgrade,
    DataLoss,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_returns_at_the_same_address_after_each_fault() -> TestResult {
    use Fault::{DataLoss, Disconnect, Kill, Pause, Stop, Upgrade};

    let mut ensemble = start_ensemble(3).await?;
    let connect_string = ensemble.connect_string();
    let zk = ensemble.client().await?.with_retry(Default::default());
    zk.create("/fault", "none").await?;
    for fault in [Stop, Kill, Pause, Disconnect, Upgrade, DataLoss] {
        let name = format!("{fault:?}");
        let id = ensemble.leader().await?;
        println!("{name} of server {id}");
        let server = ensemble.server(id);
        match fault {
            Stop | Upgrade => server.stop().await?,
            Kill | DataLoss => server.kill().await?,
            Pause => server.pause().await?,
            Disconnect => server.disconnect().await?,
        }
        assert_eq!(ensemble.role(id).await, None);
        assert_ne!(ensemble.leader().await?, id);
        zk.set("/fault", name.clone()).await?;

        match fault {
            Stop | Kill => server.start().await?,
            Pause => server.unpause().await?,
            Disconnect => server.reconnect().await?,
            Upgrade => ensemble.upgrade(id, IMAGE, TAG).await?,
            DataLoss => ensemble.restart_without_data(id).await?,
        }
        assert_eq!(ensemble.connect_string(), connect_string);
        wait_for_role(&ensemble, id, Some("follower")).await;
        let reader = Client::connect(ensemble.address(id).to_string()).await?;
        assert_eq!(reader.get("/fault").await?.data, name);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_test_process_still_reaches_an_isolated_server() -> TestResult {
    let ensemble = start_ensemble(3).await?;
    let id = ensemble.leader().await?;
    ensemble.isolate(id).await?;
    wait_for_role(&ensemble, id, None).await;
    let answer = zk_testkit::raw::send_four_letter_word_async(ensemble.address(id), "ruok");
    assert_eq!(answer.await?, "imok");
    ensemble.client().await?.create("/majority", "").await?;

    ensemble.heal_partitions().await?;
    wait_for_role(&ensemble, id, Some("follower")).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_follows_the_members_returns_to_the_published_port() -> TestResult {
    let ensemble = start_ensemble(1).await?;
    let builder = Client::builder().servers(ensemble.connect_string());
    let zk = builder.follow_members(true).connect().await?;
    let members = String::from_utf8(zk.get_config().await?.data.to_vec())?;
    let internal_host = ensemble.internal_address(1).ip().to_string();
    assert!(members.contains(&internal_host), "{members}");

    ensemble.server(1).kill().await?;
    ensemble.server(1).start().await?;
    ensemble.wait_until_serving(&[1]).await?;
    run_application(&zk).await
}

#[tokio::test(flavor = "multi_thread")]
async fn another_container_connects_to_the_internal_addresses() -> TestResult {
    let ensemble = start_ensemble(1).await?;
    let request = script_request(r#"zk create /servers "$ZK_SERVER""#);
    let application = ensemble.start_container(request).await?;
    assert_eq!(application.wait_for_exit().await?, 0);
    let servers = ensemble.client().await?.get("/servers").await?;
    assert_eq!(servers.data, ensemble.internal_connect_string());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_ensemble_leaves_the_port_of_a_stopped_server_free() -> TestResult {
    let first = start_ensemble(1).await?;
    first.server(1).kill().await?;
    let second = start_ensemble(1).await?;
    // Separate ranges also protect the port from tests on other machines.
    let range_index = |ensemble: &Ensemble| (ensemble.address(1).port() - 10_000) / 32;
    assert_ne!(range_index(&first), range_index(&second));
    first.server(1).start().await?;
    Ok(first.wait_until_serving(&[1]).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_server_skips_a_port_that_is_taken_on_the_engine() -> TestResult {
    let mut ensemble = start_ensemble(1).await?;
    let next_port = ensemble.address(1).port() + 1;
    let request = script_request("sleep 600").with_mapped_port(next_port, 80.into());
    let _port_owner = ensemble.start_container(request).await?;

    let id = ensemble.add_server().await?;
    assert!(ensemble.address(id).port() > next_port);

    let label = format!("zk-testkit={}", ensemble.network_name());
    let options = ListContainersOptions {
        all: true,
        filters: Some([("label".to_owned(), vec![label])].into()),
        ..ListContainersOptions::default()
    };
    let docker = docker_client_instance().await?;
    let containers = docker.list_containers(Some(options)).await?;
    assert_eq!(containers.len(), 3, "the failed start leaves no container");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ensemble_without_a_free_port_names_its_range() -> TestResult {
    let mut ensemble = start_ensemble(1).await?;
    let port = ensemble.address(1).port();
    let last_port = port + 31 - (port - 10_000) % 32;
    let _listeners: Vec<_> = (port..=last_port)
        .map(|port| std::net::TcpListener::bind(("127.0.0.1", port)))
        .collect();
    let error = ensemble.add_server().await.unwrap_err();
    assert!(
        matches!(error, Error::NoFreePort { last, .. } if last == last_port),
        "{error}"
    );
    Ok(())
}

/// Starts an ensemble, and checks that this process cannot reach the addresses of its containers.
async fn start_ensemble(servers: u8) -> Result<Ensemble, Error> {
    let builder = Ensemble::builder()
        .servers(servers)
        .image(IMAGE, TAG)
        .network_tools_image(IMAGE, TAG);
    let ensemble = builder.start().await?;
    for id in ensemble.ids() {
        let connection = TcpStream::connect(ensemble.internal_address(id)).await;
        let error = connection.expect_err("run this test through `without-route`");
        assert_eq!(error.kind(), ErrorKind::NetworkUnreachable);
    }
    Ok(ensemble)
}

fn script_request(script: &str) -> ContainerRequest<GenericImage> {
    GenericImage::new(IMAGE, TAG)
        .with_cmd(["sh", "-c", script])
        .with_host_config_modifier(|host| host.publish_all_ports = Some(false))
}

async fn wait_for_role(ensemble: &Ensemble, id: u8, role: Option<&str>) {
    let polling = async {
        while ensemble.role(id).await.as_deref() != role {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = timeout(WAIT_TIMEOUT, polling).await;
    waited.unwrap_or_else(|_| panic!("server {id} does not get the role {role:?}"));
}
