//! A configuration with overrides has the same value in running and in new instances.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};
use zk_client::{Client, ErrorKind, Handle};
use zk_recipes::config::{ConfigOptions, ConfigStoreOptions};
use zk_recipes::{Config, ConfigStore, Error};

use crate::cache::{forbid_reading, wait_for_condition};
use crate::common::{client_builder, or_timeout, run_until_blocked, start_with_client};
use crate::config_rollout::LONG_WAIT;

const PATHS: [&str; 3] = ["/c", "/c/eu", "/hosts/a"];

fn start_instance(zk: &Handle, options: ConfigOptions) -> Config<Value> {
    let check = |value: &Value| {
        (value["min"] != value["max"])
            .then_some(())
            .ok_or("no range")
    };
    let options = options.overrides(PATHS[1..].iter().copied());
    Config::with_options(zk, PATHS[0], options.check(check))
}

fn store_at(zk: &Client, path: &str) -> ConfigStore<Value> {
    let options = ConfigStoreOptions::default().min_ready(Duration::ZERO);
    ConfigStore::with_options(zk, path, options)
}

async fn publish(zk: &Client, path: &str, value: Value) {
    store_at(zk, path).publish(&value).await.unwrap();
}

async fn wait_for_value(config: &Config<Value>, value: &Value) {
    wait_for_condition(|| config.current().as_deref() == Some(value)).await;
}

#[tokio::test]
async fn running_and_new_instances_agree_after_each_change_of_any_layer() {
    let (_server, zk) = start_with_client().await;
    let running = start_instance(&zk, ConfigOptions::default());
    let mut random = StdRng::seed_from_u64(1);
    let mut layers = [json!({ "min": 0 }), Value::Null, Value::Null];
    publish(&zk, PATHS[0], layers[0].clone()).await;
    for step in 1..60 {
        let index = random.random_range(0..3);
        let key = ["x", "y"][random.random_range(0..2)];
        match (index, random.random_range(0..4)) {
            (1.., 0) => {
                zk.ensure(PATHS[index]).await.unwrap();
                zk.delete_all(PATHS[index]).await.unwrap();
                layers[index] = Value::Null;
            }
            (1.., 1) => {
                zk.ensure(PATHS[index]).await.unwrap();
                zk.set(PATHS[index], "").await.unwrap();
                layers[index] = Value::Null;
            }
            _ => {
                layers[index] = json!({ "min": index, key: step });
                publish(&zk, PATHS[index], layers[index].clone()).await;
            }
        }
        let fields = layers.iter().filter_map(Value::as_object).cloned();
        let expected = Value::from(Map::from_iter(fields.flatten()));
        let new = start_instance(&zk, ConfigOptions::default());
        assert_eq!(*or_timeout(new.ready()).await.unwrap(), expected);
        wait_for_value(&running, &expected).await;
    }
}

#[tokio::test]
async fn an_instance_never_sees_a_part_of_a_transaction() {
    let (_server, zk) = start_with_client().await;
    let mut values = start_instance(&zk, ConfigOptions::default()).values();
    zk.ensure(PATHS[2]).await.unwrap();
    zk.ensure(PATHS[0]).await.unwrap();
    for number in 0..30 {
        let txn = zk.txn().set(PATHS[0], json!({ "min": number }).to_string());
        let txn = txn.set(PATHS[2], json!({ "copy": number }).to_string());
        txn.await.unwrap();
        let value = or_timeout(values.next()).await.unwrap().unwrap();
        assert_eq!(*value, json!({ "min": number, "copy": number }));
    }
}

#[tokio::test]
async fn no_instance_starts_on_a_part_of_its_layers() {
    let (_server, zk) = start_with_client().await;
    publish(&zk, "/c/eu", json!({ "min": 1 })).await;
    let running = start_instance(&zk, ConfigOptions::default());
    assert_eq!(or_timeout(running.loaded()).await, Ok(None));
    publish(&zk, "/c", json!({ "min": 0, "max": 2 })).await;
    let merged = json!({ "min": 1, "max": 2 });
    wait_for_value(&running, &merged).await;

    zk.set("/c", "").await.unwrap();
    publish(&zk, "/c/eu", json!({ "min": 3 })).await;
    let new = start_instance(&zk, ConfigOptions::default());
    assert_eq!(run_until_blocked(&zk, new.ready()).await, None);
    wait_for_condition(|| running.is_stale()).await;
    assert_eq!(*running.current().unwrap(), merged);

    forbid_reading(&zk, "/c/eu").await;
    publish(&zk, "/c", json!({ "min": 0 })).await;
    let new = start_instance(&zk, ConfigOptions::default());
    let error = or_timeout(new.ready()).await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::NoAuth));
    assert_eq!(*running.current().unwrap(), merged);
}

