//! A new instance starts with the value that the running ones use, and never with a deleted one.

use std::num::{NonZeroU32, TryFromIntError};

use zk_client::Client;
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

#[tokio::test]
async fn a_new_instance_starts_with_the_newest_valid_revision() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    publish_all(&zk, [3, 4, 0]).await;
    zk.set("/c", "not JSON").await.unwrap();
    let config = start_instance(&zk, ConfigOptions::default());
    let log = record_warnings(async { assert_eq!(*config.ready().await.unwrap(), 4) }).await;
    assert!(log.contains("starting with the last valid"), "{log}");
    assert!(log.contains("revision=1 age="), "{log}");
    assert!(config.is_stale());

    let without_history = first_value(&zk, ConfigOptions::default().history(false)).await;
    assert!(matches!(without_history, Err(Error::Codec(_))));

    publish_all(&zk, [5]).await;
    wait_for_condition(|| !config.is_stale()).await;
    assert_eq!(*config.current().unwrap(), 5);
}

#[tokio::test]
async fn a_new_instance_goes_back_three_revisions_unless_it_has_a_file() {
    let (_server, zk) = start_with_client().await;
    let directory = tempfile::tempdir().unwrap();
    let with_file = || ConfigOptions::default().file(directory.path().join("c"));
    publish_all(&zk, [7, 0, 0, 0]).await;
    assert_eq!(first_value(&zk, with_file()).await, Ok(7));

    // A value without a revision is a step back too.
    zk.set("/c", "0").await.unwrap();
    let refused = first_value(&zk, ConfigOptions::default()).await;
    assert!(matches!(refused, Err(Error::Codec(_))), "{refused:?}");
    publish_all(&zk, [0]).await;
    let refused = first_value(&zk, ConfigOptions::default()).await;
    assert!(matches!(refused, Err(Error::Codec(_))), "{refused:?}");

    let further = ConfigOptions::default().max_fallback_revisions(4);
    assert_eq!(first_value(&zk, further).await, Ok(7));
    assert_eq!(first_value(&zk, with_file()).await, Ok(7));
}

#[tokio::test]
async fn the_newer_of_file_and_history_counts() {
    let (_server, zk) = start_with_client().await;
    let directory = tempfile::tempdir().unwrap();
    let options = || ConfigOptions::default().file(directory.path().join("c"));
    publish_all(&zk, [3]).await;
    assert_eq!(first_value(&zk, options()).await, Ok(3));
    publish_all(&zk, [4, 0]).await;
    assert_eq!(first_value(&zk, options()).await, Ok(4));

    zk.set("/c", "5").await.unwrap();
    assert_eq!(first_value(&zk, options()).await, Ok(5));
    publish_all(&zk, [0]).await;
    assert_eq!(first_value(&zk, options()).await, Ok(5));
    forbid_reading(&zk, "/c/history").await;
    assert_eq!(first_value(&zk, options()).await, Ok(5));
}

#[tokio::test]
async fn a_deleted_value_is_never_revived() {
    let (_server, zk) = start_with_client().await;
    let directory = tempfile::tempdir().unwrap();
    let options = || ConfigOptions::default().file(directory.path().join("c"));
    publish_all(&zk, [4]).await;
    assert_eq!(first_value(&zk, options()).await, Ok(4));

    zk.set("/c", "").await.unwrap();
    let config = start_instance(&zk, options());
    let copy = directory.path().join("c.deleted");
    wait_for_condition(|| copy.exists()).await;
    assert!(run_until_blocked(&zk, config.ready()).await.is_none());
    assert_eq!(std::fs::read(copy).unwrap(), b"4");

    publish_all(&zk, [0]).await;
    assert!(first_value(&zk, options()).await.is_err());
    publish_all(&zk, [5, 0]).await;
    assert_eq!(first_value(&zk, ConfigOptions::default()).await, Ok(5));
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
