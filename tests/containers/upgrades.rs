//! Servers are restarted and replaced one after the other, while clients write.

use std::io::Write;
use std::time::Duration;

use zk_testkit::container::{Container, Ensemble};
use zk_tests::{Ledger, Needs};

use crate::common::{IMAGE, Image, TAG, Writers, builder, run};

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_loses_no_session_and_no_write() {
    if Needs::image("a_rolling_restart_loses_no_session_and_no_write").is_none() {
        return;
    }
    let ensemble = builder().start().await.unwrap();
    let writers = Writers::start(&ensemble);
    for id in followers_first(&ensemble).await {
        writers.go_on();
        let server = ensemble.server(id);
        server.stop().await.unwrap();
        server.start().await.unwrap();
        ensemble.wait_until_serving(&[id]).await.unwrap();
    }
    writers.go_on();
    print_pause("restart", &writers.finish(&ensemble));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_upgrade_from_apache_zookeeper_loses_no_session_and_no_write() {
    let test = "a_rolling_upgrade_from_apache_zookeeper_loses_no_session_and_no_write";
    if Needs::image(test).is_none() || Needs::apache(test).is_none() {
        return;
    }
    let apache = std::env::var_os("ZK_TESTS_IMAGE")
        .is_none()
        .then(apache_image);
    let settings = match &apache {
        Some(image) => builder().image(IMAGE, &image.tag),
        None => builder(),
    };
    // Java servers need the longer time limits on a busy machine.
    let settings = settings
        .env("ZOO_INIT_LIMIT", "20")
        .env("ZOO_SYNC_LIMIT", "10");
    let mut ensemble = settings.start().await.unwrap();
    let writers = Writers::start(&ensemble);
    for id in followers_first(&ensemble).await {
        writers.go_on();
        if apache.is_some() {
            assert_eq!(program(ensemble.server(id)), "java\n");
        }
        ensemble.upgrade(id, IMAGE, TAG).await.unwrap();
        ensemble.wait_until_serving(&[id]).await.unwrap();
        assert_eq!(program(ensemble.server(id)), "zk-server\n");
    }
    writers.go_on();
    print_pause("upgrade", &writers.finish(&ensemble));
}

/// Builds an image with the Apache ZooKeeper of this machine.
fn apache_image() -> Image {
    let root = tempfile::tempdir().unwrap();
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/containers/apache-rootfs");
    run(script, &[root.path().to_str().unwrap()], "");
    Image::with_files("apache", root.path())
}

/// The order in which operators restart servers: the leader changes only once.
async fn followers_first(ensemble: &Ensemble) -> Vec<u8> {
    let leader = ensemble.leader().await.unwrap();
    let mut ids = ensemble.ids();
    ids.sort_by_key(|id| *id == leader);
    ids
}

fn program(server: &Container) -> String {
    run(
        "docker",
        &["exec", server.name(), "cat", "/proc/1/comm"],
        "",
    )
}

fn print_pause(change: &str, ledgers: &[Ledger]) {
    let pauses = ledgers.iter().map(|ledger| ledger.longest_gap);
    let longest: Duration = pauses.max().unwrap();
    // `println!` would show this line only if the test fails.
    let line =
        format!("rolling {change}: the longest pause of a client's writes was {longest:?}\n");
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
