//! Servers are restarted and replaced one after the other, while clients write.

use std::io::Write;
use std::time::Duration;

use zk_testkit::container::Ensemble;
use zk_tests::WriteLedger;

use crate::common::{
    BackgroundWriters, IMAGE_TAG, ensemble_builder, exec_script, image_name, run_cleanup_command,
    run_command,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_loses_no_session_and_no_write() {
    let ensemble = ensemble_builder().start().await.unwrap();
    let writers = BackgroundWriters::start(&ensemble);
    for id in ids_with_leader_last(&ensemble).await {
        writers.wait_for_more_writes();
        let server = ensemble.server(id);
        server.stop().await.unwrap();
        server.start().await.unwrap();
        ensemble.wait_until_serving(&[id]).await.unwrap();
    }
    writers.wait_for_more_writes();
    print_longest_pause("restart", &writers.stop_and_check(&ensemble));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_from_apache_zookeeper_loses_no_session_and_no_write() {
    let apache = std::env::var_os("ZK_TESTS_IMAGE")
        .is_none()
        .then(ApacheImage::build);
    let settings = match &apache {
        Some(image) => ensemble_builder().image(&image.0, IMAGE_TAG),
        None => ensemble_builder(),
    };
    // Java servers need the longer time limits on a busy machine.
    let settings = settings
        .env("ZOO_INIT_LIMIT", "20")
        .env("ZOO_SYNC_LIMIT", "10");
    let mut ensemble = settings.start().await.unwrap();
    let writers = BackgroundWriters::start(&ensemble);
    for id in ids_with_leader_last(&ensemble).await {
        writers.wait_for_more_writes();
        if apache.is_some() {
            assert_eq!(server_binary_name(&ensemble, id).await, "java");
        }
        ensemble.upgrade(id, image_name(), IMAGE_TAG).await.unwrap();
        ensemble.wait_until_serving(&[id]).await.unwrap();
        assert_eq!(server_binary_name(&ensemble, id).await, "zk-server");
    }
    writers.wait_for_more_writes();
    print_longest_pause("upgrade", &writers.stop_and_check(&ensemble));
}

/// The name of an image with the Apache ZooKeeper of this machine. Dropping this removes the image.
struct ApacheImage(String);

impl ApacheImage {
    fn build() -> Self {
        let dockerfile = format!("FROM {}\nHEALTHCHECK NONE\nCOPY . /\n", image_name());
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().to_str().unwrap();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/apache-rootfs");
        run_command(script, &[root], "");
        let name = format!("zk-tests-apache-{}", std::process::id());
        let build = ["build", "--no-cache", "--tag", &name, "--file", "-", root];
        run_command("docker", &build, &dockerfile);
        Self(name)
    }
}

impl Drop for ApacheImage {
    fn drop(&mut self) {
        run_cleanup_command("docker", &["image", "rm", &self.0]);
    }
}

/// The order in which operators restart servers: the leader changes only once.
async fn ids_with_leader_last(ensemble: &Ensemble) -> Vec<u8> {
    let leader = ensemble.leader().await.unwrap();
    let mut ids = ensemble.ids();
    ids.sort_by_key(|id| *id == leader);
    ids
}

async fn server_binary_name(ensemble: &Ensemble, id: u8) -> String {
    exec_script(ensemble.server(id), "cat /proc/1/comm").await
}

fn print_longest_pause(change: &str, ledgers: &[WriteLedger]) {
    let pauses = ledgers.iter().map(|ledger| ledger.longest_gap);
    let longest: Duration = pauses.max().unwrap();
    // `println!` would show this line only if the test fails.
    let line =
        format!("rolling {change}: the longest pause of a client's writes was {longest:?}\n");
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
