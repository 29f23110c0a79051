//! The named suites: their tools, their binaries and their tests.

use std::process::Command;

use anyhow::Result;
use clap::ValueEnum;

use crate::cargo::{SUITES_PROFILE, build_binaries, nextest_command, run_command, suite_command};
use crate::tools::{
    self, APACHE, BROWSER, CURATOR, CURL, DOCKER, ExternalTool, JQ, KAZOO, KERBEROS,
    KERBEROS_HEADERS, KUBERNETES, MMDEBSTRAP, MOUNT_NAMESPACES, NEXTEST, PKITS, PROMETHEUS,
    RELEASE_FILES, STRACE,
};

const CONTAINER_TESTS: [&str; 2] = ["--features=container", "--test=containers"];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// The tests that `cargo test` ignores, because they take long or need real time.
    Slow,
    /// Server processes under crashes, partitions and attacks, `zk`, the examples and the guide.
    E2e,
    /// Apache ZooKeeper's server and tools, Curator, kazoo, a browser and NIST's certificates.
    Interop,
    /// Hundreds of simulations with fixed seeds, and the conformance suite of the recipes.
    Sim,
    /// A fault at each possible point of storage, and the model check.
    Sweeps,
    /// The bugs that are injected into the simulator. Its checks must find each of them.
    Injected,
    /// The image, and ensembles in containers, with a development build of the binaries.
    Containers,
    /// The image in target/dist.
    Image,
    /// The Debian package and the tarball in target/dist, in a new Debian system with systemd.
    Package,
    /// The Helm chart, in the cluster of KUBECONFIG, with the image in ZK_TESTS_IMAGE.
    Kubernetes,
}

/// Builds what a suite starts, and runs its tests. `arguments` go to nextest.
pub(crate) fn run_suite(suite: Suite, arguments: &[String]) -> Result<()> {
    tools::require_tools(suite.required_tools())?;
    let name = suite.to_possible_value().expect("each suite has a name");
    let profile = name.get_name();
    if suite == Suite::Slow {
        // These tests use the build of `cargo test`.
        let mut tests = nextest_command(profile);
        return run_command(tests.args(["--run-ignored", "only"]).args(arguments));
    }

    tools::require_tools(&[KERBEROS_HEADERS])?;
    let binaries = build_binaries(SUITES_PROFILE, &["zk-server", "zk", "failover"])?;
    let mut tests = suite_command(profile, &binaries);
    match suite {
        Suite::E2e => {
            // Production machines have enough CPUs for tokio's multi-threaded scheduler.
            let threads = std::env::var_os("ZK_THREADS").unwrap_or_else(|| "4".into());
            tests.env("ZK_THREADS", threads);
        }
        Suite::Containers => {
            let mut build_image = Command::new("bash");
            build_image.arg("deploy/docker/build");
            run_command(build_image.env("BINARIES_DIR", &binaries))?;
            tests.args(CONTAINER_TESTS);
        }
        Suite::Image => {
            load_release_image()?;
            tests.args(CONTAINER_TESTS);
        }
        _ => {}
    }
    run_command(tests.args(arguments))
}

/// Loads the image from `target/dist`, and gives it the name that the tests use.
fn load_release_image() -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    let archive = format!("target/dist/zk-server-image-{version}-amd64.tar.gz");
    run_command(Command::new("docker").args(["load", "--input", &archive]))?;
    run_command(Command::new("docker").args(["tag", &format!("zk-server:{version}"), "zk-server"]))
}

impl Suite {
    const fn required_tools(self) -> &'static [ExternalTool] {
        match self {
            Self::E2e => &[NEXTEST, STRACE, CURL, MOUNT_NAMESPACES, PROMETHEUS],
            Self::Interop => &[
                NEXTEST,
                STRACE,
                MOUNT_NAMESPACES,
                APACHE,
                CURATOR,
                KAZOO,
                KERBEROS,
                BROWSER,
                PKITS,
            ],
            Self::Slow | Self::Sim | Self::Sweeps | Self::Injected => &[NEXTEST],
            Self::Containers => &[NEXTEST, DOCKER, JQ, APACHE],
            Self::Image => &[NEXTEST, DOCKER, RELEASE_FILES],
            Self::Package => &[NEXTEST, DOCKER, MMDEBSTRAP, RELEASE_FILES],
            Self::Kubernetes => &[NEXTEST, KUBERNETES],
        }
    }
}
