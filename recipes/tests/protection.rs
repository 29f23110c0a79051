//! The items, jobs, contenders, members and instances of a recipe are as protected as its path.

use std::time::Duration;

use zk_client::{Acl, CancellationToken, Client, ErrorKind, Handle, Id, Outcome, Perms};
use zk_recipes::tasks::Task;
use zk_recipes::{
    Error, Fleet, Group, JobQueue, LeaderLatch, LockOptions, Mutex, Queue, Registry, Semaphore,
    ServiceInstance, TaskPool, WorkerIds,
};
use zk_testkit::{Direction, OpCode, TestServer};

use crate::common::{
    ProxiedClient, client_builder, connect_to, or_timeout, run_until_blocked, start_server,
    start_with_client,
};
use crate::rights::{WITHOUT_ADMIN, connect_copier, connect_user, connect_user_with};
use crate::warnings::record_warnings;

/// The ACL that lets the clients of a test do anything, and hides nothing.
fn only_loopback() -> Vec<Acl> {
    vec![Acl::new(Perms::ALL, Id::new("ip", "127.0.0.0/8"))]
}

async fn acl_of(zk: &Handle, path: &str) -> Vec<Acl> {
    zk.get_acl(path).await.unwrap().0
}

/// The paths of all znodes below `path`.
async fn descendants(zk: &Handle, path: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut unlisted = vec![path.to_owned()];
    while let Some(parent) = unlisted.pop() {
        for name in zk.children(&parent).await.unwrap().names {
            found.push(format!("{parent}/{name}"));
            unlisted.push(format!("{parent}/{name}"));
        }
    }
    found
}

async fn newest_item_acl(zk: &Handle) -> Vec<Acl> {
    acl_of(zk, descendants(zk, "/q").await.iter().max().unwrap()).await
}

#[track_caller]
fn assert_names_remedy(error: &Error, permission: &str) {
    let text = error.to_string();
    assert!(
        text.contains(permission) && text.contains("default_acl"),
        "{text}"
    );
    assert_eq!(error.kind(), Some(&ErrorKind::NoAuth));
    assert_eq!(error.outcome(), Outcome::NotApplied);
}

#[tokio::test]
async fn a_user_with_the_documented_rights_protects_and_changes_its_znodes() {
    let (server, anonymous) = start_with_client().await;
    let (operator, admin) = connect_user(&server, "admin", Perms::ALL).await;
    let (zk, own) = connect_user(&server, "app", Perms::empty()).await;
    let cr = Perms::CREATE | Perms::READ;
    let cdr = cr | Perms::DELETE;
    let paths = [
        ("/jobs", WITHOUT_ADMIN),
        ("/items", cdr),
        ("/lock", cdr),
        ("/election", cdr),
        ("/group", cdr),
        ("/ids", cdr),
        ("/permits", cr),
        ("/services", cr),
        ("/fleet", cr),
    ];
    for (path, perms) in paths {
        let acl = [admin.clone(), Acl::new(perms, own.id.clone())];
        zk.create(path, "").acl(acl).await.unwrap();
    }

    let jobs = JobQueue::<u32>::new(&zk, "/jobs");
    jobs.put(&1).await.unwrap();
    jobs.put_after(Duration::from_secs(3600), &2).await.unwrap();
    let (txn, _) = jobs.put_in_txn(zk.txn(), &[3]).await.unwrap();
    txn.await.unwrap();
    Queue::new(&zk, "/items").put("secret").await.unwrap();
    let mutex = Mutex::new(&zk, "/lock");
    let _guard = mutex.lock().await.unwrap();
    mutex.revoke().await.unwrap();
    let leader = LeaderLatch::new(&zk, "/election", "a")
        .campaign()
        .await
        .unwrap();
    leader.proclaim("b").await.unwrap();
    let member = Group::new(&zk, "/group").join("a", "1");
    member.ready().await.unwrap();
    member.set("2").await.unwrap();
    let _id = WorkerIds::new(&zk, "/ids").acquire().await.unwrap();
    let _permits = Semaphore::new(&zk, "/permits", 2)
        .acquire_many(2)
        .await
        .unwrap();
    let registry: Registry = Registry::new(&zk, "/services");
    let instance = |id| ServiceInstance::new("web", id);
    registry.publish(instance("a")).await.unwrap();
    let registration = registry.register(instance("b")).unwrap();
    registration.ready().await.unwrap();
    registration.set(instance("b").port(1)).await.unwrap();
    let agent = Fleet::new(&zk, "/fleet").join("a", "1");
    agent.ready().await.unwrap();
    agent.set("2").await.unwrap();

    for (path, _) in paths {
        let znodes = descendants(&zk, path).await;
        assert!(!znodes.is_empty(), "{path}");
        for znode in znodes {
            let acl = acl_of(&operator, &znode).await;
            let ids = Vec::from_iter(acl.iter().map(|entry| &entry.id));
            assert_eq!(ids, [&admin.id, &own.id], "{znode}");
            anonymous.get(&znode).await.unwrap_err();
        }
    }
}

