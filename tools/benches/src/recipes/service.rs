//! Measures the load of a service: one session and many tasks.

use anyhow::Result;
use zk_proto::CreateMode;
use zk_testkit::raw::{RawClient, create};
use zk_tests::ServerKind;

use super::agents::{AgentCommand, Agents};
use crate::BenchOptions;
use crate::client_loops::ITEM_BYTES;
use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT};
use crate::results::BenchmarkResults;

const ALL_LOADS: &str = "read write own-lock new-lock hot-lock semaphore counter put";
const ZOOKEEPER_CLIENT: &str = "zookeeper-client";
const PATH: &str = "/service";
/// The rates of single runs differ by a factor of up to three, so the report shows medians.
const RUNS: usize = 3;

pub(crate) fn measure_all(options: &BenchOptions, agents: &Agents, results: &mut BenchmarkResults) {
    // The runs of one load are minutes apart, so a short disturbance changes only one of them.
    for load in (0..options.scale_count(RUNS)).flat_map(|_| ALL_LOADS.split(' ')) {
        let name = format!("service-{load}");
        for agent in [&agents.curator, &agents.zookeeper_client, &agents.ours] {
            if agent.library == ZOOKEEPER_CLIENT && matches!(load, "semaphore" | "counter" | "put")
            {
                continue;
            }
            results.run_measurement(agent.library, &name, |results| {
                measure_load(options, agent, &name, results)
            });
        }
    }
}

fn measure_load(
    options: &BenchOptions,
    agent: &AgentCommand,
    name: &str,
    results: &mut BenchmarkResults,
) -> Result<()> {
    // Shared servers would delete the lock directories of one measurement during the next one.
    let mut servers = Deployment::start(options, ServerKind::Ours, 3)?;
    let address = servers.wait_for_follower()?;
    if matches!(name, "service-read" | "service-write") {
        let mut client = RawClient::connect(address, SESSION_AND_START_TIMEOUT)?;
        client.call_ok(create(PATH, Some(&[0; ITEM_BYTES]), CreateMode::Persistent))?;
    }
    let process = agent.start(options, &address.to_string(), name, PATH)?;
    process.record_values(results)
}
