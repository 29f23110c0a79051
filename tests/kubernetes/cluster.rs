//! A namespace in the cluster of `KUBECONFIG`, with one release of the chart.

use std::process::{Command, Stdio};
use std::time::Duration;

use crate::common::run_program;

const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/helm");
const ACTION_TIMEOUT: Duration = Duration::from_secs(300);

/// Polls once a second, because each call of kubectl costs the cluster some work.
pub(super) fn wait_until(what: &str, mut is_true: impl FnMut() -> bool) {
    zk_tests::wait_until(what, ACTION_TIMEOUT, || {
        std::thread::sleep(Duration::from_secs(1));
        is_true()
    });
}

/// Dropping this deletes the namespace, unless the test has failed.
pub(super) struct TestNamespace {
    pub(super) name: String,
    pub(super) image: String,
}

impl TestNamespace {
    pub(super) fn create() -> Self {
        let image = std::env::var("ZK_TESTS_IMAGE");
        let namespace = Self {
            name: format!("zk-tests-{:08x}", rand::random::<u32>()),
            image: image.expect("ZK_TESTS_IMAGE names an image that the nodes have, with its tag"),
        };
        let (name, level) = (
            &namespace.name,
            "pod-security.kubernetes.io/enforce=restricted",
        );
        namespace.kubectl(&format!("create namespace {name}"));
        namespace.kubectl(&format!("label namespace {name} {level}"));
        namespace
    }

    /// Blanks separate the arguments in `line`.
    pub(super) fn command(&self, program: &str, line: &str) -> Command {
        let mut command = Command::new(program);
        command.args(["--namespace", &self.name]);
        command.args(line.split_whitespace());
        command
    }

    pub(super) fn kubectl(&self, line: &str) -> String {
        run_program(&mut self.command("kubectl", line), "").0
    }

    pub(super) fn helm(&self, line: &str) -> String {
        run_program(&mut self.command("helm", line), "").0
    }

    /// The values fit a small cluster, which may have fewer nodes than voters.
    pub(super) fn install(&self, values: &str) {
        let (repository, tag) = self.image.rsplit_once(':').unwrap();
        let mut install = self.command("helm", "install zookeeper");
        install
            .args([CHART, "--set", values, "--set-string"])
            .arg(format!(
                "image.repository={repository},image.tag={tag},podAntiAffinity=preferred,\
             resources.requests.cpu=10m,storage.size=1Gi,backup.size=1Gi"
            ));
        run_program(&mut install, "");
    }

    pub(super) fn upgrade_command(&self, values: &str) -> Command {
        let mut upgrade = self.command("helm", "upgrade zookeeper");
        upgrade.args([CHART, "--reuse-values", "--set", values]);
        upgrade
    }

    pub(super) fn upgrade(&self, values: &str, members: &[u8]) {
        run_program(&mut self.upgrade_command(values), "");
        self.wait_for_members(members);
    }

    /// Waits until exactly these servers run with the current template, are ready, and are members.
    pub(super) fn wait_for_members(&self, ids: &[u8]) {
        for set in self.kubectl("get statefulsets --output name").lines() {
            self.kubectl(&format!(
                "rollout status {set} --timeout {ACTION_TIMEOUT:?}"
            ));
        }
        wait_until("surplus pods have ended", || {
            self.server_pods().len() == ids.len()
        });
        let config = self.zk("zookeeper-0", "config");
        let lines = config.lines().filter_map(|it| it.strip_prefix("server."));
        let found = lines.map(|line| line.split_once('=').unwrap().0.parse().unwrap());
        let mut found: Vec<u8> = found.collect();
        found.sort_unstable();
        assert_eq!(found, ids, "{config}");
    }

    pub(super) fn server_pods(&self) -> Vec<String> {
        let pods = self.kubectl("get pods --selector app=zookeeper --output name");
        pods.lines().map(|it| it.replace("pod/", "")).collect()
    }

    /// Runs `zk` on the server in this pod.
    pub(super) fn zk(&self, pod: &str, arguments: &str) -> String {
        self.kubectl(&format!("exec {pod} -- /chart/member.sh zk {arguments}"))
    }

    pub(super) fn leader_pod(&self) -> String {
        let mut pods = self.server_pods().into_iter();
        let leader = pods.find(|pod| self.zk(pod, "ensemble").contains(" leader "));
        leader.unwrap()
    }

    pub(super) fn succeeds(&self, kubectl_line: &str) -> bool {
        let mut command = self.command("kubectl", kubectl_line);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command.status().unwrap().success()
    }
}

impl Drop for TestNamespace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "the namespace {} stays, so that you can read its logs",
                self.name
            );
        } else {
            self.kubectl(&format!("delete namespace {} --wait=false", self.name));
        }
    }
}