#[tokio::test]
async fn a_chosen_acl_wins_even_if_it_is_open() {
    let (server, zk) = start_with_client().await;
    let open = vec![Acl::open()];
    for path in ["/q", "/lock"] {
        zk.create(path, "").acl(only_loopback()).await.unwrap();
    }
    let builder = client_builder().servers(server.connect_string());
    let with_default = builder.default_acl(open.clone()).connect().await.unwrap();
    for chosen in [&*with_default, &zk.with_acl(open.clone())] {
        Queue::new(chosen, "/q").put("item").await.unwrap();
        assert_eq!(newest_item_acl(&zk).await, open);
    }
    let mutex = Mutex::with_options(&zk, "/lock", LockOptions::default().acl(open.clone()));
    let guard = mutex.lock().await.unwrap();
    assert_eq!(acl_of(&zk, guard.path()).await, open);
}

#[tokio::test]
async fn a_recipe_that_would_lock_out_a_user_fails_until_it_knows_the_hash() {
    let server = start_server().await;
    let (_, alice) = connect_copier(&server, "alice", WITHOUT_ADMIN).await;
    let (zk, bob) = connect_copier(&server, "bob", WITHOUT_ADMIN).await;
    let acl = [alice.clone(), bob.clone()];
    zk.create("/r", "").acl(acl.clone()).await.unwrap();
    let errors = [
        JobQueue::<u32>::new(&zk, "/r").put(&1).await.unwrap_err(),
        Queue::new(&zk, "/r").put("item").await.unwrap_err(),
        Mutex::new(&zk, "/r").lock().await.unwrap_err(),
        Group::new(&zk, "/r")
            .join("a", "")
            .ready()
            .await
            .unwrap_err(),
        TaskPool::new(&zk, "/r")
            .publish("t", &Task::new(""))
            .await
            .unwrap_err(),
    ];
    for error in errors {
        assert_names_remedy(&error, "ADMIN");
    }
    assert_eq!(descendants(&zk, "/r").await, [""; 0]);
    Queue::new(&zk.with_acl(acl), "/r")
        .put("item")
        .await
        .unwrap();
}

#[tokio::test]
async fn an_unknown_user_that_never_reads_the_items_is_no_obstacle() {
    let server = start_server().await;
    let (_, producer) = connect_copier(&server, "producer", Perms::CREATE).await;
    let (zk, own) = connect_copier(&server, "app", WITHOUT_ADMIN).await;
    zk.create("/q", "").acl([producer, own]).await.unwrap();
    let queue = Queue::new(&zk, "/q");
    let log = record_warnings(async { queue.put("item").await.unwrap() }).await;
    assert_eq!(log, "");
    assert_eq!(
        or_timeout(queue.items().next()).await.unwrap().unwrap(),
        "item"
    );
}

