//! A wait succeeds only if the fleet works with the value, and a promotion only if its canaries do.

use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use zk_client::{Acl, CancellationToken, Client, ErrorKind, Perms};
use zk_recipes::config::{ConfigOptions, ConfigStoreOptions, RolloutError};
use zk_recipes::{Config, ConfigStore, Error, JobError, Result};

use crate::cache::wait_for_condition;
use crate::common::{or_timeout, run_until_blocked, start_direct_and_proxied, start_with_client};
use crate::config_rollout::{
    LONG_WAIT, publish_twice, start_instance, wait_for_failure, wait_for_reports,
    wait_for_revisions,
};
use crate::rights::connect_user;

/// An instance whose handler refuses 0, and panics for 100.
struct RunningService {
    applied: Arc<AtomicU32>,
    shutdown: CancellationToken,
    task: JoinHandle<Result<()>>,
}

impl RunningService {
    fn start(zk: &Client, options: ConfigOptions) -> Self {
        let config = Config::<u32>::with_options(zk, "/c", options);
        let applied = Arc::new(AtomicU32::new(0));
        let current = Arc::clone(&applied);
        let shutdown = CancellationToken::new();
        let signal = shutdown.clone().cancelled_owned();
        let handler = move |value: Arc<u32>| {
            assert_ne!(*value, 100, "too many");
            if *value == 0 {
                return ready(Err(JobError::permanent("no threads")));
            }
            current.store(*value, Ordering::Relaxed);
            ready(Ok(()))
        };
        let task = tokio::spawn(async move { config.run(signal, handler).await });
        Self {
            applied,
            shutdown,
            task,
        }
    }

    fn named(zk: &Client, name: &str) -> Self {
        Self::start(zk, ConfigOptions::default().id(name).report_as(name))
    }

    async fn stop(self) {
        self.shutdown.cancel();
        or_timeout(self.task).await.unwrap().unwrap();
    }
}

fn store_with_min_ready(zk: &Client, min_ready: Duration) -> ConfigStore<u32> {
    ConfigStore::with_options(zk, "/c", ConfigStoreOptions::default().min_ready(min_ready))
}

fn lost_names(error: RolloutError) -> Vec<String> {
    match error {
        RolloutError::Lost { lost, .. } => lost,
        other => panic!("{other}"),
    }
}

async fn refuse_promotion(zk: &Client) -> RolloutError {
    match or_timeout(ConfigStore::<u32>::new(zk, "/c").promote()).await {
        Err(Error::Rollout(error)) => error,
        other => panic!("{other:?}"),
    }
}

/// Creates the report of an instance of version 0.2.0 that has seen the last write.
async fn report_as_old_instance(zk: &Client, store: &ConfigStore<u32>) {
    let (_, seen) = store.get_with_revision().await.unwrap();
    let revision = r#"{"number":1,"is_staged":false}"#;
    let report = format!(r#"{{"seen":"{seen}","revision":{revision},"rejection":null}}"#);
    let create = zk.create("/c/instances/old-0123456789abcdef", report);
    create.ephemeral().await.unwrap();
}

#[tokio::test]
async fn by_default_an_instance_confirms_a_value_after_two_seconds() {
    let (_server, zk) = start_with_client().await;
    let store = ConfigStore::new(&zk, "/c");
    let _service = RunningService::named(&zk, "a");
    let started_at = tokio::time::Instant::now();
    store.publish(&1).await.unwrap();
    let instances = or_timeout(store.wait_for_instances(LONG_WAIT)).await;
    assert!(instances.unwrap()[0].is_confirmed);
    assert!(started_at.elapsed() >= Duration::from_secs(2));
    assert_eq!(zk.exists("/c/history-notes").await, Ok(None));
}

#[tokio::test]
async fn an_instance_that_dies_before_its_confirmation_fails_the_wait() {
    for is_staged in [false, true] {
        let (server, zk, killed) = start_direct_and_proxied().await;
        publish_twice(&zk).await;
        let store = store_with_min_ready(&zk, LONG_WAIT);
        let _instances =
            [(&killed.zk, "a"), (&zk, "b")].map(|(zk, name)| RunningService::named(zk, name));
        wait_for_reports(&store, 2).await;
        match is_staged {
            true => store.stage(&2, 1.0).await.unwrap(),
            false => store.publish(&2).await.unwrap(),
        }
        wait_for_reports(&store, 2).await;
        let mut wait = Box::pin(wait_for_failure(&store, LONG_WAIT));
        assert_eq!(run_until_blocked(&zk, &mut wait).await, None);

        let _isolation = killed.isolate();
        let session = killed.zk.session().id();
        server.expire_session(session).await.unwrap();
        let message = wait.await.to_string();
        assert!(message.ends_with(": a; not yet confirmed: b"), "{message}");
    }
}

#[tokio::test]
async fn a_late_wait_tells_an_orderly_exit_from_a_loss() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let [leaving, dropped, _running] = ["a", "b", "c"].map(|name| RunningService::named(&zk, name));
    wait_for_reports(&store, 3).await;
    store.publish(&2).await.unwrap();
    leaving.stop().await;
    assert_eq!(wait_for_revisions(&store).await, ["b=2", "c=2"]);

    dropped.task.abort();
    wait_for_reports(&store, 1).await;
    assert_eq!(lost_names(wait_for_failure(&store, LONG_WAIT).await), ["b"]);
    // An instance that has vanished before a write does not count for it.
    store.publish(&3).await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["c=3"]);
}

