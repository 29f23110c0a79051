//! Runs Cargo and other commands in the root of the workspace.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

/// The environment variable from which tests and benchmarks read the folder of the programs.
pub(crate) const PROGRAMS_DIR_VARIABLE: &str = "ZK_TESTS_PROGRAMS";

/// The options of `deploy/build-programs`, whose build is then reused.
const RELEASE_PACKAGES: [&str; 3] = ["-pzk-server", "-pzk-command", "--features=kerberos"];

/// `cargo run` sets the variable. Its value during the build may name another checkout, if both
/// share a target folder.
pub(crate) fn workspace_root() -> PathBuf {
    std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or(".".into(), |xtask| Path::new(&xtask).join("../.."))
}

/// Builds programs of the workspace with a Cargo profile. Returns their folder.
pub(crate) fn build_programs(profile: &str, names: &[&str]) -> Result<PathBuf> {
    let mut build = cargo_command(&["build", "--profile", profile]);
    // Without `--package`, the dependencies have the features of all packages. A development build
    // then reuses that of `cargo test`. A build to measure must not have the features for tests.
    if profile != "dev" {
        build.args(RELEASE_PACKAGES);
        build.args(names.contains(&"zk-benches").then_some("-pzk-benches"));
    }
    run_build(build, names)
}

/// Builds both programs with Kerberos into the subfolder `kerberos` of the other programs. The next
/// build without that feature replaces the originals.
pub(crate) fn build_kerberos_programs() -> Result<()> {
    let features = "--features=zk-server/kerberos,zk-command/kerberos";
    let names = ["zk-server", "zk"];
    let folder = run_build(cargo_command(&["build", features]), &names)?;
    let mut copy = Command::new("install");
    copy.arg("-Dt").arg(folder.join("kerberos"));
    run_command(copy.args(names.map(|name| folder.join(name))))
}

fn run_build(mut build: Command, names: &[&str]) -> Result<PathBuf> {
    build.args(names.iter().flat_map(|name| ["--bin", name]));
    build.args(["--message-format", "json-render-diagnostics"]);
    let output = read_output(&mut build)?;
    let messages = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
    let folder = messages.flatten().find_map(|message| {
        let program = Path::new(message.get("executable")?.as_str()?);
        Some(program.parent()?.to_owned())
    });
    folder.context("cargo build reported no program")
}

/// The command `cargo nextest run`, for tests that start the programs in the folder `programs`.
pub(crate) fn nextest_command(programs: &Path) -> Command {
    let mut command = cargo_command(&["nextest", "run", "--config-file", "tests/nextest.toml"]);
    command.env(PROGRAMS_DIR_VARIABLE, programs);
    command
}

/// Runs a command to its end, which must be a success.
pub(crate) fn run_command(command: &mut Command) -> Result<()> {
    read_output(command.stdout(Stdio::inherit())).map(drop)
}

/// Like [`run_command`], but returns the standard output.
pub(crate) fn read_output(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command
        .current_dir(workspace_root())
        .stderr(Stdio::inherit())
        .output();
    let output = output.with_context(|| format!("cannot start {program}"))?;
    ensure!(
        output.status.success(),
        "{program} failed with {}",
        output.status
    );
    Ok(String::from_utf8(output.stdout)?)
}

pub(crate) fn cargo_command(arguments: &[&str]) -> Command {
    let mut command = Command::new("cargo");
    command.current_dir(workspace_root()).args(arguments);
    command
}
