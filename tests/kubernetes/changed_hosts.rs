//! The stored hosts differ from those of the chart. The steps in `kubernetes.md` must repair that.

use zk_tests::GuidePage;

use super::cluster::{TestNamespace, chart_path};
use super::{THREE, wait_for_pod};
use crate::common::run_command;

#[test]
fn a_lone_member_with_a_corrected_domain_grows_to_three() {
    let namespace = &TestNamespace::create("zookeeper");
    namespace.install("replicas=1,clusterDomain=example.org");
    namespace.wait_for_members(&[1]);
    namespace.zk("zookeeper-0", "create /kept");

    // The rolling restart begins with the last pod, which must not store the former host.
    let values = "replicas=3,clusterDomain=cluster.local";
    run_command(&mut namespace.upgrade_command(values), "");
    namespace.wait_for_log("zookeeper-2", "Correct the cluster domain");
    follow_guide(namespace, "Correct the cluster domain");
    namespace.wait_for_members(THREE);
    assert_each_pod_restarts(namespace);
}

#[test]
fn the_guide_repairs_a_host_that_a_reconfig_has_changed() {
    let namespace = &TestNamespace::create("zookeeper");
    namespace.install("replicas=3");
    namespace.wait_for_members(THREE);
    namespace.zk("zookeeper-0", "create /kept");
    let host = format!("zookeeper-0.zookeeper-headless.{}.svc", namespace.name);
    let reconfig = format!("reconfig -add server.1={host}:2888:3888:participant");
    namespace.zk("zookeeper-0", &reconfig);
    namespace.kubectl("delete pod zookeeper-2");
    namespace.wait_for_log("zookeeper-2", "Repair a changed host");

    follow_guide(namespace, "Repair a changed host");
    wait_for_pod(namespace, "zookeeper-2");
    assert_each_pod_restarts(namespace);
}

fn follow_guide(namespace: &TestNamespace, section: &str) {
    let page = GuidePage::read("docs/operators/kubernetes.md")
        .replace(" deploy/helm", &format!(" '{}'", chart_path()))
        .replace("NAMESPACE", &namespace.name);
    let directory = tempfile::tempdir().unwrap();
    namespace.run_script(&page.commands(section).concat(), directory.path());
}

/// A pod restarts only if its volume has the hosts of the chart.
fn assert_each_pod_restarts(namespace: &TestNamespace) {
    for pod in namespace.server_pods() {
        namespace.kubectl(&format!("delete pod {pod}"));
        wait_for_pod(namespace, &pod);
        namespace.zk(&pod, "stat /kept");
    }
}
