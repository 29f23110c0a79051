//! Ids, and values of which each application has a copy.

use zk_client::ErrorKind;
use zk_recipes::config::ConfigOptions;
use zk_recipes::value::IdOptions;
use zk_recipes::{AtomicLong, AtomicValue, Config, ConfigStore, IdAllocator, Mutex, SharedValue};

use crate::apps::AppReport;
use crate::apps::task::AppTask;

pub(crate) const IDS_PATH: &str = "/ids";
const SHARED_VALUE_PATH: &str = "/shared-value";
const CONFIG_PATH: &str = "/config";

#[derive(Debug, Clone, Copy)]
pub(crate) enum ValueReport {
    /// The application begins to follow the value.
    Followed,
    /// The application has set or published this unique value.
    Written(u64),
    /// The local copy has this value.
    Shown(u64),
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
    let lock = Mutex::new(&task.zk, format!("{IDS_PATH}/lock"));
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
            _ => store.publish(&value).await.map(|()| {
                task.report(AppReport::Value(CONFIG_PATH, ValueReport::Written(value)));
            }),
        };
        task.allow_loss("change of the configuration", changed);
    }
}

async fn follow_config(task: AppTask) {
    let check = |value: &u64| is_valid_value(*value).then_some(()).ok_or("invalid");
    let options = ConfigOptions::default().id(task.app.to_string());
    let mut values = Config::with_options(&task.zk, CONFIG_PATH, options.check(check)).values();
    while let Some(value) = task.expect_item("configuration", values.next().await) {
        task.report(AppReport::Value(CONFIG_PATH, ValueReport::Shown(*value)));
    }
}