#[tokio::test]
async fn a_canary_and_a_wait_work_at_each_layer() {
    let (_server, zk) = start_with_client().await;
    publish(&zk, "/c", json!({ "min": 0, "max": 9 })).await;
    let [canary, other] =
        ["a", "b"].map(|name| start_instance(&zk, ConfigOptions::default().report_as(name)));
    for (min, path) in (1..).zip(PATHS) {
        let store = store_at(&zk, path);
        zk.ensure(path).await.unwrap();
        or_timeout(async { while store.instances().await.unwrap().len() < 2 {} }).await;
        let invalid = json!({ "min": 9, "max": 9 });
        store.stage_for_instances(&invalid, ["a"]).await.unwrap();
        let error = or_timeout(store.wait_for_instances(LONG_WAIT)).await;
        assert!(error.unwrap_err().to_string().ends_with("no range"));

        let valid = json!({ "min": min, "max": 9 });
        store.stage_for_instances(&valid, ["a"]).await.unwrap();
        or_timeout(store.wait_for_instances(LONG_WAIT))
            .await
            .unwrap();
        assert!(canary.revision().unwrap().is_staged);
        assert_eq!(*canary.current().unwrap(), valid);
        assert_eq!(other.current().unwrap()["min"], min - 1);
        or_timeout(store.promote()).await.unwrap();
        or_timeout(store.wait_for_instances(LONG_WAIT))
            .await
            .unwrap();
        assert_eq!(*other.current().unwrap(), valid);
    }

    // The check judges the merged value, so a layer that is valid alone can fail.
    let store = store_at(&zk, "/hosts/a");
    store.publish(&json!({ "max": 2 })).await.unwrap();
    let error = or_timeout(store.wait_for_instances(LONG_WAIT)).await;
    assert!(error.unwrap_err().to_string().ends_with("no range"));
}

#[tokio::test]
async fn the_file_has_all_layers_and_serves_only_its_own_origin() {
    let (mut server, zk) = start_with_client().await;
    let directory = tempfile::tempdir().unwrap();
    let options = ConfigOptions::default().file(directory.path().join("c"));
    let options = options.file_fallback_timeout(Duration::ZERO);
    let start = async |zk: &Handle| or_timeout(start_instance(zk, options.clone()).loaded()).await;
    publish(&zk, "/c", json!({ "min": 0, "max": 2 })).await;
    publish(&zk, "/c/eu", json!({ "min": 1 })).await;
    let merged = Ok(Some(json!({ "min": 1, "max": 2 }).into()));
    assert_eq!(start(&zk).await, merged);
    // A missing value in another chroot does not rename the file.
    assert_eq!(start(&zk.chroot("/test").unwrap()).await, Ok(None));

    publish(&zk, "/c/eu", json!({ "min": 2 })).await;
    assert_eq!(start(&zk).await, merged);
    publish(&zk, "/c", json!({ "min": 5, "max": 2 })).await;
    assert!(matches!(start(&zk).await, Err(Error::Codec(_))));

    server.stop().await.unwrap();
    let builder = client_builder().servers(server.connect_string());
    let offline = builder.connect_in_background().unwrap();
    assert_eq!(start(&offline).await, merged);
    let (_other_server, clock) = start_with_client().await;
    for config in [
        start_instance(&offline.chroot("/test").unwrap(), options.clone()),
        Config::with_options(&offline, "/c", options.clone()),
    ] {
        assert_eq!(run_until_blocked(&clock, config.ready()).await, None);
    }
}

#[zk_testkit::test]
async fn layers_that_cannot_work_are_refused(zk: Client) {
    let with = |paths: &[&str]| ConfigOptions::default().overrides(paths.iter().copied());
    for options in [
        with(&["/c"]),
        with(&["eu"]),
        with(&["/c/history"]),
        with(&["/d", "/d/staged"]),
        with(&["/d"]).max_fallback_revisions(1),
    ] {
        let result = Config::<u8>::with_options(&zk, "/c", options)
            .loaded()
            .await;
        assert!(
            matches!(result, Err(Error::InvalidArgument { .. })),
            "{result:?}"
        );
    }
    let config = Config::<u8>::with_options(&zk, "/c", with(&["/d/staged"]));
    assert_eq!(config.loaded().await, Ok(None));
}
