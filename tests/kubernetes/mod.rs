//! The Helm chart in the cluster of `KUBECONFIG`. No action may lose an acknowledged write or end
//! a session. Only a migration may stop writes for more than 5 s.

mod bitnami;
mod changed_hosts;
mod client;
mod cluster;
mod copied_volumes;

use std::process::Command;

use jiff::SignedDuration;

use crate::common::run_command;
use client::{ClientKind, WritingClient, assert_has_writes};
use cluster::{TestNamespace, wait_until};

const PAUSE_MAX: SignedDuration = SignedDuration::from_secs(5);
const THREE: &[u8] = &[1, 2, 3];
const SECRETS: &str =
    "tls.existingSecret=tls,sasl.existingSecret=sasl,superUser.existingSecret=super";
/// The pods change the members as the super user, whose digest depends on this setting.
const OTHER_DIGEST: &str = r"config.DigestAuthenticationProvider\.digestAlg=SHA-256";

const CREATE_SECRETS: &str = r#"
domain=$1.svc.cluster.local
openssl req -x509 -newkey rsa:2048 -noenc -subj /CN=ca -keyout ca.key -out ca.crt
openssl req -x509 -CA ca.crt -CAkey ca.key -newkey rsa:2048 -noenc -days 90 -subj /CN=zookeeper \
  -addext basicConstraints=CA:FALSE -keyout tls.key -out tls.crt \
  -addext "subjectAltName=DNS:*.$2-headless.$domain,DNS:$2.$domain"
openssl req -x509 -CA ca.crt -CAkey ca.key -newkey rsa:2048 -noenc -days 90 -subj /CN=client \
  -addext basicConstraints=CA:FALSE -keyout client.key -out client.crt
module='org.apache.zookeeper.server.auth.DigestLoginModule required'
cat >jaas.conf <<END
QuorumServer { $module user_member="member-secret"; };
QuorumLearner { $module username="member" password="member-secret"; };
Server { $module user_app="secret"; };
Client { $module username="app" password="secret"; };
END
grep ^Client jaas.conf >client.conf
kubectl -n "$1" create secret generic tls --from-file tls.key --from-file tls.crt --from-file ca.crt
kubectl -n "$1" create secret generic sasl --from-file jaas.conf
kubectl -n "$1" create secret tls tls-client --key client.key --cert client.crt
kubectl -n "$1" create secret generic sasl-client --from-file jaas.conf=client.conf
echo secret | kubectl -n "$1" create secret generic super --from-file password=/dev/stdin
"#;

#[test]
fn an_ensemble_is_installed_scaled_upgraded_drained_secured_and_restored() {
    let namespace = &TestNamespace::create("zookeeper");
    create_secrets(namespace);
    namespace.install(&format!("replicas=1,{SECRETS},{OTHER_DIGEST}"));
    namespace.wait_for_members(&[1]);
    namespace.helm("test zookeeper");

    println!("| Action | Longest pause of writes |\n|---|---:|");
    let client = WritingClient::start(namespace, ClientKind::Plain);
    let upgrade = |client: &WritingClient<'_>, values: &str, members: &[u8]| {
        check_action(client, values, || namespace.upgrade(values, members));
    };
    upgrade(&client, "replicas=3", THREE);
    upgrade(&client, "replicas=5,observers=1", &[1, 2, 3, 4, 5, 101]);
    upgrade(&client, "replicas=3,observers=0", THREE);
    upgrade(&client, "metrics.enabled=true,backup.enabled=true", THREE);

    check_action(&client, "remove a member by hand", || {
        let (pod, removed) = match &*namespace.leader_pod() {
            "zookeeper-2" => ("zookeeper-2", 1),
            _ => ("zookeeper-0", 3),
        };
        namespace.zk(pod, &format!("reconfig -remove {removed}"));
        let is_back = || namespace.zk(pod, "config").matches("server.").count() == 3;
        wait_until("the pods add the member again", is_back);
    });

    let refusal = namespace.upgrade_command("tls.servers=require").output();
    let refusal = String::from_utf8(refusal.unwrap().stderr).unwrap();
    assert!(refusal.contains("one upgrade for each"), "{refusal}");
    let clients = "tls.clients=accept,sasl.clients=accept";
    upgrade(
        &client,
        &format!("tls.servers=accept,sasl.servers=accept,{clients}"),
        THREE,
    );
    upgrade(&client, "tls.servers=use,sasl.servers=use", THREE);
    client.stop();
    let client = WritingClient::start(namespace, ClientKind::Secure);
    let secure =
        "tls.servers=require,sasl.servers=require,tls.clients=require,sasl.clients=require";
    upgrade(&client, secure, THREE);
    namespace.helm("test zookeeper");
    namespace.kubectl("exec zookeeper-0 -- zk doctor");
    assert_report_has_no_members(namespace);
    check_action(&client, "drain the leader's node", || {
        drain_leader(namespace)
    });
    check_action(&client, "replace the volume of pod 0", || {
        replace_first_volume(namespace)
    });
    upgrade(&client, "replicas=1", &[1]);
    // The pods return with their old volumes.
    upgrade(&client, "replicas=3", THREE);

    let writes = client.writes();
    namespace.kubectl("create job backup --from cronjob/zookeeper-backups");
    namespace.kubectl("wait job/backup --for condition=Complete --timeout 5m");
    client.stop();
    restore_into_empty_volumes(namespace, secure);
    for pod in namespace.server_pods() {
        assert_has_writes(namespace, &pod, &writes);
    }
}