#[tokio::test]
async fn an_instance_that_may_write_only_among_the_reports_leaves_in_order() {
    let (server, stranger) = start_with_client().await;
    let (zk, admin) = connect_user(&server, "admin", Perms::ALL).await;
    let (app, reader) = connect_user(&server, "app", Perms::READ).await;
    let reporter = Acl::new(
        Perms::READ | Perms::CREATE | Perms::DELETE,
        reader.id.clone(),
    );
    zk.create("/c", "")
        .acl([admin.clone(), reader])
        .await
        .unwrap();
    zk.create("/c/instances", "")
        .acl([admin, reporter])
        .await
        .unwrap();
    let store = publish_twice(&zk).await;
    let [leaving, _running] = ["a", "b"].map(|name| RunningService::named(&app, name));
    wait_for_reports(&store, 2).await;
    store.stage(&2, 1.0).await.unwrap();
    leaving.stop().await;
    assert_eq!(wait_for_revisions(&store).await, ["b=staged"]);
    for path in [
        "/c/instances/exits",
        "/c/staged-instances",
        "/c/history-notes",
    ] {
        let refusal = stranger.get(path).await.unwrap_err();
        assert_eq!(refusal.kind(), ErrorKind::NoAuth, "{path}");
    }
}

#[tokio::test]
async fn the_result_of_the_handler_is_the_report_and_decides_about_the_file() {
    let (_server, zk) = start_with_client().await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("c");
    let store = publish_twice(&zk).await;
    let service = RunningService::start(&zk, ConfigOptions::default().report_as("a").file(&file));
    assert_eq!(wait_for_revisions(&store).await, ["a=1"]);
    for (value, reason) in [(100, "the handler has panicked"), (0, "no threads")] {
        store.publish(&value).await.unwrap();
        let message = wait_for_failure(&store, LONG_WAIT).await.to_string();
        assert!(
            message.contains(&format!("a rejects the value: {reason}")),
            "{message}"
        );
        let instances = store.instances().await.unwrap();
        assert_eq!(instances[0].revision.unwrap().number, Some(1));
    }

    // The exit must not erase the rejection.
    service.stop().await;
    wait_for_reports(&store, 0).await;
    assert_eq!(lost_names(wait_for_failure(&store, LONG_WAIT).await), ["a"]);
    assert!(std::fs::read(file).unwrap().ends_with(b"\n1"));
}

