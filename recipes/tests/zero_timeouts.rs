//! A timeout of zero tries once. It reports no holder that does not exist, and waits for none.

use std::time::Duration;

use zk_recipes::{Barrier, DoubleBarrier, LeaderLatch, MultiLock, Mutex, RwLock, Semaphore};

use crate::common::{connect_to, or_timeout, run_until_blocked, start_with_client};

#[tokio::test]
async fn the_first_call_gets_the_resource_and_the_second_one_does_not() {
    let (server, zk) = start_with_client().await;
    let other = connect_to(&server).await;
    macro_rules! check {
        ($open:expr, $call:ident) => {
            let [first, second] = [&zk, &other].map($open);
            let guard = or_timeout(first.$call(Duration::ZERO)).await.unwrap();
            let refused = or_timeout(second.$call(Duration::ZERO)).await.unwrap();
            assert!(guard.is_some() && refused.is_none(), stringify!($call));
        };
    }
    check!(|zk| Mutex::new(zk, "/mutex"), lock_timeout);
    check!(|zk| MultiLock::new(zk, ["/a", "/b"]), lock_timeout);
    check!(|zk| RwLock::new(zk, "/write"), write_timeout);
    check!(|zk| RwLock::new(zk, "/upgrade"), upgradable_timeout);
    check!(|zk| Semaphore::new(zk, "/permits", 1), acquire_timeout);
    check!(|zk| LeaderLatch::new(zk, "/lead", "id"), campaign_timeout);
    check!(|zk| DoubleBarrier::new(zk, "/round", 1), enter_timeout);
}

#[tokio::test]
async fn a_barrier_is_passed_only_if_nobody_has_to_be_waited_for() {
    let (_server, zk) = start_with_client().await;
    let barrier = Barrier::new(&zk, "/gate");
    assert_eq!(barrier.wait_timeout(Duration::ZERO).await, Ok(true));
    barrier.set().await.unwrap();
    assert_eq!(barrier.wait_timeout(Duration::ZERO).await, Ok(false));

    let pair = DoubleBarrier::new(&zk, "/pair", 2);
    let alone = or_timeout(pair.enter_timeout(Duration::ZERO)).await;
    assert!(alone.unwrap().is_none());
    let mut first = Box::pin(pair.enter());
    assert!(run_until_blocked(&zk, &mut first).await.is_none());
    let second = or_timeout(pair.enter_timeout(Duration::ZERO)).await;
    assert!(second.as_ref().unwrap().is_some());
    drop(or_timeout(first).await.unwrap());
}
