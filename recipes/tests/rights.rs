//! Users with different rights share a recipe. The conformance suite has the rules for all recipes.

use std::time::Duration;

use futures::FutureExt;
use zk_client::{Acl, Client, ErrorKind, Id, Outcome, Perms};
use zk_recipes::queue::{QueueFormat, QueueOptions};
use zk_recipes::{AtomicLong, Config, ConfigStore, Queue, Registry, Semaphore, ServiceInstance};
use zk_testkit::{TestServer, client_builder};

use crate::common::{
    connect_to, or_timeout, run_until_blocked, start_server, start_with_client, use_test_runtime,
};
use crate::warnings::record_warnings;

pub(crate) const WITHOUT_ADMIN: Perms = Perms::ALL.difference(Perms::ADMIN);
/// The items `a` and `b`, as Curator's `putMulti` writes them.
const TWO_ITEMS: &[u8] = b"\0\x01\0\x01\x01\0\0\0\x01a\x01\0\0\0\x01b\x02";
const FIRST_ITEM: &str = "/q/queue-0000000000";

/// Returns a client, and the entry that gives these permissions to its user.
pub(crate) async fn connect_user(server: &TestServer, name: &str, perms: Perms) -> (Client, Acl) {
    connect_user_with(server, name, perms, true).await
}

/// Like [`connect_user`], but the client copies each ACL itself, as with Apache's server.
pub(crate) async fn connect_copier(server: &TestServer, name: &str, perms: Perms) -> (Client, Acl) {
    connect_user_with(server, name, perms, false).await
}

pub(crate) async fn connect_user_with(
    server: &TestServer,
    name: &str,
    perms: Perms,
    has_extensions: bool,
) -> (Client, Acl) {
    let builder = client_builder().servers(server.connect_string());
    let builder = builder.extensions(has_extensions);
    let builder = builder.auth("digest", format!("{name}:secret"));
    let zk = builder.connect().await.unwrap();
    let create = zk.create(format!("/{name}"), "");
    let creator = Acl::new(Perms::ALL, Id::new("auth", ""));
    let node = create.acl([creator]).await.unwrap();
    let (mut acl, _) = zk.get_acl(node.path()).await.unwrap();
    (zk, Acl::new(perms, acl.remove(0).id))
}

#[tokio::test]
async fn a_staged_value_reaches_the_readers_whatever_the_default_acl_is() {
    let server = start_server().await;
    let (publisher, own) = connect_user(&server, "deploy", Perms::ALL).await;
    let (app, reader) = connect_user(&server, "app", Perms::READ).await;
    let store = ConfigStore::new(&publisher.with_acl([own.clone()]), "/c");
    store.publish(&1).await.unwrap();
    // This rollout begins before the value has its reader.
    store.stage(&2, 1.0).await.unwrap();

    for acl in [vec![own, reader], vec![Acl::open()]] {
        publisher.set_acl("/c", acl).await.unwrap();
        store.stage(&3, 1.0).await.unwrap();
        let config = Config::<u32>::new(&app, "/c");
        assert_eq!(*or_timeout(config.ready()).await.unwrap(), 3);
        store.withdraw().await.unwrap();
    }
}

