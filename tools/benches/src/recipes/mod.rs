//! Measures `zk-recipes` and other libraries on three servers of this project, behind a
//! [`DelayProxy`]. All [`agents`] do the work that [`rust_agent`] describes.

pub(crate) mod agents;
mod delay_proxy;
pub(crate) mod job_queue;
mod rust_agent;
pub(crate) mod service;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use zk_proto::Response;
use zk_testkit::raw::{RawClient, get_data};
use zk_tests::{ServerKind, wait_until};

use crate::deployment::{Deployment, SESSION_AND_START_TIMEOUT, to_connect_string};
use crate::results::{BenchmarkResults, percentile, to_millis};
use crate::{BenchOptions, RUNS};
use agents::{AgentCommand, AgentProcess, Agents};
use delay_proxy::DelayProxy;
pub(crate) use rust_agent::RustAgent;

const ROUND_TRIP_SAMPLES: usize = 500;

pub(crate) fn measure_all(options: &BenchOptions, agents: &Agents, results: &mut BenchmarkResults) {
    for _ in 0..options.scale_count(RUNS) {
        measure_each_once(options, agents, results);
    }
}

fn measure_each_once(options: &BenchOptions, agents: &Agents, results: &mut BenchmarkResults) {
    results.run_measurement("proxy", "recipe-round-trip", |results| {
        results.record_value("ms", to_millis(measure_round_trip(options)?));
        Ok(())
    });
    let groups: [(_, &[_]); _] = [
        (
            "lock mutex semaphore queue-1 queue-16 counter cache barrier config lead",
            &[&agents.curator, &agents.kazoo, &agents.ours],
        ),
        (
            "mutex-10 mutex-1000",
            &[&agents.zookeeper_client, &agents.ours],
        ),
        (
            "election-10 election-1000 queue-4-batch rollout",
            &[&agents.ours],
        ),
    ];
    for (recipes, agents) in groups {
        for recipe in recipes.split(' ') {
            for agent in agents {
                // Unless it has a filter, a quick run tests the other libraries with one recipe.
                let is_skippable = agent.library != "zk-recipes" && !recipe.starts_with("mutex");
                if is_skippable && options.quick && options.only.is_none() {
                    continue;
                }
                results.run_measurement(agent.library, &format!("recipe-{recipe}"), |results| {
                    measure_recipe(options, agent, recipe, results)
                });
            }
        }
    }
}

/// The median time of a read through the proxy.
fn measure_round_trip(options: &BenchOptions) -> Result<Duration> {
    let server = Deployment::start(options, ServerKind::Ours, 1)?;
    let proxy = DelayProxy::start(&server.ensemble.addresses())?;
    let address = proxy.addresses().first().context("no server")?;
    let mut client = RawClient::connect(*address, SESSION_AND_START_TIMEOUT)?;
    let mut times = Vec::new();
    for _ in 0..ROUND_TRIP_SAMPLES {
        let started = Instant::now();
        client.call_ok(get_data("/"))?;
        times.push(started.elapsed());
    }
    percentile(times, 50)
}

fn measure_recipe(
    options: &BenchOptions,
    agent: &AgentCommand,
    recipe: &str,
    results: &mut BenchmarkResults,
) -> Result<()> {
    // On shared servers, the sessions of one measurement would expire during the next one.
    let servers = Deployment::start(options, ServerKind::Ours, 3)?;
    let path = if recipe == "cache" {
        servers.create_znodes(options.scale_count(10_000))?;
        "/filled"
    } else {
        "/recipe"
    };
    let proxy = DelayProxy::start(&servers.ensemble.addresses())?;
    let start_agent = || agent.start(options, &to_connect_string(proxy.addresses()), recipe, path);
    if recipe != "lead" {
        return start_agent()?.record_values(results);
    }
    let time = measure_takeover(&servers, path, start_agent)?;
    results.record_value("ms", to_millis(time));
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
