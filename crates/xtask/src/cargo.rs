//! Runs Cargo and other commands in the root of the workspace.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// The environment variable from which tests and benchmarks read the directory of the binaries.
pub(crate) const BINARIES_DIR_VARIABLE: &str = "ZK_TESTS_BINARIES";

/// The options of `deploy/build-binaries`, whose build is then reused.
const RELEASE_PACKAGES: [&str; 3] = ["-pzk-server", "-pzk-command", "--features=aws-lc,kerberos"];

/// The Cargo profile of the suites.
pub(crate) const SUITES_PROFILE: &str = "suites";

/// One set of features for all suites and their binaries, so that they share one build.
const SUITES_FEATURES: &str = "--features=suites,release-features";

/// The packages with the tests of the suites. `workspace-hack` adds the features of the others.
const SUITES_PACKAGES: [&str; 13] = [
    "-pworkspace-hack",
    "-pxtask",
    "-pzk-benches",
    "-pzk-command",
    "-pzk-container-tests",
    "-pzk-examples",
    "-pzk-guide-tests",
    "-pzk-model",
    "-pzk-model-check",
    "-pzk-sim",
    "-pzk-storage",
    "-pzk-tests",
    "-pzk-tls",
];

/// `cargo run` sets the variable. Its value during the build may name another checkout, if both
/// share a target directory.
pub(crate) fn workspace_root() -> PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or(".".into(), |xtask| Path::new(&xtask).join("../.."))
}

/// Builds binaries of the workspace with a Cargo profile. Returns their directory.
pub(crate) fn build_binaries(profile: &str, names: &[&str]) -> Result<PathBuf> {
    let mut build = cargo_command(&["build", "--profile", profile]);
    if profile == SUITES_PROFILE {
        build.args(["--workspace", SUITES_FEATURES]);
    } else {
        // A build to measure must not have the features for tests.
        build.args(RELEASE_PACKAGES);
        build.args(names.contains(&"zk-benches").then_some("-pzk-benches"));
    }
    build.args(names.iter().flat_map(|name| ["--bin", name]));
    build.args(["--message-format", "json-render-diagnostics"]);
    let output = read_output(&mut build)?;
    let messages = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
    let directory = messages.flatten().find_map(|message| {
        let binary = Path::new(message.get("executable")?.as_str()?);
        Some(binary.parent()?.to_owned())
    });
    directory.context("cargo build reported no binary")
}

/// The command `cargo nextest run` for a profile of `tests/nextest.toml`.
pub(crate) fn nextest_command(profile: &str) -> Command {
    let mut command = cargo_command(&["nextest", "run", "--config-file", "tests/nextest.toml"]);
    command.args(["--profile", profile]);
    command
}

/// The same with the build of the suites, for tests that start the binaries in `binaries`.
pub(crate) fn suite_command(profile: &str, binaries: &Path) -> Command {
    let mut command = nextest_command(profile);
    command.args(["--cargo-profile", SUITES_PROFILE, "--run-ignored", "all"]);
    command.args(SUITES_PACKAGES).arg(SUITES_FEATURES);
    command.env(BINARIES_DIR_VARIABLE, binaries);
    command
}

/// Runs a command to its end, which must be a success.
pub(crate) fn run_command(command: &mut Command) -> Result<()> {
    read_output(command.stdout(Stdio::inherit())).map(drop)
}

/// Like [`run_command`], but returns the standard output.
pub(crate) fn read_output(command: &mut Command) -> Result<String> {
    let binary = command.get_program().display().to_string();
    let output = command
        .current_dir(workspace_root())
        .stderr(Stdio::inherit())
        .output();
    let output = output.with_context(|| format!("cannot start {binary}"))?;
    ensure!(
        output.status.success(),
        "{binary} failed with {}",
        output.status
    );
    Ok(String::from_utf8(output.stdout)?)
}

pub(crate) fn cargo_command(arguments: &[&str]) -> Command {
    let mut command = Command::new("cargo");
    command.current_dir(workspace_root()).args(arguments);
    // `cargo run` describes this package in variables. The build script of ring watches them, so
    // they would cause a new build.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn crates_with_features(selection: &[&str]) -> BTreeSet<String> {
        let mut tree = cargo_command(&["tree", "--prefix=none", "--format={p} {f}"]);
        let output = read_output(tree.arg(SUITES_FEATURES).args(selection)).unwrap();
        output
            .lines()
            .map(|line| line.replace(" (*)", ""))
            .collect()
    }

    #[test]
    fn the_suites_reuse_the_build_of_their_binaries() {
        let binaries = crates_with_features(&["--workspace", "--edges=no-dev"]);
        let tests = crates_with_features(&SUITES_PACKAGES);
        let built_twice: Vec<_> = binaries.difference(&tests).collect();
        assert!(
            built_twice.is_empty(),
            "see workspace-hack: {built_twice:?}"
        );
    }
}
