//! Each feature of the test kit works alone, and leaves the crypto provider to the application.

#[cfg(feature = "container")]
mod in_containers;

use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use zk_client::Client;
use zk_recipes::ConfigStore;

type TestResult = Result<(), Box<dyn std::error::Error>>;

/// Installs the provider that the cargo features of rustls select. Panics if there are two.
#[expect(deprecated, reason = "applications and their dependencies call it")]
fn use_rustls() {
    rustls::ClientConfig::builder();
}

/// Leaves a published configuration behind.
async fn run_application(zk: &Client) -> TestResult {
    use_rustls();
    let store = ConfigStore::new(zk, "/limit");
    store.publish(&100).await?;
    assert_eq!(store.get().await?, Some(100));
    Ok(())
}

/// This test needs no server, so it also runs on Windows without Docker.
#[tokio::test]
async fn a_client_sends_its_handshake_through_a_proxy() -> TestResult {
    let port = zk_testkit::ReservedPort::new()?;
    let listener = TcpListener::bind(("127.0.0.1", port.number())).await?;
    let proxy = zk_testkit::FaultProxy::start(listener.local_addr()?).await?;
    let connecting = tokio::spawn(Client::connect(proxy.connect_string()));
    let (mut connection, _) = listener.accept().await?;
    let frame_bytes = connection.read_u32().await?;
    let protocol_version = connection.read_u32().await?;
    assert!(frame_bytes >= 44, "{frame_bytes}");
    assert_eq!(protocol_version, 0);
    connecting.abort();
    Ok(())
}

#[cfg(feature = "in-process")]
#[zk_testkit::test]
async fn the_application_works_with_a_server_in_the_process(zk: Client) -> TestResult {
    run_application(&zk).await
}

#[cfg(all(feature = "in-process", not(feature = "tls")))]
#[tokio::test]
async fn a_server_without_tls_refuses_its_settings_and_names_the_feature() {
    let started = zk_testkit::TestServer::start_with(|config| {
        let files = config.client_port.tls.for_accepting();
        config.use_tls(&files.key_store("server.pem").trust_store("ca.pem"), 0);
    });
    let error = started.await.unwrap_err().to_string();
    assert!(error.contains("the cargo feature tls"), "{error}");
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn a_secured_ensemble_uses_the_provider_of_the_application() -> TestResult {
    use_rustls();
    let ensemble = zk_testkit::Ensemble::builder(3).secured().start().await?;
    run_application(&ensemble.client().await?).await
}