#[tokio::test]
async fn publishers_without_admin_keep_revisions_private_and_stage_only_for_known_readers() {
    let (server, anonymous) = start_with_client().await;
    let (one, first) = connect_copier(&server, "one", WITHOUT_ADMIN).await;
    let (two, second) = connect_copier(&server, "two", WITHOUT_ADMIN).await;
    let acl = [first, second];
    one.create("/c", "").acl(acl.clone()).await.unwrap();
    let store = ConfigStore::new(&one, "/c");
    store.publish(&1).await.unwrap();
    anonymous.get("/c/history/v-0000000000").await.unwrap_err();
    anonymous.create("/c/history/v-1", "").await.unwrap_err();

    let error = store.stage(&2, 1.0).await.unwrap_err();
    assert!(error.to_string().contains("ADMIN"), "{error}");
    assert_eq!(error.outcome(), Outcome::NotApplied);

    let other = ConfigStore::new(&two.with_acl(acl), "/c");
    other.stage(&2, 1.0).await.unwrap();
    one.get("/c/staged").await.unwrap();
    let log = record_warnings(async { other.promote().await.unwrap() }).await;
    assert!(log.contains("without a revision"), "{log}");
    assert_eq!(store.get().await, Ok(Some(2)));
    assert_eq!(store.history().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_conditional_publication_needs_no_history() {
    let (_server, zk) = start_with_client().await;
    let acl = [Acl::new(Perms::READ | Perms::WRITE, Id::anyone())];
    zk.create("/c", "1").acl(acl).await.unwrap();
    let store = ConfigStore::new(&zk, "/c");
    let (_, revision) = store.get_with_revision().await.unwrap();
    store.publish_if(&2, revision).await.unwrap();
    let error = store.publish_if(&3, revision).await.unwrap_err();
    assert!(
        matches!(error, zk_recipes::Error::Conflict { .. }),
        "{error}"
    );
    assert_eq!(store.get().await, Ok(Some(2)));
}

#[tokio::test]
async fn a_value_needs_only_read_and_write_even_if_it_has_had_children() {
    let (_server, zk) = start_with_client().await;
    zk.ensure("/c/child").await.unwrap();
    let acl = [Acl::new(Perms::READ | Perms::WRITE, Id::anyone())];
    zk.set_acl("/c", acl).await.unwrap();
    AtomicLong::new(&zk, "/c").set(&1).await.unwrap();
    ConfigStore::new(&zk, "/c").publish(&2).await.unwrap();
    assert_eq!(zk.get("/c").await.unwrap().data, "2");
}

#[tokio::test]
async fn a_directory_with_an_unknown_user_needs_a_chosen_acl() {
    let (server, anonymous) = start_with_client().await;
    let (zk, own) = connect_copier(&server, "app", WITHOUT_ADMIN).await;
    let (_, other) = connect_copier(&server, "other", WITHOUT_ADMIN).await;
    zk.create("/alone", "").acl([own.clone()]).await.unwrap();
    let semaphore = Semaphore::new(&zk, "/alone", 2);
    let log = record_warnings(async { drop(semaphore.acquire().await.unwrap()) }).await;
    assert_eq!(log, "");
    anonymous.children("/alone/leases").await.unwrap_err();

    zk.create("/shared", "").acl([own, other]).await.unwrap();
    let error = Semaphore::new(&zk, "/shared", 1)
        .acquire()
        .await
        .unwrap_err();
    assert!(error.to_string().contains("default_acl"), "{error}");
    assert!(zk.children("/shared").await.unwrap().names.is_empty());

    let semaphore = Semaphore::new(&zk.with_acl([Acl::open()]), "/shared", 1);
    let log = record_warnings(async { drop(semaphore.acquire().await.unwrap()) }).await;
    assert_eq!(log.lines().count(), 1, "{log}");
    anonymous.children("/shared/leases").await.unwrap();
}

#[tokio::test]
async fn a_default_acl_protects_a_service_in_a_registry_that_all_may_join() {
    let (server, anonymous) = start_with_client().await;
    let (zk, own) = connect_user(&server, "app", Perms::ALL).await;
    let public = Acl::new(Perms::READ | Perms::CREATE, Id::anyone());
    zk.create("/s", "").acl([public]).await.unwrap();
    let registry: Registry = Registry::new(&zk.with_acl([own]), "/s");
    let instance = ServiceInstance::new("web", "1");
    registry.publish(instance).await.unwrap();
    let refusal = anonymous.delete("/s/web/1").await.unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::NoAuth);
    registry.remove("web", "1").await.unwrap();
}

/// Creates `/q` with [`TWO_ITEMS`]. The returned client may only read and remove items.
async fn start_with_consumer() -> (TestServer, Client) {
    use_test_runtime();
    let (server, zk) = start_with_client().await;
    zk.ensure("/q").await.unwrap();
    zk.create(FIRST_ITEM, TWO_ITEMS).await.unwrap();
    let consumer = Acl::new(Perms::READ | Perms::DELETE, Id::anyone());
    zk.set_acl("/q", [consumer]).await.unwrap();
    (server, zk)
}

#[tokio::test]
async fn a_consumer_needs_only_the_rights_of_curators_consumer() {
    let (_server, zk) = start_with_consumer().await;
    zk.ensure("/q-claims").await.unwrap();
    let read_only = Acl::new(Perms::READ, Id::anyone());
    zk.set_acl("/", [read_only]).await.unwrap();
    let mut deliveries = Queue::new(&zk, "/q").deliveries();
    for item in ["a", "b"] {
        let delivery = or_timeout(deliveries.next()).await.unwrap().unwrap();
        assert_eq!(delivery.item(), item);
        delivery.ack().await.unwrap();
    }
    assert!(zk.children("/q").await.unwrap().names.is_empty());
}

#[tokio::test]
async fn a_consumer_that_may_not_put_items_back_leaves_the_rest_of_a_znode() {
    let (server, zk) = start_with_consumer().await;
    for (zk, expected) in [(zk, "a"), (connect_to(&server).await, "b")] {
        let item = or_timeout(Queue::new(&zk, "/q").items().next()).await;
        assert_eq!(item.unwrap().unwrap(), expected);
        assert!(zk.close(Duration::MAX).await.session_closed);
    }
}

#[tokio::test]
async fn a_consumer_that_may_only_delete_gets_a_znode_with_several_items_as_a_batch() {
    let (_server, zk) = start_with_consumer().await;
    let read_only = Acl::new(Perms::READ, Id::anyone());
    zk.set_acl(FIRST_ITEM, [read_only]).await.unwrap();
    let queue = Queue::new(&zk, "/q");
    let error = or_timeout(queue.items().next()).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("use item_batches"), "{error}");
    let batch = or_timeout(queue.item_batches(1).next()).await;
    assert_eq!(batch.unwrap().unwrap(), ["a", "b"]);
}

