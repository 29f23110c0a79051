//! The common properties of all locks, semaphores and elections. They have one holder at a time,
//! even if connections, replies and sessions are lost, and they leave no znode behind. Then follow
//! the special properties of each.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinHandle;
use zk_client::Client;
use zk_recipes::lock::Limit;
use zk_recipes::{Error, LeaderLatch, MultiLock, Mutex, Result, RwLock, Semaphore, Term};
use zk_testkit::{ErrorCode, FaultProxy, OpCode, TestServer};

use crate::common::{
    LOCK_DIR, ProxiedClient, or_timeout, run_until_blocked, start_direct_and_proxied,
    start_with_client, start_with_proxied_clients, use_test_runtime,
};

/// All recipes that have one holder at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExclusiveRecipe {
    Mutex,
    Write,
    Upgradable,
    Upgraded,
    Semaphore,
    Multi,
    Latch,
}

pub(crate) const EXCLUSIVE_RECIPES: [ExclusiveRecipe; 7] = [
    ExclusiveRecipe::Mutex,
    ExclusiveRecipe::Write,
    ExclusiveRecipe::Upgradable,
    ExclusiveRecipe::Upgraded,
    ExclusiveRecipe::Semaphore,
    ExclusiveRecipe::Multi,
    ExclusiveRecipe::Latch,
];

pub(crate) struct HeldLock {
    pub(crate) term: Term,
    /// Contains the guard. Dropping this future also releases the guard.
    pub(crate) release: BoxFuture<'static, Result<()>>,
}

macro_rules! held {
    ($guard:expr) => {{
        let guard = $guard;
        let term = guard.observe();
        let release = guard.release().boxed();
        HeldLock { term, release }
    }};
}

impl ExclusiveRecipe {
    pub(crate) async fn acquire(self, zk: Client) -> Result<HeldLock> {
        Ok(match self {
            Self::Mutex => held!(Mutex::new(&zk, LOCK_DIR).lock().await?),
            Self::Write => held!(RwLock::new(&zk, LOCK_DIR).write().await?),
            Self::Upgradable => held!(RwLock::new(&zk, LOCK_DIR).upgradable().await?),
            Self::Upgraded => {
                let reader = RwLock::new(&zk, LOCK_DIR).upgradable().await?;
                held!(reader.upgrade().await?)
            }
            Self::Semaphore => held!(Semaphore::new(&zk, LOCK_DIR, 1).acquire().await?),
            Self::Multi => held!(MultiLock::new(&zk, ["/lock/b", "/lock/a"]).lock().await?),
            Self::Latch => held!(LeaderLatch::new(&zk, LOCK_DIR, "id").campaign().await?),
        })
    }

    async fn try_acquire(self, zk: Client) -> Result<Option<HeldLock>> {
        Ok(match self {
            Self::Mutex => Mutex::new(&zk, LOCK_DIR)
                .try_lock()
                .await?
                .map(|held| held!(held)),
            Self::Write => RwLock::new(&zk, LOCK_DIR)
                .try_write()
                .await?
                .map(|held| held!(held)),
            Self::Upgradable | Self::Upgraded => {
                let reader = RwLock::new(&zk, LOCK_DIR).try_upgradable().await?;
                reader.map(|held| held!(held))
            }
            Self::Semaphore => {
                let permit = Semaphore::new(&zk, LOCK_DIR, 1).try_acquire().await?;
                permit.map(|held| held!(held))
            }
            Self::Multi => {
                let locks = MultiLock::new(&zk, ["/lock/a", "/lock/b"])
                    .try_lock()
                    .await?;
                locks.map(|held| held!(held))
            }
            Self::Latch => {
                let leader = LeaderLatch::new(&zk, LOCK_DIR, "id").try_campaign().await?;
                leader.map(|held| held!(held))
            }
        })
    }

    async fn expect_acquire(self, client: &ProxiedClient) -> HeldLock {
        or_timeout(self.acquire(client.zk.clone())).await.unwrap()
    }

