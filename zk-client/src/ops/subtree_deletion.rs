//! Deletes a subtree, and keeps count of what is gone, so that an error can say so.

use std::iter::zip;

use futures::future::join_all;
use futures::{StreamExt, TryStreamExt};
use zk_proto::OpCode;

use super::pipeline::{PIPELINE_DEPTH, pipeline};
use super::txn::Txn;
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;

/// Servers refuse to delete these znodes, but not the znodes below them.
const UNDELETABLE_PATHS: [&str; 4] = ["/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"];

/// How often the client deletes a subtree again because other clients have added znodes.
const DELETE_ATTEMPTS_MAX: u32 = 8;

/// The most deletes in one transaction.
const BATCH_DELETES_MAX: usize = 1000;

/// The length of a delete in a transaction, without its path.
const DELETE_OVERHEAD_BYTES: usize = 17;

/// The most unanswered transactions of one deletion. The client's other requests wait behind them.
const BATCHES_IN_FLIGHT_MAX: usize = 8;

/// See [`Handle::delete_all`].
pub(super) async fn delete_subtree(zk: &Handle, top: String) -> Result<()> {
    let absolute = zk.prepend_chroot(OpCode::DELETE, top.clone())?;
    if UNDELETABLE_PATHS.contains(&absolute.as_str()) {
        let kind = ErrorKind::BadArguments(
            "no client can delete this znode, so nothing was deleted; name the znodes below it",
        );
        return Err(Error::not_applied(OpCode::DELETE, Some(top), kind));
    }
    let mut deletion = Deletion {
        zk,
        deleted_count: 0,
        has_unknown_outcome: false,
    };
    let result = deletion.delete_subtree(&top).await;
    result.map_err(|error| deletion.add_progress(error))
}

struct Deletion<'a> {
    zk: &'a Handle,
    /// The znodes whose deletion a server has confirmed.
    deleted_count: usize,
    /// Whether a write without a reply may have deleted further znodes.
    has_unknown_outcome: bool,
}

impl Deletion<'_> {
    async fn delete_subtree(&mut self, top: &str) -> Result<()> {
        let Err(error) = self.zk.delete_all_atomically(top).await else {
            return Ok(());
        };
        self.on_failed_write(&error);
        match error.kind() {
            ErrorKind::Unimplemented | ErrorKind::NotEmpty => self.delete_in_batches(top).await,
            _ => Err(error),
        }
    }

    /// Lists the subtree and deletes it, until no other client has added a znode in between.
    async fn delete_in_batches(&mut self, top: &str) -> Result<()> {
        let mut attempts = 0;
        loop {
            let paths = self.zk.walk(top).map_ok(|visited| visited.path);
            let mut paths: Vec<_> = match paths.try_collect().await {
                Err(error) if error.kind() == ErrorKind::NoNode => return Ok(()),
                paths => paths?,
            };
            // Children come before their parents. The servers apply the requests in this order.
            paths.reverse();
            attempts += 1;
            match self.delete_paths(&paths).await? {
                None => return Ok(()),
                Some(error) if attempts == DELETE_ATTEMPTS_MAX => {
                    let outcome = error.outcome();
                    return Err(error.for_outer_operation(OpCode::DELETE, top.into(), outcome));
                }
                Some(_) => {}
            }
        }
    }

    /// Deletes these znodes in order. It continues after a znode that has other children, and
    /// returns the last such error.
    async fn delete_paths(&mut self, paths: &[String]) -> Result<Option<Error>> {
        let mut not_empty = None;
        for batches in split_into_batches(self.zk, paths).chunks(BATCHES_IN_FLIGHT_MAX) {
            for batch in self.commit_batches(batches).await? {
                for paths in batch.chunks(PIPELINE_DEPTH) {
                    not_empty = self.delete_one_by_one(paths).await?.or(not_empty);
                }
            }
        }
        Ok(not_empty)
    }

    /// Sends one transaction for each batch. Returns the batches whose znodes may remain.
    async fn commit_batches<'p>(&mut self, batches: &[&'p [String]]) -> Result<Vec<&'p [String]>> {
        let mut commits = Vec::new();
        for batch in batches {
            let txn = batch.iter().fold(self.zk.txn(), Txn::delete);
            commits.push(async move { txn.await.map(drop) });
        }
        let results: Vec<_> = pipeline(commits).collect().await;
        let mut remaining = Vec::new();
        let mut failure = None;
        for (batch, result) in zip(batches, results) {
            let Err(error) = result else {
                self.deleted_count += batch.len();
                continue;
            };
            self.on_failed_write(&error);
            remaining.push(*batch);
            if error.outcome() == Outcome::Unknown && !self.zk.is_retry_enabled() {
                failure.get_or_insert(error);
            }
        }
        failure.map_or(Ok(remaining), Err)
    }

    /// Like [`delete_paths`](Self::delete_paths), with one request for each znode. So a znode that
    /// is already deleted stops no other one, and an error is that of a `delete`. This waits for
    /// all replies, because the servers also apply the deletes behind a refused one.
    async fn delete_one_by_one(&mut self, paths: &[String]) -> Result<Option<Error>> {
        let deletes = Vec::from_iter(paths.iter().map(|path| self.zk.delete(path).into_future()));
        let mut not_empty = None;
        let mut failure = None;
        for result in join_all(deletes).await {
            let Err(error) = result else {
                self.deleted_count += 1;
                continue;
            };
            self.on_failed_write(&error);
            match error.kind() {
                ErrorKind::NoNode => {}
                ErrorKind::NotEmpty => not_empty = Some(error),
                _ => _ = failure.get_or_insert(error),
            }
        }
        failure.map_or(Ok(not_empty), Err)
    }

    fn on_failed_write(&mut self, error: &Error) {
        self.has_unknown_outcome |= error.outcome() == Outcome::Unknown;
    }

    /// Converts the error of one request into the error of the whole deletion.
    fn add_progress(&self, error: Error) -> Error {
        let at_least = match self.has_unknown_outcome {
            true => "at least ",
            false => "",
        };
        match self.deleted_count {
            0 if self.has_unknown_outcome => error.with_outcome(Outcome::Unknown),
            0 => error.with_outcome(Outcome::NotApplied),
            count => error.with_applied_part(format!(
                "the subtree is partly deleted: {at_least}{count} of its znodes are gone"
            )),
        }
    }
}

/// Splits paths into the parts that one transaction deletes.
fn split_into_batches<'p>(zk: &Handle, mut paths: &'p [String]) -> Vec<&'p [String]> {
    // The servers need more bytes for a transaction than the client for its request.
    let bytes_max = zk.shared_state().max_request_bytes / 2;
    let mut batches = Vec::new();
    while !paths.is_empty() {
        let mut bytes = 0;
        let fitting = paths.iter().take(BATCH_DELETES_MAX).take_while(|path| {
            bytes += DELETE_OVERHEAD_BYTES + zk.root().len() + path.len();
            bytes <= bytes_max
        });
        let (batch, rest) = paths.split_at(fitting.count().max(1));
        batches.push(batch);
        paths = rest;
    }
    batches
}
