//! Ids, and values of which each application has a copy.

use zk_client::{Parents, Zxid};
use zk_recipes::value::IdOptions;
use zk_recipes::{AtomicLong, AtomicValue, IdAllocator, LockOptions, Mutex, SharedValue};

use crate::apps::AppReport;
use crate::apps::task::AppTask;

pub(crate) const IDS_PATH: &str = "/ids";
const SHARED_VALUE_PATH: &str = "/shared-value";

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
    /// The application reports under this unique name.
    Reporting(u64),
    /// The instance has applied the value, and has survived it for half of `min_ready`.
    Survived { instance: u64, value: u64 },
    /// The instance begins an orderly exit.
    Leaving(u64),
    /// A wait for this value has succeeded. The publisher has written it after the zxid `since`.
    Accepted { value: u64, since: Zxid },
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
