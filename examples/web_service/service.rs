//! The web service. It needs no other code of this repository than the client and the recipes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use zk_client::Client;
use zk_recipes::{Config, LeaderLatch, Registry, ServiceInstance, Term};

pub(crate) const SERVICE_NAME: &str = "greeter";
pub(crate) const REGISTRY_PATH: &str = "/examples/web_service/services";
pub(crate) const SETTINGS_PATH: &str = "/examples/web_service/settings";
const ELECTION_PATH: &str = "/examples/web_service/election";
const REPORT_PATH: &str = "/examples/web_service/report";

/// How long the shutdown waits for ZooKeeper, which may be unreachable. It waits twice.
const ZOOKEEPER_WAIT: Duration = Duration::from_secs(3);
/// How long the shutdown waits for HTTP requests that have begun.
const REQUESTS_WAIT: Duration = Duration::from_secs(20);

#[derive(Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) greeting: String,
}

/// Serves HTTP on a free port until the process receives SIGTERM or SIGINT.
pub(crate) async fn run(servers: &str, id: &str) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    // Nothing at the start waits for ZooKeeper, so the service also starts during an outage.
    let builder = Client::builder().servers(servers);
    let zk = builder.connect_in_background()?;
    let settings = Config::<Settings>::new(&zk, SETTINGS_PATH);

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let routes = Router::new()
        .route("/greet", post(greet))
        .route("/status", get(report_status))
        .with_state(Arc::new(settings));
    let stop_http = CancellationToken::new();
    let http =
        axum::serve(listener, routes).with_graceful_shutdown(stop_http.clone().cancelled_owned());
    let http = tokio::spawn(http.into_future());
    println!("listens on {address}");

    let instance = ServiceInstance::new(SERVICE_NAME, id)
        .address(address.ip().to_string())
        .port(address.port());
    let registration = Registry::new(&zk, REGISTRY_PATH).register(instance)?;

    // A signal drops the candidate with its guard, so another process leads at once.
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
        never = run_candidate(&zk, id) => match never {},
    }

    // The service leaves the registry first, so that callers choose other instances.
    match timeout(ZOOKEEPER_WAIT, registration.leave()).await {
        Ok(Ok(())) => println!("has left the registry"),
        Ok(Err(error)) => println!("cannot leave the registry: {error}"),
        Err(_) => println!("cannot leave the registry: no server answers"),
    }
    stop_http.cancel();
    let drained = timeout(REQUESTS_WAIT, http).await;
    let report = zk.close(ZOOKEEPER_WAIT).await;
    if !report.session_closed {
        println!("no server has confirmed the end of the session");
    }

    let served = drained.context("some HTTP requests have not finished")?;
    served.context("the HTTP server has panicked")??;
    println!("has stopped");
    Ok(())
}

/// Answers from the local copy of the settings, without a request to ZooKeeper.
async fn greet(State(settings): State<Arc<Config<Settings>>>, name: String) -> String {
    match settings.current() {
        Some(settings) => format!("{}, {name}!", settings.greeting),
        None => format!("Hello, {name}!"),
    }
}

/// Stale settings are no HTTP error. Otherwise an outage of ZooKeeper would fail the health checks
/// of all instances together.
async fn report_status(State(settings): State<Arc<Config<Settings>>>) -> &'static str {
    if settings.is_stale() { "stale" } else { "ok" }
}

/// Takes part in the election, and again after each loss or error.
async fn run_candidate(zk: &Client, id: &str) -> Infallible {
    let election = LeaderLatch::new(zk, ELECTION_PATH, id);
    loop {
        let Err(error) = lead(zk, &election, id).await;
        println!("does not lead: {error}");
        sleep(Duration::from_secs(1)).await;
    }
}

async fn lead(zk: &Client, election: &LeaderLatch, id: &str) -> zk_recipes::Result<Infallible> {
    let leader = election.campaign().await?;
    println!("leads with token {}", leader.token());
    leader.try_run(write_reports(zk, &leader, id)).await
}

/// The work that only one process may do at a time.
async fn write_reports(zk: &Client, leader: &Term, id: &str) -> zk_recipes::Result<Infallible> {
    zk.ensure(REPORT_PATH).await?;
    let report = format!("written by {id}");
    loop {
        // The servers refuse this write if another process leads.
        leader.commit(zk.txn().set(REPORT_PATH, &report)).await?;
        sleep(Duration::from_secs(1)).await;
    }
}
