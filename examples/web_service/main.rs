//! A web service elects a leader, follows a configuration, registers itself, and shuts down
//! cleanly. See `README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]
#![expect(clippy::disallowed_methods, reason = "opens sockets")]

mod http;
mod service;

use std::time::Duration;

use anyhow::{Context, bail};
use rustix::process::Signal;
use tracing_subscriber::filter::LevelFilter;
use zk_client::Client;
use zk_examples::{OutputLine, ProcessTimeline};
use zk_recipes::{ConfigStore, Registry};

use crate::service::{REGISTRY_PATH, SERVICE_NAME, SETTINGS_PATH, Settings};

const USAGE: &str = "usage:
  web_service [SERVERS]          shows everything, with its own server or with yours
  web_service SERVERS serve ID   runs one instance";

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let (servers, role) = zk_examples::parse_arguments().await?;
    match role[..] {
        [] => run_demo(&servers.addresses).await,
        ["serve", id] => {
            let warnings = tracing_subscriber::fmt().with_max_level(LevelFilter::WARN);
            warnings.with_writer(std::io::stderr).init();
            service::run(&servers.addresses, id).await
        }
        _ => bail!(USAGE),
    }
}

/// Starts two instances, changes their greeting, and stops one after the other.
async fn run_demo(servers: &str) -> anyhow::Result<()> {
    let zk = Client::connect(servers).await?;
    let mut timeline = ProcessTimeline::default();
    timeline.spawn_process("web-1", &[servers, "serve", "web-1"])?;
    wait_for_line(&mut timeline, "web-1", "leads").await?;
    timeline.spawn_process("web-2", &[servers, "serve", "web-2"])?;
    wait_for_line(&mut timeline, "web-2", "listens").await?;

    for (leader, greeting, instance_count) in [("web-1", "Welcome", 2), ("web-2", "Ahoy", 1)] {
        wait_for_line(&mut timeline, leader, "leads").await?;
        let settings = Settings {
            greeting: greeting.to_owned(),
        };
        ConfigStore::new(&zk, SETTINGS_PATH)
            .publish(&settings)
            .await?;
        timeline.print("operator", &format!("published the greeting {greeting}"));

        for answer in wait_for_greetings(&zk, greeting, instance_count).await? {
            timeline.print("caller", &answer);
        }

        timeline.signal(leader, Signal::TERM, "<-- kill -TERM")?;
        wait_for_line(&mut timeline, leader, "has stopped").await?;
    }
    Ok(())
}

/// Calls the registered instances until `count` of them use the greeting. Returns their answers.
async fn wait_for_greetings(
    zk: &Client,
    greeting: &str,
    count: usize,
) -> anyhow::Result<Vec<String>> {
    let registry = Registry::<serde_json::Value>::new(zk, REGISTRY_PATH);
    loop {
        let mut answers = Vec::new();
        for instance in registry.instances(SERVICE_NAME).await? {
            let host = instance.address.context("the instance has no address")?;
            let port = instance.port.context("the instance has no port")?;
            let answer = http::call(&format!("{host}:{port}"), "POST /greet", "Ada").await?;
            if answer.starts_with(greeting) {
                answers.push(format!("{} answers: {answer}", instance.id));
            }
        }
        if answers.len() >= count {
            return Ok(answers);
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Waits until a process has printed a line with this start, now or earlier.
async fn wait_for_line(
    timeline: &mut ProcessTimeline,
    name: &str,
    start: &str,
) -> anyhow::Result<()> {
    let is_wanted = |line: &OutputLine| line.name == name && line.text.starts_with(start);
    if !timeline.lines().iter().any(is_wanted) {
        timeline.print_until(is_wanted).await?;
    }
    Ok(())
}
