//! Lets the tree grow further, through the multis that a client would send.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use zk_proto::{Create, CreateMode, MultiOp, MultiResult, OpCode, Request, Response};
use zk_testkit::raw::{RawClient, create_op};
use zk_tests::ServerKind;

use super::tree::{GeneratedTree, MULTIS_PER_BLOCK, ZNODES_PER_BLOCK, creates_of_multi};
use super::writers::connect_sessions;
use super::{TreeSubject, cpu_time};
use crate::deployment::{Deployment, JAVA_OPTIONS_FOR_MEMORY};
use crate::results::BenchmarkResults;
use crate::{BenchOptions, run_in_threads};

const MEASURED_BLOCKS: usize = 300;
const REPLAYED_BLOCKS: usize = 500;

pub(super) fn measure_creates(
    subject: &TreeSubject<'_>,
    servers: &mut Deployment,
    results: &mut BenchmarkResults,
) -> Result<()> {
    let ensemble = &servers.ensemble;
    let servers_cpu_time = || -> Result<Duration> {
        let sids = ensemble.sids().into_iter();
        sids.map(|sid| cpu_time(ensemble.process(sid).pid())).sum()
    };
    let blocks = subject.options.scale_count(MEASURED_BLOCKS);
    let warm_up_blocks = match subject.kind {
        ServerKind::Ours => blocks / 10,
        ServerKind::Apache => blocks,
    };
    let mut sessions = connect_sessions(&ensemble.addresses())?;
    let first_measured = subject.tree.blocks() + warm_up_blocks;
    create_blocks(&mut sessions, subject.tree.blocks()..first_measured)?;

    let cpu_before = servers_cpu_time()?;
    let started = Instant::now();
    create_blocks(&mut sessions, first_measured..first_measured + blocks)?;
    let creates = (blocks * ZNODES_PER_BLOCK) as f64;
    results.record_value("per_second", creates / started.elapsed().as_secs_f64());
    let cpu = servers_cpu_time()? - cpu_before;
    results.record_value("cpu_micros", cpu.as_secs_f64() * 1e6 / creates);
    Ok(())
}

/// Measures a restart whose time is that of the log, because the snapshot is small.
pub(super) fn measure_replay(options: &BenchOptions, results: &mut BenchmarkResults) -> Result<()> {
    let mut server = Deployment::new(options, ServerKind::Ours, 1, JAVA_OPTIONS_FOR_MEMORY);
    let no_snapshots = i32::MAX.to_string();
    server
        .ensemble
        .configure(1, |settings| settings.set("snapCount", &no_snapshots));
    let tree = GeneratedTree::new(ZNODES_PER_BLOCK);
    tree.write_snapshot(server.ensemble.data_dir(1))?;
    server.start_servers()?;
    let blocks = options.scale_count(REPLAYED_BLOCKS);
    let mut sessions = connect_sessions(&server.ensemble.addresses())?;
    create_blocks(&mut sessions, tree.blocks()..tree.blocks() + blocks)?;
    server.ensemble.kill(1);
    let micros = server.start_servers()?.as_secs_f64() * 1e6;
    results.record_value("micros", micros / (blocks * ZNODES_PER_BLOCK) as f64);
    Ok(())
}

/// One session sends a whole block, because its later multis need the directories of the second.
fn create_blocks(sessions: &mut [RawClient], blocks: Range<usize>) -> Result<()> {
    let session_count = sessions.len();
    run_in_threads(sessions.iter_mut().enumerate(), |(index, session)| {
        let mut own_blocks = blocks.clone().skip(index).step_by(session_count);
        own_blocks.try_for_each(|block| create_block(session, block))
    })?;
    Ok(())
}

fn create_block(session: &mut RawClient, block: usize) -> Result<()> {
    let multis = block * MULTIS_PER_BLOCK..(block + 1) * MULTIS_PER_BLOCK;
    session.send(&Vec::from_iter(multis.clone().map(multi_request)))?;
    for multi in multis {
        let is_created = |result: &MultiResult| matches!(result, MultiResult::Create(_));
        match session.receive()?.into_result() {
            Ok(Response::Multi(created)) if created.iter().all(is_created) => {}
            reply => bail!("multi {multi} failed: {reply:?}"),
        }
    }
    Ok(())
}

fn multi_request(multi: usize) -> Request {
    let ops = creates_of_multi(multi).into_iter().map(|(path, data)| {
        MultiOp::Create(Create {
            op: OpCode::CREATE,
            ..create_op(&path, Some(data), CreateMode::Persistent)
        })
    });
    Request::Multi(ops.collect())
}
