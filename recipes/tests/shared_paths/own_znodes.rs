//! The znodes that a recipe accepts as its own, beside those that look like them.

use std::time::Duration;

use zk_client::{Acl, Client, ErrorKind, Id, Parents, Perms};
use zk_recipes::{
    AtomicLong, Barrier, ConfigStore, DoubleBarrier, Error, Group, LockOptions, Mutex,
    PersistentNode, Result, Semaphore, TtlNode, WorkerIds,
};
use zk_testkit::OpCode;

use crate::common::{
    ProxiedClient, or_timeout, run_until_blocked, start_server, start_with_client, use_test_runtime,
};

const HOUR: Duration = Duration::from_hours(1);

#[track_caller]
fn assert_foreign<T>(result: Result<T>) {
    let error = result.err();
    assert!(
        matches!(error, Some(Error::ForeignZnode { .. })),
        "{error:?}"
    );
}

async fn assert_refuses_data(zk: &Client, path: &str) {
    let error = zk.set(path, "value").await.unwrap_err();
    assert_eq!(*error.kind(), ErrorKind::NoAuth, "{path}");
}

#[tokio::test]
async fn a_barrier_leaves_a_value_alone_and_removes_the_barrier_of_curator() {
    let (_server, zk) = start_with_client().await;
    AtomicLong::new(&zk, "/counter").add(2).await.unwrap();
    zk.create("/ephemeral", "").ephemeral().await.unwrap();
    for path in ["/counter", "/ephemeral"] {
        assert_foreign(Barrier::new(&zk, path).set().await);
        assert_foreign(Barrier::new(&zk, path).remove().await);
    }
    assert_eq!(AtomicLong::new(&zk, "/counter").get().await, Ok(Some(2)));

    // Curator stores the address of its host in a znode that needs no data.
    zk.create("/curator", "10.0.0.1").await.unwrap();
    let barrier = Barrier::new(&zk, "/curator");
    barrier.set().await.unwrap();
    barrier.remove().await.unwrap();
    assert_eq!(barrier.is_set().await, Ok(false));
}

#[tokio::test]
async fn a_double_barrier_cleans_up_after_curator_but_leaves_a_value_alone() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    for (path, data) in [("/curator/ready", "::1"), ("/app/ready", "true")] {
        let create = zk.create(path, data).parents(Parents::Persistent);
        create.await.unwrap();
    }
    or_timeout(DoubleBarrier::new(&zk, "/curator", 1).enter())
        .await
        .unwrap()
        .leave()
        .await
        .unwrap();
    assert_foreign(DoubleBarrier::new(&zk, "/app", 1).enter().await);
    assert_eq!(zk.get("/app/ready").await.unwrap().data, "true");

    let barrier = DoubleBarrier::new(&zk, "/later", 2);
    let mut waiting = Box::pin(barrier.enter());
    assert!(run_until_blocked(&zk, &mut waiting).await.is_none());
    zk.create("/later/ready", "true").await.unwrap();
    assert_foreign(or_timeout(waiting).await);
}

#[tokio::test]
async fn a_ttl_node_replaces_only_the_data_of_an_earlier_owner() {
    let server = start_server().await;
    let with_pages = ProxiedClient::connect(&server).await;
    let without_pages = ProxiedClient::connect_without_extensions(&server).await;
    for (number, client) in [with_pages, without_pages].iter().enumerate() {
        let zk = &client.zk;
        let [host, flag] = ["host", "flag"].map(|name| format!("/{name}{number}"));
        zk.create(&host, "settings").await.unwrap();
        assert_foreign(TtlNode::create(zk, &host, "maintenance", HOUR).await);
        assert_eq!(zk.get(&host).await.unwrap().data, "settings");
        assert!(zk.children(&host).await.unwrap().names.is_empty());

        let lost = client.proxy.drop_reply(OpCode::MULTI);
        drop(TtlNode::create(zk, &flag, "old", HOUR).await.unwrap());
        or_timeout(lost.wait_until_triggered()).await;
        drop(TtlNode::create(zk, &flag, "new", HOUR).await.unwrap());
        // The child expires before the znode.
        zk.delete(format!("{flag}/touch")).await.unwrap();
        let _node = TtlNode::create(zk, &flag, "new", HOUR).await.unwrap();
        assert_eq!(zk.get(&flag).await.unwrap().data, "new");
    }
}

