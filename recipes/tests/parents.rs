//! The servers delete only the directories that belong to a recipe alone.

use std::time::Duration;

use zk_client::{Client, Parents};
use zk_recipes::{
    Group, Layout, LockOptions, Mutex, PersistentNode, Semaphore, TtlNode, WorkerIds,
};
use zk_testkit::TestServer;

use crate::common::{connect_to, or_timeout};

async fn start_server() -> (TestServer, Client) {
    let server = TestServer::start_with(|config| {
        config.core.extended_types = true;
        config.core.reaper.check_interval = Some(Duration::from_millis(10));
    });
    let server = server.await.unwrap();
    let zk = connect_to(&server).await;
    (server, zk)
}

/// Returns when the servers have deleted several levels of containers, one after the other.
async fn wait_for_container_deletions(zk: &Client) {
    let options = LockOptions::default().parents(Parents::Container);
    let mutex = Mutex::with_options(zk, "/all/levels/are/containers", options);
    mutex.lock().await.unwrap().release().await.unwrap();
    or_timeout(zk.wait_until_deleted("/all")).await.unwrap();
}

#[tokio::test]
async fn the_parents_of_a_recipe_stay() {
    let (_server, zk) = start_server().await;
    drop(Mutex::new(&zk, "/lock/own").lock().await.unwrap());
    drop(
        Semaphore::new(&zk, "/semaphore/own", 1)
            .acquire()
            .await
            .unwrap(),
    );
    drop(WorkerIds::new(&zk, "/ids/own").acquire().await.unwrap());
    let member = Group::new(&zk, "/group/own").join("id", "");
    for node in [member, PersistentNode::new(&zk, "/node/own", "")] {
        node.ready().await.unwrap();
        node.leave().await.unwrap();
    }
    let hour = Duration::from_secs(3600);
    drop(TtlNode::create(&zk, "/ttl/own", "", hour).await.unwrap());
    zk.delete_all("/ttl/own").await.unwrap();

    let parents = ["/lock", "/semaphore", "/ids", "/group", "/node", "/ttl"];
    for parent in parents {
        or_timeout(zk.wait_until_deleted(format!("{parent}/own")))
            .await
            .unwrap();
    }
    wait_for_container_deletions(&zk).await;
    for parent in parents {
        assert!(zk.exists(parent).await.unwrap().is_some(), "{parent}");
    }
}

#[tokio::test]
async fn the_directories_of_kazoos_layout_stay() {
    let (_server, zk) = start_server().await;
    let options = LockOptions::default().layout(Layout::Kazoo);
    let mutex = Mutex::with_options(&zk, "/l", options.clone());
    mutex.lock().await.unwrap().release().await.unwrap();
    let semaphore = Semaphore::with_options(&zk, "/s", 1, options);
    semaphore.acquire().await.unwrap().release().await.unwrap();

    wait_for_container_deletions(&zk).await;
    for path in ["/l", "/s", "/s-__lock__"] {
        assert!(zk.exists(path).await.unwrap().is_some(), "{path}");
    }
}
