//! Reads many znodes with few requests.

use futures::StreamExt;
use futures::future::join_all;
use zk_proto::Zxid;

use super::pipeline::pipeline;
use super::read::Node;
use super::txn::ReadResult;
use crate::error::Result;
use crate::handle::Handle;

/// The most reads in one request. Even znodes of 1 MiB then fill only half of the default limits
/// for a reply, of the client and of `zk-server`.
pub const READS_PER_REQUEST_MAX: usize = 32;

/// A znode and the zxid of its reply. An error has that zxid too.
pub type NodeReply = Result<(Node, Zxid)>;

/// See [`Handle::get_all`].
pub(crate) async fn get_all(zk: &Handle, paths: &[String]) -> Vec<NodeReply> {
    // The client closes its connection after a reply that is too long.
    let largest_nodes = zk.shared_state().max_reply_bytes / zk.max_request_bytes().max(1) / 2;
    let batches = paths.chunks(largest_nodes.clamp(1, READS_PER_REQUEST_MAX));
    let reads = Vec::from_iter(batches.map(|batch| get_batch(zk, batch)));
    pipeline(reads).concat().await
}

/// Reads each znode alone if the server refuses the batch, as it may do after a change of its
/// limits.
async fn get_batch(zk: &Handle, paths: &[String]) -> Vec<NodeReply> {
    if paths.len() > 1
        && let Some(nodes) = get_together(zk, paths).await
    {
        return nodes;
    }
    join_all(
        paths
            .iter()
            .map(|path| zk.get(path).into_future().with_zxid()),
    )
    .await
}

async fn get_together(zk: &Handle, paths: &[String]) -> Option<Vec<NodeReply>> {
    let reads = paths.iter().fold(zk.read_txn(), |txn, path| txn.get(path));
    let (results, zxid) = reads.into_future().with_zxid().await.ok()?;
    let nodes = results.into_iter().filter_map(|result| match result {
        Ok(ReadResult::Node(node)) => Some(Ok((node, zxid))),
        Ok(ReadResult::Children(_)) => None,
        Err(error) => Some(Err(error.with_zxid(zxid))),
    });
    Some(Vec::from_iter(nodes)).filter(|nodes| nodes.len() == paths.len())
}
