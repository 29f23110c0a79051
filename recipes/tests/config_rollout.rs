//! An instance knows and reports which value it uses, and a publisher waits for these reports.

use std::time::Duration;

use zk_client::{Acl, Client, Id, Perms};
use zk_recipes::config::{ConfigOptions, ConfigStoreOptions, RolloutError};
use zk_recipes::{Config, ConfigStore, Error};
use zk_testkit::{FrameContent, OpCode};

use crate::cache::wait_for_condition;
use crate::common::{
    ProxiedClient, or_timeout, run_until_blocked, start_direct_and_proxied, start_with_client,
};
use crate::rights::connect_user;

pub(crate) const LONG_WAIT: Duration = Duration::from_secs(600);

/// Starts an instance that rejects values above `max`.
pub(crate) fn start_instance(zk: &Client, name: &str, max: u32) -> Config<u32> {
    let check = move |value: &u32| match *value <= max {
        true => Ok(()),
        false => Err(format!("more than {max}")),
    };
    let options = ConfigOptions::default().id(name).report_as(name);
    Config::with_options(zk, "/c", options.check(check))
}

/// Returns a store that has published the value 1, as revision 1. Instances confirm its values at
/// once.
pub(crate) async fn publish_twice(zk: &Client) -> ConfigStore<u32> {
    let options = ConfigStoreOptions::default().min_ready(Duration::ZERO);
    let store = ConfigStore::with_options(zk, "/c", options);
    store.publish(&0).await.unwrap();
    store.publish(&1).await.unwrap();
    store
}

pub(crate) async fn wait_for_reports(store: &ConfigStore<u32>, count: usize) {
    or_timeout(async {
        loop {
            let instances = store.instances().await.unwrap();
            if instances.len() == count && instances.iter().all(|one| one.is_current) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    })
    .await;
}

/// Returns each instance as `name=revision`.
pub(crate) async fn wait_for_revisions(store: &ConfigStore<u32>) -> Vec<String> {
    let instances = or_timeout(store.wait_for_instances(LONG_WAIT)).await;
    let instances = instances.unwrap().into_iter();
    Vec::from_iter(instances.map(|one| format!("{}={}", one.name, one.revision.unwrap())))
}

pub(crate) async fn wait_for_failure(store: &ConfigStore<u32>, timeout: Duration) -> RolloutError {
    match or_timeout(store.wait_for_instances(timeout)).await {
        Err(Error::Rollout(error)) => error,
        other => panic!("{other:?}"),
    }
}

fn revision_of(config: &Config<u32>) -> String {
    config.revision().unwrap().to_string()
}

#[tokio::test]
async fn the_revision_follows_each_step_of_a_rollout() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let config = start_instance(&zk, "a/1", 9);
    assert_eq!(wait_for_revisions(&store).await, ["a/1=1"]);

    store.stage(&2, 1.0).await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a/1=staged"]);
    let staged = store.staged().await.unwrap().unwrap();
    assert_eq!((staged.share, staged.value), (1.0, Ok(2)));
    store.promote().await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a/1=2"]);
    assert_eq!(store.staged().await, Ok(None));

    store.stage(&3, 1.0).await.unwrap();
    store.withdraw().await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a/1=2"]);
    let started_later = Config::<u32>::new(&zk, "/c");
    or_timeout(started_later.ready()).await.unwrap();
    assert_eq!(revision_of(&started_later), "2");

    store.publish(&2).await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a/1=3"]);
    zk.set("/c", "4").await.unwrap();
    assert_eq!(wait_for_revisions(&store.clone()).await, ["a/1=unnumbered"]);
    assert_eq!(config.current(), Some(4.into()));
}

#[tokio::test]
async fn numbers_stay_right_when_the_history_drops_its_oldest_revisions() {
    let (_server, zk) = start_with_client().await;
    let store = ConfigStore::new(&zk, "/c");
    for value in 0..=120_u32 {
        store.publish(&value).await.unwrap();
    }
    let config = Config::<u32>::new(&zk, "/c");
    or_timeout(config.ready()).await.unwrap();
    assert_eq!(revision_of(&config), "120");
}

