//! A detached session keeps no znode with which a recipe holds something, waits or reports.

use std::time::Duration;

use zk_client::{ErrorKind, SessionEnd};
use zk_recipes::config::ConfigOptions;
use zk_recipes::{
    Config, ConfigStore, Group, Guard, LeaderLatch, LossReason, Mutex, PersistentNode, Queue,
    Semaphore, WorkerIds,
};
use zk_testkit::Direction;

use crate::common::{
    LOCK_DIR, client_builder, or_timeout, poll_then_drop, start_direct_and_proxied,
    use_test_runtime,
};

#[tokio::test]
async fn a_resumed_session_has_only_members_and_the_znodes_of_the_application() {
    let (server, zk, old) = start_direct_and_proxied().await;
    ConfigStore::new(&zk, "/config").publish(&1).await.unwrap();
    let options = ConfigOptions::default().report_as("a");
    let config = Config::<u32>::with_options(&old.zk, "/config", options);
    config.ready().await.unwrap();
    let queue = Queue::new(&old.zk, "/queue");
    queue.put("item").await.unwrap();
    let mut deliveries = queue.deliveries();
    let latch = LeaderLatch::new(&old.zk, "/election", "a");
    latch.set_rank(Some(1));
    let guards = [
        latch.campaign().await.unwrap().boxed(),
        Semaphore::new(&old.zk, "/permits", 1)
            .acquire()
            .await
            .unwrap()
            .boxed(),
        WorkerIds::new(&old.zk, "/ids")
            .acquire()
            .await
            .unwrap()
            .boxed(),
        deliveries.next().await.unwrap().unwrap().boxed(),
    ];
    let _held = Mutex::new(&zk, LOCK_DIR).lock().await.unwrap();
    let _waiting = old.enqueue_for_lock().await;
    let member = Group::new(&old.zk, "/group").join("a", "");
    member.ready().await.unwrap();
    let node = PersistentNode::new(&old.zk, "/node", "");
    node.ready().await.unwrap();
    let _own = old.zk.create("/own", "").ephemeral().owned().await.unwrap();

    let token = or_timeout(old.zk.clone().detach(Duration::MAX)).await;
    for guard in &guards {
        let reason = guard.loss().unwrap().reason;
        assert_eq!(reason, LossReason::SessionEnded(SessionEnd::Detached));
    }
    let builder = client_builder().servers(server.connect_string());
    let new = builder.resume(token.unwrap()).connect().await.unwrap();
    let mut paths = new.get_ephemerals("/").await.unwrap();
    paths.retain(|path| !path.starts_with("/.zk-markers/"));
    paths.sort();
    assert_eq!(paths, ["/group/a", "/node", "/own"]);
    let latch = LeaderLatch::new(&new, "/election", "a");
    assert!(or_timeout(latch.campaign()).await.unwrap().is_held());
}

#[tokio::test]
async fn a_call_that_is_under_way_leaves_no_znode() {
    for polls in 1..8 {
        let (server, _zk, old) = start_direct_and_proxied().await;
        let mutex = old.mutex();
        let ids = WorkerIds::new(&old.zk, "/ids");
        let mut calls = Box::pin(futures::future::join(mutex.lock(), ids.acquire()));
        let _guards = poll_then_drop(polls, &mut calls).await;

        let token = or_timeout(old.zk.clone().detach(Duration::MAX)).await;
        let builder = client_builder().servers(server.connect_string());
        let new = builder.resume(token.unwrap()).connect().await.unwrap();
        let mut paths = new.get_ephemerals("/").await.unwrap();
        paths.retain(|path| !path.starts_with("/.zk-markers/"));
        assert_eq!(paths, [""; 0], "after {polls} polls");
    }
}

#[tokio::test]
async fn a_session_whose_lock_cannot_be_deleted_is_not_handed_over() {
    for holds_lock in [true, false] {
        let (_server, _zk, old) = start_direct_and_proxied().await;
        let guard = old.lock().await;
        if !holds_lock {
            guard.release().await.unwrap();
        }
        let _isolated = old.isolate();
        let token = or_timeout(old.zk.clone().detach(Duration::from_millis(50))).await;
        let refusal = token.err().map(|error| error.kind().clone());
        assert_eq!(refusal, holds_lock.then_some(ErrorKind::Timeout));
    }
}

#[tokio::test]
async fn a_persistent_node_stays_although_its_task_ends_while_the_detach_waits_for_replies() {
    use_test_runtime();
    let (_server, zk, old) = start_direct_and_proxied().await;
    let node = PersistentNode::new(&old.zk, "/node", "");
    // Afterwards, the task has its watch and waits for no reply.
    node.set("new").await.unwrap();
    old.wait_for_replies().await;
    let paused = old.proxy.pause_frames(Direction::ToClient);
    let _unanswered = old.zk.sync("/").submit();
    let session = old.zk.session();
    let resume_after_task = async {
        session.ended().await;
        node.set("late").await.unwrap_err();
        assert!(node.ended().await.is_closed());
        drop(paused);
    };
    let detach = or_timeout(old.zk.clone().detach(Duration::MAX));
    tokio::join!(detach, resume_after_task).0.unwrap();
    assert!(zk.exists("/node").await.unwrap().is_some());
}
