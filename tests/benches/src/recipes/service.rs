//! Measures the load of a service: one session and many tasks. `service.md.in` is its section of
//! the report, and `readme.md.in` its table in the README.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use zk_proto::CreateMode;
use zk_testkit::raw::{RawClient, create};
use zk_tests::ServerKind;

use super::{AgentCommand, agents_directory};
use crate::client_loops::ITEM_BYTES;
use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT};
use crate::results::BenchmarkResults;
use crate::{BenchOptions, read_output, report, repository_root};

const TEMPLATE: &str = include_str!("service.md.in");
const README_TEMPLATE: &str = include_str!("readme.md.in");
const ALL_LOADS: &str = "read write own-lock new-lock hot-lock semaphore counter put";
const ZOOKEEPER_CLIENT: &str = "zookeeper-client";
const PATH: &str = "/service";
/// The rates of single runs differ by a factor of up to three, so the report shows medians.
const RUNS: usize = 5;

/// Replaces only this section of the report, and its table in the README.
pub(crate) fn measure_and_report(options: &BenchOptions) -> Result<()> {
    let mut results = BenchmarkResults::new(options.only.clone());
    let section = measure_section(options, &mut results)?;
    let page = repository_root().join(report::PAGE);
    let text = report::replace_section(&page, "service", &section)?;
    let root = report::create_output_root(options)?;
    let page = root.join(report::PAGE);
    fs::write(&page, text)?;
    println!("wrote {}", page.display());
    let readme = replace_readme_table(&repository_root().join("README.md"), &results)?;
    fs::write(root.join("README.md"), readme)?;
    results.ensure_no_failures()
}

/// The text of `readme`, with these results in its table of libraries.
pub(crate) fn replace_readme_table(readme: &Path, results: &BenchmarkResults) -> Result<String> {
    let table = report::fill_template(README_TEMPLATE, results);
    report::replace_section(readme, "service", &table)
}

/// Measures all loads, and returns their section of the report.
pub(crate) fn measure_section(
    options: &BenchOptions,
    results: &mut BenchmarkResults,
) -> Result<String> {
    for (name, text) in [
        ("machine", report::describe_machine(options)?),
        ("commit", report::describe_commit()),
        (
            "curator_version",
            report::read_jar_version("curator-recipes")?,
        ),
        ("zookeeper_client_version", read_zookeeper_client_version()?),
    ] {
        results.texts.insert(name.to_owned(), text);
    }
    let agents = [
        AgentCommand::for_curator(),
        AgentCommand::new(ZOOKEEPER_CLIENT, [build_zookeeper_client_agent(options)?]),
        AgentCommand::for_our_recipes()?,
    ];
    // The runs of one load are minutes apart, so a short disturbance changes only one of them.
    let runs = if options.quick { 1 } else { RUNS };
    for load in (0..runs).flat_map(|_| ALL_LOADS.split(' ')) {
        let name = format!("service-{load}");
        for agent in &agents {
            if agent.library == ZOOKEEPER_CLIENT && matches!(load, "semaphore" | "counter" | "put")
            {
                continue;
            }
            results.run_measurement(agent.library, &name, |results| {
                measure_load(options, agent, &name, results)
            });
        }
    }
    Ok(report::fill_template(TEMPLATE, results))
}

fn measure_load(
    options: &BenchOptions,
    agent: &AgentCommand,
    name: &str,
    results: &mut BenchmarkResults,
) -> Result<()> {
    // Shared servers would delete the lock directories of one measurement during the next one.
    let mut ensemble = Deployment::start(options, ServerKind::Ours, 3)?.ensemble;
    // A session on the leader writes faster, so the libraries must not choose their server.
    let leader = ensemble.wait_until_all_serve(SESSION_AND_START_TIMEOUT);
    let follower = ensemble.other_sids(leader).pop().context("no follower")?;
    let address = ensemble.address(follower);
    if matches!(name, "service-read" | "service-write") {
        let mut client = RawClient::connect(address, SESSION_AND_START_TIMEOUT)?;
        client.call_ok(create(PATH, Some(&[0; ITEM_BYTES]), CreateMode::Persistent))?;
    }
    let process = agent.start(options, &address.to_string(), name, PATH)?;
    process.record_values(results)
}

/// Returns the path of the binary.
fn build_zookeeper_client_agent(options: &BenchOptions) -> Result<PathBuf> {
    let target = repository_root().join("target/zookeeper-client-agent");
    let mut build = agent_cargo_command("build");
    build.arg("--target-dir").arg(&target);
    build.args((!options.quick).then_some("--release"));
    read_output(&mut build)?;
    let profile = if options.quick { "debug" } else { "release" };
    Ok(target.join(profile).join("zookeeper-client-agent"))
}

fn read_zookeeper_client_version() -> Result<String> {
    let id = read_output(agent_cargo_command("pkgid").arg(ZOOKEEPER_CLIENT))?;
    let (_, version) = id.rsplit_once('@').context("a package id has no version")?;
    Ok(version.to_owned())
}

fn agent_cargo_command(subcommand: &str) -> Command {
    let mut command = Command::new("cargo");
    command.current_dir(agents_directory().join(ZOOKEEPER_CLIENT));
    command.args([subcommand, "--locked"]);
    command
}
