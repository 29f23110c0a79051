//! Ids, and values of which each application has a copy.

use std::time::Duration;

use zk_client::{ErrorKind, Parents};
use zk_recipes::config::{ConfigOptions, RolloutError};
use zk_recipes::value::IdOptions;
use zk_recipes::{
    AtomicLong, AtomicValue, Config, ConfigStore, Error, IdAllocator, LockOptions, Mutex, Result,
    SharedValue,
};

use crate::apps::AppReport;
use crate::apps::task::AppTask;

pub(crate) const IDS_PATH: &str = "/ids";
const SHARED_VALUE_PATH: &str = "/shared-value";
const CONFIG_PATH: &str = "/config";
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy)]
pub(crate) enum ValueReport {
    /// The application begins to follow the value.
    Followed,
    /// The application has set or published this unique value.
    Written(u64),
    /// The local copy has this value.
    Shown(u64),
    /// The local copy has this value as the revision with this number.
    Numbered(u64, i32),
    /// A publisher has waited for the instances, and they all use this value.
    Accepted(u64),
    /// A publisher has waited for the instances, and one has rejected this value.
    Rejected(u64),
}

/// Whether a value passes the check of the configuration.
pub(crate) const fn is_valid_value(value: u64) -> bool {
    !value.is_multiple_of(8)
}

/// Takes numbers from one counter in blocks and one by one.
pub(super) async fn allocate_ids(mut task: AppTask) {
    let allocator = IdAllocator::with_options(&task.zk, IDS_PATH, IdOptions::default().block(2));
    let counter = AtomicLong::new(&task.zk, IDS_PATH);
    // This lock can create the counter's znode as a container, which the servers would delete.
    let options = LockOptions::default().parents(Parents::Container);
    let lock = Mutex::with_options(&task.zk, format!("{IDS_PATH}/lock"), options);
    if task.common_random.chance(500) {
        task.allow_transient("lock below the counter", lock.try_lock().await);
    }
    let mut previous = None;
    while task.wait_think_time().await {
        if task.random.chance(300) {
            if let Some(id) = task.allow_loss("add", counter.add(1).await) {
                task.report(AppReport::IdAllocated { id, previous: None });
            }
        } else if let Some(id) = task.allow_loss("next id", allocator.next().await) {
            task.report(AppReport::IdAllocated {
                id,
                previous: previous.replace(id),
            });
        }
    }
}

pub(super) fn start_shared_value(task: &mut AppTask) {
    task.report(AppReport::Value(SHARED_VALUE_PATH, ValueReport::Followed));
    task.spawn(set_shared_value);
    task.spawn_background(follow_shared_value);
}

async fn set_shared_value(mut task: AppTask) {
    let shared = AtomicValue::<u64>::new(&task.zk, SHARED_VALUE_PATH);
    while task.wait_think_time().await {
        // Odd values are valid.
        let value = task.draw_unique_number() | 1;
        if task.allow_loss("set", shared.set(&value).await).is_some() {
            task.report(AppReport::Value(
                SHARED_VALUE_PATH,
                ValueReport::Written(value),
            ));
        }
    }
}

async fn follow_shared_value(task: AppTask) {
    let mut shared = SharedValue::<u64>::new(&task.zk, SHARED_VALUE_PATH);
    loop {
        match shared.changed().await.and_then(|()| shared.current()) {
            Ok(None) => {}
            Ok(Some(value)) => task.report(AppReport::Value(
                SHARED_VALUE_PATH,
                ValueReport::Shown(value),
            )),
            Err(error) => return task.report_failure("shared value", &error),
        }
    }
}

pub(super) fn start_config(task: &mut AppTask) {
    task.report(AppReport::Value(CONFIG_PATH, ValueReport::Followed));
    task.spawn(publish_config);
    task.spawn_background(follow_config);
}

/// Publishes values, and stages them for all clients or for none. Some values are invalid.
async fn publish_config(mut task: AppTask) {
    let store = ConfigStore::<u64>::new(&task.zk, CONFIG_PATH);
    while task.wait_think_time().await {
        let value = task.draw_unique_number();
        let changed = match task.random.index(6) {
            0 | 1 => store.stage(&value, task.random.pick(&[0.0, 1.0])).await,
            2 => store.withdraw().await,
            3 => match store.promote().await {
                // No value is staged.
                Err(error) if error.kind() == Some(&ErrorKind::NoNode) => Ok(()),
                promoted => promoted,
            },
            _ => publish_value(&mut task, &store, value).await,
        };
        task.allow_loss("change of the configuration", changed);
    }
}

/// Publishes a value, and sometimes waits for the reports of the instances.
async fn publish_value(task: &mut AppTask, store: &ConfigStore<u64>, value: u64) -> Result<()> {
    store.publish(&value).await?;
    task.report(AppReport::Value(CONFIG_PATH, ValueReport::Written(value)));
    if !task.random.chance(300) {
        return Ok(());
    }
    let report = match store.wait_for_instances(ROLLOUT_TIMEOUT).await {
        Ok(_) => ValueReport::Accepted(value),
        Err(Error::Rollout(RolloutError::Rejected { .. })) => ValueReport::Rejected(value),
        // Instances crash, and the other applications publish too.
        Err(Error::Rollout(_)) => return Ok(()),
        Err(error) => return Err(error),
    };
    task.report(AppReport::Value(CONFIG_PATH, report));
    Ok(())
}

async fn follow_config(task: AppTask) {
    let check = |value: &u64| is_valid_value(*value).then_some(()).ok_or("invalid");
    let options = ConfigOptions::default().id(task.app.to_string());
    // With the default, a start would never read the history.
    let options = options.max_fallback_revisions(3);
    let options = options.report_as(task.app.to_string()).check(check);
    let config = Config::with_options(&task.zk, CONFIG_PATH, options);
    let mut values = config.values();
    while let Some(value) = task.expect_item("configuration", values.next().await) {
        task.report(AppReport::Value(CONFIG_PATH, ValueReport::Shown(*value)));
        let number = config.revision().and_then(|revision| revision.number);
        if let (Some(value), Some(number)) = (config.current(), number) {
            let report = ValueReport::Numbered(*value, number);
            task.report(AppReport::Value(CONFIG_PATH, report));
        }
    }
}