#[tokio::test]
async fn a_producer_fails_if_it_may_not_read_the_acl_or_would_lock_out_the_only_consumer() {
    let server = start_server().await;
    let (consumer, owner) = connect_copier(&server, "owner", Perms::ALL).await;
    let (zk, own) = connect_copier(&server, "producer", Perms::CREATE).await;
    consumer.ensure("/q").await.unwrap();
    let queue = Queue::new(&zk, "/q");
    for (perms, remedy) in [(own.perms, "READ"), (own.perms | Perms::READ, "ADMIN")] {
        let acl = [owner.clone(), Acl::new(perms, own.id.clone())];
        consumer.set_acl("/q", acl).await.unwrap();
        assert_names_remedy(&queue.put("item").await.unwrap_err(), remedy);
    }
    assert_eq!(descendants(&consumer, "/q").await, [""; 0]);

    // The remedy has its effect at once.
    let acl = vec![owner, Acl::new(own.perms | Perms::ADMIN, own.id)];
    consumer.set_acl("/q", acl.clone()).await.unwrap();
    queue.put("item").await.unwrap();
    assert_eq!(newest_item_acl(&consumer).await, acl);
}

#[tokio::test]
async fn an_administrator_that_a_contender_leaves_out_still_gets_the_lock() {
    let server = start_server().await;
    let (admin, all) = connect_copier(&server, "admin", Perms::ALL).await;
    let (zk, own) = connect_copier(&server, "app", WITHOUT_ADMIN).await;
    zk.create("/lock", "").acl([all, own]).await.unwrap();
    let mut guard = None;
    let log = record_warnings(async { guard = Mutex::new(&zk, "/lock").lock().await.ok() }).await;
    assert!(log.contains("other users cannot access"), "{log}");

    let mutex = Mutex::new(&admin, "/lock");
    let mut waiting = Box::pin(mutex.lock());
    assert!(run_until_blocked(&admin, &mut waiting).await.is_none());
    guard.unwrap().release().await.unwrap();
    let _guard = or_timeout(waiting).await.unwrap();
}

#[tokio::test]
async fn a_user_that_was_refused_is_in_the_acl_of_its_first_znodes() {
    let server = start_server().await;
    let (admin, all) = connect_user(&server, "admin", Perms::ALL).await;
    let (zk, own) = connect_user(&server, "app", Perms::ALL).await;
    let reader = Acl::new(Perms::READ | Perms::ADMIN, own.id.clone());
    for path in ["/q", "/lock"] {
        let create = admin.create(path, "");
        create.acl([all.clone(), reader.clone()]).await.unwrap();
    }
    let queue = Queue::new(&zk, "/q");
    let mutex = Mutex::new(&zk, "/lock");
    queue.put("item").await.unwrap_err();
    mutex.lock().await.unwrap_err();

    let acl = vec![all, own];
    for path in ["/q", "/lock"] {
        admin.set_acl(path, acl.clone()).await.unwrap();
    }
    queue.put("item").await.unwrap();
    assert_eq!(newest_item_acl(&zk).await, acl);
    let guard = mutex.lock().await.unwrap();
    assert_eq!(acl_of(&zk, guard.path()).await, acl);
}

#[tokio::test]
async fn a_second_login_gets_no_access_to_the_znodes() {
    let server = start_server().await;
    let (zk, own) = connect_copier(&server, "app", WITHOUT_ADMIN).await;
    zk.create("/q", "").acl([own]).await.unwrap();
    let queue = Queue::new(&zk, "/q");
    // The same login twice is one login.
    zk.add_auth("digest", "app:secret").await.unwrap();
    queue.put("item").await.unwrap();
    zk.add_auth("digest", "shared:secret").await.unwrap();
    assert_names_remedy(&queue.put("item").await.unwrap_err(), "ADMIN");
}

#[tokio::test]
async fn a_directory_decides_unless_it_has_more_readers_than_the_path() {
    let server = start_server().await;
    let (admin, all) = connect_user(&server, "admin", Perms::ALL).await;
    let (zk, own) = connect_user(&server, "web", Perms::ALL).await;
    let public = Acl::new(Perms::READ, Id::anyone());
    let service_acl = vec![own.clone(), public.clone()];
    admin.create("/s", "").acl([all, public]).await.unwrap();
    admin
        .create("/s/web", "")
        .acl(service_acl.clone())
        .await
        .unwrap();
    let publish = async |zk: &Client, id| {
        let registry: Registry = Registry::new(zk, "/s");
        registry
            .publish(ServiceInstance::new("web", id))
            .await
            .unwrap();
        acl_of(zk, &format!("/s/web/{id}")).await
    };
    assert_eq!(publish(&zk, "a").await, service_acl);

    admin.set_acl("/s", [own.clone()]).await.unwrap();
    let builder = client_builder().servers(server.connect_string());
    let later = builder
        .auth("digest", "web:secret")
        .connect()
        .await
        .unwrap();
    assert_eq!(publish(&later, "b").await, [own]);
}

