//! Generic code can use and release every guard, and compare its fencing token.

use std::time::Duration;

use zk_client::Client;
use zk_recipes::{FencingToken, Guard, LeaderLatch, Mutex, Queue, Result, TimeLease, WorkerIds};

use crate::common::{or_timeout, start_with_client};

/// Releases a guard in another task, and returns the path of its znode.
async fn release_guard(zk: &Client, guard: Result<impl Guard + 'static>) -> String {
    let guard = guard.unwrap();
    let term = guard.observe();
    assert_eq!(term.session().unwrap().id(), zk.session().id());
    let released = or_timeout(tokio::spawn(guard.release())).await;
    released.unwrap().unwrap();
    assert!(term.session().is_none() && term.loss().is_none());
    term.path().to_owned()
}

#[tokio::test]
async fn generic_code_releases_any_guard() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/q");
    queue.put("1").await.unwrap();
    for path in [
        release_guard(&zk, Mutex::new(&zk, "/lock").lock().await).await,
        release_guard(&zk, LeaderLatch::new(&zk, "/latch", "a").campaign().await).await,
        release_guard(&zk, WorkerIds::new(&zk, "/ids").acquire().await).await,
        release_guard(&zk, queue.deliveries().next().await.unwrap()).await,
    ] {
        assert_eq!(zk.exists(&path).await.unwrap(), None, "{path}");
    }
    assert_eq!(queue.len().await.unwrap(), 1);

    let hour = Duration::from_secs(3600);
    let obtain = async |id| TimeLease::new(&zk, "/lease", id, hour).try_acquire().await;
    release_guard(&zk, obtain("a").await.transpose().unwrap()).await;
    assert!(obtain("b").await.unwrap().is_some());
}

#[test]
fn tokens_are_ordered_and_written_as_numbers() {
    let token = FencingToken::from(zk_client::Zxid(7));
    assert!(token < FencingToken::from(zk_client::Zxid(10)));
    assert_eq!(serde_json::to_string(&token).unwrap(), "7");
    assert_eq!(token.to_string(), "7");
}
