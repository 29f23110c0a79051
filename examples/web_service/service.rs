//! The start and the shutdown of an instance.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::timeout;
use zk_client::{CancellationToken, Client};
use zk_recipes::discovery::Registration;
use zk_recipes::{CronJob, Registry, Schedule, ServiceInstance};

use crate::database::Database;
use crate::routes::routes;
use crate::shop::Shop;

const SERVICE_NAME: &str = "shop";
const REGISTRY_PATH: &str = "/examples/web_service/services";
const REPORT_PATH: &str = "/examples/web_service/report";
/// Every second, so that you can watch it. `30 2 * * *` would be every night.
const REPORT_TIMES: &str = "* * * * * *";

/// If an instance is killed, the others get its locks and jobs after this time.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the shutdown waits for ZooKeeper, which may be unreachable. It waits twice.
const ZOOKEEPER_WAIT: Duration = Duration::from_secs(3);
/// How long the shutdown waits for HTTP requests that have begun.
const REQUESTS_WAIT: Duration = Duration::from_secs(20);

/// Serves HTTP on a free port until the process receives SIGTERM or SIGINT.
pub(crate) async fn run(servers: &str, id: &str, database_file: &str) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    // Nothing at the start waits for ZooKeeper, so the service also starts during an outage.
    let builder = Client::builder().servers(servers);
    let builder = builder.disconnect_timeout(DISCONNECT_TIMEOUT);
    let zk = builder.connect_in_background()?;
    let shop = Arc::new(Shop::new(&zk, Database::open(database_file)?));
    let schedule = Schedule::cron(REPORT_TIMES, "Europe/Berlin")?;
    let report = CronJob::new(&zk, REPORT_PATH, id, schedule);

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let stop_http = CancellationToken::new();
    let http = axum::serve(listener, routes(Arc::clone(&shop)))
        .with_graceful_shutdown(stop_http.clone().cancelled_owned());
    let http = tokio::spawn(http.into_future());
    println!("listens on {address}");

    let instance = ServiceInstance::new(SERVICE_NAME, id)
        .address(address.ip().to_string())
        .port(address.port());
    let registration = Registry::new(&zk, REGISTRY_PATH).register(instance)?;

    let shutdown = CancellationToken::new();
    let requests = async {
        let reason = tokio::select! {
            _ = terminate.recv() => Ok(()),
            _ = interrupt.recv() => Ok(()),
            () = shutdown.cancelled() => Ok(()),
            // Another process has started with the same id.
            error = registration.ended() => Err(error),
        };
        shutdown.cancel();
        // The service leaves the registry first, so that callers choose other instances.
        leave_registry(registration).await;
        stop_http.cancel();
        let drained = timeout(REQUESTS_WAIT, http).await;
        let served = drained.context("some HTTP requests have not finished")?;
        served.context("the HTTP server has panicked")??;
        anyhow::Ok(reason?)
    };
    let (served, worked) = tokio::join!(requests, run_jobs(&shop, &report, &shutdown));

    if !zk.close(ZOOKEEPER_WAIT).await.session_closed {
        println!("no server has confirmed the end of the session");
    }
    served.and(worked)?;
    println!("has stopped");
    Ok(())
}

/// Runs receipts and reports until the shutdown. An error begins the shutdown.
async fn run_jobs(shop: &Arc<Shop>, report: &CronJob, shutdown: &CancellationToken) -> Result<()> {
    let send_receipt = |job| Arc::clone(shop).send_receipt(job);
    let write_report = |run| Arc::clone(shop).write_report(run);
    let receipts = shop.receipts.run(shutdown.cancelled(), send_receipt);
    let reports = report.run(shutdown.cancelled(), write_report);
    // After an error, `try_join!` would drop the other call, whose work would count as crashed.
    let (receipts, reports) = tokio::join!(
        then_cancel(receipts, shutdown),
        then_cancel(reports, shutdown)
    );
    Ok(receipts.and(reports)?)
}

async fn then_cancel<T>(run: impl Future<Output = T>, shutdown: &CancellationToken) -> T {
    let result = run.await;
    shutdown.cancel();
    result
}

async fn leave_registry(registration: Registration) {
    match timeout(ZOOKEEPER_WAIT, registration.leave()).await {
        Ok(Ok(())) => println!("has left the registry"),
        Ok(Err(error)) => println!("cannot leave the registry: {error}"),
        Err(_) => println!("cannot leave the registry: no server answers"),
    }
}