    async fn acquire_if_free(self, client: &ProxiedClient) -> Option<HeldLock> {
        let attempt = self.try_acquire(client.zk.clone());
        or_timeout(attempt).await.unwrap()
    }

    /// The directories that remain as containers.
    const fn directories(self) -> &'static [&'static str] {
        match self {
            Self::Semaphore => &[LOCK_DIR, "/lock/leases", "/lock/locks"],
            Self::Multi => &[LOCK_DIR, "/lock/a", "/lock/b"],
            _ => &[LOCK_DIR],
        }
    }

    async fn expect_nothing_left(self, server: &TestServer) {
        let left = server.expect_only_nodes(self.directories()).await;
        left.unwrap_or_else(|left| panic!("{self:?}: {left}"));
    }

    /// Starts to acquire the recipe, and returns when this waits behind another client.
    async fn enqueue_for_lock(self, client: &ProxiedClient) -> JoinHandle<Result<HeldLock>> {
        let list = match self {
            Self::Semaphore => OpCode::GET_CHILDREN2,
            _ => OpCode::GET_DATA,
        };
        let waits = client.proxy.wait_for_request(list);
        let waiting = tokio::spawn(self.acquire(client.zk.clone()));
        or_timeout(waits).await;
        client.wait_for_replies().await;
        assert!(!waiting.is_finished(), "{self:?}");
        waiting
    }
}

#[tokio::test]
async fn the_next_client_holds_when_the_holder_releases() {
    for recipe in EXCLUSIVE_RECIPES {
        let (server, [a, b]) = start_with_proxied_clients().await;
        let first = recipe.expect_acquire(&a).await;
        assert!(recipe.acquire_if_free(&b).await.is_none(), "{recipe:?}");
        let waiting = recipe.enqueue_for_lock(&b).await;
        assert!(first.term.is_held());
        or_timeout(first.release).await.unwrap();
        assert!(!first.term.is_held());
        let second = or_timeout(waiting).await.unwrap().unwrap();
        assert!(second.term.token() > first.term.token(), "{recipe:?}");
        or_timeout(second.release).await.unwrap();
        let free = recipe.acquire_if_free(&a).await;
        drop(free.unwrap_or_else(|| panic!("{recipe:?} is still held")));
        recipe.expect_nothing_left(&server).await;
    }
}

#[tokio::test]
async fn the_holder_keeps_the_lock_when_connections_are_cut() {
    for recipe in EXCLUSIVE_RECIPES {
        let (server, [a, b]) = start_with_proxied_clients().await;
        let first = recipe.expect_acquire(&a).await;
        let waiting = recipe.enqueue_for_lock(&b).await;
        a.reconnect().await;
        b.reconnect().await;
        assert!(first.term.is_held() && !waiting.is_finished(), "{recipe:?}");
        or_timeout(first.release).await.unwrap();
        drop(or_timeout(waiting).await.unwrap().unwrap());
        recipe.expect_nothing_left(&server).await;
    }
}

#[tokio::test]
async fn lost_and_refused_requests_leave_one_holder_and_no_znode() {
    for recipe in EXCLUSIVE_RECIPES {
        let (server, [client]) = start_with_proxied_clients().await;
        drop(recipe.expect_acquire(&client).await);
        recipe.expect_nothing_left(&server).await;
        for op in [OpCode::CREATE2, OpCode::PAGE, OpCode::DELETE] {
            for fault in [
                client.proxy.drop_reply(op),
                client.proxy.inject_error(op, ErrorCode::THROTTLED_OP),
            ] {
                let held = recipe.expect_acquire(&client).await;
                let other = or_timeout(recipe.try_acquire(client.zk.clone())).await;
                assert!(
                    matches!(other, Ok(None) | Err(Error::NotConnected)),
                    "{recipe:?} {op:?}"
                );
                or_timeout(held.release).await.unwrap();
                or_timeout(fault.wait_until_triggered()).await;
                recipe.expect_nothing_left(&server).await;
            }
        }
    }
}

