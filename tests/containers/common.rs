//! Functions that several tests with containers use.

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use procfs::{Current as _, Uptime};
use tokio::time::{sleep, timeout};
use zk_testkit::container::testcontainers::core::ExecCommand;
use zk_testkit::container::testcontainers::{
    ContainerAsync, ContainerRequest, GenericImage, Healthcheck, Image, ImageExt,
};
use zk_testkit::container::{Builder, Container, Ensemble};
use zk_tests::{
    LoadSettings, SUPER_DIGEST, WriteLedger, WriteLoad, assert_same_tree, prepare_load,
    read_synced_tree,
};

pub(crate) const IMAGE_TAG: &str = "latest";
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The name of the tested image. Fails the test if the image may contain old binaries.
pub(crate) fn image_name() -> &'static str {
    assert!(
        std::env::var_os("ZK_TESTS_BINARIES").is_some(),
        "run these tests with `cargo xtask test containers`, which builds the image first"
    );
    "zk-server"
}

/// A container of the tested image that runs this command and publishes no ports.
pub(crate) fn app_container_request(command: &[&str]) -> ContainerRequest<GenericImage> {
    GenericImage::new(image_name(), IMAGE_TAG)
        .with_cmd(command.iter().copied())
        .with_label("zk-testkit", "application")
        .with_health_check(Healthcheck::none())
        .with_host_config_modifier(|host| host.publish_all_ports = Some(false))
}

/// Runs the command `zk` in a container, with a short session.
pub(crate) async fn start_zk_command(ensemble: &Ensemble, arguments: &[&str]) -> Container {
    let request = app_container_request(&[&["zk", "--timeout", "4s"], arguments].concat());
    ensemble.start_container(request).await.unwrap()
}

/// Runs a shell command in a container, and returns its standard output without the last newline.
pub(crate) async fn exec_script(container: &ContainerAsync<impl Image>, script: &str) -> String {
    let command = ExecCommand::new(["sh", "-c", script]);
    let mut result = container.exec(command).await.unwrap();
    let output = String::from_utf8(result.stdout_to_vec().await.unwrap()).unwrap();
    let errors = String::from_utf8(result.stderr_to_vec().await.unwrap()).unwrap();
    let exit_code = async || result.exit_code().await.unwrap();
    wait_until("the script ends", async || exit_code().await.is_some()).await;
    assert_eq!(exit_code().await, Some(0), "{script}: {errors}");
    output.trim_end().to_owned()
}

/// An ensemble of the tested image, or of the one in `ZK_TESTS_IMAGE`.
pub(crate) fn ensemble_builder() -> Builder {
    let image = std::env::var("ZK_TESTS_IMAGE").unwrap_or_else(|_| image_name().to_owned());
    let (name, tag) = image.rsplit_once(':').unwrap_or((&image, IMAGE_TAG));
    let super_user = format!("-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}");
    Ensemble::builder()
        .image(name, tag)
        .network_tools_image(image_name(), IMAGE_TAG)
        .env("SERVER_JVMFLAGS", &super_user)
}

/// An ensemble with a tick of one second, for a test that waits until sessions expire.
pub(crate) fn short_tick_ensemble_builder() -> Builder {
    ensemble_builder().env("ZOO_TICK_TIME", "1000")
}

pub(crate) async fn wait_until(what: &str, is_true: impl AsyncFn() -> bool) {
    let waiting = async {
        while !is_true().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    let waited = timeout(WAIT_TIMEOUT, waiting).await;
    waited.unwrap_or_else(|_| panic!("{what} within {WAIT_TIMEOUT:?}"));
}

/// The time since the start of the host, as containers see it.
pub(crate) fn uptime_seconds() -> f64 {
    Uptime::current().unwrap().uptime
}

/// Runs a binary with this standard input, and returns its standard output.
pub(crate) fn run_command(binary: &str, arguments: &[&str], input: &str) -> String {
    try_run_command(binary, arguments, input).unwrap_or_else(|error| panic!("{error}"))
}

/// Removes what a test has made. A failure is only printed, because the test may have failed
/// already.
pub(crate) fn run_cleanup_command(binary: &str, arguments: &[&str]) {
    if let Err(error) = try_run_command(binary, arguments, "") {
        eprintln!("{error}");
    }
}

fn try_run_command(binary: &str, arguments: &[&str], input: &str) -> Result<String, String> {
    let mut child = Command::new(binary)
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
        return Err(format!("{binary} {arguments:?}: {errors}"));
    }
    Ok(String::from_utf8(output.stdout).unwrap())
}

/// Writers on the host. They write through all servers.
pub(crate) struct BackgroundWriters {
    load: WriteLoad,
}

impl BackgroundWriters {
    pub(crate) fn start(ensemble: &Ensemble) -> Self {
        let settings = LoadSettings::default();
        let addresses = server_addresses(ensemble);
        let ledgers = prepare_load(*addresses.first().unwrap(), &settings).unwrap();
        let load = WriteLoad::start(&addresses, &settings, ledgers);
        Self { load }
    }

    /// Waits until the servers have acknowledged more writes.
    pub(crate) fn wait_for_more_writes(&self) {
        self.load.wait_for_writes(60, WAIT_TIMEOUT);
    }

    /// Stops, and checks that every server has all acknowledged writes and that no session was
    /// lost.
    pub(crate) fn stop_and_check(self, ensemble: &Ensemble) -> Vec<WriteLedger> {
        let ledgers = self.load.stop();
        let trees: Vec<_> = server_addresses(ensemble)
            .into_iter()
            .map(read_synced_tree)
            .collect();
        for (id, tree) in ensemble.ids().into_iter().zip(&trees) {
            let server = format!("server {id}");
            for ledger in &ledgers {
                assert_eq!(ledger.expired_sessions, 0, "sessions that expired");
                ledger.check(&server, tree);
            }
            let first = trees.first().unwrap();
            assert_same_tree(&server, tree, first, &["/zookeeper/config"]);
        }
        ledgers
    }
}

fn server_addresses(ensemble: &Ensemble) -> Vec<SocketAddr> {
    let ids = ensemble.ids();
    ids.into_iter().map(|id| ensemble.address(id)).collect()
}
