//! A new instance starts with an old value only if its options allow that. It never passes a write
//! that the history lacks, and never starts with a deleted value.

use std::num::{NonZeroU32, TryFromIntError};

use zk_client::{Acl, Client, Id, Perms};
use zk_recipes::config::{ConfigOptions, ConfigStoreOptions};
use zk_recipes::{Config, ConfigStore, Error, Result};

use crate::cache::{forbid_reading, wait_for_condition};
use crate::common::{or_timeout, run_until_blocked, start_with_client, use_test_runtime};
use crate::warnings::record_warnings;

fn check_threads(threads: &u32) -> Result<(), TryFromIntError> {
    NonZeroU32::try_from(*threads).map(drop)
}

fn start_instance(zk: &Client, options: ConfigOptions) -> Config<u32> {
    Config::with_options(zk, "/c", options.check(check_threads))
}

async fn first_value(zk: &Client, options: ConfigOptions) -> Result<u32> {
    Ok(*or_timeout(start_instance(zk, options).ready()).await?)
}

async fn publish_all(zk: &Client, values: impl IntoIterator<Item = u32>) {
    for value in values {
        ConfigStore::new(zk, "/c").publish(&value).await.unwrap();
    }
}

fn with_fallback() -> ConfigOptions {
    ConfigOptions::default().max_fallback_revisions(3)
}

async fn assert_no_start(zk: &Client, options: ConfigOptions) {
    let refused = first_value(zk, options).await;
    assert!(matches!(refused, Err(Error::Codec(_))), "{refused:?}");
}

#[tokio::test]
async fn by_default_an_invalid_value_stops_a_new_instance_but_no_running_one() {
    let (_server, zk) = start_with_client().await;
    publish_all(&zk, [4]).await;
    let running = start_instance(&zk, ConfigOptions::default());
    or_timeout(running.ready()).await.unwrap();
    ConfigStore::new(&zk, "/c")
        .publish(&"four".to_owned())
        .await
        .unwrap();

    let new = start_instance(&zk, ConfigOptions::default());
    let error = or_timeout(new.ready()).await.unwrap_err().to_string();
    assert!(error.contains("string, expected u32 at line 1"), "{error}");
    wait_for_condition(|| running.is_stale()).await;
    assert_eq!(*running.ready().await.unwrap(), 4);

    publish_all(&zk, [5]).await;
    wait_for_condition(|| new.current().as_deref() == Some(&5)).await;
}

#[tokio::test]
async fn with_a_fallback_a_new_instance_starts_with_the_newest_valid_revision() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    publish_all(&zk, [3, 4, 0]).await;
    zk.set("/c", "not JSON").await.unwrap();
    let config = start_instance(&zk, with_fallback());
    let log = record_warnings(async { assert_eq!(*config.ready().await.unwrap(), 4) }).await;
    assert!(log.contains("starting with the last valid"), "{log}");
    assert!(log.contains("revision=1 age="), "{log}");
    assert!(config.is_stale());
    assert_no_start(&zk, with_fallback().history(false)).await;

    publish_all(&zk, [5]).await;
    wait_for_condition(|| !config.is_stale()).await;
    assert_eq!(*config.current().unwrap(), 5);
}

#[tokio::test]
async fn a_new_instance_goes_back_only_as_far_as_allowed_unless_it_has_a_file() {
    let (_server, zk) = start_with_client().await;
    let directory = tempfile::tempdir().unwrap();
    let with_file = || with_fallback().file(directory.path().join("c"));
    publish_all(&zk, [7, 0, 0, 0]).await;
    assert_eq!(first_value(&zk, with_file()).await, Ok(7));

    // A value without a revision is a step back too.
    zk.set("/c", "0").await.unwrap();
    assert_no_start(&zk, with_fallback()).await;
    let further = ConfigOptions::default().max_fallback_revisions(4);
    assert_eq!(first_value(&zk, further).await, Ok(7));
    assert_eq!(first_value(&zk, with_file()).await, Ok(7));
}

#[tokio::test]
async fn a_fallback_never_passes_a_write_that_the_history_lacks() {
    let (_server, zk) = start_with_client().await;
    publish_all(&zk, [1]).await;
    zk.set("/c", "2").await.unwrap();
    zk.set("/c", "0").await.unwrap();
    assert_no_start(&zk, with_fallback()).await;

    publish_all(&zk, [3]).await;
    zk.set("/c", "4").await.unwrap();
    publish_all(&zk, [0, 0]).await;
    assert_no_start(&zk, with_fallback()).await;

    // An earlier gap does no harm, and a withdrawal is no gap.
    publish_all(&zk, [5]).await;
    let store = ConfigStore::new(&zk, "/c");
    store.stage(&6, 0.0).await.unwrap();
    store.withdraw().await.unwrap();
    publish_all(&zk, [0]).await;
    assert_eq!(first_value(&zk, with_fallback()).await, Ok(5));

    // A revision that was deleted is a gap too.
    publish_all(&zk, [7, 0]).await;
    let history = store.history().await.unwrap();
    let number = history[history.len() - 2].number;
    zk.delete(format!("/c/history/v-{number:010}"))
        .await
        .unwrap();
    assert_no_start(&zk, with_fallback()).await;
}

