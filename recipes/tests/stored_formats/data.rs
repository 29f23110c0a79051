//! Stored configurations, instances, values and members.

use std::time::Duration;

use serde_json::{Value, json};
use zk_client::{Client, Utf8};
use zk_recipes::config::ConfigOptions;
use zk_recipes::discovery::ServiceType;
use zk_recipes::group::FleetEvent;
use zk_recipes::{
    AtomicInteger, AtomicLong, AtomicValue, Config, ConfigStore, Fleet, Group, IdAllocator,
    Registry, SharedCount,
};

use super::{check_each_version, list_golden_files, name_of};
use crate::common::{or_timeout, start_server};

#[tokio::test]
async fn a_stored_configuration_keeps_its_history_and_its_rollout() {
    check_each_version("config.jsonl", async |tree| {
        let zk = &tree.zk;
        let limit = |limit: u8| json!({ "limit": limit });
        let store = ConfigStore::<Value>::new(zk, "/config/json");
        assert_eq!(store.get().await, Ok(Some(limit(2))));
        let history = store.history().await.unwrap();
        let mut numbers = Vec::from_iter(history.iter().map(|revision| revision.number));
        numbers.sort_unstable();
        assert_eq!(numbers, [0, 1]);

        // The same instances must stay in a rollout during an upgrade.
        let mut staged_for = Vec::new();
        for number in 0..12 {
            let options = ConfigOptions::default().id(format!("web-{number}"));
            let config = Config::<Value>::with_options(zk, "/config/json", options);
            if *config.ready().await.unwrap() == limit(3) {
                staged_for.push(number);
            }
        }
        assert_eq!(staged_for, [1, 2, 7, 11]);
        store.promote().await.unwrap();
        assert_eq!(store.get().await, Ok(Some(limit(3))));
        store.rollback(0).await.unwrap();
        assert_eq!(store.get().await, Ok(Some(limit(1))));

        let options = ConfigOptions::default().codec(Utf8);
        let text = Config::<String>::with_options(zk, "/config/text", options);
        assert_eq!(*text.ready().await.unwrap(), "limit = 2");
    })
    .await;
}

#[tokio::test]
async fn the_stored_reports_of_instances_are_read() {
    check_each_version("reports.jsonl", async |tree| {
        let store = ConfigStore::<Value>::new(&tree.zk, "/config");
        let [canary, other] = store.instances().await.unwrap().try_into().unwrap();
        assert_eq!((&*canary.name, canary.rejection), ("eu/web-1", None));
        assert!(canary.revision.unwrap().is_staged);
        assert_eq!(other.revision.unwrap().number, Some(3));
        assert_eq!(other.rejection.unwrap(), "not a valid value: 0 threads");
    })
    .await;
}

#[tokio::test]
async fn the_stored_file_of_a_configuration_serves_without_a_server() {
    let proxy = start_server().await.proxy().await.unwrap();
    let _silence = proxy.stall_new_connections();
    let builder = Client::builder().servers(proxy.connect_string());
    let zk = builder.connect_in_background().unwrap();
    let mut values = Vec::new();
    for golden in list_golden_files().filter(|file| name_of(file) == "config-file.json") {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("config.json");
        std::fs::copy(golden, &file).unwrap();
        let options = ConfigOptions::default().file(file);
        let options = options.file_fallback_timeout(Duration::from_millis(1));
        let config = Config::<Value>::with_options(&zk, "/config/json", options);
        values.push(Value::clone(&or_timeout(config.ready()).await.unwrap()));
    }
    values.dedup();
    assert_eq!(values, [json!({ "limit": 2 })]);
}

