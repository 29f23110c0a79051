//! Tests of the attribute `zk_testkit::test`: the arguments of a test, and the reasons for a
//! failure.

use std::time::Duration;

use zk_client::{Acl, Client, Id, Perms, Result};
use zk_testkit::{TestServer, run_with_leak_check};

#[zk_testkit::test(check_leaks)]
async fn a_test_has_a_client_with_its_own_root(zk: Client) -> Result<()> {
    assert_eq!(zk.root(), "/a_test_has_a_client_with_its_own_root");
    zk.create("/a", "").await?;
    zk.delete("/a").await
}

#[zk_testkit::test(check_leaks)]
async fn a_test_can_use_the_server(_: Client, server: &TestServer) {
    // The client is dropped, so its session is closed in the background.
    server.client().await.unwrap();
}

#[zk_testkit::test]
async fn without_the_leak_check_a_test_may_leave_anything_behind(zk: Client) -> Result<()> {
    zk.create("/a", "").await?;
    std::mem::forget(zk.watch("/a").data().await?);
    Ok(())
}

#[test]
#[should_panic(expected = r#"left behind: nodes ["/test/a"]"#)]
fn a_znode_that_is_left_fails_the_test() {
    run_with_leak_check("test", Duration::ZERO, async |zk, _| {
        zk.create("/a", "").await.unwrap();
    });
}

#[test]
#[should_panic(expected = r#"below "/test/a", because its ACL hides its children"#)]
fn a_znode_that_hides_its_children_fails_the_test() {
    run_with_leak_check("test", Duration::ZERO, async |zk, _| {
        let acl = [Acl::new(Perms::ADMIN, Id::anyone())];
        zk.create("/a", "").acl(acl).await.unwrap();
    });
}

#[test]
#[should_panic(expected = "left behind: nodes [], 2 watches")]
fn a_watch_that_is_left_fails_the_test() {
    run_with_leak_check("test", Duration::ZERO, async |zk, _| {
        std::mem::forget(zk.watch("/").data().await.unwrap());
    });
}

#[test]
#[should_panic(expected = "left behind: 1 sessions")]
fn a_session_that_is_left_fails_the_test() {
    run_with_leak_check("test", Duration::ZERO, async |_, server| {
        std::mem::forget(server.client().await.unwrap());
    });
}

#[zk_testkit::test(check_leaks)]
#[should_panic(expected = "the test has returned an error")]
async fn a_test_that_returns_an_error_fails(zk: Client) -> Result<()> {
    zk.delete("/a").await
}
