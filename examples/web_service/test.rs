//! Three instances keep orders, receipts and reports right while instances and servers fail.
#![expect(clippy::disallowed_methods, reason = "opens sockets")]

mod http;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use zk_client::{Acl, Client, Id, Perms};
use zk_recipes::job_queue::JobStats;
use zk_recipes::{ConfigStore, JobQueue, Registry};
use zk_testkit::{Ensemble, TestServer};

/// The time limit for each wait, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const RECEIPTS_PATH: &str = "/examples/web_service/receipts";
const RECEIPT_LINE_PREFIX: &str = "has sent a receipt for ";
const IDS: [&str; 3] = ["web-1", "web-2", "web-3"];

#[tokio::test(flavor = "multi_thread")]
async fn three_instances_survive_restarts_a_crash_and_a_failover() -> Result<()> {
    let mut ensemble = Ensemble::start(3).await?;
    let (servers, zk) = (ensemble.connect_string(), ensemble.client().await?);
    publish_limit(&zk, 1_000_000).await?;
    let database = NamedTempFile::new()?;
    let callers = Callers::default();
    let mut instances = BTreeMap::new();
    let start = async |id| {
        let instance = Instance::start(&servers, id, &database).await?;
        let mut addresses = callers.addresses.borrow_mut();
        addresses.insert(id, instance.address.clone());
        anyhow::Ok((id, instance))
    };
    instances.extend(try_join_all(IDS.map(&start)).await?);

    let (mut output, mut killed_output) = (Vec::new(), Vec::new());
    let faults = async {
        for id in IDS {
            callers.wait_for_progress(&database).await?;
            let old = instances.remove(id).context("no instance")?;
            output.extend(old.stop().await?);
            instances.extend([start(id).await?]);
        }

        // The oldest instance writes the reports.
        callers.wait_for_progress(&database).await?;
        let killed = instances.remove("web-1").context("no instance")?;
        killed_output = killed.kill().await?;
        instances.extend([start("web-1").await?]);

        callers.wait_for_progress(&database).await?;
        let leader = ensemble.leader().await?;
        ensemble.member(leader).kill().await;
        callers.wait_for_progress(&database).await?;
        callers.should_stop.set(true);
        Ok(())
    };
    let payments = try_join_all((0..4).map(|caller| callers.pay_until_stopped(caller)));
    tokio::try_join!(faults, payments)?;

    // Each payment is one cent.
    let paid = callers.paid.get().to_string();
    wait_for_receipts(&zk).await?;
    for select in [
        "SELECT SUM(paid_cents) FROM orders",
        "SELECT COUNT(*) FROM payments",
        "SELECT COUNT(*) FROM payments WHERE has_receipt",
        "SELECT paid_cents FROM reports ORDER BY scheduled_at DESC",
    ] {
        let read = async || Ok(query(&database, select)?.to_string());
        wait_for(&paid, read).await.context(select)?;
    }

    for instance in instances.into_values() {
        output.extend(instance.stop().await?);
    }
    check_receipts(&output, &killed_output, callers.paid.get().try_into()?)?;
    check_reports(&output, &killed_output)
}

/// Each payment has one receipt. Only the killed instance can have sent one that is sent again.
fn check_receipts(output: &[String], killed_output: &[String], payments: usize) -> Result<()> {
    let is_receipt = |line: &&String| line.starts_with(RECEIPT_LINE_PREFIX);
    let mut receipts = BTreeSet::new();
    for line in output.iter().filter(is_receipt) {
        ensure!(receipts.insert(line), "twice: {line}");
    }
    receipts.extend(killed_output.iter().filter(is_receipt));
    ensure!(receipts.len() == payments, "{} receipts", receipts.len());
    Ok(())
}

