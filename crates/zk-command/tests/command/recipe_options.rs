//! The options that the errors of recipes name as their remedy.

use zk_testkit::TestServer;

use crate::run_zk;

const ALICE: &str = "digest:alice:V55/p2T0OpjQ+low3NVAH4aLvm0=";
const BOB: &str = "digest:bob:ikIaKsbtGweaHnb/jKn7OHqbunM=";

#[tokio::test]
async fn a_put_that_cannot_copy_the_acl_needs_a_default_acl() {
    let server = TestServer::start().await.unwrap();
    let acl = format!("{ALICE}:cdrw,{BOB}:cdrw");
    run_zk(&server, &format!("create /jobs x {acl}"))
        .await
        .assert_exit(0, "");
    let put = "--no-extensions --auth digest:bob:pw jobs put /jobs 1";
    let refused = run_zk(&server, put).await;
    refused.assert_exit(1, "--default-acl");
    run_zk(&server, &format!("{put} --default-acl {acl}"))
        .await
        .assert_exit(0, "");

    let zk = server.client().await.unwrap();
    let job = "/jobs/ready/qn-0000000000";
    zk.delete(job).await.unwrap_err();
    zk.get(job).await.unwrap_err();
    zk.add_auth("digest", "alice:pw").await.unwrap();
    zk.get(job).await.unwrap();
}

#[tokio::test]
async fn a_job_never_leaves_out_an_administrator() {
    let server = TestServer::start().await.unwrap();
    let create = format!("create /jobs x {ALICE}:cdrwa,{BOB}:cdrw");
    run_zk(&server, &create).await.assert_exit(0, "");
    let put = run_zk(&server, "--auth digest:bob:pw jobs put /jobs 1").await;
    put.assert_exit(0, "");
    let acl = run_zk(
        &server,
        "--auth digest:bob:pw getAcl /jobs/ready/qn-0000000000",
    )
    .await;
    assert!(acl.text().contains("alice"), "{acl:?}");
    let put = run_zk(
        &server,
        "--no-extensions --auth digest:bob:pw jobs put /jobs 1",
    )
    .await;
    put.assert_exit(1, "--default-acl");
}

#[tokio::test]
async fn a_semaphore_of_kazoo_needs_its_layout() {
    let server = TestServer::start().await.unwrap();
    let zk = server.client().await.unwrap();
    zk.ensure("/s").await.unwrap();
    let lease = zk.create("/s/0d31d2f43f434d0b8f071e5b41a1d0a7", "");
    lease.ephemeral().await.unwrap();
    let chosen = run_zk(&server, "semaphore --limit 2 --layout kazoo /s -- true").await;
    chosen.assert_exit(0, "");
    let refused = run_zk(&server, "semaphore --limit 2 /s -- true").await;
    refused.assert_exit(125, "--layout");
}
