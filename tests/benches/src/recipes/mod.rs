//! Measures `zk-recipes`, Curator and kazoo on the same three servers of this project.
//!
//! Each library has an *agent*, a program that measures one recipe. All agents do the work that
//! [`rust_agent`] describes.

pub(crate) mod job_queue;
mod rust_agent;
pub(crate) mod service;

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use tempfile::{NamedTempFile, TempDir};
use zk_proto::Response;
use zk_testkit::raw::{RawClient, get_data};
use zk_tests::{ServerKind, compile_java, python_interpreter, wait_until};

use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT};
use crate::results::{BenchmarkResults, to_millis};
use crate::{BenchOptions, repository_root};
pub(crate) use rust_agent::RustAgent;

const RECIPES: &str =
    "lock mutex semaphore queue-1 queue-16 queue-4-batch counter cache barrier config lead";

pub(crate) fn measure_all(options: &BenchOptions, results: &mut BenchmarkResults) -> Result<()> {
    let script = agents_directory().join("kazoo_recipes.py");
    let agents = [
        AgentCommand::for_curator(),
        AgentCommand::new("kazoo", [python_interpreter(), script]),
        AgentCommand::for_our_recipes()?,
    ];
    let servers = Deployment::start(options, ServerKind::Ours, 3)?;
    servers.create_znodes(options.scale_count(10_000))?;
    for recipe in RECIPES.split(' ') {
        for agent in &agents {
            let library = agent.library;
            let is_ours_only = recipe.ends_with("-batch") || (options.quick && recipe != "mutex");
            if is_ours_only && library != "zk-recipes" {
                continue;
            }
            let path = match recipe {
                "cache" => "/filled".to_owned(),
                _ => format!("/{recipe}-{library}"),
            };
            let start_agent = || agent.start(options, &servers.connect_string(), recipe, &path);
            results.run_measurement(library, recipe, |results| {
                if recipe != "lead" {
                    return start_agent()?.record_values(results);
                }
                let time = measure_takeover(&servers, &path, start_agent)?;
                results.record_value("ms", to_millis(time));
                Ok(())
            });
        }
    }
    Ok(())
}

/// Kills the leader of an election. Returns the time until the other candidate leads.
fn measure_takeover(
    servers: &Deployment,
    path: &str,
    start_agent: impl Fn() -> Result<AgentProcess>,
) -> Result<Duration> {
    let leader = start_agent()?;
    wait_until("a candidate leads", SESSION_AND_START_TIMEOUT, || {
        leader.is_leader()
    });
    let successor = start_agent()?;
    let mut client = RawClient::connect(servers.ensemble.address(1), SESSION_AND_START_TIMEOUT)?;
    wait_until(
        "the election has two candidates",
        SESSION_AND_START_TIMEOUT,
        || {
            let election = client.call_ok(get_data(path));
            matches!(election, Ok(Response::Data(_, stat)) if stat.num_children == 2)
        },
    );
    drop(leader);
    let killed_at = Instant::now();
    wait_until("the successor leads", SESSION_AND_START_TIMEOUT, || {
        successor.is_leader()
    });
    Ok(killed_at.elapsed())
}

fn agents_directory() -> PathBuf {
    repository_root().join("tests/benches/agents")
}

/// The command that starts the agent of a library.
struct AgentCommand {
    library: &'static str,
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

    fn for_our_recipes() -> Result<Self> {
        let command_line = [std::env::current_exe()?, "recipe-agent".into()];
        Ok(Self::new("zk-recipes", command_line))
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

    fn start(
        &self,
        options: &BenchOptions,
        servers: &str,
        recipe: &str,
        path: &str,
    ) -> Result<AgentProcess> {
        let (program, arguments) = self.command_line.split_first().context("no program")?;
        let timeout_ms = if recipe == "lead" { "4000" } else { "30000" };
        let mut command = Command::new(program);
        command.args(arguments);
        command.args([servers, timeout_ms, recipe, path]);
        command.arg(if options.quick { "0" } else { self.warm_up_ms });
        command.arg(if options.quick { "500" } else { "2000" });
        AgentProcess::start(&mut command)
    }
}

/// A running agent. Dropping this kills the process.
struct AgentProcess {
    child: Child,
    stdout: NamedTempFile,
    stderr: NamedTempFile,
}

impl AgentProcess {
    fn start(command: &mut Command) -> Result<Self> {
        let (stdout, stderr) = (NamedTempFile::new()?, NamedTempFile::new()?);
        command.stdout(stdout.reopen()?).stderr(stderr.reopen()?);
        Ok(Self {
            child: command.spawn()?,
            stdout,
            stderr,
        })
    }

    fn is_leader(&self) -> bool {
        fs::read(&self.stdout).is_ok_and(|output| output.starts_with(b"leads"))
    }

    /// Waits for the end of the agent, and records the values that it has printed.
    fn record_values(mut self, results: &mut BenchmarkResults) -> Result<()> {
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
