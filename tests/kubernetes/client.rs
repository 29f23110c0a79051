//! A pod that holds a lock, and writes ten times a second through the Service.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::cluster::{TestNamespace, wait_until};
use crate::common::run_command;

/// `zk lock` ends the writer if it loses the lock. The writer has a session of its own, which owns
/// an ephemeral znode.
const SCRIPT: &str = r#"exec zk --timeout $TIMEOUT lock /lock -- bash -c '{
    echo "create -e /$HOSTNAME"; echo "create /written"
    while sleep 0.1; do echo "create -s /written/$HOSTNAME-"; done
} | zk --timeout $TIMEOUT --waitforconnection'"#;

#[derive(Clone, Copy)]
pub(super) enum ClientKind {
    Plain,
    /// Uses the secrets `tls` and `sasl`.
    Secure,
    /// Its sessions outlast a restart of all servers.
    LongSession,
    /// The same, with the secrets `tls` and `sasl`, and the secure port of Bitnami's chart.
    LongSecureSession,
}

pub(super) struct WritingClient<'a> {
    namespace: &'a TestNamespace,
    pod: &'static str,
}

impl<'a> WritingClient<'a> {
    pub(super) fn start(namespace: &'a TestNamespace, kind: ClientKind) -> Self {
        let (pod, port, timeout) = match kind {
            ClientKind::Plain => ("client", 2181, "15s"),
            ClientKind::Secure => ("secure-client", 2281, "15s"),
            ClientKind::LongSession => ("client", 2181, "5m"),
            ClientKind::LongSecureSession => ("client", 3181, "5m"),
        };
        let (service, name) = (namespace.ensemble, &namespace.name);
        let server = format!("{service}.{name}.svc.cluster.local:{port}");
        let mut variables = vec![("ZK_SERVER", &*server), ("TIMEOUT", timeout)];
        if matches!(kind, ClientKind::Secure | ClientKind::LongSecureSession) {
            let flags = "-Djava.security.auth.login.config=/secrets/jaas.conf";
            variables.extend([
                ("CLIENT_JVMFLAGS", flags),
                ("ZK_TLS_CA", "/secrets/ca.crt"),
                ("ZK_TLS_CERT", "/secrets/tls.crt"),
                ("ZK_TLS_KEY", "/secrets/tls.key"),
            ]);
        }
        let env = variables
            .iter()
            .map(|(name, value)| json!({ "name": name, "value": value }));
        let secrets =
            ["tls", "sasl"].map(|name| json!({ "secret": { "name": name, "optional": true } }));
        let spec = json!({
            "restartPolicy": "Never",
            "securityContext": {
                "runAsNonRoot": true,
                "runAsUser": 1000,
                "seccompProfile": { "type": "RuntimeDefault" },
            },
            "volumes": [{ "name": "secrets", "projected": { "sources": secrets } }],
            "containers": [{
                "name": "zk",
                "image": namespace.image,
                "imagePullPolicy": "IfNotPresent",
                "command": ["bash", "-c", SCRIPT],
                "env": env.collect::<Vec<_>>(),
                "volumeMounts": [{ "name": "secrets", "mountPath": "/secrets" }],
                "securityContext": {
                    "allowPrivilegeEscalation": false,
                    "capabilities": { "drop": ["ALL"] },
                },
            }],
        });
        let metadata = json!({ "name": pod });
        let object =
            json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec });
        let mut create = namespace.command("kubectl", "create --filename -");
        run_command(&mut create, &object.to_string());
        namespace.kubectl(&format!(
            "wait pod/{pod} --for condition=Ready --timeout 5m"
        ));
        let client = Self { namespace, pod };
        client.wait_for_writes(0);
        client
    }

    /// The acknowledged writes, with their times on the clock of the node.
    pub(super) fn writes(&self) -> Vec<(Timestamp, String)> {
        let log = self
            .namespace
            .kubectl(&format!("logs --timestamps {}", self.pod));
        let lines = log
            .lines()
            .filter_map(|line| line.split_once(" Created /written/"));
        lines
            .map(|(time, name)| (time.parse().unwrap(), name.to_owned()))
            .collect()
    }

    /// Runs an action. Then checks the sessions, and that every server has all acknowledged writes.
    /// Returns the longest time without a write.
    pub(super) fn write_during(&self, action: impl FnOnce()) -> SignedDuration {
        let before = self.writes().len();
        action();
        let writes = self.wait_for_writes(self.writes().len());
        for pod in self.namespace.server_pods() {
            assert_has_writes(self.namespace, &pod, &writes);
        }
        self.namespace
            .zk(&self.namespace.first_pod(), &format!("stat /{}", self.pod));
        let times: Vec<_> = writes
            .iter()
            .skip(before - 1)
            .map(|write| write.0)
            .collect();
        let pauses = times.iter().zip(times.iter().skip(1));
        pauses
            .map(|(first, next)| next.duration_since(*first))
            .max()
            .unwrap()
    }

    fn wait_for_writes(&self, known: usize) -> Vec<(Timestamp, String)> {
        let query = format!("get pod {} --output jsonpath={{.status.phase}}", self.pod);
        wait_until("the client writes", || {
            assert_eq!(
                self.namespace.kubectl(&query),
                "Running",
                "the client has lost its lock"
            );
            self.writes().len() > known + 10
        });
        self.writes()
    }

    pub(super) fn stop(self) {
        self.namespace.kubectl(&format!("delete pod {}", self.pod));
    }
}

pub(super) fn assert_has_writes(
    namespace: &TestNamespace,
    pod: &str,
    writes: &[(Timestamp, String)],
) {
    namespace.zk(pod, "sync /");
    let list = namespace.zk(pod, "ls /written");
    let names: BTreeSet<_> = list.split(['[', ',', ' ', ']']).collect();
    let lost: Vec<_> = writes
        .iter()
        .filter(|write| !names.contains(&*write.1))
        .collect();
    assert!(lost.is_empty(), "{pod} lacks acknowledged writes: {lost:?}");
}