#[tokio::test]
async fn a_rejection_ends_the_wait_while_another_instance_is_silent() {
    let (_server, zk, silent) = start_direct_and_proxied().await;
    let store = publish_twice(&zk).await;
    let _instances =
        [(&silent.zk, "a", 9), (&zk, "b", 5)].map(|(zk, name, max)| start_instance(zk, name, max));
    wait_for_reports(&store, 2).await;

    let isolation = silent.isolate();
    store.publish(&6).await.unwrap();
    assert_eq!(
        wait_for_failure(&store, LONG_WAIT).await.to_string(),
        "the instance b rejects the value: not a valid value: more than 5"
    );

    // The old rejection must not count for the next value.
    store.publish(&2).await.unwrap();
    assert!(
        run_until_blocked(&zk, store.wait_for_instances(LONG_WAIT))
            .await
            .is_none()
    );
    or_timeout(async { while !store.instances().await.unwrap()[1].is_current {} }).await;
    assert_eq!(
        wait_for_failure(&store, Duration::ZERO).await.to_string(),
        "1 of 2 instances have confirmed the value; missing: a"
    );
    drop(isolation);
    assert_eq!(wait_for_revisions(&store).await, ["a=3", "b=3"]);
}

#[tokio::test]
async fn only_a_canary_can_reject_a_staged_value() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let _config = start_instance(&zk, "a", 5);
    store.publish(&6).await.unwrap();
    store.stage(&7, 0.0).await.unwrap();
    let error = wait_for_failure(&store, LONG_WAIT).await;
    assert!(matches!(error, RolloutError::NoCanary { reported: 1, .. }));
    store.stage(&7, 1.0).await.unwrap();
    let error = wait_for_failure(&store, LONG_WAIT).await;
    assert!(matches!(error, RolloutError::Rejected { .. }), "{error}");
    // The staged value is the repair of the published one.
    store.stage(&2, 1.0).await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a=staged"]);
}

#[tokio::test]
async fn a_wait_never_succeeds_for_the_value_of_another_publisher() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let other = store.clone();
    let mut wait = Box::pin(wait_for_failure(&store, LONG_WAIT));
    assert_eq!(run_until_blocked(&zk, &mut wait).await, None);
    other.publish(&2).await.unwrap();
    assert_eq!(wait.await, RolloutError::Superseded);

    let _config = start_instance(&zk, "a", 9);
    assert_eq!(wait_for_revisions(&other).await, ["a=2"]);
    let error = wait_for_failure(&store, LONG_WAIT).await;
    assert_eq!(error, RolloutError::Superseded);
}

#[tokio::test]
async fn an_instance_is_lost_when_it_expires_even_with_the_name_of_another() {
    let (server, zk, killed) = start_direct_and_proxied().await;
    let store = publish_twice(&zk).await;
    let error = wait_for_failure(&store, Duration::from_millis(20)).await;
    assert_eq!(error, RolloutError::NoReports);
    let [_killed, stopped, _running] = [&killed.zk, &zk, &zk].map(|zk| start_instance(zk, "a", 9));
    wait_for_reports(&store, 3).await;
    drop(stopped);
    wait_for_reports(&store, 2).await;

    let _isolation = killed.isolate();
    store.publish(&2).await.unwrap();
    let mut wait = Box::pin(wait_for_failure(&store, LONG_WAIT));
    assert_eq!(run_until_blocked(&zk, &mut wait).await, None);
    server
        .expire_session(killed.zk.session().id())
        .await
        .unwrap();
    let error = wait.await;
    assert!(
        matches!(&error, RolloutError::Lost { lost, .. } if *lost == ["a"]),
        "{error}"
    );
}

#[tokio::test]
async fn an_instance_reports_again_in_its_next_session() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let store = publish_twice(&zk).await;
    let _config = start_instance(&client.zk, "a", 9);
    wait_for_reports(&store, 1).await;
    client.expire_session(&server).await;
    wait_for_reports(&store, 1).await;
    store.publish(&2).await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a=2"]);
}

