//! The requests of a busy service. The conformance suite has the rules for all recipes.

use futures::future::try_join_all;
use zk_client::{Acl, Client, Id, OpCode, Perms};
use zk_recipes::{AtomicLong, LeaderView, Mutex, RwLock, Semaphore};

use crate::common::{
    or_timeout, run_until_blocked, start_server, start_with_client, use_test_runtime,
};
use crate::extensions::{connect, requests};

#[tokio::test]
async fn a_new_key_costs_one_more_write_and_a_known_key_none() {
    let server = start_server().await;
    let (zk, proxy) = connect(&server, true).await;
    let count_creates = async |key: &str| {
        let path = format!("/orders/{key}");
        let start = requests(&proxy).len();
        let _guard = Mutex::new(&zk, &path).lock().await.unwrap();
        let mut ops = requests(&proxy).split_off(start);
        ops.retain(|op| [OpCode::CREATE2, OpCode::CREATE_CONTAINER].contains(op));
        // This child keeps the server from deleting the directory.
        zk.ensure(format!("{path}/.zk-keep")).await.unwrap();
        ops.len()
    };
    for path in ["/orders/old", "/orders/older"] {
        zk.ensure(path).await.unwrap();
    }
    // A wrong prediction costs one write, and corrects the next one.
    for (key, creates) in [
        ("a", 3),
        ("b", 2),
        ("a", 1),
        ("c", 2),
        ("old", 2),
        ("older", 1),
    ] {
        assert_eq!(count_creates(key).await, creates, "{key}");
    }
}

#[tokio::test]
async fn an_addition_to_a_missing_or_protected_counter_never_reads_it() {
    let server = start_server().await;
    let (zk, proxy) = connect(&server, true).await;
    let local = Acl::new(Perms::ALL, Id::new("ip", "127.0.0.1"));
    zk.create("/protected", [0_u8; 8])
        .acl([local])
        .await
        .unwrap();
    for path in ["/missing/counter", "/protected"] {
        let counter = AtomicLong::new(&zk, path);
        let sums = try_join_all((0..16).map(|_| counter.add(1))).await;
        assert_eq!(sums.unwrap().into_iter().max(), Some(16));
    }
    assert!(!requests(&proxy).contains(&OpCode::GET_DATA));
}

#[tokio::test]
async fn a_change_that_nobody_polls_loses_its_turn() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let counter = AtomicLong::new(&zk, "/n");
    counter.set(&0).await.unwrap();
    let mut forgotten = Box::pin(counter.compare_and_set(Some(&7), &8));
    assert!(futures::poll!(&mut forgotten).is_pending());
    assert_eq!(
        or_timeout(counter.compare_and_set(Some(&0), &1)).await,
        Ok(true)
    );
    assert_eq!(forgotten.await, Ok(false));
}

/// Adds contenders whose clients never proceed.
async fn add_contenders(zk: &Client, prefix: &str, count: u32) {
    let create = zk.create(prefix, "").ephemeral().sequential();
    let txn = (0..count).fold(zk.txn(), |txn, _| txn.op(create.clone()));
    txn.await.unwrap();
}

#[tokio::test]
async fn a_client_passes_earlier_ones_only_if_permits_remain_for_them() {
    use_test_runtime();
    // The longer queue does not fit into the page of a waiter.
    for (has_extensions, earlier) in [(true, 2), (true, 20), (false, 20)] {
        let server = start_server().await;
        let (zk, _proxy) = connect(&server, has_extensions).await;
        for path in ["/s/locks", "/many/locks"] {
            zk.ensure(path).await.unwrap();
        }
        add_contenders(&zk, "/s/locks/lock-", earlier).await;
        let semaphore = Semaphore::new(&zk, "/s", earlier + 3);
        let _one = or_timeout(semaphore.acquire()).await.unwrap();
        let _two = or_timeout(semaphore.acquire_many(2)).await.unwrap();

        add_contenders(&zk, "/many/locks/many-lock-", 1).await;
        add_contenders(&zk, "/many/locks/lock-", earlier).await;
        for semaphore in [semaphore, Semaphore::new(&zk, "/many", 1000)] {
            let mut acquire = Box::pin(semaphore.acquire());
            assert!(run_until_blocked(&zk, &mut acquire).await.is_none());
        }
    }
}

#[tokio::test]
async fn a_free_permit_needs_no_list_of_the_holders() {
    let server = start_server().await;
    let (zk, proxy) = connect(&server, true).await;
    let semaphore = Semaphore::new(&zk, "/s", 100);
    let _held = semaphore.acquire_many(20).await.unwrap();
    let _permit = semaphore.acquire().await.unwrap();
    assert!(!requests(&proxy).contains(&OpCode::GET_CHILDREN2));
}

#[tokio::test]
async fn a_view_finds_a_downgraded_writer_without_a_list_of_all_contenders() {
    let server = start_server().await;
    let (zk, _proxy) = connect(&server, true).await;
    let writer = RwLock::new(&zk, "/l").write().await.unwrap();
    add_contenders(&zk, "/l/__WRIT__", 30).await;
    let reader = writer.downgrade().await.unwrap();
    // The writer's znode is deleted in the background.
    zk.sync("/").await.unwrap();

    let (observer, proxy) = connect(&server, true).await;
    let holder = LeaderView::new(&observer, "/l").get().await.unwrap();
    assert_eq!(holder.unwrap().path, reader.path());
    assert!(!requests(&proxy).contains(&OpCode::GET_CHILDREN2));
}