#[tokio::test]
async fn a_wait_lasts_while_the_handler_runs_and_a_failed_handler_is_retried() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let config = Config::<u32>::with_options(&zk, "/c", ConfigOptions::default().report_as("a"));
    let permits = Arc::new(Semaphore::new(0));
    let runner = config.clone();
    let gate = Arc::clone(&permits);
    let mut calls = 0;
    let handler = move |_| {
        calls += 1;
        let gate = Arc::clone(&gate);
        async move {
            gate.acquire().await?.forget();
            (calls > 1)
                .then_some(())
                .ok_or("the database is down".into())
        }
    };
    assert_eq!(wait_for_revisions(&store).await, ["a=1"]);
    let mut run = Box::pin(async move { runner.run(pending::<()>(), handler).await });
    assert_eq!(run_until_blocked(&zk, &mut run).await, None);
    tokio::spawn(run);
    let second = config.run(pending::<()>(), async |_| Ok(())).await;
    assert!(matches!(second, Err(Error::InvalidArgument { .. })));

    or_timeout(async { while store.instances().await.unwrap()[0].is_confirmed {} }).await;
    let error = wait_for_failure(&store, Duration::from_millis(20)).await;
    assert!(error.to_string().ends_with("missing: a"), "{error}");
    permits.add_permits(1);
    let error = wait_for_failure(&store, LONG_WAIT).await;
    assert!(error.to_string().ends_with("is down"), "{error}");
    wait_for_condition(|| config.is_stale()).await;

    permits.add_permits(1);
    or_timeout(async { while !store.instances().await.unwrap()[0].is_confirmed {} }).await;
    assert_eq!(wait_for_revisions(&store).await, ["a=1"]);
    wait_for_condition(|| !config.is_stale()).await;
}

#[tokio::test]
async fn an_instance_of_the_previous_release_is_unconfirmed_and_no_canary() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let _new = start_instance(&zk, "new", 9);
    wait_for_reports(&store, 1).await;
    report_as_old_instance(&zk, &store).await;
    let instances = or_timeout(store.wait_for_instances(LONG_WAIT))
        .await
        .unwrap();
    let confirmations = instances.iter().map(|one| (&*one.name, one.is_confirmed));
    assert!(confirmations.eq([("new", true), ("old", false)]));

    for name in ["old", "typo"] {
        let error = store.stage_for_instances(&2, ["new", name]).await;
        assert!(error.unwrap_err().to_string().ends_with(name));
    }
    let error = store.stage_for_count(&2, 2).await.unwrap_err().to_string();
    assert!(error.starts_with("cannot choose 2 instances, because 1 "));
    store.stage_for_count(&2, 1).await.unwrap();
    let staged = zk.get("/c/staged").await.unwrap().data;
    assert!(staged.starts_with(br#"{"share":0.0,"value":2,"canaries":["new"]"#));
}

#[tokio::test]
async fn a_count_selects_exactly_so_many_instances_and_keeps_them_when_it_grows() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let names = ["a", "b", "c", "d", "twin", "twin"];
    let instances = names.map(|name| start_instance(&zk, name, 99));
    wait_for_reports(&store, 6).await;
    for value in 10..20 {
        let mut earlier = Vec::new();
        for count in 1..=4 {
            store.stage_for_count(&value, count).await.unwrap();
            wait_for_revisions(&store).await;
            let has_value = |index: &usize| instances[*index].current() == Some(value.into());
            assert!(earlier.iter().all(has_value));
            earlier = Vec::from_iter((0..6).filter(has_value));
            assert_eq!(earlier.len(), count);
        }
        store.withdraw().await.unwrap();
    }
    assert_eq!(zk.exists("/c/staged-instances").await, Ok(None));
}

/// The oracle is the value that each instance has got.
#[tokio::test]
async fn a_promotion_is_refused_exactly_if_a_lost_instance_was_a_canary() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    for value in 10..30 {
        let [lost, running] = ["a", "b"].map(|name| start_instance(&zk, name, 99));
        wait_for_reports(&store, 2).await;
        match value % 2 {
            0 => store.stage(&value, 0.5).await.unwrap(),
            _ => store.stage_for_count(&value, 1).await.unwrap(),
        }
        wait_for_reports(&store, 2).await;
        let was_canary = lost.current() == Some(value.into());
        let has_other_canary = running.current() == Some(value.into());
        drop(lost);
        wait_for_reports(&store, 1).await;
        if was_canary {
            assert_eq!(lost_names(refuse_promotion(&zk).await), ["a"]);
            store.force_promote().await.unwrap();
        } else if has_other_canary {
            or_timeout(store.promote()).await.unwrap();
        } else {
            let error = refuse_promotion(&zk).await;
            assert!(matches!(error, RolloutError::NoCanary { .. }), "{error}");
            store.force_promote().await.unwrap();
        }
        assert_eq!(store.get().await, Ok(Some(value)));
        drop(running);
        wait_for_reports(&store, 0).await;
    }
}

