//! Copies the volumes of a running ensemble into another namespace. The copy must leave the
//! original alone, and the steps in `kubernetes.md` must turn the copy into a working ensemble.

use std::process::Command;

use zk_tests::GuidePage;

use super::client::{ClientKind, WritingClient, assert_has_writes};
use super::cluster::{TestNamespace, chart_path, wait_until};
use super::{THREE, check_action};
use crate::common::run_command;

/// Copies the volume of pod `$2` from the namespace `$0` to the namespace `$1`. The membership
/// arrives last, so the waiting pod never sees a part of the copy as a member's volume.
const COPY_VOLUME: &str = "
kubectl -n $0 exec $2 -- tar -c -C /data version-2 myid conf | kubectl -n $1 exec -i $2 -- sh -ec \
  'mkdir /data/.copy; cd /data/.copy; tar -x; mv version-2 myid conf /data'";

#[test]
fn copied_volumes_leave_the_original_alone_and_become_another_ensemble() {
    let original = &TestNamespace::create("zookeeper");
    let copy = &TestNamespace::create("zookeeper");
    original.install("replicas=3");
    // Not every cluster can clone a volume, so these pods wait with empty volumes for the files.
    copy.install("replicas=3,awaitRestore=true");
    original.wait_for_members(THREE);
    let client = WritingClient::start(original, ClientKind::Plain);
    let writes = client.writes();
    check_action(&client, "copy the volumes", || {
        for pod in original.server_pods() {
            copy_volume(original, copy, &pod);
            assert_refusal(original, copy, &pod);
        }
    });
    client.stop();
    original.helm("uninstall zookeeper --wait");

    follow_guide(copy);
    copy.wait_for_members(THREE);
    for pod in copy.server_pods() {
        assert_has_writes(copy, &pod, &writes);
        copy.zk(&pod, &format!("create /{pod}"));
    }
    let config = copy.zk("zookeeper-0", "config");
    assert!(!config.contains(&original.name), "{config}");
}

#[test]
fn the_copy_of_a_lone_member_starts_and_grows_beside_its_original() {
    let original = &TestNamespace::create("zookeeper");
    let copy = &TestNamespace::create("zookeeper");
    // The reconfigs put the hosts of the original into the history too.
    original.install("replicas=2");
    copy.install("replicas=1,awaitRestore=true");
    original.wait_for_members(&[1, 2]);
    original.upgrade("replicas=1", &[1]);
    original.zk("zookeeper-0", "create /kept");
    copy_volume(original, copy, "zookeeper-0");
    copy.wait_for_members(&[1]);
    copy.upgrade("replicas=3", THREE);
    original.upgrade("replicas=2", &[1, 2]);

    for (namespace, other) in [(original, copy), (copy, original)] {
        namespace.zk("zookeeper-0", &format!("create /{}", namespace.name));
        namespace.zk("zookeeper-1", "sync /");
        namespace.zk("zookeeper-1", "stat /kept");
        let config = namespace.zk("zookeeper-1", "config");
        assert!(!config.contains(&other.name), "{config}");
    }
    for (namespace, other) in [(original, copy), (copy, original)] {
        let children = namespace.zk("zookeeper-0", "ls /");
        assert!(!children.contains(&other.name), "{children}");
    }
}

fn copy_volume(original: &TestNamespace, copy: &TestNamespace, pod: &str) {
    let exec = format!("exec {pod} -- true");
    wait_until("the pod of the copy runs", || copy.succeeds(&exec));
    let mut bash = Command::new("bash");
    bash.args(["-o", "pipefail", "-c", COPY_VOLUME]);
    run_command(bash.args([&original.name, &copy.name, pod]), "");
}

fn assert_refusal(original: &TestNamespace, copy: &TestNamespace, pod: &str) {
    wait_until("the pod of the copy logs both names", || {
        let log = copy.kubectl(&format!("logs {pod}"));
        let has_both = |line: &str| line.contains(&original.name) && line.contains(&copy.name);
        log.lines().any(has_both)
    });
    let binary = copy.kubectl(&format!("exec {pod} -- cat /proc/1/comm"));
    assert_eq!(binary.trim_end(), "zk", "{pod} has started its server");
}

fn follow_guide(copy: &TestNamespace) {
    let directory = tempfile::tempdir().unwrap();
    let run = |script: &str| copy.run_script(script, directory.path());
    let page = GuidePage::read("docs/operators/kubernetes.md")
        .replace(" deploy/helm", &format!(" '{}'", chart_path()))
        // The machine of the test needs no `zk`, and the restore verifies the file too.
        .replace("zk backup --verify backup.zk", "test -s backup.zk");
    let commands = page.commands("Start from copied volumes");
    let (make_backups, fetch_backup) = commands.split_first().unwrap();
    let summaries = run(make_backups);
    let backups = summaries.lines().map(parse_summary);
    let (_, newest_pod) = backups.max().unwrap();
    run(&fetch_backup.concat().replace("zookeeper-2", newest_pod));
    run(&page.commands("Restore").concat());
}

/// Returns the zxid and the pod in `/data/POD.zk: N znodes at zxid 0xZXID`.
fn parse_summary(line: &str) -> (u64, &str) {
    let (pod, rest) = line.trim_start_matches("/data/").split_once(".zk").unwrap();
    let (_, zxid) = rest.split_once("0x").unwrap();
    (u64::from_str_radix(zxid, 16).unwrap(), pod)
}
