//! A namespace in the cluster of `KUBECONFIG`, with one ensemble.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::common::run_command;

pub(super) const PARENT_CHART: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/kubernetes/parent-chart");
const CHART_DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/helm");
const ACTION_TIMEOUT: Duration = Duration::from_secs(300);

/// The chart that the tests install. `ZK_TESTS_CHART` names a packaged one.
pub(super) fn chart_path() -> String {
    std::env::var("ZK_TESTS_CHART").unwrap_or_else(|_| CHART_DIRECTORY.to_owned())
}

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
    /// The name of the StatefulSet and the Service.
    pub(super) ensemble: &'static str,
}

impl TestNamespace {
    pub(super) fn create(ensemble: &'static str) -> Self {
        let image = std::env::var("ZK_TESTS_IMAGE");
        let namespace = Self {
            name: format!("zk-tests-{:08x}", rand::random::<u32>()),
            image: image.expect("ZK_TESTS_IMAGE names an image that the nodes have, with its tag"),
            ensemble,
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
    pub(super) fn command(&self, binary: &str, line: &str) -> Command {
        let mut command = Command::new(binary);
        command.args(["--namespace", &self.name]);
        command.args(line.split_whitespace());
        command
    }

    pub(super) fn kubectl(&self, line: &str) -> String {
        run_command(&mut self.command("kubectl", line), "").0
    }

    pub(super) fn helm(&self, line: &str) -> String {
        run_command(&mut self.command("helm", line), "").0
    }

    /// Runs commands of a guide with this namespace as the current one. Returns their output.
    pub(super) fn run_script(&self, script: &str, directory: &Path) -> String {
        let kubectl = r#"kubectl() { command kubectl -n $HELM_NAMESPACE "$@"; }"#;
        let mut bash = Command::new("bash");
        bash.args(["-euo", "pipefail", "-c", &format!("{kubectl}\n{script}")]);
        bash.env("HELM_NAMESPACE", &self.name);
        run_command(bash.current_dir(directory), "").0
    }

    /// The values fit a small cluster, which may have fewer nodes than voters.
    fn format_small_values(&self, prefix: &str) -> String {
        let (repository, tag) = self.image.rsplit_once(':').unwrap();
        let values = format!(
            "image.repository={repository},image.tag={tag},podAntiAffinity=preferred,\
             resources.requests.cpu=10m,storage.size=1Gi,backup.size=1Gi"
        );
        format!("{prefix}{}", values.replace(',', &format!(",{prefix}")))
    }

    pub(super) fn install(&self, values: &str) {
        let mut install = self.command("helm", "install zookeeper");
        install.args([&chart_path(), "--set", values, "--set-string"]);
        run_command(install.arg(self.format_small_values("")), "");
    }

    /// Applies a chart without Helm's access to the cluster, as Argo CD does.
    pub(super) fn apply_template(&self, chart: &str, options: &str) {
        let mut template = self.command("helm", &format!("template shop --skip-tests {options}"));
        let objects = run_command(template.arg(chart), "").0;
        run_command(&mut self.command("kubectl", "apply --filename -"), &objects);
    }

    pub(super) fn apply_parent_chart(&self, replicas: u8) {
        let values = self.format_small_values("zookeeper.");
        let options = format!("--set zookeeper.replicas={replicas} --set-string {values}");
        self.apply_template(PARENT_CHART, &options);
    }

    pub(super) fn first_pod(&self) -> String {
        format!("{}-0", self.ensemble)
    }

    /// Waits until the first pod logs why its server does not start.
    pub(super) fn wait_for_refusal(&self, reason: &str) {
        self.wait_for_log(&self.first_pod(), reason);
    }

    pub(super) fn wait_for_log(&self, pod: &str, text: &str) {
        wait_until(text, || {
            let mut logs = self.command("kubectl", &format!("logs {pod}"));
            String::from_utf8_lossy(&logs.output().unwrap().stdout).contains(text)
        });
    }

    pub(super) fn upgrade_command(&self, values: &str) -> Command {
        let mut upgrade = self.command("helm", "upgrade zookeeper");
        upgrade.args([&chart_path(), "--reuse-values", "--set", values]);
        upgrade
    }

    pub(super) fn upgrade(&self, values: &str, members: &[u8]) {
        run_command(&mut self.upgrade_command(values), "");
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
        let config = self.zk(&self.first_pod(), "config");
        let lines = config
            .lines()
            .filter_map(|line| line.strip_prefix("server."));
        let found = lines.map(|line| line.split_once('=').unwrap().0.parse().unwrap());
        let mut found: Vec<u8> = found.collect();
        found.sort_unstable();
        assert_eq!(found, ids, "{config}");
    }

    pub(super) fn server_pods(&self) -> Vec<String> {
        let pods = self.kubectl("get pods --selector statefulset.kubernetes.io/pod-name -o name");
        pods.lines().map(|line| line.replace("pod/", "")).collect()
    }

    /// Runs `zk` on the server in this pod.
    pub(super) fn zk(&self, pod: &str, arguments: &str) -> String {
        self.kubectl(&format!("exec {pod} -- zk {arguments}"))
    }

    pub(super) fn leader_pod(&self) -> String {
        let mut pods = self.server_pods().into_iter();
        let leader = pods.find(|pod| {
            let mut query = self.command("kubectl", &format!("exec {pod} -- bash -c"));
            query.arg("echo srvr | nc 127.0.0.1 2181");
            run_command(&mut query, "").0.contains("Mode: leader")
        });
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