#[tokio::test]
async fn a_producer_of_a_public_job_queue_cannot_list_or_delete_jobs() {
    let (server, anonymous) = start_with_client().await;
    let (zk, own) = connect_user(&server, "app", Perms::ALL).await;
    let acl = vec![own, Acl::new(Perms::CREATE, Id::anyone())];
    zk.create("/jobs", "").acl(acl).await.unwrap();
    JobQueue::<u32>::new(&zk, "/jobs").put(&1).await.unwrap();
    anonymous.children("/jobs/ready").await.unwrap_err();
    let job = "/jobs/ready/qn-0000000000";
    assert_eq!(
        anonymous.delete(job).await.unwrap_err().kind(),
        ErrorKind::NoAuth
    );
}

#[tokio::test]
async fn the_next_put_and_the_next_lock_follow_a_changed_acl() {
    for has_extensions in [true, false] {
        let (server, operator) = start_with_client().await;
        let client = match has_extensions {
            true => ProxiedClient::connect(&server).await,
            false => ProxiedClient::connect_without_extensions(&server).await,
        };
        operator.ensure("/lock").await.unwrap();
        let (queue, mutex) = (
            Queue::new(&client.zk, "/q"),
            Mutex::new(&client.zk, "/lock"),
        );
        queue.put("item").await.unwrap();
        let reads_before = client.count_requests(OpCode::GET_ACL);
        for acl in [only_loopback(), vec![Acl::open()], only_loopback()] {
            for path in ["/q", "/lock"] {
                operator.set_acl(path, acl.clone()).await.unwrap();
            }
            queue.put("item").await.unwrap();
            assert_eq!(newest_item_acl(&operator).await, acl);
            let guard = mutex.lock().await.unwrap();
            assert_eq!(acl_of(&operator, guard.path()).await, acl);
            guard.release().await.unwrap();
        }
        let reads = client.count_requests(OpCode::GET_ACL) - reads_before;
        assert_eq!(reads, if has_extensions { 0 } else { 6 });
    }
}

#[tokio::test]
async fn the_lock_of_a_new_key_follows_its_ancestor_in_one_round_trip() {
    let (server, zk) = start_with_client().await;
    let client = ProxiedClient::connect(&server).await;
    let user = |perms| vec![Acl::new(perms, Id::new("ip", "127.0.0.0/8"))];
    let ancestor = user(Perms::CREATE | Perms::READ);
    zk.create("/locks", "").acl(ancestor).await.unwrap();
    let mutex = |key| Mutex::new(&client.zk, format!("/locks/{key}"));
    let guard = mutex("first").lock().await.unwrap();
    guard.release().await.unwrap();

    let ops = [OpCode::CREATE_CONTAINER, OpCode::CREATE2, OpCode::PAGE];
    let requests = ops.map(|op| client.proxy.wait_for_request(op));
    let replies = client.proxy.pause_frames(Direction::ToClient);
    let mutex = mutex("second");
    let lock = tokio::spawn(async move { mutex.lock().await });
    or_timeout(futures::future::join_all(requests)).await;
    drop(replies);
    let guard = or_timeout(lock).await.unwrap().unwrap();
    assert_eq!(acl_of(&zk, guard.path()).await, user(WITHOUT_ADMIN));
    assert_eq!(client.count_requests(OpCode::GET_ACL), 0);
}

