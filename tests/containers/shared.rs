//! Tests share an ensemble, also across processes, and no container outlasts them for long.
//!
//! Most tests here run this binary again, as a process with one of the tests in [`suite`].

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use zk_client::Client;
use zk_recipes::Mutex;
use zk_testkit::container::SharedEnsemble;

use crate::common::{ensemble_builder, image_name, run_cleanup_command, run_command, wait_until};

#[zk_testkit::test(container = ensemble_builder(), check_leaks)]
async fn the_clients_of_a_test_have_one_root_and_a_released_lock_is_no_leak(
    zk: Client,
    ensemble: &SharedEnsemble,
) -> anyhow::Result<()> {
    assert!(zk.children("/").await?.names.is_empty());
    let guard = Mutex::new(&zk, "/lock").lock().await?;
    let rival = Mutex::new(&ensemble.client().await?, "/lock");
    assert!(rival.try_lock().await?.is_none());

    let other_test = ensemble_builder().start_shared().await?;
    assert_ne!(other_test.root(), ensemble.root());
    other_test.client().await?.create("/lock", "").await?;
    other_test.expect_only_nodes(&["/lock"]).await?;
    Ok(guard.release().await?)
}

#[zk_testkit::test(container = ensemble_builder(), check_leaks)]
#[should_panic(expected = r#"left behind: nodes ["/a", "/a/b"]"#)]
async fn a_znode_that_is_left_below_the_root_fails_the_test(zk: Client) {
    zk.create("/a", "").await.unwrap();
    zk.create("/a/b", "").ephemeral().await.unwrap();
}

/// The tests of an application, with the image in `SUITE_IMAGE`.
mod suite {
    use zk_client::Client;
    use zk_testkit::container::{Builder, Ensemble, SharedEnsemble};

    fn settings() -> Builder {
        let image = std::env::var("SUITE_IMAGE").unwrap();
        Ensemble::builder().servers(1).image(&image, "latest")
    }

    /// Lasts until the end of its input.
    #[zk_testkit::test(container = settings())]
    #[ignore = "other tests start it"]
    async fn shared(zk: Client, ensemble: &SharedEnsemble) {
        zk.create("/before", "").await.unwrap();
        let servers = ensemble.connect_string().replace(ensemble.root(), "");
        println!("\nrunning on {servers}");
        std::io::read_to_string(std::io::stdin()).unwrap();
        zk.create("/after", "").await.unwrap();
    }

    /// Never drops its ensemble, as with a `static`.
    #[tokio::test]
    #[ignore = "other tests start it"]
    async fn forgotten() {
        let ensemble = settings().start().await.unwrap();
        println!("\nrunning on {}", ensemble.connect_string());
        std::mem::forget(ensemble);
        std::io::read_to_string(std::io::stdin()).unwrap();
    }

    #[tokio::test]
    #[ignore = "other tests start it"]
    async fn dropped() {
        let mut ensemble = settings().start().await.unwrap();
        ensemble.restart_without_data(1).await.unwrap();
    }
}

/// An image name of its own tells the containers of one test from those of the others.
struct SuiteImage(String);

impl SuiteImage {
    fn new(name: &str) -> Self {
        let image = format!("zk-testkit-{name}-{}", std::process::id());
        run_command("docker", &["tag", image_name(), &image], "");
        Self(image)
    }

    fn test_command(&self, test: &str) -> Command {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--ignored", "--nocapture", "--exact"]);
        command.arg(format!("shared::suite::{test}"));
        command.env("SUITE_IMAGE", &self.0).process_group(0);
        command
    }

    fn spawn_test(&self, test: &str) -> Child {
        let mut command = self.test_command(test);
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.spawn().unwrap()
    }

    /// The owner of each container.
    fn owners(&self) -> Vec<String> {
        let format = r#"{{.Image}} {{.Label "zk-testkit.owner"}}"#;
        let containers = run_command("docker", &["ps", "--all", "--format", format], "");
        let prefix = format!("{}:latest ", self.0);
        let owners = containers
            .lines()
            .filter_map(|line| line.strip_prefix(&prefix));
        owners.map(str::to_owned).collect()
    }
}

impl Drop for SuiteImage {
    fn drop(&mut self) {
        run_cleanup_command("docker", &["rmi", "--force", &self.0]);
    }
}

/// Waits until a test runs, and returns the addresses of its servers.
fn read_servers(test: &mut Child) -> String {
    let lines = BufReader::new(test.stdout.as_mut().unwrap()).lines();
    let servers = |line: String| Some(line.strip_prefix("running on ")?.to_owned());
    lines.map(Result::unwrap).find_map(servers).unwrap()
}

