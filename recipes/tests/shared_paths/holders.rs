//! Clients of one path that have another recipe, limit or count.

use std::pin::pin;
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use zk_client::{Client, Parents};
use zk_recipes::lock::Limit;
use zk_recipes::tasks::{TimeLeaseGuard, TimeLeaseOptions};
use zk_recipes::{
    DoubleBarrier, Error, Group, Guard, Layout, LockOptions, LossReason, Mutex, Result, Semaphore,
    TimeLease,
};
use zk_testkit::OpCode;

use super::HEX_UUID;
use crate::common::{
    ProxiedClient, connect_to, next_session, or_timeout, run_until_blocked,
    start_direct_and_proxied, start_server, start_with_client, use_test_runtime,
};

const HOUR: Duration = Duration::from_hours(1);

#[track_caller]
fn assert_other_recipe<T>(result: Result<T>, expected: &str) {
    match result.err() {
        Some(Error::OtherRecipe { recipe, .. }) => assert_eq!(recipe, expected),
        other => panic!("{other:?}"),
    }
}

async fn try_lease(zk: &Client, id: &str, count: Option<u32>) -> Result<Option<TimeLeaseGuard>> {
    let mut options = TimeLeaseOptions::default();
    if let Some(count) = count {
        options = options.count(count);
    }
    let lease = TimeLease::with_options(zk, "/p", id, HOUR, options);
    or_timeout(lease.try_acquire()).await
}

#[tokio::test]
async fn a_holder_of_another_recipe_is_an_error_but_its_remains_are_none() {
    let (_server, zk) = start_with_client().await;
    let mutex = Mutex::new(&zk, "/p");
    let semaphore = Semaphore::new(&zk, "/p", 1);

    let guard = mutex.lock().await.unwrap();
    assert_other_recipe(semaphore.acquire().await, "a lock or an election");
    guard.release().await.unwrap();

    let permit = or_timeout(semaphore.acquire()).await.unwrap();
    assert_other_recipe(mutex.lock().await, "a semaphore");
    assert_other_recipe(try_lease(&zk, "a", None).await, "a semaphore");
    permit.release().await.unwrap();

    let lease = try_lease(&zk, "a", None).await.unwrap().unwrap();
    assert_other_recipe(mutex.lock().await, "a time lease");
    let counted = try_lease(&zk, "b", Some(1)).await;
    assert_other_recipe(counted, "a time lease without a count");
    lease.release().await.unwrap();

    let counted = try_lease(&zk, "b", Some(1)).await.unwrap().unwrap();
    assert_other_recipe(try_lease(&zk, "a", None).await, "a time lease with a count");
    counted.release().await.unwrap();
    assert!(or_timeout(mutex.lock()).await.unwrap().is_held());
}

#[tokio::test]
async fn recipes_below_a_path_that_only_have_the_names_of_a_layout_are_no_holders() {
    let (_server, zk) = start_with_client().await;
    let _nested = Mutex::new(&zk, "/p/locks").lock().await.unwrap();
    let members = ["/p/leases", "/p"].map(|path| Group::new(&zk, path).join(HEX_UUID, ""));
    let by_key = TimeLease::new(&zk, "/p/0", "device", HOUR);
    let _by_key = by_key.try_acquire().await.unwrap().unwrap();
    let [in_leases, in_path] = members;
    in_path.ready().await.unwrap();
    // Beside `locks`, such a member would be a lease of kazoo.
    in_leases.leave().await.unwrap();
    let member = Group::new(&zk, "/p/leases").join("host-1", "");
    member.ready().await.unwrap();

    Mutex::new(&zk, "/p")
        .lock()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    assert!(try_lease(&zk, "a", None).await.unwrap().is_some());
}

#[tokio::test]
async fn of_a_lock_and_a_semaphore_that_begin_together_at_most_one_holds() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    for steps in 0.. {
        let path = format!("/{steps}");
        let semaphore = Semaphore::new(&client.zk, &*path, 1);
        let mut acquire = pin!(semaphore.acquire());
        let mutex = Mutex::new(&zk, &*path);
        let Some(guard) = client
            .delay_nth_request(steps, acquire.as_mut(), mutex.lock())
            .await
        else {
            break;
        };
        let permit = or_timeout(acquire).await;
        assert!(guard.is_err() || permit.is_err(), "after {steps} steps");
    }
}