#[tokio::test]
async fn a_new_path_follows_its_ancestor_unless_everybody_may_create_and_read_there() {
    for has_extensions in [true, false] {
        let server = start_server().await;
        let (zk, own) = connect_user_with(&server, "app", Perms::ALL, has_extensions).await;
        for bits in 0..=Perms::ALL.0 {
            let public = Acl::new(Perms(bits), Id::anyone());
            let ancestor = format!("/{bits}");
            zk.create(&ancestor, "")
                .acl([own.clone(), public.clone()])
                .await
                .unwrap();
            let path = format!("{ancestor}/team/q");
            Queue::new(&zk, &*path).put("item").await.unwrap();

            let acl = acl_of(&zk, &descendants(&zk, &path).await[0]).await;
            let is_readable = zk_proto::public_perms(&acl).contains(Perms::READ);
            assert_eq!(is_readable, public.perms.contains(Perms::READ), "{bits}");
            let is_free = public.perms.contains(Perms::CREATE | Perms::READ);
            assert_eq!(acl == [Acl::open()], is_free, "{bits}");
        }
    }
}

/// The servers hide the hash of the workers' user from the producer, although it has ADMIN.
#[tokio::test]
async fn a_put_reaches_a_worker_with_admin_or_fails() {
    for has_extensions in [true, false] {
        let server = start_server().await;
        let (_, other) = connect_user(&server, "other", WITHOUT_ADMIN).await;
        let (worker, owner) = connect_user(&server, "worker", Perms::ALL).await;
        let (zk, own) = connect_user_with(&server, "shop", WITHOUT_ADMIN, has_extensions).await;
        for acl in [vec![owner.clone(), own.clone()], vec![owner, own, other]] {
            let path = format!("/q{}", acl.len());
            worker.create(&path, "").acl(acl.clone()).await.unwrap();
            for child in ["ready", "items"] {
                let create = worker.create(format!("{path}/{child}"), "");
                create.acl(acl.clone()).await.unwrap();
            }
            let job = JobQueue::<u32>::new(&zk, &*path).put(&1).await.map(drop);
            let item = Queue::new(&zk, format!("{path}/items")).put("item").await;
            for put in [job, item] {
                match has_extensions {
                    true => put.unwrap(),
                    false => assert_names_remedy(&put.unwrap_err(), "ADMIN"),
                }
            }
            for znode in descendants(&worker, &path).await {
                assert_eq!(acl_of(&worker, &znode).await, acl);
            }
        }
    }
}

#[tokio::test]
async fn a_producer_creates_the_directories_whose_acl_a_consumer_cannot_copy() {
    let server = start_server().await;
    let (owner, all) = connect_copier(&server, "owner", Perms::ALL).await;
    let (consumer, own) = connect_copier(&server, "app", WITHOUT_ADMIN).await;
    owner
        .create("/shop", "")
        .acl([all.clone(), own])
        .await
        .unwrap();
    owner.create("/alone", "").acl([all]).await.unwrap();
    Queue::new(&owner, "/alone").put("item").await.unwrap();
    assert_eq!(owner.exists("/alone-claims").await, Ok(None));

    Queue::new(&owner, "/shop/q")
        .put_all(["a", "b"])
        .await
        .unwrap();
    for zk in [&consumer, &owner] {
        let delivery = or_timeout(Queue::new(zk, "/shop/q").deliveries().next()).await;
        delivery.unwrap().unwrap().ack().await.unwrap();
    }

    JobQueue::<u32>::new(&owner, "/shop/jobs")
        .put(&1)
        .await
        .unwrap();
    let has_run = CancellationToken::new();
    let handler = |_| {
        has_run.cancel();
        std::future::ready(Ok(()))
    };
    let jobs = JobQueue::<u32>::new(&consumer, "/shop/jobs");
    or_timeout(jobs.run(has_run.cancelled(), handler))
        .await
        .unwrap();
}

/// The member's marker creates the chroot, before the member creates its group.
#[tokio::test]
async fn a_missing_chroot_follows_its_parent() {
    let (_server, zk) = start_with_client().await;
    zk.create("/shop", "").acl(only_loopback()).await.unwrap();
    let member = Group::new(&zk.chroot("/shop/app").unwrap(), "/g").join("a", "secret");
    or_timeout(member.ready()).await.unwrap();
    assert_eq!(acl_of(&zk, "/shop/app/g/a").await, only_loopback());
}

