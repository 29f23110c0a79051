//! Follows `migrating-from-bitnami.md` while a client writes. The chart `bitnami-layout` stands in
//! for Bitnami's chart.

use tempfile::TempDir;
use zk_tests::GuidePage;

use super::client::{ClientKind, WritingClient};
use super::cluster::{PARENT_CHART, TestNamespace, chart_path};
use super::{THREE, create_secrets};
use crate::common::run_command;

const EARLIER_CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kubernetes/bitnami-layout");
/// The name in the guide.
const ENSEMBLE: &str = "shop-zookeeper";

#[test]
fn an_ensemble_with_tls_users_log_volumes_and_other_ids_moves_here_and_back() {
    let namespace = &TestNamespace::create(ENSEMBLE);
    create_secrets(namespace);
    let values = "replicaCount=3,minServerId=5,dataLogDir=/bitnami/log,auth=true,tlsSecret=tls";
    let install = format!(
        "install shop --wait --set {},{values}",
        format_image_value()
    );
    run_command(namespace.command("helm", &install).arg(EARLIER_CHART), "");
    let client = WritingClient::start(namespace, ClientKind::LongSecureSession);
    let pod = &namespace.first_pod();
    namespace.zk(pod, "setAcl /written world:anyone:r,sasl:app:cdrwa");
    namespace.zk(pod, "setAcl / sasl:app:cdrwa");
    let find_address = || namespace.kubectl("get service shop-zookeeper -o jsonpath={..clusterIP}");
    let address = find_address();

    let guide = GuideShell::new(namespace);
    guide.follow("Write the values");
    guide.follow("Keep the users");
    guide.follow("Keep the certificate");
    // The second move meets the files that the first one has left.
    for heading in ["Switch a release", "Go back", "Switch a release"] {
        let pause = client.write_during(|| guide.follow(heading));
        println!("| {heading} | {:.1} s |", pause.as_secs_f64());
        let attacker = "exec client -- env -u CLIENT_JVMFLAGS zk create /written/attacker";
        let refusal = namespace.command("kubectl", attacker).output().unwrap();
        let refusal = String::from_utf8(refusal.stderr).unwrap();
        assert!(refusal.contains("Insufficient permission"), "{refusal}");
    }
    namespace.wait_for_members(THREE);
    assert_eq!(find_address(), address);
}

#[test]
fn a_standalone_dependency_moves_without_helm_and_grows() {
    let namespace = &TestNamespace::create(ENSEMBLE);
    namespace.apply_template(EARLIER_CHART, &format!("--set {}", format_image_value()));
    namespace.kubectl("rollout status statefulset/shop-zookeeper --timeout 5m");
    let client = WritingClient::start(namespace, ClientKind::LongSession);
    let guide = GuideShell::new(namespace);
    guide.follow("Write the values");
    client.write_during(|| {
        // The operator forgets the values at first.
        namespace.kubectl("delete statefulset shop-zookeeper --cascade=foreground");
        namespace.apply_parent_chart(1);
        namespace.wait_for_refusal("/data/data may contain data");
        guide.follow("Switch a dependency");
    });
    client.write_during(|| {
        namespace.kubectl("scale statefulset shop-zookeeper --replicas 3");
        namespace.wait_for_members(THREE);
    });
}

fn format_image_value() -> String {
    let image = std::env::var("ZK_TESTS_APACHE_IMAGE");
    let image = image.expect("ZK_TESTS_APACHE_IMAGE names an image from apache-rootfs");
    format!("image={image}")
}

/// Runs the commands of the guide in one directory and namespace.
struct GuideShell<'a> {
    namespace: &'a TestNamespace,
    page: GuidePage,
    directory: TempDir,
}

impl<'a> GuideShell<'a> {
    fn new(namespace: &'a TestNamespace) -> Self {
        let (repository, tag) = namespace.image.rsplit_once(':').unwrap();
        let page = GuidePage::read("docs/operators/migrating-from-bitnami.md")
            .replace(
                "image: {repository: REGISTRY/zk-server, tag: TAG}",
                &format!(
                    "image: {{repository: {repository}, tag: '{tag}'}}\n\
                     resources: {{requests: {{cpu: 10m}}}}"
                ),
            )
            .replace("maxSessionTimeout: 40000", "maxSessionTimeout: 300000")
            .replace(" deploy/helm", &format!(" '{}'", chart_path()))
            .replace("$NAME-client-crt", "tls")
            .replace("PARENT_CHART", &format!("'{PARENT_CHART}'"))
            .replace("BITNAMI_CHART", &format!("'{EARLIER_CHART}'"));
        Self {
            namespace,
            page,
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn follow(&self, heading: &str) {
        let script = [
            self.page.commands("Name the ensemble"),
            self.page.commands(heading),
        ];
        self.namespace
            .run_script(&script.concat().concat(), self.directory.path());
    }
}
