//! The examples of the guide and the READMEs compile as they are shown, and they work. `build.rs`
//! generates the tests.

#[cfg(test)]
mod grpc;
#[cfg(test)]
mod links;
#[cfg(test)]
mod troubleshooting;

use std::error::Error;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use zk_client::{Client, ErrorKind};

#[expect(
    dead_code,
    unreachable_pub,
    unused_variables,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "examples omit their application"
)]
mod examples {
    include!(concat!(env!("OUT_DIR"), "/examples.rs"));
}

/// The time limit for an example, even on a busy machine.
const EXAMPLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs an example with a client and the address of a server of its own. The example must return
/// `Ok`. If it runs forever, it must have its [`Effect`].
fn run_example<E: Into<Box<dyn Error>>>(
    page: &str,
    function: &str,
    example: impl AsyncFnOnce(&Client, &str) -> Result<(), E> + 'static,
) {
    let effect = Effect::of_endless_example(page, function);
    zk_testkit::run_example(async move |zk, server| {
        let address = server.connect_string();
        let running = timeout(EXAMPLE_TIMEOUT, example(&zk, &address));
        let Some(effect) = effect else {
            return running.await?.map_err(Into::into);
        };
        tokio::select! {
            result = running => {
                result?.map_err(Into::into)?;
                Err("the example has ended, but should run forever".into())
            }
            result = effect.wait(&zk) => Ok(result?),
        }
    });
}

/// A znode that shows that an example does its work.
struct Effect {
    path: &'static str,
    /// A part of the znode's data.
    text: &'static str,
}

impl Effect {
    fn of_endless_example(page: &str, function: &str) -> Option<Self> {
        let (path, text) = match (page.trim_start_matches("docs/applications/"), function) {
            ("README.md", "main") => ("/jobs/mail/done", ""),
            ("tutorial.md#2" | "tutorial.md#3", _) => ("/newsletter/count", "1"),
            ("tutorial.md#4", _) => ("/newsletter/mail/done", ""),
            ("tutorial.md#5" | "tutorial.md#6", _) => ("/newsletter/schedule", "succeeded"),
            ("configuration.md", "follow_settings") => ("/settings/instances", ""),
            ("elections.md", "run_cleanup") => ("/elections/cleanup", ""),
            ("elections.md", "compact_in_turn") => ("/compaction", ""),
            ("failover.md", "run_replica") => ("/db/.zk-election-primary", ""),
            ("failover.md", "lead_while_healthy") => ("/db/monitor", ""),
            ("failover.md", "run_agent") => ("/db/lease/lease_holder", "host-1"),
            ("groups.md", "follow_members") => ("/workers/host-1", "serving"),
            ("groups.md", "supervise") => ("/fleet/agents/host-1", "load"),
            ("handlers.md", "follow_feeds") => ("/articles/news", "newest"),
            ("handlers.md", "send_greetings") => ("/jobs/greetings/done", ""),
            ("handlers.md", "send_invitations") => ("/jobs/invitations/done", ""),
            ("handlers.md", "run_until_sigterm") => ("/schedules/cleanup", "next_time"),
            ("handlers.md", "upload_albums") => ("/jobs/albums/done", ""),
            ("handlers.md", "render_books") => ("/jobs/books/done", ""),
            ("jobs.md", "resize_images") => ("/jobs/resize/done", ""),
            ("jobs.md", "deliver_webhooks") => ("/jobs/webhooks/done", ""),
            ("jobs.md", "import_files") => ("/jobs/imports/done", ""),
            ("jobs.md", "run_relay") => ("/jobs/receipts/ready/qn-0000000000", "17"),
            ("jobs.md", "send_messages") => ("/jobs/sms/done", ""),
            ("jobs.md", "send_newsletters") => ("/schedules/newsletter", "next_time"),
            ("jobs.md", "send_receipts") => ("/jobs/receipts/done", ""),
            ("jobs.md", "trace_exports") => ("/jobs/exports/done", ""),
            ("queues.md", "ship_orders") => ("/orders-claims", ""),
            ("queues.md", "consume_until_shutdown") => ("/parcels-claims", ""),
            ("scheduled-jobs.md", "report_every_night") => ("/schedules/report", "next_time"),
            ("scheduled-jobs.md", "send_invoices") => ("/schedules/invoices", "next_time"),
            ("scheduled-jobs.md", "schedule_reports") => ("/schedules/report", "next_time"),
            ("services.md", "main") => ("/jobs/mails/done", ""),
            ("services.md", "keep_cleaning") => ("/locks/cleanup", ""),
            ("services.md", "serve") => ("/services/web/host-1", ""),
            ("tasks.md", "import") => ("/import/locks/orders", ""),
            ("tasks.md", "serve_shards") => ("/carts/locks/15", ""),
            ("tasks.md", "count_views") => ("/view-counts/1", ""),
            ("tasks.md", "poll_feeds") => ("/feeds/locks/news", ""),
            ("tasks.md", "open_accounts") => ("/account-1", ""),
            ("tasks.md", "replicate") => ("/copy/progress/orders", "41"),
            ("troubleshooting.md", "store_orders") => ("/jobs/orders/done", ""),
            ("troubleshooting.md", "render_pages") => ("/jobs/pages/done", ""),
            _ => return None,
        };
        Some(Self { path, text })
    }

    async fn wait(&self, zk: &Client) -> zk_client::Result<()> {
        loop {
            match zk.get(self.path).await {
                Ok(node) if String::from_utf8_lossy(&node.data).contains(self.text) => {
                    return Ok(());
                }
                Err(error) if error.kind() != ErrorKind::NoNode => return Err(error),
                _ => sleep(Duration::from_millis(10)).await,
            }
        }
    }
}

/// Rustdoc only compiles these examples. The tests of the READMEs run them.
#[test]
fn the_rustdoc_of_a_crate_begins_with_the_example_of_its_readme() {
    for directory in ["zk-client", "recipes", "crates/zk-testkit"] {
        let [rustdoc, readme] = ["src/lib.rs", "README.md"].map(|file| {
            let text = std::fs::read_to_string(format!("../../{directory}/{file}")).unwrap();
            let block = text.split("```").nth(1).unwrap();
            let (_language, code) = block.split_once('\n').unwrap();
            code.replace("//! ", "").replace("//!", "")
        });
        assert_eq!(rustdoc, readme, "{directory}");
    }
}
