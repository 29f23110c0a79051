//! With the default layout, a live client of kazoo's layout is an error.

use zk_client::{Client, Created, Parents};
use zk_recipes::{Error, Layout, LeaderLatch, LockOptions, Mutex, Result, RwLock, Semaphore};

use crate::common::{or_timeout, run_until_blocked, start_with_client};

const UUID: &str = "0d31d2f43f434d0b8f071e5b41a1d0a7";

async fn create_kazoo_contender(zk: &Client, directory: &str) -> Created {
    let create = zk.create(format!("{directory}/{UUID}__lock__"), "");
    let create = create.ephemeral().sequential();
    create.parents(Parents::Persistent).await.unwrap()
}

#[track_caller]
fn assert_other_layout<T>(result: Result<T>) {
    let error = result.err().unwrap();
    assert!(matches!(error, Error::OtherLayout { .. }), "{error}");
    assert!(error.to_string().contains("LockOptions::layout"));
}

#[tokio::test]
async fn a_lock_fails_beside_kazoo_unless_it_has_chosen_its_layout() {
    let (_server, zk) = start_with_client().await;
    let kazoo = create_kazoo_contender(&zk, "/l").await;
    assert_other_layout(Mutex::new(&zk, "/l").try_lock().await);
    assert_other_layout(or_timeout(Mutex::new(&zk, "/l").lock()).await);
    assert_other_layout(or_timeout(RwLock::new(&zk, "/l").read()).await);
    assert_other_layout(or_timeout(LeaderLatch::new(&zk, "/l", "id").campaign()).await);
    for layout in [Layout::Curator, Layout::Kazoo] {
        let mutex = Mutex::with_options(&zk, "/l", LockOptions::default().layout(layout));
        assert!(mutex.try_lock().await.unwrap().is_none());
    }

    zk.delete(kazoo.path()).await.unwrap();
    let _guard = or_timeout(Mutex::new(&zk, "/l").lock()).await.unwrap();
}

#[tokio::test]
async fn a_waiter_notices_a_client_of_kazoo_that_has_come_later() {
    let (_server, zk) = start_with_client().await;
    let mutex = Mutex::new(&zk, "/l");
    let guard = mutex.lock().await.unwrap();
    let mut waiting = Box::pin(mutex.lock());
    assert!(run_until_blocked(&zk, &mut waiting).await.is_none());
    create_kazoo_contender(&zk, "/l").await;
    guard.release().await.unwrap();
    assert_other_layout(or_timeout(waiting).await);
}

#[tokio::test]
async fn a_semaphore_fails_beside_each_kind_of_client_with_kazoos_layout() {
    let (_server, zk) = start_with_client().await;
    let with_layout =
        |path, layout| Semaphore::with_options(&zk, path, 2, LockOptions::default().layout(layout));
    let lease = zk.create(format!("/holder/{UUID}"), "").ephemeral();
    lease.parents(Parents::Persistent).await.unwrap();
    zk.ensure("/holder-__lock__").await.unwrap();
    create_kazoo_contender(&zk, "/waiter-__lock__").await;
    let _permit = with_layout("/ours", Layout::Kazoo).acquire().await.unwrap();

    for path in ["/holder", "/waiter", "/ours"] {
        assert_other_layout(Semaphore::new(&zk, path, 2).try_acquire().await);
        assert_other_layout(or_timeout(Semaphore::new(&zk, path, 2).acquire()).await);
        let chosen = with_layout(path, Layout::Curator);
        let _permit = or_timeout(chosen.acquire()).await.unwrap();
    }
}

#[tokio::test]
async fn the_remains_of_kazoo_and_similar_names_are_no_clients() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/s-__lock__").await.unwrap();
    let nested = Semaphore::new(&zk, format!("/s/{UUID}"), 1);
    let _nested = nested.acquire().await.unwrap();
    let _permit = Semaphore::new(&zk, "/s", 1).acquire().await.unwrap();
    let _guard = Mutex::new(&zk, "/").lock().await.unwrap();
}
