//! The test kit itself, when a server is down, isolated or misconfigured, or a start is dropped.

use std::time::Duration;

use tokio::time::timeout;
use zk_testkit::container::Error;

use crate::common::{ensemble_builder, run_command};

#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_server_is_no_leader_and_partitions_change_while_a_server_is_down() {
    let ensemble = ensemble_builder().start().await.unwrap();
    let isolated = ensemble.leader().await.unwrap();
    ensemble.isolate(isolated).await.unwrap();
    let leader = ensemble.leader().await.unwrap();
    assert_ne!(leader, isolated);

    ensemble.server(leader).kill().await.unwrap();
    ensemble.heal_partitions().await.unwrap();
    let next = ensemble.leader().await.unwrap();
    ensemble.isolate(next).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_of_a_server_that_exits_at_its_start_has_its_log() {
    let start = ensemble_builder().config_line("tickTime=soon").start();
    let error = start.await.unwrap_err();
    assert!(matches!(error, Error::Exited { code: 2, .. }), "{error}");
    assert!(error.to_string().contains("tickTime=soon"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_client_may_reconfigure_an_ensemble_without_authentication() {
    let builder = ensemble_builder().env("SERVER_JVMFLAGS", "");
    let builder = builder.config_line("reconfigEnabled=true");
    let mut ensemble = builder.start().await.unwrap();
    let id = ensemble.add_server().await.unwrap();
    ensemble.wait_until_serving(&[id]).await.unwrap();
    let zk = ensemble.client().await.unwrap();
    zk.reconfig()
        .joining(ensemble.server_line(id))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_start_leaves_no_container() {
    // Other tests run at the same time, so the image name of this one is its own.
    let image = format!("zk-testkit-dropped-{}", std::process::id());
    run_command("docker", &["tag", crate::common::image_name(), &image], "");
    for limit_ms in [200, 500, 1000] {
        let start = ensemble_builder().image(&image, "latest").start();
        drop(timeout(Duration::from_millis(limit_ms), start).await);
    }
    let images = run_command("docker", &["ps", "--all", "--format", "{{.Image}}"], "");
    assert!(!images.contains(&image), "{images}");
    run_command("docker", &["rmi", &image], "");
}