#[tokio::test]
async fn a_persistent_node_does_not_replace_a_barrier() {
    let (_server, zk) = start_with_client().await;
    Barrier::new(&zk, "/p").set().await.unwrap();
    let error = or_timeout(PersistentNode::new(&zk, "/p", "").ready()).await;
    assert_eq!(error.unwrap_err().kind(), Some(&ErrorKind::NodeExists));
    assert_eq!(zk.exists("/p").await.unwrap().unwrap().ephemeral_owner, 0);
}

#[tokio::test]
async fn the_container_of_a_recipe_refuses_data_but_the_znodes_of_its_clients_do_not() {
    let (_server, zk) = start_with_client().await;
    let mut guards = Vec::new();
    // The client creates the directory of a later key before it knows that it is missing.
    for key in 0..3 {
        let path = format!("/locks/{key}");
        guards.push(Mutex::new(&zk, &*path).lock().await.unwrap());
        assert_refuses_data(&zk, &path).await;
    }
    let second = Mutex::new(&zk, "/locks/0");
    guards.clear();
    let guard = or_timeout(second.lock()).await.unwrap();
    assert_eq!(zk.get_acl(guard.path()).await.unwrap().0, [Acl::open()]);

    let _permit = Semaphore::new(&zk, "/semaphore", 1)
        .acquire()
        .await
        .unwrap();
    let _id = WorkerIds::new(&zk, "/ids").acquire().await.unwrap();
    let member = Group::new(&zk, "/group").join("a", "");
    member.set("busy").await.unwrap();
    for path in ["/semaphore", "/ids", "/group"] {
        assert_refuses_data(&zk, path).await;
    }
    zk.set("/locks", "a persistent parent").await.unwrap();
}

#[tokio::test]
async fn a_lock_keeps_the_permissions_of_an_existing_znode_and_of_a_chosen_container() {
    let (_server, zk) = start_with_client().await;
    zk.create("/existing", "").await.unwrap();
    let containers = LockOptions::default().parents(Parents::Container);
    for (path, options) in [
        ("/existing", LockOptions::default()),
        ("/chosen", containers),
    ] {
        let guard = Mutex::with_options(&zk, path, options)
            .lock()
            .await
            .unwrap();
        guard.commit(zk.txn().set(path, "value")).await.unwrap();
    }
}

#[tokio::test]
async fn a_value_under_the_lock_of_its_own_path_keeps_that_container() {
    let (_server, zk) = start_with_client().await;
    let _counting = Mutex::new(&zk, "/counter").lock().await.unwrap();
    assert_eq!(AtomicLong::new(&zk, "/counter").add(1).await, Ok(1));
    let _editing = Mutex::new(&zk, "/config").lock().await.unwrap();
    ConfigStore::new(&zk, "/config").publish(&1).await.unwrap();
    for path in ["/counter", "/config"] {
        let names = zk.children(path).await.unwrap().names;
        assert!(names.iter().any(|name| !name.contains("lock-")), "{path}");
    }

    // The same ACL on a persistent znode is the decision of an operator.
    let without_write = Acl::new(Perms::ALL.difference(Perms::WRITE), Id::anyone());
    zk.create("/closed", "").acl([without_write]).await.unwrap();
    zk.create("/closed/child", "").await.unwrap();
    let error = AtomicLong::new(&zk, "/closed").add(1).await.unwrap_err();
    assert_eq!(error.kind(), Some(&ErrorKind::NoAuth));
}