#[tokio::test]
async fn readers_share_a_lock_and_writers_do_not() {
    let (server, [a, b]) = start_with_proxied_clients().await;
    let (lock, other) = (RwLock::new(&a.zk, LOCK_DIR), RwLock::new(&b.zk, LOCK_DIR));
    let first = or_timeout(lock.read()).await.unwrap();
    let second = or_timeout(other.read()).await.unwrap();
    let writer = ExclusiveRecipe::Write.enqueue_for_lock(&b).await;
    // Readers that arrive after a waiting writer wait behind it.
    assert!(or_timeout(lock.try_read()).await.unwrap().is_none());
    let soon = Duration::from_millis(20);
    assert!(or_timeout(lock.read_timeout(soon)).await.unwrap().is_none());
    drop(first);
    drop(second);
    let writer = or_timeout(writer).await.unwrap().unwrap();
    assert!(or_timeout(lock.try_read()).await.unwrap().is_none());
    or_timeout(writer.release).await.unwrap();
    drop(or_timeout(lock.read()).await.unwrap());
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

/// CURATOR-276, CURATOR-621.
#[tokio::test]
async fn a_writer_that_becomes_a_reader_lets_readers_in_and_no_writer() {
    use_test_runtime();
    let (server, [a, b]) = start_with_proxied_clients().await;
    let (lock, other) = (RwLock::new(&a.zk, LOCK_DIR), RwLock::new(&b.zk, LOCK_DIR));
    let writer = or_timeout(lock.write()).await.unwrap();
    let waits = b.proxy.wait_for_request(OpCode::GET_DATA);
    let reader = tokio::spawn(async move { other.read().await });
    or_timeout(waits).await;
    let next = ExclusiveRecipe::Write.enqueue_for_lock(&a).await;
    let downgraded = or_timeout(writer.downgrade()).await.unwrap();
    let reader = or_timeout(reader).await.unwrap().unwrap();
    a.wait_for_replies().await;
    assert!(downgraded.is_held() && reader.is_held() && !next.is_finished());
    or_timeout(reader.release()).await.unwrap();
    a.wait_for_replies().await;
    assert!(!next.is_finished());
    or_timeout(downgraded.release()).await.unwrap();
    drop(or_timeout(next).await.unwrap().unwrap());
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test]
async fn a_reader_becomes_a_writer_before_writers_that_wait() {
    use_test_runtime();
    let (server, [a, b]) = start_with_proxied_clients().await;
    let (lock, other) = (RwLock::new(&a.zk, LOCK_DIR), RwLock::new(&b.zk, LOCK_DIR));
    let upgradable = or_timeout(lock.upgradable()).await.unwrap();
    let reader = or_timeout(other.read()).await.unwrap();
    assert!(or_timeout(other.try_upgradable()).await.unwrap().is_none());
    let next = ExclusiveRecipe::Write.enqueue_for_lock(&b).await;
    let waits = a.proxy.wait_for_request(OpCode::GET_DATA);
    let writer = tokio::spawn(upgradable.upgrade());
    or_timeout(waits).await;
    a.wait_for_replies().await;
    assert!(!writer.is_finished() && reader.is_held());
    or_timeout(reader.release()).await.unwrap();
    let writer = or_timeout(writer).await.unwrap().unwrap();
    assert!(writer.is_held() && !next.is_finished());
    assert!(or_timeout(other.try_read()).await.unwrap().is_none());
    let reader = or_timeout(writer.downgrade()).await.unwrap();
    b.wait_for_replies().await;
    assert!(!next.is_finished());
    drop(reader);
    drop(or_timeout(next).await.unwrap().unwrap());
    server.expect_only_nodes(&[LOCK_DIR]).await.unwrap();
}

#[tokio::test]
async fn no_more_permits_are_held_than_the_limit_allows() {
    let (server, [a]) = start_with_proxied_clients().await;
    let semaphore = Semaphore::new(&a.zk, LOCK_DIR, 3);
    let two = or_timeout(semaphore.acquire_many(2)).await.unwrap();
    let one = or_timeout(semaphore.acquire()).await.unwrap();
    assert!(or_timeout(semaphore.try_acquire()).await.unwrap().is_none());
    let soon = Duration::from_millis(20);
    let attempt = or_timeout(semaphore.acquire_timeout(soon)).await;
    assert!(attempt.unwrap().is_none());
    let seen = or_timeout(semaphore.participants()).await.unwrap();
    assert_eq!(seen.iter().filter(|seen| seen.is_holder).count(), 3);
    or_timeout(one.release()).await.unwrap();
    let one = or_timeout(semaphore.try_acquire()).await.unwrap().unwrap();
    drop((one, two));
    drop(or_timeout(semaphore.acquire_many(3)).await.unwrap());
    ExclusiveRecipe::Semaphore
        .expect_nothing_left(&server)
        .await;
}

#[tokio::test]
async fn clients_follow_a_limit_that_changes() {
    let (_server, [a]) = start_with_proxied_clients().await;
    a.zk.create("/limit", 1_i32.to_be_bytes().to_vec())
        .await
        .unwrap();
    a.zk.create(LOCK_DIR, "").await.unwrap();
    let shared = Limit::Shared("/limit".to_owned());
    for (limit, path, two) in [
        (shared, "/limit", 2_i32.to_be_bytes().to_vec()),
        (Limit::Stored, LOCK_DIR, b"2".to_vec()),
    ] {
        if limit == Limit::Stored {
            a.zk.set(LOCK_DIR, "1").await.unwrap();
        }
        let semaphore = Semaphore::new(&a.zk, LOCK_DIR, limit);
        let first = or_timeout(semaphore.acquire()).await.unwrap();
        assert!(or_timeout(semaphore.try_acquire()).await.unwrap().is_none());
        let other = semaphore.clone();
        let second = tokio::spawn(async move { other.acquire().await });
        a.zk.set(path, two).await.unwrap();
        drop(or_timeout(second).await.unwrap().unwrap());
        drop(first);
        a.zk.set(path, "?").await.unwrap();
        let error = or_timeout(semaphore.acquire()).await.unwrap_err();
        assert!(matches!(error, Error::InvalidLimit { path: seen, .. } if seen == path));
    }
}

#[tokio::test]
async fn multi_locks_on_the_same_paths_do_not_deadlock() {
    let (server, [a, b]) = start_with_proxied_clients().await;
    let rounds = async |client: &ProxiedClient, paths: [&str; 2]| {
        for _ in 0..10 {
            let guard = MultiLock::new(&client.zk, paths).lock().await.unwrap();
            guard.release().await.unwrap();
        }
    };
    let there = rounds(&a, ["/lock/a", "/lock/b"]);
    let back = rounds(&b, ["/lock/b", "/lock/a"]);
    or_timeout(futures::future::join(there, back)).await;
    // If one of the locks is taken, the client must not keep any of the others.
    let taken = or_timeout(Mutex::new(&a.zk, "/lock/b").lock())
        .await
        .unwrap();
    assert!(ExclusiveRecipe::Multi.acquire_if_free(&b).await.is_none());
    let free = or_timeout(Mutex::new(&b.zk, "/lock/a").try_lock()).await;
    drop(free.unwrap().unwrap());
    drop(taken);
    let nothing = MultiLock::new(&a.zk, [""; 0]).lock().await;
    assert!(matches!(nothing, Err(Error::InvalidArgument { .. })));
    ExclusiveRecipe::Multi.expect_nothing_left(&server).await;
}

#[tokio::test]
async fn the_next_writer_has_a_higher_token_than_an_upgraded_reader() {
    let (server, zk) = start_with_client().await;
    let lock = RwLock::new(&zk, LOCK_DIR);
    let reader = or_timeout(lock.upgradable()).await.unwrap();
    let other = ProxiedClient::connect(&server).await;
    let next = other.enqueue_for_lock().await;
    let writer = or_timeout(reader.upgrade()).await.unwrap();
    let token = writer.token();
    writer.release().await.unwrap();
    assert!(or_timeout(next).await.unwrap().unwrap().token() > token);
}

#[tokio::test]
async fn each_lock_of_a_multi_lock_has_a_token_below_that_of_its_next_holder() {
    let (_server, [own, other]) = start_with_proxied_clients().await;
    let lock = MultiLock::new(&own.zk, [LOCK_DIR, "/second"]);
    let guard = or_timeout(lock.lock()).await.unwrap();
    let next = other.enqueue_for_lock().await;
    let participants = lock.participants().await.unwrap();
    let tokens: Vec<_> = participants
        .iter()
        .map(|participant| Some(participant.token))
        .collect();
    assert_eq!(
        [guard.token_of(LOCK_DIR), guard.token_of("/second")],
        [tokens[0], tokens[2]]
    );
    assert_eq!(guard.token_of("/third"), None);
    drop(guard);
    assert!(Some(or_timeout(next).await.unwrap().unwrap().token()) > tokens[0]);
}

#[zk_testkit::test(check_leaks)]
async fn permits_and_multi_locks_can_be_revoked(zk: Client) {
    let semaphore = Semaphore::new(&zk, "/s", 1);
    let multi = MultiLock::new(&zk, ["/a", "/b"]);
    let (permit, guard) = tokio::try_join!(semaphore.acquire(), multi.lock()).unwrap();
    tokio::try_join!(semaphore.revoke(), multi.revoke()).unwrap();
    or_timeout(futures::future::join(permit.revoked(), guard.revoked())).await;
    assert!(permit.is_held() && guard.is_held());
}

#[tokio::test]
async fn a_permit_is_taken_once_although_its_transaction_is_lost() {
    let (server, [client]) = start_with_proxied_clients().await;
    let semaphore = Semaphore::new(&client.zk, LOCK_DIR, 2);
    for lose in [FaultProxy::drop_request, FaultProxy::drop_reply] {
        for count in [1, 2] {
            let fault = lose(&client.proxy, OpCode::MULTI);
            let permit = or_timeout(semaphore.acquire_many(count)).await.unwrap();
            or_timeout(fault.wait_until_triggered()).await;
            permit.release().await.unwrap();
            ExclusiveRecipe::Semaphore
                .expect_nothing_left(&server)
                .await;
        }
    }
}

#[zk_testkit::test(check_leaks)]
async fn a_writer_that_has_lost_the_lock_does_not_become_a_reader(zk: Client) {
    let lock = RwLock::new(&zk, LOCK_DIR);
    let former = or_timeout(lock.write()).await.unwrap();
    zk.delete(former.path()).await.unwrap();
    let _next = or_timeout(lock.write()).await.unwrap();
    assert!(matches!(former.downgrade().await, Err(Error::Lost(_))));
}

/// The client lists the permits before the reply to the list of the queue. It takes a permit only
/// if one is free.
#[tokio::test]
async fn a_client_counts_the_permits_while_it_checks_its_turn() {
    use_test_runtime();
    let (_server, zk, client) = start_direct_and_proxied().await;
    let _other = Semaphore::new(&zk, LOCK_DIR, 2).acquire().await.unwrap();
    for limit in [2, 1] {
        let turn = Mutex::new(&zk, format!("{LOCK_DIR}/locks"));
        let turn = turn.lock().await.unwrap();
        let semaphore = Semaphore::new(&client.zk, LOCK_DIR, limit);
        let mut acquire = std::pin::pin!(semaphore.acquire());
        let waits = run_until_blocked(&client.zk, &mut acquire).await;
        assert!(waits.is_none(), "a permit before the turn");
        turn.release().await.unwrap();
        client.wait_for_replies().await;
        let replies = client.proxy.pause_frames(zk_testkit::Direction::ToClient);
        let counts = client.proxy.wait_for_frame(|frame| {
            frame.is_request(OpCode::PAGE) && format!("{frame:?}").contains("leases")
        });
        tokio::select! {
            _ = &mut acquire => panic!("a permit without a reply"),
            _ = or_timeout(counts) => drop(replies),
        }
        if limit == 2 {
            or_timeout(acquire).await.unwrap().release().await.unwrap();
        } else {
            assert!(run_until_blocked(&client.zk, acquire).await.is_none());
        }
    }
}
