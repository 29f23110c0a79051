//! Measures the load of a service: one session and many tasks. All libraries run on `zk-server`,
//! and the other ones also on Apache's server.

use std::process::Command;

use anyhow::Result;
use zk_proto::CreateMode;
use zk_testkit::raw::{RawClient, create};
use zk_tests::{ServerKind, binary_path};

use super::agents::{AgentCommand, Agents};
use crate::client_loops::ITEM_BYTES;
use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT};
use crate::results::BenchmarkResults;
use crate::servers::warm_up;
use crate::{BenchOptions, RUNS, read_output};

const ALL_LOADS: &str = "read write own-lock new-lock hot-lock semaphore counter put";
const ZOOKEEPER_CLIENT: &str = "zookeeper-client";
const PATH: &str = "/service";

pub(crate) fn measure_all(options: &BenchOptions, agents: &Agents, results: &mut BenchmarkResults) {
    // Fresh servers of Apache would need a warm-up of more than a minute for each run.
    let mut apache = None;
    results.run_measurement("Apache", "service", |results| {
        let servers = Deployment::start(options, ServerKind::Apache, 3)?;
        warm_up(options, &servers, results)?;
        apache = Some(servers);
        Ok(())
    });

    // The runs of one load are minutes apart, so a short disturbance changes only one of them.
    for load in (0..options.scale_count(RUNS)).flat_map(|_| ALL_LOADS.split(' ')) {
        let name = format!("service-{load}");
        for agent in [&agents.curator, &agents.zookeeper_client, &agents.ours] {
            if agent.library == ZOOKEEPER_CLIENT && matches!(load, "semaphore" | "counter" | "put")
            {
                continue;
            }
            results.run_measurement(agent.library, &name, |results| {
                let mut servers = Deployment::start(options, ServerKind::Ours, 3)?;
                measure_load(options, &mut servers, agent, &name, results)
            });
            if let Some(servers) = &mut apache
                && agent.library != agents.ours.library
            {
                let product = format!("{}-on-Apache", agent.library);
                results.run_measurement(&product, &name, |results| {
                    measure_load(options, servers, agent, &name, results)?;
                    delete_znodes(servers)
                });
            }
        }
    }
}

fn measure_load(
    options: &BenchOptions,
    servers: &mut Deployment,
    agent: &AgentCommand,
    name: &str,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let address = servers.wait_for_follower()?;
    if matches!(name, "service-read" | "service-write") {
        let mut client = RawClient::connect(address, SESSION_AND_START_TIMEOUT)?;
        client.call_ok(create(PATH, Some(&[0; ITEM_BYTES]), CreateMode::Persistent))?;
    }
    let process = agent.start(options, &address.to_string(), name, PATH)?;
    process.record_values(results)
}

/// Otherwise the servers would delete the lock directories of one run during the next one.
fn delete_znodes(servers: &Deployment) -> Result<()> {
    let mut command = Command::new(binary_path("zk"));
    command.args(["--server", &servers.connect_string(), "deleteall", PATH]);
    read_output(&mut command).map(drop)
}
