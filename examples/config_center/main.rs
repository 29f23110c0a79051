//! A service follows its configuration while a publisher changes it. See `README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]

mod publisher;
mod service;
mod settings;

use anyhow::Context;
use rustix::process::Signal;
use zk_examples::{OutputLine, ProcessTimeline};

use crate::publisher::Publisher;
use crate::service::SETTINGS_LINE_PREFIX;

const SETTINGS_PATH: &str = "/examples/config_center/settings";

const USAGE: &str = "usage:
  config_center [SERVERS]                 shows everything, with its own server or with yours
  config_center SERVERS service FILE      follows the settings; FILE keeps the last good ones
  config_center SERVERS publish JSON      for example '{\"workers\": 4, \"timeout\": \"2s\"}'
  config_center SERVERS history           lists all revisions
  config_center SERVERS rollback NUMBER   publishes an earlier revision again";

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (servers, role) = zk_examples::parse_arguments().await?;
    let servers = &*servers.addresses;
    match role[..] {
        [] => run_demo(servers).await,
        ["service", file] => service::run(servers, file.into()).await,
        ref command => {
            let publisher = Publisher::connect(servers).await?;
            println!("{}", publisher.run(command).await?);
            Ok(())
        }
    }
}

/// Publishes valid and invalid settings, restarts the service, and publishes earlier settings
/// again.
async fn run_demo(servers: &str) -> anyhow::Result<()> {
    let publisher = Publisher::connect(servers).await?;
    let directory = tempfile::tempdir()?;
    let file = directory.path().join("settings.json");
    let service = [servers, "service", file.to_str().context("no UTF-8 path")?];

    let mut timeline = ProcessTimeline::default();
    timeline.spawn_process("service", &service)?;
    run_publisher(&timeline, &publisher, &["publish", &settings_json(4)]).await?;
    timeline
        .print_until(settings_line_matcher("4 workers"))
        .await?;
    let good = publisher.newest_revision().await?.context("no history")?;
    run_publisher(&timeline, &publisher, &["publish", &settings_json(8)]).await?;
    timeline
        .print_until(settings_line_matcher("8 workers"))
        .await?;

    // The service rejects these settings. It keeps the last valid settings, even after a restart.
    run_publisher(&timeline, &publisher, &["publish", &settings_json(0)]).await?;
    timeline
        .print_until(|line| line.text.contains("ignoring"))
        .await?;
    timeline.signal("service", Signal::KILL, "<-- kill -KILL, and restart")?;
    timeline.spawn_process("service", &service)?;
    timeline
        .print_until(settings_line_matcher("8 workers"))
        .await?;

    run_publisher(&timeline, &publisher, &["history"]).await?;
    run_publisher(&timeline, &publisher, &["rollback", &good.to_string()]).await?;
    timeline
        .print_until(settings_line_matcher("4 workers"))
        .await?;
    Ok(())
}

fn settings_json(workers: u32) -> String {
    format!(r#"{{"workers": {workers}, "timeout": "2s"}}"#)
}

/// Runs a command of the publisher and prints its output.
async fn run_publisher(
    timeline: &ProcessTimeline,
    publisher: &Publisher,
    command: &[&str],
) -> anyhow::Result<()> {
    let output = publisher.run(command).await?;
    let lines = output.lines();
    lines.for_each(|line| timeline.print("publisher", line));
    Ok(())
}

/// Whether the service prints a line for settings that start with this text.
fn settings_line_matcher(settings: &str) -> impl Fn(&OutputLine) -> bool {
    let start = format!("{SETTINGS_LINE_PREFIX} {settings}");
    move |line| line.text.starts_with(&start)
}
