//! Lets one directory grow in this process. The clock of the thread shows the CPU time of each
//! step, without the time in which other processes run.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use rustix::time::{ClockId, clock_gettime};
use zk_proto::{Acl, CreateTxn, OpCode, SessionId, Txn, TxnHeader, Xid};
use zk_server_core::tree::{Tree, TreeOptions};

use super::tree::{
    CREATES_PER_MULTI, MULTIS_PER_BLOCK, TOP_PATHS, creates_of_multi, time_ms_of_multi,
    zxid_of_multi,
};
use crate::results::{BenchmarkResults, to_millis};

/// Applies only the multis of the large table.
pub(super) fn measure_growth(children: usize, results: &mut BenchmarkResults) -> Result<()> {
    let mut tree = tree_with_top();
    let mut longest_step = Duration::ZERO;
    for block in 1..children.div_ceil(CREATES_PER_MULTI) {
        let multi = block * MULTIS_PER_BLOCK;
        let step = apply_multi(&mut tree, multi, creates_of_multi(multi));
        longest_step = longest_step.max(step);
    }
    ensure!(tree.node_count() >= children, "creates have failed");
    results.record_value("children", children as f64);
    results.record_value("longest_step_ms", to_millis(longest_step));
    Ok(())
}

/// The tree after multi 0, which also creates the znodes above the tables.
pub(super) fn tree_with_top() -> Tree {
    let mut tree = Tree::new(TreeOptions::default());
    let mut creates = Vec::from(TOP_PATHS.map(|path| (path.to_owned(), [].as_slice())));
    creates.extend(creates_of_multi(0));
    apply_multi(&mut tree, 0, creates);
    tree
}

/// Returns the CPU time that the tree has taken.
pub(super) fn apply_multi(
    tree: &mut Tree,
    multi: usize,
    creates: Vec<(String, &'static [u8])>,
) -> Duration {
    let header = TxnHeader {
        session: SessionId(1),
        cxid: Xid(1),
        zxid: zxid_of_multi(multi),
        time_ms: time_ms_of_multi(multi),
        op: OpCode::MULTI,
    };
    let parts = creates.into_iter().map(|(path, data)| {
        let create = CreateTxn {
            path,
            data: Some(Bytes::from_static(data)),
            acl: vec![Acl::open()],
            ephemeral: false,
            parent_cversion: -1,
        };
        (OpCode::CREATE, Txn::Create(create))
    });
    let txn = Txn::Multi(parts.collect());
    let before = thread_cpu_time();
    tree.apply(&header, &txn);
    thread_cpu_time() - before
}

fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.try_into().expect("CPU time is not negative")
}