/// Each second has one report, unless an instance has warned that it skips the time. Only the
/// killed instance can have written one that is written again.
fn check_reports(output: &[String], killed_output: &[String]) -> Result<()> {
    let parse_time = |line: &String| -> Option<u64> {
        let (_, rest) = line.strip_prefix("reports ")?.split_once(" for ")?;
        rest.split_once(',')?.0.parse().ok()
    };
    let mut times = BTreeSet::new();
    for time in output.iter().filter_map(parse_time) {
        ensure!(times.insert(time), "the report for {time} was repeated");
    }
    times.extend(killed_output.iter().filter_map(parse_time));
    ensure!(times.len() > IDS.len());

    let gaps = times
        .iter()
        .skip(1)
        .filter(|time| !times.contains(&(*time - 1)));
    let lines = output.iter().chain(killed_output);
    let warnings = lines
        .filter(|line| line.contains("skipping the times"))
        .count();
    // The kill can also cost the time whose run has begun.
    ensure!(gaps.count() <= warnings + 1, "times are missing: {times:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_the_fence_refuses_and_its_repetition_send_one_receipt() -> Result<()> {
    let server = TestServer::start().await?;
    let (zk, database) = (server.client().await?, NamedTempFile::new()?);
    publish_limit(&zk, 100).await?;
    // No worker can claim a job until both requests have added theirs.
    let running = format!("{RECEIPTS_PATH}/running");
    zk.ensure(&running).await?;
    let no_claims = [Acl::new(Perms::READ | Perms::ADMIN, Id::anyone())];
    zk.set_acl(&running, no_claims).await?;
    let instance = Instance::start(&server.connect_string(), "web-1", &database).await?;
    wait_for("200 ok", async || instance.ready().await).await?;

    // This stands for a pause of the first request, in which another one gets the lock.
    rusqlite::Connection::open(database.path())?.execute_batch(
        "CREATE TRIGGER later_holder AFTER INSERT ON orders
         BEGIN UPDATE orders SET fence = fence + 1; END",
    )?;
    assert_eq!(instance.pay("a", "100").await?, "503 retry this request");
    assert_eq!(query(&database, "SELECT COUNT(*) FROM payments")?, 0);
    wait_for("200 paid", async || instance.pay("a", "100").await).await?;

    zk.set_acl(&running, [Acl::open()]).await?;
    wait_for_receipts(&zk).await?;
    check_receipts(&instance.stop().await?, &[], 1)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_starts_answers_and_stops_during_an_outage() -> Result<()> {
    let mut server = TestServer::start().await?;
    let database = NamedTempFile::new()?;
    publish_limit(&server.client().await?, 100).await?;
    server.stop().await?;
    let instance = Instance::start(&server.connect_string(), "web-1", &database).await?;
    assert_eq!(instance.ready().await?, "503 no settings");

    server.resume().await?;
    wait_for("200 paid", async || instance.pay("a", "100").await).await?;
    publish_limit(&server.client().await?, 0).await?;
    wait_for("200 stale settings", async || instance.ready().await).await?;
    let refusal = "409 above the order's limit";
    wait_for(refusal, async || instance.pay("b", "1").await).await?;

    server.stop().await?;
    // The request's deadline is 2 s. A session would expire after 30 s.
    let answer = timeout(Duration::from_secs(20), instance.pay("c", "0")).await??;
    assert_eq!(answer, "503 retry this request");
    instance.stop().await.map(drop)
}

/// An unfinished request keeps the process and its session alive. So the process itself must give
/// up its registration.
#[tokio::test(flavor = "multi_thread")]
async fn an_instance_leaves_the_registry_and_then_finishes_its_requests() -> Result<()> {
    let server = TestServer::start().await?;
    let (zk, database) = (server.client().await?, NamedTempFile::new()?);
    publish_limit(&zk, 100).await?;
    let instance = Instance::start(&server.connect_string(), "web-1", &database).await?;
    let registry = Registry::<Value>::new(&zk, "/examples/web_service/services");
    let count = async || Ok(registry.instances("shop").await?.len().to_string());
    wait_for("1", count).await?;
    wait_for("200 ok", async || instance.ready().await).await?;

    let mut request = instance.begin_request().await?;
    let finish_request = async {
        wait_for("0", count).await?;
        request.write_all(b"100").await?;
        http::read_response(request).await
    };
    let (_, answer) = tokio::try_join!(instance.stop(), finish_request)?;
    assert_eq!(answer, "200 paid");
    Ok(())
}

/// Callers that repeat each payment with the next instance until it has succeeded.
#[derive(Default)]
struct Callers {
    addresses: RefCell<BTreeMap<&'static str, String>>,
    paid: Cell<i64>,
    should_stop: Cell<bool>,
}

impl Callers {
    async fn pay_until_stopped(&self, caller: usize) -> Result<()> {
        for (payment, id) in IDS.into_iter().cycle().enumerate() {
            if self.should_stop.get() {
                break;
            }
            // All callers use the same two orders.
            let request = format!("PUT /orders/{}/payments/{caller}-{payment}", payment % 2);
            let ids = RefCell::new(IDS.into_iter().cycle().skip_while(|other| *other != id));
            let pay = async || {
                let id = ids.borrow_mut().next().context("no id")?;
                let address = self.addresses.borrow().get(id).cloned();
                http::call(&address.context("no address")?, &request, "1").await
            };
            wait_for("200 paid", pay).await?;
            self.paid.set(self.paid.get() + 1);
            sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Waits for a report that includes a payment from after this call.
    async fn wait_for_progress(&self, database: &NamedTempFile) -> Result<()> {
        let paid = query(database, "SELECT COUNT(*) FROM payments")?;
        let select = format!("SELECT EXISTS (SELECT * FROM reports WHERE paid_cents > {paid})");
        wait_for("1", async || Ok(query(database, &select)?.to_string())).await
    }
}

/// A process of the service.
struct Instance {
    process: Child,
    address: String,
    output: JoinHandle<Vec<String>>,
}

impl Instance {
    async fn start(servers: &str, id: &str, database: &NamedTempFile) -> Result<Self> {
        let mut process = Command::new(env!("CARGO_BIN_EXE_web_service"))
            .args([servers, "serve", id])
            .arg(database.path())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdout = process.stdout.take().context("the output is no pipe")?;
        let mut lines = BufReader::new(stdout).lines();
        let address = loop {
            let line = timeout(WAIT_TIMEOUT, lines.next_line()).await??;
            let line = line.context("the process has ended")?;
            if let Some(address) = line.strip_prefix("listens on ") {
                break address.to_owned();
            }
        };
        let output = tokio::spawn(async move {
            let mut output = Vec::new();
            while let Ok(Some(line)) = lines.next_line().await {
                println!("{line}");
                output.push(line);
            }
            output
        });
        Ok(Self {
            process,
            address,
            output,
        })
    }

    async fn pay(&self, payment: &str, cents: &str) -> Result<String> {
        let request = format!("PUT /orders/7/payments/{payment}");
        http::call(&self.address, &request, cents).await
    }

    async fn ready(&self) -> Result<String> {
        http::call(&self.address, "GET /ready", "").await
    }

    /// Returns a connection on which the service waits for an amount of three digits.
    async fn begin_request(&self) -> Result<TcpStream> {
        const HEAD: &[u8] = b"PUT /orders/7/payments/a HTTP/1.1\r\nHost: web\r\n\
                              Connection: close\r\nExpect: 100-continue\r\n\
                              Content-Length: 3\r\n\r\n";
        const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
        let mut stream = TcpStream::connect(&self.address).await?;
        stream.write_all(HEAD).await?;
        let mut answer = [0; CONTINUE.len()];
        stream.read_exact(&mut answer).await?;
        assert_eq!(answer, CONTINUE);
        Ok(stream)
    }

    /// Sends SIGTERM, expects a clean exit, and returns the output.
    async fn stop(mut self) -> Result<Vec<String>> {
        let id = self.process.id().context("the process has ended")?;
        let pid = Pid::from_raw(id.try_into()?).context("the process has no id")?;
        kill_process(pid, Signal::TERM)?;
        let status = timeout(WAIT_TIMEOUT, self.process.wait()).await??;
        ensure!(status.success(), "the service has ended with {status}");
        Ok(self.output.await?)
    }

    async fn kill(mut self) -> Result<Vec<String>> {
        self.process.kill().await?;
        Ok(self.output.await?)
    }
}

/// Publishes without the service's check, as an operator with `zk config set` does.
async fn publish_limit(zk: &Client, cents: u32) -> Result<()> {
    let store = ConfigStore::new(zk, "/examples/web_service/settings");
    Ok(store.publish(&json!({ "max_order_cents": cents })).await?)
}

/// Waits until the queue of receipts has no job.
async fn wait_for_receipts(zk: &Client) -> Result<()> {
    let receipts = JobQueue::<Value>::new(zk, RECEIPTS_PATH);
    let read_stats = async || Ok(format!("{:?}", receipts.stats().await?));
    wait_for(&format!("{:?}", JobStats::default()), read_stats).await
}

fn query(database: &NamedTempFile, select: &str) -> Result<i64> {
    let connection = rusqlite::Connection::open(database.path())?;
    connection.busy_timeout(WAIT_TIMEOUT)?;
    Ok(connection.query_row(select, [], |row| row.get(0))?)
}

/// Repeats `read` until it returns the expected text.
async fn wait_for(expected: &str, read: impl AsyncFn() -> Result<String>) -> Result<()> {
    let mut last_result = None;
    let polling = async {
        loop {
            match read().await {
                Ok(text) if text == expected => return,
                other => last_result = Some(other),
            }
            sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = timeout(WAIT_TIMEOUT, polling).await;
    waited.with_context(|| format!("expected {expected:?}, saw {last_result:?}"))
}
