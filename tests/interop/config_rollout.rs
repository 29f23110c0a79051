//! An operator tries regional settings on one of 1,000 instances, on both kinds of server.

use std::future::{pending, ready};
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use tokio::process::Command;
use tokio::time::sleep;
use zk_client::{CancellationToken, Client};
use zk_recipes::config::ConfigOptions;
use zk_recipes::{Config, ConfigStore};
use zk_tests::{ServerKind, ServerProcess, ServerSettings, binary_path};

use super::recipes::with_timeout;

const SESSION_COUNT: usize = 40;
const INSTANCE_COUNT: usize = 1_000;

#[derive(Deserialize)]
struct Settings {
    threads: u32,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_crashes_its_canary_is_taken_back_on_our_server() {
    roll_out(ServerKind::Ours).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_value_that_crashes_its_canary_is_taken_back_on_apaches_server() {
    roll_out(ServerKind::Apache).await;
}

async fn roll_out(kind: ServerKind) {
    let directory = tempfile::tempdir().unwrap();
    let server = ServerProcess::start(kind, &ServerSettings::new(directory.path()));
    let address = server.address().to_string();
    let run_zk = async |line: &str| {
        let mut command = Command::new(binary_path("zk"));
        command.args(["--server", &address, "config"]);
        command.args(line.split(' ')).output().await.unwrap()
    };
    assert_success(&run_zk(r#"set /shop {"threads":4}"#).await, "");
    assert_success(&run_zk("set /shop/eu {}").await, "");

    let mut clients = Vec::new();
    for _ in 0..SESSION_COUNT {
        clients.push(Client::connect(&*address).await.unwrap());
    }
    let sessions = clients.iter().cycle().take(INSTANCE_COUNT).enumerate();
    let instances = Vec::from_iter(sessions.map(|(number, zk)| start_instance(zk, number)));
    let store = ConfigStore::<Settings>::new(&clients[0], "/shop/eu");
    with_timeout("all instances report", async {
        while store.instances().await.unwrap().len() < INSTANCE_COUNT {
            sleep(Duration::from_millis(100)).await;
        }
    })
    .await;

    let stage = r#"stage --instance web-7 --wait 2m --rollback /shop/eu {"threads":0}"#;
    let message = String::from_utf8(run_zk(stage).await.stderr).unwrap();
    assert!(message.contains("orderly exit: web-7;"), "{message}");
    assert!(message.ends_with("the value is withdrawn\n"), "{message}");
    assert!(instances[8..].iter().all(|config| threads_of(config) == 4));

    let stage = r#"stage --count 10 --wait 2m --rollback /shop/eu {"threads":8}"#;
    let staged = "10 of 999 instances use the staged value\n";
    assert_success(&run_zk(stage).await, staged);
    let published = "999 of 999 instances use the published value\n";
    assert_success(&run_zk("promote --wait 2m /shop/eu").await, published);
    assert!(instances[8..].iter().all(|config| threads_of(config) == 8));
}

/// The instance drops its `run` when it gets zero threads, which counts as a crash.
fn start_instance(zk: &Client, number: usize) -> Config<Settings> {
    let options = ConfigOptions::default().report_as(format!("web-{number}"));
    let config = Config::with_options(zk, "/shop", options.overrides(["/shop/eu"]));
    let runner = config.clone();
    tokio::spawn(async move {
        let crash = CancellationToken::new();
        let run = runner.run(pending::<()>(), |settings: Arc<Settings>| {
            if settings.threads == 0 {
                crash.cancel();
            }
            ready(Ok(()))
        });
        crash.run_until_cancelled(run).await
    });
    config
}

fn threads_of(config: &Config<Settings>) -> u32 {
    config.current().unwrap().threads
}

fn assert_success(output: &Output, text: &str) {
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8_lossy(&output.stdout), text);
}
