//! The web service keeps answering while servers in containers fail, and loses no request when it
//! stops.
#![expect(clippy::disallowed_methods, reason = "opens sockets")]

mod http;

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{sleep, timeout};
use zk_client::Client;
use zk_recipes::{ConfigStore, Registry};
use zk_testkit::container::Ensemble;

/// The time limit for each wait, even on a busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread")]
async fn the_web_service_survives_outages_and_stops_cleanly() -> Result<()> {
    let builder = Ensemble::builder().servers(3).image("zk-server", "latest");
    let ensemble = builder.start().await?;
    let servers = ensemble.connect_string();

    // Instances start, answer and stop while no server runs.
    for id in ensemble.ids() {
        ensemble.server(id).kill().await?;
    }
    let first = Instance::start(&servers, "web-1").await?;
    assert_eq!(first.greet().await?, "Hello, Ada!");
    assert_eq!(first.status().await?, "stale");
    let unregistered = Instance::start(&servers, "web-0").await?;
    unregistered.terminate()?;
    unregistered.expect_clean_exit().await?;

    // They register and elect a leader when the servers are back.
    for id in ensemble.ids() {
        ensemble.server(id).start().await?;
    }
    ensemble.wait_until_serving(&ensemble.ids()).await?;
    let zk = ensemble.client().await?;
    wait_for("written by web-1", async || read_report(&zk).await).await?;
    let second = Instance::start(&servers, "web-2").await?;
    wait_for("web-1 web-2", async || registered_ids(&zk).await).await?;

    // They follow the settings after a failover of the ensemble.
    let leader = ensemble.leader().await?;
    ensemble.server(leader).kill().await?;
    let store = ConfigStore::new(&zk, "/examples/web_service/settings");
    store.publish(&json!({ "greeting": "Ahoy" })).await?;
    for instance in [&first, &second] {
        wait_for("Ahoy, Ada!", async || instance.greet().await).await?;
        wait_for("ok", async || instance.status().await).await?;
    }

    // An unfinished request keeps the process and its session alive. So the process itself must
    // give up its registration and its leadership.
    let mut request = first.begin_request().await?;
    first.terminate()?;
    wait_for("web-2", async || registered_ids(&zk).await).await?;
    wait_for("written by web-2", async || read_report(&zk).await).await?;
    request.write_all(b"Bob").await?;
    assert_eq!(http::read_body(request).await?, "Ahoy, Bob!");
    first.expect_clean_exit().await?;

    // A registered leader stops although it reaches no server.
    for id in ensemble.ids() {
        if id != leader {
            ensemble.server(id).kill().await?;
        }
    }
    wait_for("stale", async || second.status().await).await?;
    assert_eq!(second.greet().await?, "Ahoy, Ada!");
    second.terminate()?;
    second.expect_clean_exit().await
}

/// A process of the service.
struct Instance {
    process: Child,
    address: String,
    /// Keeps the pipe open, so that the process can print.
    _output: Lines<BufReader<ChildStdout>>,
}

impl Instance {
    async fn start(servers: &str, id: &str) -> Result<Self> {
        let mut process = Command::new(env!("CARGO_BIN_EXE_web_service"))
            .args([servers, "serve", id])
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let stdout = process.stdout.take().context("the output is no pipe")?;
        let mut output = BufReader::new(stdout).lines();
        let line = timeout(WAIT_TIMEOUT, output.next_line()).await??;
        let line = line.context("the process has ended")?;
        let address = line.strip_prefix("listens on ").context("no address")?;
        Ok(Self {
            process,
            address: address.to_owned(),
            _output: output,
        })
    }

    async fn greet(&self) -> Result<String> {
        http::call(&self.address, "POST /greet", "Ada").await
    }

    async fn status(&self) -> Result<String> {
        http::call(&self.address, "GET /status", "").await
    }

    /// Returns a connection on which the service waits for a name of three bytes.
    async fn begin_request(&self) -> Result<TcpStream> {
        const HEAD: &[u8] = b"POST /greet HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\
                              Expect: 100-continue\r\nContent-Length: 3\r\n\r\n";
        const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
        let mut stream = TcpStream::connect(&self.address).await?;
        stream.write_all(HEAD).await?;
        let mut answer = [0; CONTINUE.len()];
        stream.read_exact(&mut answer).await?;
        assert_eq!(answer, CONTINUE);
        Ok(stream)
    }

    fn terminate(&self) -> Result<()> {
        let id = self.process.id().context("the process has ended")?;
        let pid = Pid::from_raw(id.try_into()?).context("the process has no id")?;
        Ok(kill_process(pid, Signal::TERM)?)
    }

    async fn expect_clean_exit(mut self) -> Result<()> {
        let status = timeout(WAIT_TIMEOUT, self.process.wait()).await??;
        ensure!(status.success(), "the service has ended with {status}");
        Ok(())
    }
}

async fn read_report(zk: &Client) -> Result<String> {
    let report = zk.get("/examples/web_service/report").await?;
    Ok(String::from_utf8(report.data.to_vec())?)
}

/// The sorted ids of the instances, with spaces between them.
async fn registered_ids(zk: &Client) -> Result<String> {
    let registry = Registry::<Value>::new(zk, "/examples/web_service/services");
    let instances = registry.instances("greeter").await?;
    let mut ids: Vec<_> = instances.into_iter().map(|instance| instance.id).collect();
    ids.sort();
    Ok(ids.join(" "))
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
