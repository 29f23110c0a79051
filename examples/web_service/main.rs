//! A whole service: a fenced lock for each order, checked settings, background jobs, a scheduled
//! report, and a clean shutdown. See `README.md`.
#![expect(clippy::print_stdout, reason = "shows what happens")]
#![expect(clippy::disallowed_methods, reason = "opens sockets")]

mod database;
mod http;
mod routes;
mod service;
mod settings;
mod shop;

use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::Signal;
use zk_client::Client;
use zk_examples::{OutputLine, ProcessTimeline};
use zk_recipes::ConfigStore;
use zk_recipes::config::ConfigStoreOptions;

use crate::settings::{SETTINGS_PATH, Settings, check_settings};

const USAGE: &str = "usage:
  web_service [SERVERS]                   shows everything, with its own server or with yours
  web_service SERVERS serve ID DATABASE   runs one instance; all use the same SQLite file";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let (servers, role) = zk_examples::parse_arguments().await?;
    match role[..] {
        [] => run_demo(&servers.addresses).await,
        ["serve", id, database_file] => {
            zk_examples::print_warnings();
            service::run(&servers.addresses, id, database_file).await
        }
        _ => bail!(USAGE),
    }
}

/// Starts two instances, pays through both, and stops one after the other.
async fn run_demo(servers: &str) -> Result<()> {
    let zk = Client::connect(servers).await?;
    let options = ConfigStoreOptions::default().check(check_settings);
    let settings = Settings {
        max_order_cents: 5000,
    };
    let store = ConfigStore::with_options(&zk, SETTINGS_PATH, options);
    store.publish(&settings).await?;

    let file = tempfile::NamedTempFile::new()?;
    let database = file.path().to_str().context("the path is not UTF-8")?;
    let mut timeline = ProcessTimeline::default();
    let mut addresses = Vec::new();
    for id in ["web-1", "web-2"] {
        timeline.spawn_process(id, &[servers, "serve", id, database])?;
        let line = wait_for_line(&mut timeline, id, "listens on ").await?;
        let address = line.replace("listens on ", "");
        timeline.print_during(wait_until_ready(&address)).await?;
        addresses.push(address);
    }

    // The second request repeats the first one.
    let payments = [("a", "3000"), ("a", "3000"), ("b", "3000"), ("c", "2000")];
    for (address, (payment, cents)) in addresses.iter().cycle().zip(payments) {
        let request = format!("PUT /orders/7/payments/{payment}");
        let call = http::call(address, &request, cents);
        let answer = timeline.print_during(call).await?;
        timeline.print("caller", &format!("{request} {cents}: {answer}"));
    }

    let is_full_report = |line: &OutputLine| line.text.starts_with("reports 5000 cents");
    timeline.print_until(is_full_report).await?;
    for id in ["web-1", "web-2"] {
        timeline.signal(id, Signal::TERM, "<-- kill -TERM")?;
        wait_for_line(&mut timeline, id, "has stopped").await?;
    }
    Ok(())
}

/// Waits as a load balancer does, which sends requests only to an instance that is ready.
async fn wait_until_ready(address: &str) -> Result<()> {
    loop {
        let answer = http::call(address, "GET /ready", "").await?;
        if answer.starts_with("200") {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until a process has printed a line with this start, now or earlier, and returns it.
async fn wait_for_line(timeline: &mut ProcessTimeline, name: &str, start: &str) -> Result<String> {
    let is_wanted = |line: &OutputLine| line.name == name && line.text.starts_with(start);
    if !timeline.lines().iter().any(is_wanted) {
        timeline.print_until(is_wanted).await?;
    }
    let line = timeline.lines().iter().find(|line| is_wanted(line));
    Ok(line.context("the line is missing")?.text.clone())
}