#[tokio::test]
async fn stored_notes_confirmations_and_canaries_keep_their_meaning() {
    check_each_version("rollout.jsonl", async |tree| {
        let store = ConfigStore::<u8>::new(&tree.zk, "/config");
        let [revision] = store.history().await.unwrap().try_into().unwrap();
        assert_eq!(revision.author.unwrap(), "ann@ops-1");
        assert_eq!(revision.message.unwrap(), "the first limit");
        let staged = store.staged().await.unwrap().unwrap();
        assert_eq!(staged.message.unwrap(), "twice as much");
        assert!(store.instances().await.unwrap()[0].is_confirmed);
        for (name, value) in [("web-1", 2), ("web-2", 1)] {
            let options = ConfigOptions::default().report_as(name);
            let config = Config::<u8>::with_options(&tree.zk, "/config", options);
            assert_eq!(*config.ready().await.unwrap(), value);
        }
        store.stage(&3, 1.0).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn the_stored_file_of_several_layers_serves_without_a_server() {
    let builder = Client::builder().servers("127.0.0.1:1");
    let zk = builder.connect_in_background().unwrap();
    let mut values = Vec::new();
    for golden in list_golden_files().filter(|file| name_of(file) == "layers-file.txt") {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("config.json");
        std::fs::copy(golden, &file).unwrap();
        let options = ConfigOptions::default().overrides(["/shop/eu", "/hosts/a"]);
        let options = options.file(file).file_fallback_timeout(Duration::ZERO);
        let config = Config::<Value>::with_options(&zk, "/shop", options);
        values.push(Value::clone(&or_timeout(config.ready()).await.unwrap()));
    }
    values.dedup();
    assert_eq!(values, [json!({ "limit": 2, "log": "a" })]);
}

#[tokio::test]
async fn stored_instances_are_discovered() {
    check_each_version("services.jsonl", async |tree| {
        let registry = Registry::<Vec<u8>>::new(&tree.zk, "/services");
        let mut instances = registry.instances("web").await.unwrap();
        instances.sort_by_key(|instance| instance.port);
        let [fixed, running] = instances.try_into().unwrap();
        assert_eq!((&*fixed.id, fixed.port), ("fixed", Some(80)));
        assert_eq!(fixed.address.as_deref(), Some("10.0.0.1"));
        assert_eq!(fixed.payload, Some(vec![1, 2]));
        assert_eq!(fixed.service_type, ServiceType::Static);
        assert_eq!((&*running.id, running.port), ("running", Some(81)));
        assert_eq!(running.service_type, ServiceType::Dynamic);
    })
    .await;
}

#[tokio::test]
async fn stored_counters_continue() {
    check_each_version("values.jsonl", async |tree| {
        let zk = &tree.zk;
        let count = SharedCount::new(zk, "/values/integer");
        assert_eq!(count.ready().await, Ok(Some(-7)));
        assert_eq!(
            AtomicInteger::new(zk, "/values/integer").add(1).await,
            Ok(-6)
        );
        let sum = AtomicLong::new(zk, "/values/long").add(1).await;
        assert_eq!(sum, Ok((1 << 40) + 1));
        let list = AtomicValue::<Vec<u8>>::new(zk, "/values/json").get().await;
        assert_eq!(list, Ok(Some(vec![1, 2])));
        assert_eq!(IdAllocator::new(zk, "/values/ids").next().await, Ok(101));

        // The stored znode holds the only number that this transaction leaves.
        let others = (0..1024).filter(|number| *number != 212);
        let creates = others.map(|number| zk.create(format!("/values/workers/{number}"), ""));
        creates.fold(zk.txn(), zk_client::Txn::op).await.unwrap();
        let ids = zk_recipes::WorkerIds::new(zk, "/values/workers");
        assert!(ids.try_acquire().await.unwrap().is_none());
        tree.end_session_of_owner().await;
        assert_eq!(ids.acquire().await.unwrap().id(), 212);
    })
    .await;
}

#[tokio::test]
async fn stored_members_are_seen_and_the_log_of_exits_continues() {
    check_each_version("groups.jsonl", async |tree| {
        let zk = &tree.zk;
        let members = Group::new(zk, "/groups/group").members();
        let members = members.ready().await.unwrap();
        let member = members.get("/groups/group/web-1").unwrap();
        assert_eq!(member.data(), "serving");

        let fleet = Fleet::new(zk, "/groups/fleet");
        let event = fleet.events().next().await.unwrap().unwrap();
        let FleetEvent::Online { id, state, .. } = event else {
            panic!("{event:?}");
        };
        assert_eq!((&*id, &*state), ("web-1", &b"serving"[..]));

        let read_log = async || zk.get("/groups/fleet/left/13").await.unwrap().data;
        let stored = read_log().await;
        let agent = fleet.join("web-2", "");
        agent.ready().await.unwrap();
        agent.leave().await.unwrap();
        let log = read_log().await;
        assert!(log.ends_with(&stored) && log.len() == 2 * stored.len());
    })
    .await;
}
