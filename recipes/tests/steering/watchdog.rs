//! A holder that shows no progress is replaced, and one that does is not.

use std::future::pending;
use std::sync::mpsc;
use std::time::Duration;

use zk_recipes::election::{ElectionOptions, Role};
use zk_recipes::{
    AnyGuard, Guard, LeaderLatch, LossReason, MultiLock, Mutex, Queue, RwLock, Semaphore, WorkerIds,
};

use super::{ELECTION, WaitingLatch, lead, wait_for_participants};
use crate::common::clock::{skip_time, start_server_on_real_clock};
use crate::common::{ProxiedClient, connect_to, or_timeout, run_until_blocked, start_with_client};

const MINUTE: Duration = Duration::from_secs(60);
const SHORT_WATCHDOG: Duration = Duration::from_millis(500);

#[tokio::test]
async fn each_kind_of_guard_ends_and_frees_its_znodes_without_being_dropped() {
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/queue");
    queue.put("item").await.unwrap();
    let mut deliveries = queue.deliveries();
    let guards: Vec<AnyGuard> = vec![
        Mutex::new(&zk, "/mutex").lock().await.unwrap().boxed(),
        RwLock::new(&zk, "/rw").read().await.unwrap().boxed(),
        MultiLock::new(&zk, ["/a", "/b"])
            .lock()
            .await
            .unwrap()
            .boxed(),
        Semaphore::new(&zk, "/permits", 1)
            .acquire()
            .await
            .unwrap()
            .boxed(),
        WorkerIds::new(&zk, "/ids").acquire().await.unwrap().boxed(),
        deliveries.next().await.unwrap().unwrap().boxed(),
        lead(&zk, "a").await.boxed(),
    ];
    drop(deliveries);
    for guard in &guards {
        let stopped = guard.cancellation_token();
        guard.watchdog(Duration::ZERO);
        or_timeout(zk.wait_until_deleted(guard.path()))
            .await
            .unwrap();
        assert!(stopped.is_cancelled(), "{}", guard.path());
        guard.watchdog(MINUTE);
        assert_eq!(guard.loss().unwrap().reason, LossReason::Stalled);
    }
    or_timeout(MultiLock::new(&zk, ["/a", "/b"]).lock())
        .await
        .unwrap()
        .release()
        .await
        .unwrap();

    // The late release of a name must not hit its next holder.
    let second = or_timeout(queue.deliveries().next())
        .await
        .unwrap()
        .unwrap();
    for guard in guards {
        guard.release().await.unwrap();
    }
    assert!(zk.exists(second.path()).await.unwrap().is_some());
}

#[tokio::test]
async fn a_holder_that_shows_progress_keeps_its_lock() {
    let server = start_server_on_real_clock().await;
    let client = ProxiedClient::connect(&server).await;
    let guard = client.lock().await;
    for _ in 0..5 {
        guard.watchdog(MINUTE);
        skip_time(MINUTE * 2 / 3);
        client.wait_for_replies().await;
        assert!(guard.is_held());
    }
    skip_time(MINUTE / 2);
    assert_eq!(guard.loss().unwrap().reason, LossReason::Stalled);
    assert!(client.lock().await.is_held());
}

/// The runtime of the candidate is blocked, either in its handler or while it still waits.
#[tokio::test]
async fn a_deadlocked_process_loses_the_leadership_and_stays_out_until_it_wakes() {
    for hangs_while_waiting in [false, true] {
        let (server, zk) = start_with_client().await;
        let first = lead(&zk, "first").await;
        let options = ElectionOptions::default().watchdog(SHORT_WATCHDOG);
        let hung = LeaderLatch::with_options(&connect_to(&server).await, ELECTION, "a", options);
        let observer = hung.clone();
        let (wake, deadlock) = mpsc::channel::<()>();
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let (queued, has_queued) = tokio::sync::oneshot::channel::<()>();
        let process = std::thread::spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let hang = || _ = deadlock.recv();
            let run = hung.run(stopped, |_| {
                hang();
                pending()
            });
            let beside = async {
                has_queued.await.unwrap();
                if hangs_while_waiting {
                    hang();
                }
            };
            let both = futures::future::join(run, beside);
            runtime.enable_all().build().unwrap().block_on(both).0
        });
        wait_for_participants(&observer, |all| all.len() == 2).await;
        queued.send(()).unwrap();
        let rival = WaitingLatch::start(&zk, "b", None).await;
        drop(first);

        let _leader = rival.win().await;
        assert_eq!(observer.participants().await.unwrap().len(), 1);
        drop(wake);
        wait_for_participants(&observer, |all| all.len() == 2).await;
        drop(stop);
        let ended = tokio::task::spawn_blocking(|| process.join()).await;
        ended.unwrap().unwrap().unwrap();
    }
}

#[tokio::test]
async fn roles_campaign_again_only_after_the_caller_has_read_them() {
    let (_server, zk) = start_with_client().await;
    let latch = LeaderLatch::new(&zk, ELECTION, "a");
    let mut roles = latch.roles();
    let term = loop {
        if let Role::Leader(term) = or_timeout(roles.next()).await.unwrap().unwrap() {
            break term;
        }
    };
    term.watchdog(Duration::ZERO);
    wait_for_participants(&latch, <[_]>::is_empty).await;
    let rejoined = wait_for_participants(&latch, |all| !all.is_empty());
    assert!(run_until_blocked(&zk, rejoined).await.is_none());

    while !matches!(or_timeout(roles.next()).await, Some(Ok(Role::Leader(_)))) {}
}
