//! Reads the results of an applied transaction from the tree, after its reply was lost.
//!
//! Most results follow from the operation itself. For the others, the zxid of the transaction is
//! the proof: a znode that it has created has this zxid as its `czxid`, and a znode that it was the
//! last to set has it as its `mzxid`.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
use zk_proto::path::parent_of;
use zk_proto::{CreateMode, MultiOp, Zxid};

use super::create::parse_sequence_number;
use super::listing::DirectorySearch;
use super::pipeline::{PIPELINE_DEPTH, pipeline};
use super::retry::RetryPolicy;
use super::txn::{Txn, TxnResult};
use crate::error::{ErrorKind, Result};
use crate::handle::Handle;

/// Returns one result for each operation. `zxid` is that of the transaction, if it is known.
///
/// This never fails, because the caller must learn that the transaction was applied.
pub(super) async fn read_lost_results(txn: &Txn, zxid: Option<Zxid>) -> Vec<TxnResult> {
    let handle = txn.handle();
    let mut results: Vec<_> = txn
        .ops()
        .iter()
        .map(|op| known_result(handle, op))
        .collect();
    let Some(zxid) = zxid else {
        return results;
    };

    let mut sequential_creates = BTreeMap::<_, Vec<_>>::new();
    let mut fixed_paths = BTreeSet::new();
    let mut last_sets = BTreeMap::new();
    for (op, result) in txn.ops().iter().zip(&mut results) {
        if is_sequential_create(op) {
            sequential_creates
                .entry(op.path())
                .or_default()
                .push(result);
        } else if matches!(op, MultiOp::Create(_)) {
            fixed_paths.insert(op.path());
        } else if matches!(op, MultiOp::SetData { .. }) {
            last_sets.insert(op.path(), result);
        }
    }

    // The reads end with the session. The number of lost connections has a limit too, because a
    // long list can be their cause.
    let policy = RetryPolicy::until_answered().max_connection_losses(CONNECTION_LOSSES_MAX);
    let zk = handle.session().without_chroot().with_retry(policy);
    for (prefix, creates) in sequential_creates {
        let paths = find_sequential_znodes(&zk, prefix, creates.len(), zxid, &fixed_paths).await;
        let paths = log_failed_read(paths).unwrap_or_default();
        for (result, path) in creates.into_iter().zip(paths) {
            *result = TxnResult::created(handle, prefix, path);
        }
    }
    let reads: Vec<_> = last_sets.keys().map(|path| zk.exists(*path)).collect();
    let stats = pipeline(reads.into_iter().map(IntoFuture::into_future));
    let stats: Vec<_> = stats.collect().await;
    for (result, stat) in last_sets.into_values().zip(stats) {
        if let Some(stat) = log_failed_read(stat).filter(|stat| stat.mzxid == zxid) {
            *result = TxnResult::Set(stat);
        }
    }
    results
}

/// The result of an applied operation, as far as it is known without a read.
fn known_result(handle: &Handle, op: &MultiOp) -> TxnResult {
    match op {
        MultiOp::Create(create) if !is_sequential_create(op) => {
            TxnResult::created(handle, &create.path, create.path.clone())
        }
        MultiOp::Delete { .. } => TxnResult::Deleted,
        MultiOp::Check { .. } => TxnResult::Checked,
        MultiOp::Create(_) | MultiOp::SetData { .. } | MultiOp::Extended(_) => {
            TxnResult::Unavailable
        }
    }
}

fn is_sequential_create(op: &MultiOp) -> bool {
    matches!(op, MultiOp::Create(create) if create.mode().is_some_and(CreateMode::is_sequential))
}

/// Returns the paths of the `count` znodes that transaction `zxid` has created with this prefix, in
/// the order of their creation. Returns `None` if one is missing, because nothing then shows which
/// operation has created which of the others. The transaction has also created the `fixed_paths`.
async fn find_sequential_znodes(
    zk: &Handle,
    prefix: &str,
    count: usize,
    zxid: Zxid,
    fixed_paths: &BTreeSet<&str>,
) -> Result<Option<Vec<String>>> {
    let search = DirectorySearch::begin(zk, parent_of(prefix));
    let listing = &search.list_after(zxid).await?;
    let mut candidates = BTreeSet::new();
    for path in listing.paths_with_prefix(prefix) {
        if let Some(number) = parse_sequence_number(prefix, &path)
            && !fixed_paths.contains(path.as_str())
        {
            // After an overflow, the numbers are negative.
            candidates.insert((number.cast_unsigned(), path));
        }
    }

    // The znodes are among the newest ones, so the search begins there.
    let reads = stream::iter(candidates.into_iter().rev());
    let reads = reads.map(|(_, path)| async move { (listing.stat(zk, &path).await, path) });
    let mut reads = reads.buffered(count.clamp(READS_AHEAD_MIN, PIPELINE_DEPTH));
    let mut paths = Vec::new();
    let mut older_siblings = 0;
    while older_siblings < OLDER_SIBLINGS_MAX
        && let Some((stat, path)) = reads.next().await
    {
        match stat {
            Ok(Some(stat)) if stat.czxid == zxid => paths.push(path),
            Ok(Some(stat)) if stat.czxid < zxid => older_siblings += 1,
            Err(error) if error.kind() != ErrorKind::NoAuth => return Err(error),
            // The znode is gone, or it belongs to another transaction or to another user.
            Ok(_) | Err(_) => {}
        }
        if paths.len() == count {
            paths.reverse();
            return Ok(Some(paths));
        }
    }
    Ok(None)
}

fn log_failed_read<T>(read: Result<Option<T>>) -> Option<T> {
    read.unwrap_or_else(|error| {
        tracing::warn!(target: "zk_client", %error, "cannot read a result whose reply was lost");
        None
    })
}

const CONNECTION_LOSSES_MAX: u32 = 4;
/// The search ends after this many older siblings. A single older sibling is not enough, because a
/// client may have chosen a name with a high number for it.
const OLDER_SIBLINGS_MAX: u32 = 32;
/// The search usually needs only the newest znodes, so a full pipeline would mostly read in vain.
const READS_AHEAD_MIN: usize = 32;
