//! A recipe stores a value unchanged, or refuses it.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zk_client::{Client, Json};
use zk_recipes::queue::QueueOptions;
use zk_recipes::{AtomicValue, ConfigStore, Error, JobQueue, Queue, Registry, ServiceInstance};

use crate::common::{or_timeout, start_with_client};

const LONG_NUMBER: &str = "123456789012345678901234567890";

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct OldSettings {
    threads: u32,
}

const fn settings(threads: u32) -> OldSettings {
    OldSettings { threads }
}

fn newer_json(threads: u32) -> String {
    format!(r#"{{"threads":{threads},"require_tls":true,"serial":{LONG_NUMBER}}}"#)
}

async fn read_text(zk: &Client, path: &str) -> String {
    String::from_utf8(zk.get(path).await.unwrap().data.into()).unwrap()
}

#[tokio::test]
async fn a_change_of_a_value_keeps_unknown_fields_and_a_set_replaces_them() {
    let (_server, zk) = start_with_client().await;
    zk.create("/v", newer_json(1)).await.unwrap();
    let value = AtomicValue::<OldSettings>::new(&zk, "/v");
    let updated = value.update(|old| settings(old.unwrap().threads + 1));
    assert_eq!(updated.await, Ok(settings(2)));
    assert_eq!(read_text(&zk, "/v").await, newer_json(2));

    let is_set = value
        .compare_and_set(Some(&settings(2)), &settings(3))
        .await;
    assert_eq!(is_set, Ok(true));
    assert_eq!(read_text(&zk, "/v").await, newer_json(3));

    value.set(&settings(4)).await.unwrap();
    assert_eq!(read_text(&zk, "/v").await, r#"{"threads":4}"#);
}

#[tokio::test]
async fn a_conditional_publication_keeps_unknown_fields_and_a_plain_one_replaces_them() {
    let (_server, zk) = start_with_client().await;
    zk.create("/c", newer_json(1)).await.unwrap();
    let store = ConfigStore::<OldSettings>::new(&zk, "/c");
    let (_, revision) = store.get_with_revision().await.unwrap();
    store.publish_if(&settings(2), revision).await.unwrap();
    assert_eq!(read_text(&zk, "/c").await, newer_json(2));
    assert_eq!(store.history().await.unwrap()[0].data, newer_json(2));

    store.publish(&settings(3)).await.unwrap();
    assert_eq!(read_text(&zk, "/c").await, r#"{"threads":3}"#);
}

/// Writes the value with each recipe that stores JSON, and returns the results.
async fn write_everywhere<T>(zk: &Client, value: T) -> [zk_recipes::Result<()>; 7]
where
    T: Serialize + serde::de::DeserializeOwned + Clone + Send + Sync + 'static,
{
    let queue = Queue::with_options(zk, "/q", QueueOptions::default().codec(Json));
    let instance = ServiceInstance::new("web", "1").payload(value.clone());
    let atomic = AtomicValue::<T>::new(zk, "/v");
    [
        JobQueue::new(zk, "/jobs").put(&value).await.map(drop),
        queue.put(&value).await,
        atomic.set(&value).await,
        atomic.update(|_| value.clone()).await.map(drop),
        ConfigStore::new(zk, "/c").publish(&value).await,
        ConfigStore::new(zk, "/c").stage(&value, 0.5).await,
        Registry::new(zk, "/s").publish(instance).await,
    ]
}

fn nest(levels: usize) -> Value {
    (0..levels).fold(json!(1), |inner, _| json!([inner]))
}

#[tokio::test]
async fn each_recipe_refuses_nan_infinity_and_unreadable_nesting() {
    let (server, zk) = start_with_client().await;
    for results in [
        write_everywhere(&zk, vec![Some(f64::NAN)]).await,
        write_everywhere(&zk, f32::NEG_INFINITY).await,
        write_everywhere(&zk, nest(128)).await,
    ] {
        let is_refused = |result: &_| matches!(result, Err(Error::Codec(_)));
        assert!(results.iter().all(is_refused), "{results:?}");
    }
    server.expect_only_nodes(&[]).await.unwrap();

    let results = write_everywhere(&zk, vec![None, Some(f64::MAX)]).await;
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

#[tokio::test]
async fn a_job_with_the_deepest_accepted_nesting_runs() {
    let (_server, zk) = start_with_client().await;
    let jobs = JobQueue::<Value>::new(&zk, "/jobs");
    jobs.put(&nest(127)).await.unwrap();
    let (sender, mut received) = tokio::sync::mpsc::unbounded_channel();
    let has_run = async { assert_eq!(received.recv().await, Some(nest(127))) };
    let run = jobs.run(has_run, |job| {
        sender.send(job.args().clone()).unwrap();
        async { Ok(()) }
    });
    or_timeout(run).await.unwrap();
}

#[tokio::test]
async fn an_instance_that_is_read_and_written_keeps_its_digits() {
    let (_server, zk) = start_with_client().await;
    let payload = format!(r#"{{"ids":[{LONG_NUMBER}]}}"#);
    let json = format!(r#"{{"name":"web","id":"a","serial":{LONG_NUMBER},"payload":{payload}}}"#);
    zk.ensure("/s/web").await.unwrap();
    zk.create("/s/web/a", json).await.unwrap();
    let registry: Registry = Registry::new(&zk, "/s");
    let read = async || registry.instances("web").await.unwrap().remove(0);
    let count_numbers = async || {
        read_text(&zk, "/s/web/a")
            .await
            .matches(LONG_NUMBER)
            .count()
    };

    registry.publish(read().await.port(81)).await.unwrap();
    assert_eq!((read().await.port, count_numbers().await), (Some(81), 2));

    let add_id = |web: &mut ServiceInstance| {
        let ids = web.payload.as_mut().unwrap()["ids"].as_array_mut();
        ids.unwrap().push(7.into());
    };
    registry.update("web", "a", add_id).await.unwrap();
    let text = read_text(&zk, "/s/web/a").await;
    assert!(text.contains(&format!("[{LONG_NUMBER},7]")), "{text}");

    // A new payload replaces the old one as a whole.
    let replaced = read().await.payload(settings(1));
    Registry::new(&zk, "/s").publish(replaced).await.unwrap();
    assert_eq!(read().await.payload, Some(json!({ "threads": 1 })));
    assert_eq!(count_numbers().await, 1);
}