/// A publisher of version 0.1 leaves the same znodes.
#[tokio::test]
async fn a_gap_that_the_publisher_may_not_record_is_noticed() {
    let (_server, zk) = start_with_client().await;
    publish_all(&zk, [1]).await;
    let perms = Perms::READ | Perms::CREATE | Perms::DELETE;
    let acl = [Acl::new(perms, Id::anyone())];
    zk.set_acl("/c/history", acl).await.unwrap();
    zk.set("/c", "2").await.unwrap();
    publish_all(&zk, [0]).await;
    assert_eq!(zk.children("/c/history").await.unwrap().names.len(), 2);
    assert_no_start(&zk, with_fallback()).await;
}

#[tokio::test]
async fn a_file_counts_unless_the_history_has_a_later_valid_value() {
    let (_server, zk) = start_with_client().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("c");
    let options = || ConfigOptions::default().file(&file);
    publish_all(&zk, [3]).await;
    assert_eq!(first_value(&zk, options()).await, Ok(3));
    publish_all(&zk, [0]).await;
    assert_eq!(first_value(&zk, options()).await, Ok(3));

    publish_all(&zk, [4, 0]).await;
    assert_no_start(&zk, options()).await;
    assert_eq!(first_value(&zk, with_fallback().file(&file)).await, Ok(4));

    zk.set("/c", "5").await.unwrap();
    assert_eq!(first_value(&zk, options()).await, Ok(5));
    publish_all(&zk, [0]).await;
    assert_eq!(first_value(&zk, options()).await, Ok(5));

    // The order of two revisions is known, even with a gap after them.
    publish_all(&zk, [6]).await;
    assert_eq!(first_value(&zk, options()).await, Ok(6));
    publish_all(&zk, [7]).await;
    zk.set("/c", "8").await.unwrap();
    zk.set("/c", "0").await.unwrap();
    std::fs::write(&file, "6").unwrap();
    assert_no_start(&zk, options()).await;

    forbid_reading(&zk, "/c/history").await;
    assert_eq!(first_value(&zk, options()).await, Ok(6));
}

#[tokio::test]
async fn a_deleted_value_is_never_revived() {
    let (_server, zk) = start_with_client().await;
    let directory = tempfile::tempdir().unwrap();
    let options = || with_fallback().file(directory.path().join("c"));
    publish_all(&zk, [4]).await;
    assert_eq!(first_value(&zk, options()).await, Ok(4));

    zk.set("/c", "").await.unwrap();
    let config = start_instance(&zk, options());
    let copy = directory.path().join("c.deleted");
    wait_for_condition(|| copy.exists()).await;
    assert!(run_until_blocked(&zk, config.ready()).await.is_none());
    assert!(std::fs::read(copy).unwrap().ends_with(b"\n4"));

    publish_all(&zk, [0]).await;
    assert!(first_value(&zk, options()).await.is_err());
    publish_all(&zk, [5, 0]).await;
    assert_eq!(first_value(&zk, with_fallback()).await, Ok(5));
}

#[tokio::test]
async fn a_store_refuses_an_invalid_value_in_each_way_to_publish() {
    let (_server, zk) = start_with_client().await;
    let options = ConfigStoreOptions::default().check(check_threads);
    let store = ConfigStore::with_options(&zk, "/c", options);
    publish_all(&zk, [0]).await;
    let (invalid, revision) = store.get_with_revision().await.unwrap();
    assert_eq!(invalid, Some(0));
    store.publish_if(&4, revision).await.unwrap();
    ConfigStore::new(&zk, "/c").stage(&0, 0.5).await.unwrap();

    let before = store.get_with_revision().await.unwrap();
    for result in [
        store.publish(&0).await,
        store.publish_if(&0, before.1).await,
        store.stage(&0, 1.0).await,
        store.promote().await,
        store.rollback(0).await,
    ] {
        assert!(matches!(result, Err(Error::Codec(_))), "{result:?}");
    }
    assert_eq!(store.get_with_revision().await.unwrap(), before);
    store.rollback(1).await.unwrap();
}