#[test]
fn a_dependency_without_helm_scales_and_begins_no_second_history() {
    let namespace = &TestNamespace::create("shop-zookeeper");
    namespace.apply_parent_chart(3);
    namespace.wait_for_members(THREE);
    let address = namespace.kubectl("get configmap shop --output jsonpath={.data.ZK_SERVER}");
    assert_eq!(address.split(',').count(), 3, "{address}");
    namespace.zk("shop-zookeeper-0", &format!("--server {address} sync /"));
    let client = WritingClient::start(namespace, ClientKind::Plain);
    check_action(&client, "apply the parent chart with 4 replicas", || {
        namespace.apply_parent_chart(4);
        namespace.wait_for_members(&[1, 2, 3, 4]);
    });
    let writes = client.writes();
    client.stop();

    // Only pod 0 runs, and the data is in PVCs without a pod.
    namespace.kubectl("delete statefulset shop-zookeeper --cascade=foreground");
    namespace.kubectl("delete pvc data-shop-zookeeper-0");
    namespace.apply_parent_chart(1);
    namespace.wait_for_refusal("the PVC data-shop-zookeeper-1 may have data");
    namespace.apply_parent_chart(4);
    namespace.wait_for_members(&[1, 2, 3, 4]);
    assert_has_writes(namespace, "shop-zookeeper-0", &writes);
}

fn create_secrets(namespace: &TestNamespace) {
    let directory = tempfile::tempdir().unwrap();
    let mut script = Command::new("bash");
    script.args([
        "-ec",
        CREATE_SECRETS,
        "-",
        &namespace.name,
        namespace.ensemble,
    ]);
    run_command(script.current_dir(&directory), "");
}

fn check_action(client: &WritingClient<'_>, name: &str, action: impl FnOnce()) {
    let pause = client.write_during(action);
    println!("| {name} | {:.1} s |", pause.as_secs_f64());
    assert!(
        pause <= PAUSE_MAX,
        "{name} has stopped writes for {pause:#}"
    );
}

fn assert_report_has_no_members(namespace: &TestNamespace) {
    // The caller cannot probe which ids are members.
    for id in [2, 4, 101] {
        let mut attacker = namespace.command("kubectl", "exec zookeeper-0 -- bash -c");
        attacker.arg(format!("echo {id} | nc -w 10 127.0.0.1 2889"));
        let report = run_command(&mut attacker, "").0;
        assert_eq!(report.trim_end(), "id 1\nunresolved\nserving");
    }
}

/// Evicts only the leader, so that the client and the pods of others stay.
fn drain_leader(namespace: &TestNamespace) {
    let pod = namespace.leader_pod();
    let node = namespace.kubectl(&format!(
        "get pod {pod} --output jsonpath={{.spec.nodeName}}"
    ));
    let instance = "app.kubernetes.io/name=zk-server";
    let selector = format!("{instance},statefulset.kubernetes.io/pod-name={pod}");
    let is_drained = namespace.succeeds(&format!("drain {node} --pod-selector {selector}"));
    namespace.kubectl(&format!("uncordon {node}"));
    assert!(is_drained);
    wait_for_pod(namespace, &pod);
}

/// Pod 0 begins a new ensemble only if no other pod has data.
fn replace_first_volume(namespace: &TestNamespace) {
    namespace.kubectl("delete pvc data-zookeeper-0 --wait=false");
    namespace.kubectl("delete pod zookeeper-0");
    wait_for_pod(namespace, "zookeeper-0");
}

fn wait_for_pod(namespace: &TestNamespace, pod: &str) {
    let wait = format!("wait pod/{pod} --for condition=Ready");
    wait_until("the pod is ready", || namespace.succeeds(&wait));
    namespace.wait_for_members(THREE);
}

fn restore_into_empty_volumes(namespace: &TestNamespace, values: &str) {
    namespace.helm("uninstall zookeeper --wait");
    namespace.kubectl("delete pvc --selector app=zookeeper");
    namespace.install(&format!(
        "{SECRETS},{values},backup.enabled=true,awaitRestore=true"
    ));
    namespace.kubectl("rollout status deployment/zookeeper-backups --timeout 5m");
    namespace.kubectl("wait pod/zookeeper-0 --for jsonpath={.status.phase}=Running --timeout 5m");
    // The schedule may have added an older backup.
    let copy = "kubectl -n $0 exec deployment/zookeeper-backups \
                -- sh -c 'cat $(ls *.zk | tail -n 1)' \
                | kubectl -n $0 exec -i zookeeper-0 -- zk pod restore";
    run_command(Command::new("bash").args(["-c", copy, &namespace.name]), "");
    namespace.wait_for_members(THREE);
}
