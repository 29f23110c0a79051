//! Where markers are, and which clients can use them.

use zk_client::{Acl, Client, Credentials, ErrorKind, Handle, Id, OpCode, Outcome, Perms, Result};
use zk_testkit::{FaultProxy, TestServer, client_builder};

use crate::fake::assert_error;

fn only_for_creator() -> [Acl; 1] {
    [Acl::new(Perms::ALL, Id::new("auth", ""))]
}

async fn connect_as(servers: String, login: &str) -> Client {
    client_builder()
        .servers(servers)
        .auth("digest", login)
        .connect()
        .await
        .unwrap()
}

async fn write_once(zk: &Handle) -> Result<()> {
    zk.txn().set("/app", "").commit_once().await.map(drop)
}

/// The client has all rights in `/app`, and may only read the root.
async fn start_with_restricted_root() -> (TestServer, FaultProxy, Client) {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let zk = connect_as(proxy.connect_string(), "app:secret").await;
    zk.ensure("/app").await.unwrap();
    let read_only = Acl::new(Perms::READ, Id::anyone());
    zk.set_acl("/", [read_only]).await.unwrap();
    (server, proxy, zk)
}

#[tokio::test]
async fn a_refused_marker_moves_to_the_highest_directory_that_accepts_it() {
    let (_server, proxy, zk) = start_with_restricted_root().await;
    zk.ensure("/app/orders/jobs").await.unwrap();
    let _fault = proxy.drop_reply(OpCode::MULTI);
    let put = zk.txn().create("/app/orders/jobs/1", "");
    put.commit_once().await.unwrap();
    let markers = zk.children("/app/.zk-markers").await.unwrap();
    assert_eq!(markers.names.len(), 1);
}

#[tokio::test]
async fn a_write_without_a_marker_is_sent_once_and_costs_one_transaction() {
    let (_server, proxy, zk) = start_with_restricted_root().await;
    let _fault = proxy.drop_reply(OpCode::MULTI);
    let error = write_once(&zk).await.unwrap_err();
    assert_error(&error, &ErrorKind::ConnectionLoss, Outcome::Unknown);
    let before = zk.get("/app").await.unwrap().stat;
    write_once(&zk).await.unwrap();
    let after = zk.get("/app").await.unwrap().stat;
    assert_eq!(after.version, 2);
    assert_eq!(after.mzxid.0, before.mzxid.0 + 1);
    assert_eq!(after.num_children, 0);
}

#[tokio::test]
async fn the_setting_gives_markers_a_place_that_the_client_would_not_choose() {
    let (_server, proxy, _zk) = start_with_restricted_root().await;
    let builder = client_builder().servers(proxy.connect_string());
    let tenant = builder.marker_directory("/app/.zk-markers").connect();
    let _fault = proxy.drop_reply(OpCode::MULTI);
    write_once(&tenant.await.unwrap()).await.unwrap();
}

#[tokio::test]
async fn a_fixed_name_without_a_marker_has_one_owner_after_lost_replies() {
    let (_server, proxy, zk) = start_with_restricted_root().await;
    write_once(&zk).await.unwrap();
    let _faults = [(); 2].map(|()| proxy.drop_reply(OpCode::CREATE2));
    let create = || zk.create("/app/member", "").ephemeral().owned().submit();
    let (first, second) = tokio::join!(create(), create());
    let error = second.unwrap_err();
    assert_error(&error, &ErrorKind::NodeExists, Outcome::NotApplied);
    first.unwrap().release().await.unwrap();
    assert_eq!(zk.exists("/app/member").await, Ok(None));
}

#[tokio::test]
async fn a_fixed_name_that_its_creator_may_not_read_has_an_owner_after_a_lost_reply() {
    let (_server, proxy, zk) = start_with_restricted_root().await;
    write_once(&zk).await.unwrap();
    let _fault = proxy.drop_reply(OpCode::CREATE2);
    let create = zk.create("/app/member", "").ephemeral();
    let unreadable = Acl::new(Perms::WRITE, Id::anyone());
    let node = create.acl([unreadable]).owned().await.unwrap();
    let stat = zk.set("/app/member", "").await.unwrap();
    assert_eq!(node.stat().czxid, stat.czxid);
}

