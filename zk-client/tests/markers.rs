//! Where markers are, and which clients can use them.
#![expect(clippy::unwrap_used, reason = "a test")]

use zk_client::{Acl, Client, Credentials, Handle, Id, Outcome, Perms, Result};
use zk_testkit::{TestServer, client_builder};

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

#[tokio::test]
async fn a_refused_marker_is_an_error_that_names_the_setting() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.ensure("/app").await.unwrap();
    zk.set_acl("/", [Acl::new(Perms::READ, Id::anyone())])
        .await
        .unwrap();
    let create = zk.create("/app/member", "").ephemeral().owned();
    for error in [
        write_once(&zk).await.unwrap_err(),
        create.await.unwrap_err(),
    ] {
        assert!(error.to_string().contains("marker_directory"), "{error}");
        assert_eq!(error.outcome(), Outcome::NotApplied);
    }

    let builder = client_builder().servers(server.connect_string());
    let tenant = builder.marker_directory("/app/.zk-markers").connect();
    write_once(&tenant.await.unwrap()).await.unwrap();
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
}