fn list_by_owner(kind: &str, owner: &str) -> String {
    let filter = format!("label=zk-testkit.owner={owner}");
    run_command("docker", &[kind, "ls", "--quiet", "--filter", &filter], "")
}

fn signal_group(test: &mut Child, signal: &str) {
    let script = format!("kill -{signal} -{}", test.id());
    run_command("sh", &["-c", &script], "");
    test.wait().unwrap();
}

async fn wait_for_removal(image: &SuiteImage, owner: &str) {
    let is_gone = async || image.owners().is_empty() && list_by_owner("network", owner).is_empty();
    wait_until("the containers and the network are gone", is_gone).await;
}

#[tokio::test]
async fn processes_share_an_ensemble_until_the_last_one_has_ended() {
    let image = SuiteImage::new("processes");
    let mut first = [(); 3].map(|()| image.spawn_test("shared"));
    let mut servers = BTreeSet::from_iter(first.iter_mut().map(read_servers));
    let mut last = image.spawn_test("shared");
    servers.insert(read_servers(&mut last));
    let [owner] = &image.owners()[..] else {
        panic!("{:?}", image.owners())
    };
    assert_eq!(servers.len(), 1, "{servers:?}");

    // The reaper of a second ensemble begins later, and shows that the first has had its time.
    for test in &mut first {
        signal_group(test, "KILL");
    }
    let other_image = SuiteImage::new("later");
    let mut other = other_image.spawn_test("shared");
    read_servers(&mut other);
    let other_owner = other_image.owners().remove(0);
    assert!(other.wait().unwrap().success());
    wait_for_removal(&other_image, &other_owner).await;

    assert!(last.wait().unwrap().success());
    wait_for_removal(&image, owner).await;
}

#[tokio::test]
async fn a_test_starts_a_new_ensemble_if_the_shared_one_has_stopped() {
    let image = SuiteImage::new("stopped");
    let mut first = image.spawn_test("shared");
    read_servers(&mut first);
    let container = list_by_owner("container", &image.owners().remove(0));
    run_command("docker", &["kill", container.trim()], "");
    assert!(image.spawn_test("shared").wait().unwrap().success());
    signal_group(&mut first, "KILL");
}

#[tokio::test]
async fn no_container_stays_after_a_signal_or_after_an_ensemble_in_a_static() {
    let image = SuiteImage::new("signals");
    for signal in [None, Some("INT"), Some("KILL")] {
        let mut test = image.spawn_test("forgotten");
        read_servers(&mut test);
        let owner = image.owners().remove(0);
        match signal {
            Some(signal) => signal_group(&mut test, signal),
            None => assert!(test.wait().unwrap().success()),
        }
        wait_for_removal(&image, &owner).await;
    }
}

#[tokio::test]
async fn no_container_stays_after_a_kill_during_the_start() {
    let image = SuiteImage::new("starting");
    let mut test = image.spawn_test("shared");
    let owner = loop {
        assert!(test.try_wait().unwrap().is_none());
        if let Some(owner) = image.owners().pop() {
            break owner;
        }
    };
    signal_group(&mut test, "KILL");
    wait_for_removal(&image, &owner).await;
}

#[test]
fn the_user_can_keep_the_containers() {
    let image = SuiteImage::new("kept");
    let mut test = image.test_command("dropped");
    let test = test.env("TESTCONTAINERS_COMMAND", "keep");
    assert!(test.status().unwrap().success());
    // The test itself has removed the first container of its server.
    let [owner] = &image.owners()[..] else {
        panic!("{:?}", image.owners())
    };
    let container = list_by_owner("container", owner);
    let network = list_by_owner("network", owner);
    run_command("docker", &["rm", "-f", "-v", container.trim()], "");
    run_command("docker", &["network", "rm", network.trim()], "");
}

#[test]
fn a_variable_that_means_tls_for_docker_never_gives_plain_text() {
    let image = SuiteImage::new("tls");
    for (name, value, remedy) in [
        ("DOCKER_TLS_VERIFY", "true", "set it to 1"),
        ("DOCKER_TLS_VERIFY", "0", "set it to 1"),
        ("DOCKER_TLS_VERIFY", "1", "DOCKER_TLS_VERIFY needs"),
        ("DOCKER_TLS", "1", "set DOCKER_TLS_VERIFY=1"),
    ] {
        let output = image.test_command("shared").env(name, value).output();
        let errors = String::from_utf8(output.unwrap().stderr).unwrap();
        assert!(errors.contains(remedy), "{name}={value}: {errors}");
    }
    let mut test = image.test_command("dropped");
    assert!(
        test.env("DOCKER_TLS_VERIFY", "")
            .status()
            .unwrap()
            .success()
    );
}
