//! Builds and starts the *agents*: one program for each library, which measures one recipe.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};

use anyhow::{Context, Result, ensure};
use tempfile::{NamedTempFile, TempDir};
use zk_tests::{compile_java, python_interpreter, wait_until};

use crate::deployment::SESSION_AND_START_TIMEOUT;
use crate::results::BenchmarkResults;
use crate::{BenchOptions, read_output, repository_root};

/// The agents of all libraries.
pub(crate) struct Agents {
    pub(super) curator: AgentCommand,
    pub(super) kazoo: AgentCommand,
    pub(super) zookeeper_client: AgentCommand,
    pub(super) ours: AgentCommand,
    /// The path of the binary. It has arguments of its own.
    pub(super) graphile_worker: PathBuf,
}

impl Agents {
    /// Compiles all agents, so that no compiler runs or fails between the measurements.
    pub(crate) fn build() -> Result<Self> {
        let script = agents_directory().join("kazoo_recipes.py");
        let zookeeper_client = build_rust_agent("zookeeper-client")?;
        let ours = [std::env::current_exe()?, "recipe-agent".into()];
        Ok(Self {
            curator: AgentCommand::for_curator(),
            kazoo: AgentCommand::new("kazoo", [python_interpreter(), script]),
            zookeeper_client: AgentCommand::new("zookeeper-client", [zookeeper_client]),
            ours: AgentCommand::new("zk-recipes", ours),
            graphile_worker: build_rust_agent("graphile-worker")?,
        })
    }
}

/// Builds an agent outside the workspace, and returns the path of its binary.
fn build_rust_agent(directory: &str) -> Result<PathBuf> {
    let name = format!("{directory}-agent");
    eprintln!("building {name}");
    let target = repository_root().join("target").join(&name);
    let mut build = cargo_command(directory, "build");
    read_output(build.args(["--release", "--target-dir"]).arg(&target))?;
    Ok(target.join("release").join(name))
}

/// The version of the crate that an agent measures.
pub(crate) fn read_crate_version(name: &str) -> Result<String> {
    let id = read_output(cargo_command(&name.replace('_', "-"), "pkgid").arg(name))?;
    let (_, version) = id.rsplit_once('@').context("a package id has no version")?;
    Ok(version.to_owned())
}

fn cargo_command(directory: &str, subcommand: &str) -> Command {
    let mut command = Command::new("cargo");
    command.current_dir(agents_directory().join(directory));
    command.args([subcommand, "--locked"]);
    command
}

fn agents_directory() -> PathBuf {
    repository_root().join("tools/benches/agents")
}

/// The command that starts the agent of a library.
pub(super) struct AgentCommand {
    pub(super) library: &'static str,
    command_line: Vec<PathBuf>,
    warm_up_ms: &'static str,
    _java_classes: Option<TempDir>,
}

impl AgentCommand {
    fn new(library: &'static str, command_line: impl Into<Vec<PathBuf>>) -> Self {
        Self {
            library,
            command_line: command_line.into(),
            warm_up_ms: "500",
            _java_classes: None,
        }
    }

    fn for_curator() -> Self {
        let jars = format!("{}/*", crate::jars_directory());
        let classes = compile_java(&agents_directory().join("CuratorRecipes.java"), &jars);
        let class_path = format!("{}:{jars}", classes.path().display());
        let command_line = ["java", "-cp", &class_path, "CuratorRecipes"].map(PathBuf::from);
        Self {
            warm_up_ms: "6000",
            _java_classes: Some(classes),
            ..Self::new("Curator", command_line)
        }
    }

    pub(super) fn start(
        &self,
        options: &BenchOptions,
        servers: &str,
        recipe: &str,
        path: &str,
    ) -> Result<AgentProcess> {
        let (program, arguments) = self.command_line.split_first().context("no program")?;
        let timeout_ms = if recipe == "lead" { "4000" } else { "30000" };
        // The warm-up must last until all waiters have joined.
        let warm_up_ms = if recipe.ends_with("-1000") {
            "5000"
        } else {
            self.warm_up_ms
        };
        let mut command = Command::new(program);
        command.args(arguments);
        command.args([servers, timeout_ms, recipe, path]);
        command.arg(if options.quick { "0" } else { warm_up_ms });
        command.arg(if options.quick { "500" } else { "2000" });
        AgentProcess::start(&mut command)
    }
}

/// A running agent. Dropping this kills the process.
pub(super) struct AgentProcess {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl AgentProcess {
    pub(super) fn start(command: &mut Command) -> Result<Self> {
        let stdout = NamedTempFile::new()?;
        let stderr = NamedTempFile::new()?;
        command.stdout(stdout.reopen()?).stderr(stderr.reopen()?);
        Ok(Self {
            child: command.spawn()?,
            stdout,
            stderr,
        })
    }

    pub(super) fn is_leader(&self) -> bool {
        fs::read(&self.stdout).is_ok_and(|output| output.starts_with(b"leads"))
    }

    /// Waits for the end of the agent, and records the values that it has printed.
    pub(super) fn record_values(mut self, results: &mut BenchmarkResults) -> Result<()> {
        let has_exited = || !matches!(self.child.try_wait(), Ok(None));
        wait_until("the agent exits", SESSION_AND_START_TIMEOUT / 2, has_exited);
        let errors = fs::read_to_string(&self.stderr)?;
        ensure!(self.child.wait()?.success(), "the agent failed: {errors}");
        for line in fs::read_to_string(&self.stdout)?.lines() {
            let (key, value) = line.split_once(' ').context("a line has no value")?;
            results.record_value(key, value.parse()?);
        }
        Ok(())
    }
}

impl Drop for AgentProcess {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}