#[tokio::test]
async fn a_default_acl_may_exclude_the_client_itself() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.ensure("/app").await.unwrap();
    let only_consumer = Acl::new(Perms::ALL, Id::new("digest", "consumer:hash"));
    write_once(&zk.with_acl([only_consumer])).await.unwrap();
}

#[tokio::test]
async fn clients_with_any_default_acl_share_the_directory() {
    let server = TestServer::start().await.unwrap();
    let anonymous = server.client().await.unwrap();
    anonymous.ensure("/app").await.unwrap();
    let handles = [
        connect_as(server.connect_string(), "one:1")
            .await
            .with_acl(only_for_creator()),
        connect_as(server.connect_string(), "two:2")
            .await
            .with_acl(only_for_creator()),
        anonymous.with_acl([Acl::new(Perms::READ, Id::anyone())]),
    ];
    for zk in &handles {
        write_once(zk).await.unwrap();
    }
    anonymous.children("/.zk-markers").await.unwrap_err();
}

#[tokio::test]
async fn a_key_of_earlier_credentials_is_replaced() {
    let server = TestServer::start().await.unwrap();
    let proxy = server.proxy().await.unwrap();
    let client = connect_as(proxy.connect_string(), "app:old").await;
    client.ensure("/app").await.unwrap();
    let zk = client.with_acl(only_for_creator());
    write_once(&zk).await.unwrap();

    client
        .set_credentials(Credentials::new("digest", "app:new"))
        .unwrap();
    let mut states = zk.states();
    proxy.cut_connections();
    states.next().await;
    write_once(&zk).await.unwrap();
}

#[tokio::test]
async fn the_receipt_of_a_take_does_not_reveal_the_item() {
    let server = TestServer::start().await.unwrap();
    let anonymous = server.client().await.unwrap();
    let zk = connect_as(server.connect_string(), "app:secret").await;
    zk.ensure("/jobs").await.unwrap();
    zk.create("/jobs/job-", "secret")
        .sequential()
        .acl(only_for_creator())
        .await
        .unwrap();
    zk.take("/jobs", "job-").await.unwrap();
    for key in zk.children("/.zk-markers").await.unwrap().names {
        let read = anonymous.get(format!("/.zk-markers/{key}")).await;
        assert!(read.is_err() || read.unwrap().data.is_empty());
    }
}

#[tokio::test]
async fn tenants_without_admin_share_the_directory_through_their_default_acl() {
    let server = TestServer::start().await.unwrap();
    let admin = connect_as(server.connect_string(), "one:1").await;
    admin.add_auth("digest", "two:2").await.unwrap();
    admin
        .create("/app", "")
        .acl(only_for_creator())
        .await
        .unwrap();
    let (mut acl, _) = admin.get_acl("/app").await.unwrap();
    acl.iter_mut()
        .for_each(|entry| entry.perms.0 &= !Perms::ADMIN.0);
    admin.set_acl("/", acl.clone()).await.unwrap();

    let one = connect_as(server.connect_string(), "one:1").await;
    let two = connect_as(server.connect_string(), "two:2").await;
    for tenant in [&one, &two] {
        write_once(&tenant.with_acl(acl.clone())).await.unwrap();
    }
    assert_eq!(admin.children("/.zk-markers").await.unwrap().names.len(), 2);

    // Without that ACL, the second tenant gets a directory of its own.
    admin.delete_all("/.zk-markers").await.unwrap();
    for tenant in [&one, &two] {
        write_once(tenant).await.unwrap();
    }
    let own = format!("/.zk-markers-{:x}", two.session().id().0);
    assert_eq!(two.children(own).await.unwrap().names.len(), 1);
}