#[tokio::test]
async fn the_lowest_limit_applies_while_its_client_holds_a_permit() {
    let (_server, zk) = start_with_client().await;
    let strict = Semaphore::new(&zk, "/p", 1).acquire().await.unwrap();
    let generous = Semaphore::new(&zk, "/p", 5);
    assert!(generous.try_acquire().await.unwrap().is_none());
    let mut waiting = Box::pin(generous.acquire());
    assert!(run_until_blocked(&zk, &mut waiting).await.is_none());

    strict.release().await.unwrap();
    let _first = or_timeout(waiting).await.unwrap();
    let _others = or_timeout(generous.acquire_many(4)).await.unwrap();
    assert!(generous.try_acquire().await.unwrap().is_none());
}

#[tokio::test]
async fn a_stored_limit_applies_to_all_clients_and_can_be_raised() {
    let (_server, zk) = start_with_client().await;
    for (path, layout) in [("/curator", Layout::Curator), ("/kazoo", Layout::Kazoo)] {
        zk.create(path, "1").await.unwrap();
        let options = LockOptions::default().layout(layout);
        let stored = Semaphore::with_options(&zk, path, Limit::Stored, options.clone());
        let _first = stored.acquire().await.unwrap();
        let fixed = Semaphore::with_options(&zk, path, 3, options);
        let mut waiting = Box::pin(fixed.acquire());
        assert!(run_until_blocked(&zk, &mut waiting).await.is_none());
        zk.set(path, "2").await.unwrap();
        let _second = or_timeout(waiting).await.unwrap();
        assert!(fixed.try_acquire().await.unwrap().is_none());
    }
}

/// The oracle is the rule: no holder has more companions than its own limit allows.
#[tokio::test]
async fn clients_with_random_limits_never_exceed_the_limit_of_a_holder() {
    let server = start_server().await;
    let clients = join_all((0..6).map(|_| connect_to(&server))).await;
    let mut random = StdRng::seed_from_u64(1);
    for round in 0..40 {
        let path = format!("/{round}");
        let limits = Vec::from_iter(clients.iter().map(|_| random.random_range(1..=6)));
        let is_lease = round % 2 == 1;
        let attempts = clients.iter().zip(&limits).map(async |(zk, limit)| {
            if !is_lease {
                let permit = Semaphore::new(zk, &*path, *limit).try_acquire().await;
                return permit.unwrap().map(|permit| (*limit, permit.boxed()));
            }
            let options = TimeLeaseOptions::default().count(*limit);
            let id = zk.session().id().to_string();
            let lease = TimeLease::with_options(zk, &*path, id, HOUR, options);
            let guard = lease.try_acquire().await.unwrap();
            guard.map(|guard| (*limit, guard.boxed()))
        });
        let holders = Vec::from_iter(or_timeout(join_all(attempts)).await.into_iter().flatten());
        for (limit, _) in &holders {
            assert!(
                holders.len() <= *limit as usize,
                "round {round}: {limits:?}"
            );
        }
    }
}

#[tokio::test]
async fn the_check_for_other_holders_costs_no_round_trip_and_no_list() {
    use_test_runtime();
    let (_server, _zk, client) = start_direct_and_proxied().await;
    let semaphore = Semaphore::new(&client.zk, "/p", 100);
    let _held = semaphore.acquire_many(50).await.unwrap();
    let _warm = semaphore.acquire().await.unwrap();
    let (permit, rounds) = client
        .proxy
        .count_rounds(&client.zk, semaphore.acquire())
        .await;
    // The client queues, counts, takes the permit, and reads its Stat.
    assert!(permit.is_ok() && rounds <= 4, "{rounds}");
    assert_eq!(client.count_requests(OpCode::GET_CHILDREN2), 0);
}

#[tokio::test]
async fn the_lowest_count_of_a_lease_applies_and_its_holders_can_renew() {
    let (_server, zk) = start_with_client().await;
    let strict = try_lease(&zk, "a", Some(2)).await.unwrap().unwrap();
    assert!(try_lease(&zk, "b", Some(5)).await.unwrap().is_some());
    assert!(try_lease(&zk, "c", Some(5)).await.unwrap().is_none());
    assert!(try_lease(&zk, "b", Some(5)).await.unwrap().is_some());
    strict.release().await.unwrap();

    let second = try_lease(&zk, "c", Some(5)).await.unwrap().unwrap();
    assert!(try_lease(&zk, "d", Some(5)).await.unwrap().is_some());
    second.release().await.unwrap();
    // The first of its two leases is free, but two clients hold others.
    assert!(try_lease(&zk, "a", Some(2)).await.unwrap().is_none());
}