#[tokio::test]
async fn a_promotion_needs_the_confirmation_of_each_canary_that_has_not_left() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let [canary, other] = ["a", "b"].map(|name| RunningService::named(&zk, name));
    wait_for_reports(&store, 2).await;
    store.stage_for_instances(&0, ["a"]).await.unwrap();
    let error = refuse_promotion(&zk).await;
    assert!(matches!(error, RolloutError::Rejected { .. }), "{error}");

    let patient = store_with_min_ready(&zk, LONG_WAIT);
    patient.stage_for_instances(&2, ["a"]).await.unwrap();
    wait_for_reports(&store, 2).await;
    let mut promotion = Box::pin(store.promote());
    assert_eq!(run_until_blocked(&zk, &mut promotion).await, None);
    assert_eq!(other.applied.load(Ordering::Relaxed), 1);
    canary.stop().await;
    let error = or_timeout(promotion).await.unwrap_err();
    assert!(
        matches!(error, Error::Rollout(RolloutError::NoCanary { .. })),
        "{error}"
    );

    store.stage_for_instances(&2, ["b"]).await.unwrap();
    or_timeout(store.promote()).await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["b=2"]);
}

#[tokio::test]
async fn other_canaries_for_the_same_value_hide_no_failure() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let [lost, _strict, _other] =
        [("a", 9), ("b", 2), ("c", 9)].map(|(name, max)| start_instance(&zk, name, max));
    wait_for_reports(&store, 3).await;
    let stage_in_turn = async |value, names: [&str; 3]| {
        for name in names {
            store.stage_for_instances(&value, [name]).await.unwrap();
            wait_for_reports(&store, 3).await;
        }
    };
    stage_in_turn(3, ["b", "a", "c"]).await;
    let error = refuse_promotion(&zk).await.to_string();
    assert!(error.starts_with("the instance b rejects"), "{error}");
    stage_in_turn(2, ["b", "a", "c"]).await;
    or_timeout(store.promote()).await.unwrap();

    stage_in_turn(1, ["a", "b", "c"]).await;
    drop(lost);
    wait_for_reports(&store, 2).await;
    assert_eq!(lost_names(refuse_promotion(&zk).await), ["a"]);
}

#[tokio::test]
async fn a_value_that_has_failed_for_good_gets_another_call_when_it_is_published_again() {
    let (_server, zk) = start_with_client().await;
    let store = publish_twice(&zk).await;
    let config = Config::<u32>::with_options(&zk, "/c", ConfigOptions::default().report_as("a"));
    let mut failure = Some(JobError::permanent("once"));
    let handler = move |_| ready(failure.take().map_or(Ok(()), Err));
    tokio::spawn(async move { config.run(pending::<()>(), handler).await });
    let is_rejected = async || {
        store
            .instances()
            .await
            .unwrap()
            .iter()
            .any(|one| one.rejection.is_some())
    };
    or_timeout(async { while !is_rejected().await {} }).await;
    store.publish(&1).await.unwrap();
    assert_eq!(wait_for_revisions(&store).await, ["a=2"]);
}

#[tokio::test]
async fn a_revert_takes_back_only_the_stores_own_write() {
    let (_server, zk) = start_with_client().await;
    let store = ConfigStore::new(&zk, "/c");
    let is_refused = |result| matches!(result, Err(Error::InvalidArgument { .. }));
    assert!(is_refused(store.revert().await));
    store.publish(&1).await.unwrap();
    store.revert().await.unwrap();
    assert_eq!(store.get().await, Ok(None));

    // The history lacks the previous value.
    zk.set("/c", "2").await.unwrap();
    store.publish(&3).await.unwrap();
    store.revert().await.unwrap();
    assert!(is_refused(store.revert().await));
    store.stage(&4, 1.0).await.unwrap();
    store.revert().await.unwrap();
    assert_eq!(store.get().await, Ok(Some(2)));
    assert_eq!(store.staged().await, Ok(None));

    let other = store.clone();
    for (is_staged, is_other_staged) in [(false, false), (false, true), (true, false), (true, true)]
    {
        let write = async |store: &ConfigStore<u32>, is_staged, share| match is_staged {
            true => store.stage(&5, share).await.unwrap(),
            false => store.publish(&5).await.unwrap(),
        };
        write(&store, is_staged, 0.1).await;
        write(&other, is_other_staged, 0.2).await;
        let before = store.get_with_revision().await;
        assert_eq!(store.revert().await, Err(RolloutError::Superseded.into()));
        assert_eq!(store.get_with_revision().await, before);
    }
}