#[tokio::test]
async fn an_item_that_cannot_be_put_back_goes_to_the_next_stream() {
    use_test_runtime();
    let (_server, zk) = start_with_client().await;
    let queue = Queue::new(&zk, "/q");
    queue.put("a").await.unwrap();
    let consumer = Acl::new(Perms::READ | Perms::DELETE, Id::anyone());
    zk.set_acl("/q", [consumer]).await.unwrap();

    let mut removing = queue.items();
    while !queue.is_empty().await.unwrap() {
        assert!(removing.next().now_or_never().is_none());
    }
    let mut waiting = queue.clone().items();
    assert_eq!(run_until_blocked(&zk, waiting.next()).await, None);
    drop(removing);
    assert_eq!(or_timeout(waiting.next()).await.unwrap().unwrap(), "a");
}

#[tokio::test]
async fn an_item_that_is_put_back_keeps_its_readers() {
    let server = start_server().await;
    let (one, own) = connect_user(&server, "one", Perms::ALL).await;
    let (two, reader) = connect_user(&server, "two", Perms::READ).await;
    let private = one.with_acl([own.clone()]);
    one.ensure("/q").await.unwrap();
    for acl in [vec![Acl::open()], vec![own, reader]] {
        one.create(FIRST_ITEM, TWO_ITEMS).acl(acl).await.unwrap();
        for (zk, expected) in [(&private, "a"), (&*two, "b")] {
            let item = or_timeout(Queue::new(zk, "/q").items().next()).await;
            assert_eq!(item.unwrap().unwrap(), expected);
        }
    }
}

#[tokio::test]
async fn the_second_login_of_a_publisher_gets_no_copy_of_the_value() {
    let server = start_server().await;
    let (zk, own) = connect_copier(&server, "one", WITHOUT_ADMIN).await;
    zk.create("/c", "").acl([own]).await.unwrap();
    zk.add_auth("digest", "shared:secret").await.unwrap();
    let store = ConfigStore::new(&zk, "/c");
    store.publish(&1).await.unwrap();
    store.stage(&2, 1.0).await.unwrap_err();
    assert!(zk.children("/c").await.unwrap().names.is_empty());
}

#[tokio::test]
async fn a_rollout_begins_again_only_if_its_acl_does_not_fit() {
    let (server, anonymous) = start_with_client().await;
    let (one, first) = connect_copier(&server, "one", WITHOUT_ADMIN).await;
    let (two, second) = connect_copier(&server, "two", Perms::ALL).await;
    let public = Acl::new(Perms::READ, Id::anyone());
    let acl = [first, second.clone(), public];
    one.create("/c", "").acl(acl).await.unwrap();
    let stage = async |zk: &Client| {
        ConfigStore::new(zk, "/c").stage(&1, 0.5).await.unwrap();
        zk.get("/c/staged").await.unwrap().stat.czxid
    };
    let rollout = stage(&one).await;
    assert_eq!(stage(&one).await, rollout);
    // The first publisher could not copy the entry of the second one.
    assert_ne!(stage(&two).await, rollout);

    two.set_acl("/c", [second]).await.unwrap();
    stage(&two).await;
    anonymous.get("/c/staged").await.unwrap_err();
}

#[tokio::test]
async fn kazoos_locking_queue_needs_only_the_rights_of_kazoo() {
    let (server, consumer) = start_with_client().await;
    let (producer, own) = connect_user(&server, "producer", Perms::ALL).await;
    for (path, perms) in [("/cr", Perms::CREATE), ("/dr", Perms::DELETE)] {
        let acl = [own.clone(), Acl::new(Perms::READ | perms, Id::anyone())];
        producer.create(path, "").acl(acl).await.unwrap();
        let options = QueueOptions::default().format(QueueFormat::KazooLocking);
        let queue = |zk| Queue::with_options(zk, path, options.clone());
        queue(&producer).put("job").await.unwrap();
        let delivery = or_timeout(queue(&consumer).deliveries().next()).await;
        delivery.unwrap().unwrap().ack().await.unwrap();
    }
}
