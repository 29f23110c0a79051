//! Functions that several tests with containers use.

use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use procfs::{Current as _, Uptime};
use tokio::time::{sleep, timeout};
use zk_testkit::container::{Builder, Ensemble};
use zk_tests::{Ledger, Load, LoadSettings, SUPER_DIGEST, assert_same_tree, prepare_load, tree_at};

/// The image that is tested.
pub(crate) const IMAGE: &str = "zk-server";
pub(crate) const TAG: &str = "latest";
pub(crate) const SOON: Duration = Duration::from_secs(60);

/// An ensemble of the tested image, or of the one in `ZK_TESTS_IMAGE`. A tick takes a second.
pub(crate) fn builder() -> Builder {
    let image = std::env::var("ZK_TESTS_IMAGE").unwrap_or_else(|_| format!("{IMAGE}:{TAG}"));
    let (name, tag) = image.rsplit_once(':').unwrap_or((&image, "latest"));
    let super_user = format!("-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}");
    Ensemble::builder()
        .image(name, tag)
        .tools(IMAGE, TAG)
        .env("ZOO_TICK_TIME", "1000")
        .env("SERVER_JVMFLAGS", &super_user)
}

pub(crate) async fn wait_until(what: &str, is_true: impl AsyncFn() -> bool) {
    let waiting = async {
        while !is_true().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = timeout(SOON, waiting).await;
    waited.unwrap_or_else(|_| panic!("{what} within {SOON:?}"));
}

/// The time since the start of the host, as containers see it.
pub(crate) fn seconds() -> f64 {
    Uptime::current().unwrap().uptime
}

/// Runs a program with this standard input, and returns its standard output.
pub(crate) fn run(program: &str, arguments: &[&str], input: &str) -> String {
    try_run(program, arguments, input).unwrap_or_else(|error| panic!("{error}"))
}

/// Removes what a test has made. A failure is only printed, because the test may have failed
/// already.
pub(crate) fn clean_up(program: &str, arguments: &[&str]) {
    if let Err(error) = try_run(program, arguments, "") {
        eprintln!("{error}");
    }
}

fn try_run(program: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stdin = child.stdin.take().unwrap();
    stdin.write_all(input.as_bytes()).unwrap();
    drop(stdin);
    let output = child.wait_with_output().unwrap();
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{program} {arguments:?}: {errors}"));
    }
    Ok(String::from_utf8(output.stdout).unwrap())
}

/// An image that a test has built. Dropping this removes the image.
pub(crate) struct Image {
    /// The name of the image is [`IMAGE`].
    pub(crate) tag: String,
}

impl Image {
    /// Builds the tested image with the files of the folder `root` on top.
    pub(crate) fn with_files(purpose: &str, root: &Path) -> Self {
        let tag = format!("{purpose}-{}", std::process::id());
        let (name, root) = (format!("{IMAGE}:{tag}"), root.to_str().unwrap());
        let dockerfile = format!("FROM {IMAGE}:{TAG}\nHEALTHCHECK NONE\nCOPY . /\n");
        // With the cache, the images of two tests share a layer. One test could then remove that
        // layer while the other test builds on it.
        let build = ["build", "--no-cache", "--tag", &name, "--file", "-", root];
        run("docker", &build, &dockerfile);
        Self { tag }
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        clean_up("docker", &["image", "rm", &format!("{IMAGE}:{}", self.tag)]);
    }
}

/// Writers on the host. They write through all servers.
pub(crate) struct Writers {
    load: Load,
}

impl Writers {
    pub(crate) fn start(ensemble: &Ensemble) -> Self {
        let settings = LoadSettings::default();
        let addresses = addresses(ensemble);
        let ledgers = prepare_load(*addresses.first().unwrap(), &settings).unwrap();
        let load = Load::start(&addresses, &settings, ledgers);
        Self { load }
    }

    /// Waits until the servers have acknowledged more writes.
    pub(crate) fn go_on(&self) {
        self.load.wait_for(60, SOON);
    }

    /// Stops, and checks that every server has all acknowledged writes and that no session was
    /// lost.
    pub(crate) fn finish(self, ensemble: &Ensemble) -> Vec<Ledger> {
        let ledgers = self.load.stop();
        let trees: Vec<_> = addresses(ensemble).into_iter().map(tree_at).collect();
        for (id, tree) in ensemble.ids().into_iter().zip(&trees) {
            let server = format!("server {id}");
            for ledger in &ledgers {
                assert_eq!(ledger.expired, 0, "sessions that expired");
                ledger.check(&server, tree);
            }
            let first = trees.first().unwrap();
            assert_same_tree(&server, tree, first, &["/zookeeper/config"]);
        }
        ledgers
    }
}

fn addresses(ensemble: &Ensemble) -> Vec<SocketAddr> {
    let ids = ensemble.ids();
    ids.into_iter().map(|id| ensemble.address(id)).collect()
}
