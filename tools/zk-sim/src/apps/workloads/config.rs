//! A configuration that each application publishes and follows.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use zk_client::ErrorKind;
use zk_recipes::config::{ConfigOptions, ConfigStoreOptions, RolloutError};
use zk_recipes::{Config, ConfigStore, Error, JobError, Result};

use super::values::{ValueReport, is_valid_value};
use crate::apps::AppReport;
use crate::apps::task::AppTask;

const CONFIG_PATH: &str = "/config";
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether some handlers fail for this value.
pub(crate) const fn is_harmful_value(value: u64) -> bool {
    value % 8 == 1
}

pub(super) fn start_config(task: &mut AppTask) {
    let min_ready = Duration::from_millis(task.common_random.pick(&[0, 50, 300, 2_000]));
    report(task, ValueReport::Followed);
    task.spawn(move |task| publish_config(task, min_ready));
    task.spawn_background(move |task| follow_config(task, min_ready));
}

/// Publishes values, and stages them for all clients, for one or for none. Some values are invalid.
async fn publish_config(mut task: AppTask, min_ready: Duration) {
    let options = ConfigStoreOptions::default().min_ready(min_ready);
    let store = ConfigStore::<u64>::with_options(&task.zk, CONFIG_PATH, options);
    while task.wait_think_time().await {
        let value = task.draw_unique_number();
        let changed = match task.random.index(8) {
            0 | 1 => store.stage(&value, task.random.pick(&[0.0, 1.0])).await,
            2 => store.withdraw().await,
            3 => promote(&store, task.random.chance(500)).await,
            _ => write_and_wait(&mut task, &store, value).await,
        };
        match changed {
            // Instances crash, and the other applications publish too.
            Err(Error::Rollout(_)) => {}
            changed => _ = task.allow_loss("change of the configuration", changed),
        }
    }
}

async fn promote(store: &ConfigStore<u64>, is_forced: bool) -> Result<()> {
    let promoted = match is_forced {
        true => store.force_promote().await,
        // The wait for a crashed canary could outlast the simulation.
        false => timeout(2 * ROLLOUT_TIMEOUT, store.promote())
            .await
            .unwrap_or(Ok(())),
    };
    match promoted {
        // No value is staged.
        Err(error) if error.kind() == Some(&ErrorKind::NoNode) => Ok(()),
        promoted => promoted,
    }
}

/// Publishes a value or stages it for one instance, and sometimes waits for the reports.
async fn write_and_wait(task: &mut AppTask, store: &ConfigStore<u64>, value: u64) -> Result<()> {
    let ((), since) = task.zk.sync(CONFIG_PATH).into_future().with_zxid().await?;
    if task.random.chance(250) {
        store.stage_for_count(&value, 1).await?;
    } else {
        store.publish(&value).await?;
        report(task, ValueReport::Written(value));
    }
    if !task.random.chance(500) {
        return Ok(());
    }
    // The late wait of a publisher must also know the instances that have vanished before it.
    if task.random.chance(300) {
        task.wait_think_time().await;
    }
    match store.wait_for_instances(ROLLOUT_TIMEOUT).await {
        Ok(_) => report(task, ValueReport::Accepted { value, since }),
        Err(Error::Rollout(RolloutError::Rejected { .. })) => {
            report(task, ValueReport::Rejected(value));
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

async fn follow_config(mut task: AppTask, min_ready: Duration) {
    let instance = ConfigInstance {
        name: task.draw_unique_number(),
        min_ready,
        task: task.fork(),
    };
    report(&task, ValueReport::Reporting(instance.name));
    let has_handler = task.random.chance(700);
    let checker = instance.clone();
    let check = move |value: &u64| {
        if !is_valid_value(*value) {
            return Err("invalid");
        }
        if !has_handler {
            checker.on_applied(*value);
        }
        Ok(())
    };
    let options = ConfigOptions::default().id(task.app.to_string());
    // With the default, a start would never read the history.
    let options = options.max_fallback_revisions(3);
    let options = options.report_as(instance.name.to_string()).check(check);
    let config = Config::with_options(&task.zk, CONFIG_PATH, options);
    if has_handler {
        let config = config.clone();
        task.spawn_background(|task| run_handler(task, config, instance));
    }

    let mut values = config.values();
    while let Some(value) = task.expect_item("configuration", values.next().await) {
        report(&task, ValueReport::Shown(*value));
        let number = config.revision().and_then(|revision| revision.number);
        if let (Some(value), Some(number)) = (config.current(), number) {
            report(&task, ValueReport::Numbered(*value, number));
        }
    }
}

/// Applies the values slowly, fails for some, and sometimes shuts down.
async fn run_handler(mut task: AppTask, config: Config<u64>, instance: ConfigInstance) {
    let is_delicate = task.random.chance(500);
    let mishap = task.fork().wait_for_mishap(20);
    let shutdown = async {
        mishap.await;
        report(&instance.task, ValueReport::Leaving(instance.name));
    };
    let mut random = task.fork().random;
    let run = config.run(shutdown, |value| {
        let delay = random.exponential_delay(Duration::from_millis(50));
        let instance = instance.clone();
        async move {
            sleep(delay).await;
            if is_delicate && is_harmful_value(*value) {
                return Err(JobError::from("harmful"));
            }
            instance.on_applied(*value);
            Ok(())
        }
    });
    if let Err(error) = run.await {
        task.report_failure("handler of the configuration", &error);
    }
}

/// One incarnation of an application that follows the configuration.
#[derive(Clone)]
struct ConfigInstance {
    name: u64,
    min_ready: Duration,
    task: AppTask,
}

impl ConfigInstance {
    fn on_applied(&self, value: u64) {
        let instance = self.name;
        let task = self.task.clone();
        let report_survival = move || report(&task, ValueReport::Survived { instance, value });
        let delay = self.min_ready / 2;
        if delay.is_zero() {
            return report_survival();
        }
        tokio::spawn(async move {
            sleep(delay).await;
            report_survival();
        });
    }
}

fn report(task: &AppTask, report: ValueReport) {
    task.report(AppReport::Value(CONFIG_PATH, report));
}
