//! Shared values: no change is lost or applied twice, even if replies and connections are lost.

use std::collections::BTreeSet;

use futures::FutureExt;
use futures::future::join_all;
use zk_client::{Client, Codec, Raw};
use zk_recipes::value::{IdOptions, ValueOptions};
use zk_recipes::{
    AtomicInteger, AtomicLong, AtomicValue, Error, IdAllocator, SharedCount, SharedValue, WorkerIds,
};
use zk_testkit::{ErrorCode, OpCode};

use crate::common::{
    ProxiedClient, connect_to, next_session, or_timeout, start_direct_and_proxied, start_server,
    start_with_proxied_clients, use_test_runtime,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_change_counts_once_although_replies_are_lost() {
    const ROUNDS: i64 = 30;
    let server = start_server().await;
    let clients = ProxiedClient::connect_many::<4>(&server).await;
    let count = async |client: &ProxiedClient| {
        let counter = AtomicLong::new(&client.zk, "/dir/counter");
        for round in 0..ROUNDS {
            let lost = (round % 5 == 0).then(|| client.proxy.drop_reply(OpCode::MULTI));
            if round % 7 == 0 {
                client.proxy.cut_connections();
            }
            counter.add(1).await.unwrap();
            if let Some(lost) = lost {
                lost.wait_until_triggered().await;
            }
        }
    };
    or_timeout(join_all(clients.iter().map(count))).await;
    let counter = AtomicLong::new(&clients[0].zk, "/dir/counter");
    assert_eq!(counter.get().await.unwrap(), Some(4 * ROUNDS));
    drop(counter);
    let left = ["/dir", "/dir/counter"];
    server.expect_only_nodes(&left).await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn a_counter_continues_after_its_idempotency_key_was_deleted(zk: Client) {
    let counter = AtomicLong::new(&zk, "/counter");
    assert_eq!(counter.add(1).await.unwrap(), 1);
    zk.delete_all("/.zk-markers").await.unwrap();
    assert_eq!(or_timeout(counter.add(1)).await.unwrap(), 2);
    zk.delete("/counter").await.unwrap();
}

#[zk_testkit::test(check_leaks)]
async fn a_value_is_replaced_only_if_it_is_the_expected_one(zk: Client) {
    let value = AtomicValue::<String>::new(&zk, "/v");
    let (a, b) = ("a".to_owned(), "b".to_owned());
    assert_eq!(value.get().await.unwrap(), None);
    assert!(!value.compare_and_set(Some(&a), &b).await.unwrap());
    assert!(value.compare_and_set(None, &a).await.unwrap());
    assert!(!value.compare_and_set(None, &b).await.unwrap());
    assert!(value.compare_and_set(Some(&a), &b).await.unwrap());
    assert_eq!(zk.get("/v").await.unwrap().data, r#""b""#);
    value.set(&a).await.unwrap();
    assert_eq!(value.get().await.unwrap(), Some(a));
    zk.set("/v", "not JSON").await.unwrap();
    assert!(matches!(value.get().await, Err(Error::Codec(_))));
    // kazoo creates its counters with empty data.
    zk.set("/v", "").await.unwrap();
    assert_eq!(value.get().await.unwrap(), None);
    zk.delete("/v").await.unwrap();
}

#[tokio::test]
async fn a_shared_value_is_followed_over_sessions() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let mut count = SharedCount::new(&client.zk, "/count");
    assert_eq!(or_timeout(count.ready()).await.unwrap(), None);
    let other = SharedValue::with_options(&zk, "/count", ValueOptions::default().codec(Raw));
    for number in [1_i32, 2] {
        let data = Codec::encode(&zk_client::BigEndian, &number).unwrap();
        other.set(&data).await.unwrap();
        while count.current().unwrap() != Some(number) {
            or_timeout(count.changed()).await.unwrap();
        }
        let session = client.expire_session(&server).await;
        next_session(&client.zk, &session).await;
    }
    assert_eq!(
        or_timeout(count.update(|sum| sum.unwrap() + 1))
            .await
            .unwrap(),
        3
    );
}

#[tokio::test]
async fn no_id_is_allocated_twice() {
    let server = start_server().await;
    let mut clients = Vec::new();
    for _ in 0..3 {
        clients.push(connect_to(&server).await);
    }
    let take = async |zk: &Client| {
        let ids = IdAllocator::with_options(zk, "/ids", IdOptions::default().block(7));
        let mut taken = Vec::new();
        for _ in 0..50 {
            taken.push(ids.next().await.unwrap());
        }
        assert!(taken.is_sorted());
        taken
    };
    let taken = or_timeout(join_all(clients.iter().map(take)))
        .await
        .concat();
    let unique = taken.iter().collect::<BTreeSet<_>>();
    assert_eq!((taken.len(), unique.len()), (150, 150));
    assert_eq!(**unique.first().unwrap(), 1);
}

#[tokio::test]
async fn workers_have_different_numbers() {
    let (server, zk, client) = start_direct_and_proxied().await;
    let workers = WorkerIds::new(&zk, "/workers");
    let lost = client.proxy.drop_reply(OpCode::MULTI);
    let other = or_timeout(WorkerIds::new(&client.zk, "/workers").acquire())
        .await
        .unwrap();
    or_timeout(lost.wait_until_triggered()).await;
    // Take all other numbers except one.
    let taken = (0..1024).filter(|id| *id != 17 && *id != other.id());
    let taken = taken.map(|id| zk.create(format!("/workers/{id}"), "").into_future());
    join_all(taken)
        .await
        .into_iter()
        .for_each(|created| drop(created.unwrap()));
    if other.id() != 17 {
        let worker = or_timeout(workers.acquire()).await.unwrap();
        assert_eq!(worker.id(), 17);
        or_timeout(worker.release()).await.unwrap();
        zk.create("/workers/17", "").await.unwrap();
    }
    let mut waiting = Box::pin(workers.acquire());
    assert!((&mut waiting).now_or_never().is_none());
    client.expire_session(&server).await;
    let next = or_timeout(waiting).await.unwrap();
    assert_eq!(next.id(), other.id());
    assert!(next.token() > other.token());
    let work = other.run(std::future::pending::<()>());
    assert!(or_timeout(work).await.is_err());
}

#[tokio::test]
async fn a_set_whose_reply_is_lost_does_not_undo_a_later_change() {
    let (_server, zk, client) = start_direct_and_proxied().await;
    let own = AtomicLong::new(&client.zk, "/n");
    let other = AtomicLong::new(&zk, "/n");
    other.set(&7).await.unwrap();
    let add = async { assert_eq!(other.add(1).await.unwrap(), 1) };
    client.lose_reply_to(own.set(&0), add).await;
    assert_eq!(other.get().await.unwrap(), Some(1));
}

#[tokio::test]
async fn an_outdated_read_does_not_fail_a_comparison() {
    let (_server, [client]) = start_with_proxied_clients().await;
    let value = AtomicLong::new(&client.zk, "/n");
    value.set(&1).await.unwrap();
    // A follower that is behind the leader answers like this.
    let _outdated = client
        .proxy
        .inject_error(OpCode::GET_DATA, ErrorCode::NO_NODE);
    assert!(value.compare_and_set(Some(&1), &2).await.unwrap());
}

#[tokio::test]
async fn the_fence_of_a_former_worker_fails_while_another_one_has_its_number() {
    let server = start_server().await;
    let (zk, other) = tokio::join!(connect_to(&server), connect_to(&server));
    let former = WorkerIds::new(&zk, "/w").acquire().await.unwrap();
    former.fence(other.txn()).await.unwrap();
    server.expire_session(zk.session().id()).await.unwrap();
    other.create(former.path(), "").ephemeral().await.unwrap();
    assert!(former.fence(other.txn()).await.is_err());
}

#[tokio::test]
async fn clients_that_compete_for_a_counter_waste_few_writes() {
    use_test_runtime();
    const CLIENTS: usize = 10;
    const ROUNDS: usize = 40;
    let server = start_server().await;
    let clients = join_all((0..CLIENTS).map(|_| ProxiedClient::connect(&server))).await;
    let count = async |client: &ProxiedClient| {
        let counter = AtomicLong::new(&client.zk, "/counter");
        for _ in 0..ROUNDS {
            counter.add(1).await.unwrap();
        }
        client.count_requests(OpCode::MULTI)
    };
    let writes = or_timeout(join_all(clients.iter().map(count))).await;
    let writes = writes.into_iter().sum::<usize>();
    // An increment takes about two writes, and about eight if clients do not pause.
    assert!(writes < 5 * CLIENTS * ROUNDS, "{writes} writes");
}

#[tokio::test]
async fn a_counter_reaches_its_limits_and_refuses_to_pass_them() {
    let server = start_server().await;
    let with_extensions = ProxiedClient::connect(&server).await;
    let without_extensions = ProxiedClient::connect_without_extensions(&server).await;
    for client in [with_extensions, without_extensions] {
        let integer = AtomicInteger::new(&client.zk, "/integer");
        for (limit, step) in [(i32::MAX, 1), (i32::MIN, -1)] {
            integer.set(&(limit - step)).await.unwrap();
            assert_eq!(integer.add(step).await, Ok(limit));
            let overflow = integer.add(step).await;
            assert!(matches!(overflow, Err(Error::InvalidArgument { .. })));
            assert_eq!(integer.get().await, Ok(Some(limit)));
        }
        let long = AtomicLong::new(&client.zk, "/long");
        for (limit, step) in [(i64::MAX, 1), (i64::MIN, -1)] {
            long.set(&(limit - step)).await.unwrap();
            assert_eq!(long.add(step).await, Ok(limit));
            let overflow = long.add(step).await;
            assert!(matches!(overflow, Err(Error::InvalidArgument { .. })));
            assert_eq!(long.get().await, Ok(Some(limit)));
        }
    }
}

/// The counter gets its earlier data back, as in a restore, or is deleted.
#[tokio::test]
async fn an_allocator_fails_instead_of_repeating_an_id() {
    let (_server, zk) = crate::common::start_with_client().await;
    for earlier in [None, Some(-50), Some(1000), Some(1003)] {
        let path = format!("/{earlier:?}");
        let counter = AtomicLong::new(&zk, &*path);
        counter.set(&1000).await.unwrap();
        let ids = IdAllocator::with_options(&zk, &*path, IdOptions::default().block(2));
        for id in 1001..=1004 {
            assert_eq!(ids.next().await, Ok(id));
        }
        match earlier {
            Some(value) => counter.set(&value).await.unwrap(),
            None => zk.delete_all(&*path).await.unwrap(),
        }
        for _ in 0..5 {
            let next = ids.next().await;
            assert!(
                matches!(next, Err(Error::CounterWentBack { .. })),
                "{next:?}"
            );
        }
        assert_eq!(counter.get().await, Ok(Some(earlier.unwrap_or(0) + 2)));

        counter.set(&5000).await.unwrap();
        for id in 5001..=5004 {
            assert_eq!(ids.next().await, Ok(id));
        }
    }
}
