//! The tools that suites need besides Rust.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::cargo::workspace_root;

/// A binary, library or permission that a machine may lack.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ExternalTool {
    name: &'static str,
    /// A shell command that succeeds if the tool works.
    probe: &'static str,
    install_hint: &'static str,
}

pub(crate) const NEXTEST: ExternalTool = ExternalTool {
    name: "cargo-nextest",
    probe: "cargo nextest --version",
    install_hint: "cargo install --locked cargo-nextest",
};
pub(crate) const STRACE: ExternalTool = ExternalTool {
    name: "strace, with the right to trace",
    probe: "strace -o /dev/null true",
    install_hint: "apt-get install strace",
};
pub(crate) const CURL: ExternalTool = ExternalTool {
    name: "curl",
    probe: "curl --version",
    install_hint: "apt-get install curl",
};
pub(crate) const MOUNT_NAMESPACES: ExternalTool = ExternalTool {
    name: "the right to create mount namespaces",
    probe: "unshare --mount true",
    install_hint: "run as root",
};
pub(crate) const VALGRIND: ExternalTool = ExternalTool {
    name: "valgrind",
    probe: "valgrind --tool=callgrind --version",
    install_hint: "apt-get install valgrind",
};
pub(crate) const REAL_TIME_PRIORITY: ExternalTool = ExternalTool {
    name: "the right to use real-time priority",
    probe: "chrt --fifo 1 true",
    install_hint: "run as root",
};
pub(crate) const APACHE: ExternalTool = ExternalTool {
    name: "Apache ZooKeeper and a Java compiler",
    probe: "test -x /usr/share/zookeeper/bin/zkCli.sh && javac -version",
    install_hint: "apt-get install zookeeper default-jdk-headless",
};
pub(crate) const CURATOR: ExternalTool = ExternalTool {
    name: "Curator",
    probe: "cd /usr/share/java && ls curator-recipes.jar curator-x-discovery.jar",
    install_hint: "apt-get install libcurator-recipes-java libcurator-discovery-java",
};
pub(crate) const KAZOO: ExternalTool = ExternalTool {
    name: "kazoo",
    probe: r#""${ZK_TESTS_PYTHON:-python3}" -c 'import kazoo'"#,
    install_hint: "pip install kazoo (ZK_TESTS_PYTHON names another Python than python3)",
};
pub(crate) const KERBEROS_HEADERS: ExternalTool = ExternalTool {
    name: "the headers of Kerberos",
    probe: "krb5-config",
    install_hint: "apt-get install libkrb5-dev libclang-dev",
};
pub(crate) const KERBEROS: ExternalTool = ExternalTool {
    name: "MIT Kerberos, and SASL for kazoo",
    probe: r#"command -v krb5kdc && "${ZK_TESTS_PYTHON:-python3}" -c \
        'import puresasl, kerberos'"#,
    install_hint: "apt-get install krb5-kdc krb5-admin-server krb5-user \
                   && pip install pure-sasl kerberos",
};
pub(crate) const BROWSER: ExternalTool = ExternalTool {
    name: "Chromium and selenium",
    probe: r#"test -x /usr/bin/chromedriver && "${ZK_TESTS_PYTHON:-python3}" -c 'import selenium'"#,
    install_hint: "apt-get install chromium chromium-driver && pip install selenium",
};
pub(crate) const PKITS: ExternalTool = ExternalTool {
    name: "NIST's test certificates",
    probe: r#""${ZK_TESTS_PYTHON:-python3}" -c 'import cryptography_vectors'"#,
    install_hint: "pip install cryptography_vectors",
};
pub(crate) const DOCKER: ExternalTool = ExternalTool {
    name: "a running Docker engine, and Compose 2 or newer as docker-compose",
    probe: "docker version && docker-compose version --short | grep -qv '^1\\.'",
    install_hint: "apt-get install docker.io; micromamba install -c conda-forge docker-compose",
};

pub(crate) const PROMETHEUS: ExternalTool = ExternalTool {
    name: "Prometheus",
    probe: "prometheus --version",
    install_hint: "apt-get install prometheus",
};
pub(crate) const JQ: ExternalTool = ExternalTool {
    name: "jq",
    probe: "jq --version",
    install_hint: "apt-get install jq",
};
pub(crate) const RELEASE_FILES: ExternalTool = ExternalTool {
    name: "the files of a release in target/dist",
    probe: "test -e target/dist/SHA256SUMS",
    install_hint: ".ci/release dist",
};
pub(crate) const MMDEBSTRAP: ExternalTool = ExternalTool {
    name: "mmdebstrap, and root",
    probe: "mmdebstrap --version && test $(id -u) = 0",
    install_hint: "apt-get install mmdebstrap, and run as root",
};
pub(crate) const KUBERNETES: ExternalTool = ExternalTool {
    name: "Helm, kubectl, openssl and a cluster",
    probe: "helm version && openssl version && kubectl get nodes",
    install_hint: "see docs/contributors/testing.md, section Kubernetes",
};

/// Fails if tools are missing. The error names each of them, and how to install it.
pub(crate) fn require_tools(tools: &[ExternalTool]) -> Result<()> {
    let missing: String = tools
        .iter()
        .filter(|tool| !tool.is_installed())
        .map(|tool| format!("\n  {}: {}", tool.name, tool.install_hint))
        .collect();
    ensure!(
        missing.is_empty(),
        "tools are missing; on Debian, get them as follows:{missing}"
    );
    Ok(())
}

impl ExternalTool {
    fn is_installed(&self) -> bool {
        let mut shell = Command::new("sh");
        shell.args(["-c", self.probe]).current_dir(workspace_root());
        shell.output().is_ok_and(|output| output.status.success())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_tool_is_an_error_that_says_how_to_install_it() {
        let installed = ExternalTool {
            probe: "true",
            ..KAZOO
        };
        let missing = ExternalTool {
            probe: "false",
            ..STRACE
        };
        require_tools(&[installed]).unwrap();
        let error = require_tools(&[installed, missing])
            .unwrap_err()
            .to_string();
        assert!(error.ends_with("apt-get install strace"), "{error}");
        assert!(!error.contains("kazoo"), "{error}");
    }
}