#[tokio::test]
async fn a_consumer_protects_open_claims_and_leaves_any_other_acl() {
    for has_extensions in [true, false] {
        let (server, stranger) = start_with_client().await;
        let (zk, own) = connect_user_with(&server, "app", Perms::ALL, has_extensions).await;
        let consume = async || {
            let queue = Queue::new(&zk, "/q");
            queue.put("item").await.unwrap();
            let delivery = or_timeout(queue.deliveries().next()).await;
            delivery.unwrap().unwrap().ack().await.unwrap();
            acl_of(&zk, "/q-claims").await
        };
        consume().await;
        assert_eq!(consume().await, [Acl::open()]);

        zk.set_acl("/q", [own.clone()]).await.unwrap();
        assert_eq!(consume().await, [own]);
        stranger
            .create("/q-claims/queue-0000000003", "")
            .await
            .unwrap_err();

        zk.set_acl("/q-claims", only_loopback()).await.unwrap();
        assert_eq!(consume().await, only_loopback());
    }
}

#[tokio::test]
async fn a_contender_with_data_is_never_open() {
    let (_server, zk) = start_with_client().await;
    drop(Mutex::new(&zk, "/locks/open").lock().await.unwrap());
    zk.create("/locks/secret", "")
        .acl(only_loopback())
        .await
        .unwrap();
    let leader = LeaderLatch::new(&zk, "/locks/secret", "id")
        .campaign()
        .await
        .unwrap();
    assert!(leader.path().ends_with("-0000000000"), "a second contender");
    assert_eq!(acl_of(&zk, leader.path()).await, only_loopback());
}

/// Returns a client of the only user of the queue `/q`. That user lacks ADMIN.
async fn connect_queue_owner(server: &TestServer, has_extensions: bool) -> ProxiedClient {
    let (_, own) = connect_user(server, "app", WITHOUT_ADMIN).await;
    let client = match has_extensions {
        true => ProxiedClient::connect(server).await,
        false => ProxiedClient::connect_without_extensions(server).await,
    };
    client.zk.add_auth("digest", "app:secret").await.unwrap();
    client.zk.create("/q", "").acl([own]).await.unwrap();
    client
}

/// Apache's server 3.6 closes the connection for that request.
#[tokio::test]
async fn a_client_knows_its_digest_without_who_am_i() {
    let server = start_server().await;
    let client = connect_queue_owner(&server, false).await;
    JobQueue::<u32>::new(&client.zk, "/q")
        .put(&1)
        .await
        .unwrap();
    assert_eq!(client.count_requests(OpCode::WHO_AM_I), 0);
    let job = "/q/ready/qn-0000000000";
    client.zk.get(job).await.unwrap();
    connect_to(&server).await.delete(job).await.unwrap_err();
}

#[tokio::test]
async fn the_server_chooses_the_items_of_a_protected_queue() {
    let server = start_server().await;
    let client = connect_queue_owner(&server, true).await;
    let queue = Queue::new(&client.zk, "/q");
    queue.put_all(["item"; 50]).await.unwrap();
    or_timeout(queue.items().next()).await.unwrap().unwrap();
    let delivery = or_timeout(queue.deliveries().next()).await;
    delivery.unwrap().unwrap().ack().await.unwrap();
    let lists = [OpCode::GET_CHILDREN, OpCode::GET_CHILDREN2, OpCode::PAGE];
    assert_eq!(lists.map(|op| client.count_requests(op)), [0; 3]);
}

#[tokio::test]
async fn the_server_chooses_the_items_again_after_their_acl_has_changed() {
    let server = start_server().await;
    let client = connect_queue_owner(&server, true).await;
    let (zk, queue) = (&client.zk, Queue::new(&client.zk, "/r"));
    zk.ensure("/r").await.unwrap();
    let creator = Acl::new(Perms::ALL, Id::new("auth", ""));
    for acl in [only_loopback(), vec![creator]] {
        zk.set_acl("/r", acl).await.unwrap();
        queue.put_all(["item"; 2]).await.unwrap();
        or_timeout(queue.items().next()).await.unwrap().unwrap();
        let reads = client.count_requests(OpCode::GET_ACL);
        or_timeout(queue.items().next()).await.unwrap().unwrap();
        assert_eq!(
            client.count_requests(OpCode::GET_ACL),
            reads,
            "a listed item"
        );
    }
}