#[tokio::test]
async fn a_guard_ends_when_another_client_renews_its_lease() {
    let (server, zk) = start_with_client().await;
    let old = try_lease(&zk, "a", None).await.unwrap().unwrap();
    let other = connect_to(&server).await;
    let new = try_lease(&other, "a", None).await.unwrap().unwrap();
    assert_eq!(or_timeout(old.lost()).await.reason, LossReason::TakenOver);
    old.release().await.unwrap();
    assert!(try_lease(&zk, "b", None).await.unwrap().is_none());

    // A client that does not know the field `zk_write` keeps it.
    let record = zk.get("/p/lease_holder").await.unwrap();
    zk.set("/p/lease_holder", record.data).await.unwrap();
    assert_eq!(or_timeout(new.lost()).await.reason, LossReason::TakenOver);
}

#[tokio::test]
async fn a_guard_stays_when_its_own_client_renews_the_lease() {
    use_test_runtime();
    let server = start_server().await;
    let client = ProxiedClient::connect(&server).await;
    let zk = &client.zk;
    let first = try_lease(zk, "a", None).await.unwrap().unwrap();
    for has_expired in [false, true] {
        if has_expired {
            next_session(zk, &client.expire_session(&server).await).await;
        }
        let _renewed = try_lease(zk, "a", None).await.unwrap().unwrap();
        assert!(run_until_blocked(zk, first.lost()).await.is_none());
    }
}

#[tokio::test]
async fn a_round_begins_with_the_highest_count_and_only_members_count() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    for name in ["settings", HEX_UUID] {
        zk.ensure(format!("/p/{name}")).await.unwrap();
    }
    let _guard = Mutex::new(&zk, "/p").lock().await.unwrap();
    let [two, three] = [2, 3].map(|members| DoubleBarrier::new(&zk, "/p", members));
    assert!(two.enter_timeout(Duration::ZERO).await.unwrap().is_none());

    let mut first = Box::pin(three.enter());
    assert!(run_until_blocked(&zk, &mut first).await.is_none());
    assert!(two.enter_timeout(Duration::ZERO).await.unwrap().is_none());
    let entered = or_timeout(async { tokio::try_join!(first, two.enter(), two.enter()) });
    let (a, b, c) = entered.await.unwrap();
    or_timeout(async { tokio::try_join!(a.leave(), b.leave(), c.leave()) })
        .await
        .unwrap();
}

#[tokio::test]
async fn a_member_that_arrives_while_a_round_begins_is_not_part_of_a_smaller_one() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    for steps in 0.. {
        let path = format!("/{steps}");
        let alone = DoubleBarrier::new(&client.zk, &*path, 1);
        let mut begin = pin!(alone.enter());
        let many = DoubleBarrier::new(&zk, &*path, 5);
        let mut late = Box::pin(many.enter());
        let arrive = run_until_blocked(&zk, &mut late);
        let Some(early) = client
            .delay_nth_request(steps, begin.as_mut(), arrive)
            .await
        else {
            break;
        };
        let _entered = run_until_blocked(&client.zk, &mut begin).await;
        assert!(early.is_none(), "after {steps} steps");
        assert!(
            run_until_blocked(&zk, &mut late).await.is_none(),
            "after {steps} steps"
        );
    }
}

#[tokio::test]
async fn a_key_with_slashes_cannot_leave_a_contender_behind() {
    let (_server, zk) = start_with_client().await;
    let path = "/orders/7/lock-0000000000/x";
    let lock = Mutex::new(&zk, path).lock().await.err();
    let permit = Semaphore::new(&zk, path, 1).acquire().await.err();
    for error in [lock, permit] {
        assert!(matches!(error, Some(Error::InvalidArgument { .. })));
    }
    assert!(
        Mutex::new(&zk, "/orders/7")
            .try_lock()
            .await
            .unwrap()
            .is_some()
    );
    // A key can have such a name.
    let by_number = Mutex::new(&zk, "/locks/lock-1234567890");
    assert!(by_number.try_lock().await.unwrap().is_some());
}

#[tokio::test]
async fn no_client_waits_for_a_persistent_znode_with_the_name_of_a_contender() {
    let (_server, zk) = start_with_client().await;
    let blocker = zk.create("/p/lock-0000000000", "user data");
    blocker.parents(Parents::Persistent).await.unwrap();
    let mutex = Mutex::new(&zk, "/p");
    for error in [
        mutex.try_lock().await.err(),
        or_timeout(mutex.lock()).await.err(),
    ] {
        let is_named = |path: &str| path == "/p/lock-0000000000";
        assert!(matches!(error, Some(Error::ForeignZnode { path, .. }) if is_named(&path)));
    }
    mutex.revoke().await.unwrap();
    assert_eq!(
        zk.get("/p/lock-0000000000").await.unwrap().data,
        "user data"
    );
}
