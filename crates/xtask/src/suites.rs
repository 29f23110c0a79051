//! The named suites: their tools, their programs and their tests.

use std::process::Command;

use anyhow::{Result, ensure};
use clap::ValueEnum;

use crate::cargo::{
    build_kerberos_programs, build_programs, cargo_command, nextest_command, read_output,
    run_command,
};
use crate::tools::{
    self, APACHE, BROWSER, CURATOR, CURL, DOCKER, ExternalTool, JQ, KAZOO, KERBEROS, KUBERNETES,
    MMDEBSTRAP, MOUNT_NAMESPACES, NEXTEST, PKITS, PROMETHEUS, RELEASE_FILES, STRACE,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Suite {
    /// Server processes under crashes, partitions and attacks, and the examples.
    E2e,
    /// Apache ZooKeeper's server and tools, Curator, kazoo, a browser and NIST's certificates.
    Interop,
    /// Hundreds of simulated worlds with fixed seeds, and power cuts on simulated disks.
    Sim,
    /// The bugs that are planted in the simulator. Its checks must find each of them.
    Planted,
    /// The image, and ensembles in containers, with a development build of the programs.
    Containers,
    /// The image in target/dist.
    Image,
    /// The Debian package and the tarball in target/dist, in a new Debian system with systemd.
    Package,
    /// The Helm chart, in the cluster of KUBECONFIG, with the image in ZK_TESTS_IMAGE.
    Kubernetes,
    /// All suites that need neither a cluster nor the files of a release.
    All,
}

/// Builds what a suite starts, and runs its tests. `arguments` go to nextest.
pub(crate) fn run_suite(suite: Suite, arguments: &[String]) -> Result<()> {
    tools::require_tools(suite.required_tools())?;
    let profile = match suite {
        Suite::E2e => "e2e",
        Suite::Interop => "interop",
        Suite::Sim => "sim",
        Suite::Planted => "planted",
        Suite::Containers => "containers",
        Suite::Image => "image",
        Suite::Package => "package",
        Suite::Kubernetes => "kubernetes",
        Suite::All => return run_all_suites(arguments),
    };
    if suite == Suite::Interop {
        build_kerberos_programs()?;
    }
    let programs = build_programs("dev", &["zk-server", "zk"])?;
    let mut tests = nextest_command(&programs);
    if suite == Suite::Containers {
        let mut build_image = Command::new("bash");
        build_image.arg("deploy/docker/build");
        run_command(build_image.env("PROGRAMS_DIR", &programs))?;
    }
    if suite == Suite::Image {
        load_release_image()?;
    }
    if matches!(suite, Suite::Containers | Suite::Image) {
        tests.args(["--features", "container", "--test", "containers"]);
    } else {
        tests.args(["--features", "suites", "--run-ignored", "all"]);
        tests.args(["--filterset", &tests_outside_cargo_test()?]);
    }
    run_command(tests.args(["--profile", profile]).args(arguments))
}

/// Loads the image from `target/dist`, and gives it the name that the tests use.
fn load_release_image() -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    let archive = format!("target/dist/zk-server-image-{version}-amd64.tar.gz");
    run_command(Command::new("docker").args(["load", "--input", &archive]))?;
    run_command(Command::new("docker").args(["tag", &format!("zk-server:{version}"), "zk-server"]))
}

/// Runs each suite, also after another one has failed.
fn run_all_suites(arguments: &[String]) -> Result<()> {
    // A filter need not match a test of each suite.
    let allow_empty = arguments.first().map(|_| "--no-tests=warn".to_owned());
    let arguments = &[allow_empty.as_slice(), arguments].concat();
    let mut failures = Vec::new();
    for suite in [
        Suite::E2e,
        Suite::Interop,
        Suite::Sim,
        Suite::Planted,
        Suite::Containers,
    ] {
        println!("== {suite:?}");
        if let Err(error) = run_suite(suite, arguments) {
            failures.push(format!("{suite:?}: {error:#}"));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("; "));
    Ok(())
}

/// A filterset for the tests that `cargo test` does not build, or ignores.
fn tests_outside_cargo_test() -> Result<String> {
    // Filtersets have no predicate for `#[ignore]`, so these tests are named one by one.
    let mut list = cargo_command(&["nextest", "list", "--features", "suites"]);
    list.args(["--run-ignored", "only", "--message-format", "oneline"]);
    let ignored: String = (read_output(&mut list)?.lines())
        .filter_map(|line| line.split_once(' '))
        .map(|(binary, test)| format!(" | binary_id(={binary}) & test(={test})"))
        .collect();
    Ok(format!("binary(=suites){ignored}"))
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
            Self::Sim | Self::Planted => &[NEXTEST],
            Self::Containers => &[NEXTEST, DOCKER, JQ, APACHE],
            Self::Image => &[NEXTEST, DOCKER, RELEASE_FILES],
            Self::Package => &[NEXTEST, DOCKER, MMDEBSTRAP, RELEASE_FILES],
            Self::Kubernetes => &[NEXTEST, KUBERNETES],
            Self::All => &[
                PROMETHEUS,
                JQ,
                NEXTEST,
                STRACE,
                CURL,
                MOUNT_NAMESPACES,
                APACHE,
                CURATOR,
                KAZOO,
                KERBEROS,
                BROWSER,
                PKITS,
                DOCKER,
            ],
        }
    }
}