#[tokio::test]
async fn a_change_costs_two_writes_and_wakes_no_other_instance() {
    let (server, zk, reporter) = start_direct_and_proxied().await;
    let bystander = ProxiedClient::connect(&server).await;
    let store = publish_twice(&zk).await;
    let reader = Config::<u32>::new(&bystander.zk, "/c");
    let _first = start_instance(&reporter.zk, "a", 9);
    wait_for_reports(&store, 1).await;
    let writes = reporter.count_requests(OpCode::MULTI);
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&2).await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a=2"]);
    assert!(reporter.count_requests(OpCode::MULTI) <= writes + 2);
    assert_eq!(bystander.count_requests(OpCode::MULTI), 0);

    wait_for_condition(|| reader.current() == Some(2.into())).await;
    bystander.zk.sync("/").await.unwrap();
    let count_events = || {
        let frames = bystander.proxy.frames().into_iter();
        let events = frames.filter(|frame| matches!(frame.content, FrameContent::Event { .. }));
        events.count()
    };
    let before = count_events();
    let _others = Vec::from_iter((0..50).map(|_| start_instance(&zk, "b", 9)));
    wait_for_reports(&store, 51).await;
    bystander.zk.sync("/").await.unwrap();
    assert_eq!(count_events(), before);
}

#[tokio::test]
async fn optional_settings_are_loaded_without_a_value_and_create_nothing() {
    let (_server, zk) = start_with_client().await;
    let [first, second] = ["a", "b"].map(|name| start_instance(&zk, name, 9));
    assert_eq!(or_timeout(first.loaded()).await, Ok(None));
    assert_eq!(first.revision(), None);
    assert_eq!(run_until_blocked(&zk, second.ready()).await, None);
    assert_eq!(zk.exists("/c").await, Ok(None));

    let store = ConfigStore::new(&zk, "/c");
    store.publish(&1).await.unwrap();
    wait_for_reports(&store, 2).await;
    assert_eq!(wait_for_revisions(&store).await, ["a=0", "b=0"]);
    assert_eq!(first.loaded().await, Ok(Some(1.into())));
}

#[tokio::test]
async fn a_report_is_as_protected_as_the_path_and_a_mere_reader_still_follows_the_value() {
    let (server, stranger) = start_with_client().await;
    let (zk, admin_entry) = connect_user(&server, "admin", Perms::ALL).await;
    let perms = Perms::READ | Perms::CREATE | Perms::ADMIN;
    let (writer, writer_entry) = connect_user(&server, "writer", perms).await;
    let (reader, reader_entry) = connect_user(&server, "reader", Perms::READ).await;
    let acl = [admin_entry, writer_entry, reader_entry];
    zk.create("/c", "").acl(acl).await.unwrap();
    let store = publish_twice(&zk).await;
    let _reporting = start_instance(&writer, "a", 9);
    let mute = start_instance(&reader, "b", 9);
    store.publish(&2).await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a=2"]);
    wait_for_condition(|| mute.current() == Some(2.into()) && !mute.is_stale()).await;

    let [name] = zk
        .children("/c/instances")
        .await
        .unwrap()
        .names
        .try_into()
        .unwrap();
    stranger.children("/c/instances").await.unwrap_err();
    stranger
        .get(format!("/c/instances/{name}"))
        .await
        .unwrap_err();
}

#[tokio::test]
async fn an_unreadable_report_is_missing_and_a_foreign_znode_is_ignored() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let _config = start_instance(&zk, "a", 9);
    zk.ensure("/c/instances/notes").await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a=1"]);

    let hidden = zk.create("/c/instances/b-0123456789abcdef", "").ephemeral();
    hidden
        .acl([Acl::new(Perms::WRITE, Id::anyone())])
        .await
        .unwrap();
    let error = wait_for_failure(&store, Duration::from_millis(200)).await;
    assert!(error.to_string().ends_with("missing: b"), "{error}");
}
