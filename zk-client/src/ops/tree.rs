//! Operations on a znode with its parents, or with everything below it.

use std::iter::zip;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use zk_proto::{ExtendedOp, MultiOp, OpCode, Request, Stat};

use super::create::Parents;
use super::parents::is_present;
use super::pending::OverloadPolicy;
use super::pipeline::pipeline;
use super::read::send_path_request;
use super::txn::{Txn, TxnResult, is_extension_refused, mismatched_results_error};
use super::write::Delete;
use crate::codec::IntoData;
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;

/// How often the client deletes a subtree again because other clients have added znodes.
const DELETE_ATTEMPTS_MAX: u32 = 8;

/// The most deletes in one transaction.
const BATCH_DELETES_MAX: usize = 1000;

/// The length of a delete in a transaction, without its path.
const DELETE_OVERHEAD_BYTES: usize = 17;

/// The most unanswered transactions of one deletion. The client's other requests wait behind them.
const BATCHES_IN_FLIGHT_MAX: usize = 8;

impl Handle {
    /// Creates a persistent znode without data, and its parents, if they do not exist.
    ///
    /// # Errors
    /// As [`create`](Self::create), but never [`ErrorKind::NodeExists`].
    pub async fn ensure(&self, path: impl Into<String>) -> Result<()> {
        let path = path.into();
        let mut retry = self.retry();
        loop {
            if is_present(self.exists(&path).await)? {
                return Ok(());
            }
            let derived = self.with_derived_acl().await?;
            let create = self.create(&path, "").acl(derived.acl());
            match create.parents(Parents::Persistent).await {
                Ok(_) => {
                    derived.on_directory_created(&self.prepend_chroot_unchecked(path));
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::NodeExists => return Ok(()),
                // The next iteration shows whether the znode exists.
                Err(error) if error.outcome() == Outcome::Unknown && self.is_retry_enabled() => {
                    retry.back_off_after(error).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Replaces the data of a znode, and first creates the znode without data if it does not exist.
    /// Both are one transaction, so a new znode has version 1. With `zk-server`, this is one round
    /// trip.
    ///
    /// ```
    /// # zk_testkit::run_example(async |zk, _| {
    /// assert_eq!(zk.create_or_set("/state", "on").await?.version, 1);
    /// assert_eq!(zk.create_or_set("/state", "off").await?.version, 2);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// As [`create`](Self::create) and [`set`](Self::set), but never [`ErrorKind::NodeExists`].
    pub async fn create_or_set(
        &self,
        path: impl Into<String>,
        data: impl IntoData,
    ) -> Result<Stat> {
        let path = path.into();
        let data = data.into_data();
        let MultiOp::Create(create) = self.create(&path, "").into_multi_op()? else {
            unreachable!("a create stays a create");
        };
        let txn = self.txn().extended(ExtendedOp::CreateIfNotExists(create));
        match set_after_create(txn, &path, &data).await {
            // Also, the client may have permission to set the znode, but not to create it.
            Err(error) if is_extension_refused(&error) => {}
            result => return result,
        }

        loop {
            match self.set(&path, data.clone()).await {
                Err(error) if error.kind() == ErrorKind::NoNode => {}
                result => return result,
            }
            match set_after_create(self.txn().create(&path, ""), &path, &data).await {
                Err(error) if error.kind() == ErrorKind::NodeExists => {}
                result => return result,
            }
        }
    }

    /// Deletes a znode and everything below it, if it exists.
    ///
    /// With `zk-server`, this is one transaction if the subtree fits into one: about 20,000 znodes
    /// with short paths. Otherwise, and with Apache's server, other clients can see a partly
    /// deleted subtree, and a part can remain after an error.
    ///
    /// # Cost
    /// If one transaction is not enough, the client lists the subtree with a [`walk`](Self::walk),
    /// and keeps all paths. It then deletes up to 1,000 znodes in each transaction. If the server
    /// refuses a transaction, the client deletes those znodes one by one.
    ///
    /// # Errors
    /// As [`delete`](Self::delete), but never [`ErrorKind::NoNode`]. [`ErrorKind::NotEmpty`] if
    /// other clients keep adding znodes.
    pub async fn delete_all(&self, path: impl Into<String>) -> Result<()> {
        let top = path.into();
        match self.delete_all_atomically(&top).await {
            Err(error)
                if matches!(error.kind(), ErrorKind::Unimplemented | ErrorKind::NotEmpty) =>
            {
                self.delete_in_batches(top).await
            }
            result => result,
        }
    }

    /// Lists the subtree and deletes it, until no other client has added a znode in between.
    async fn delete_in_batches(&self, top: String) -> Result<()> {
        let mut attempts = 0;
        loop {
            let paths = self.walk(&top).map_ok(|visited| visited.path);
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
                    return Err(error.for_outer_operation(OpCode::DELETE, top, Outcome::Unknown));
                }
                Some(_) => {}
            }
        }
    }

    /// Deletes these znodes in order. It continues after a znode that has other children, and
    /// returns the last such error.
    async fn delete_paths(&self, paths: &[String]) -> Result<Option<Error>> {
        let mut not_empty = None;
        for batches in self.split_into_batches(paths).chunks(BATCHES_IN_FLIGHT_MAX) {
            for batch in self.commit_batches(batches).await? {
                not_empty = self.delete_one_by_one(batch).await?.or(not_empty);
            }
        }
        Ok(not_empty)
    }

    /// Splits paths into the parts that one transaction deletes.
    fn split_into_batches<'a>(&self, mut paths: &'a [String]) -> Vec<&'a [String]> {
        // The servers need more bytes for a transaction than the client for its request.
        let bytes_max = self.shared_state().max_request_bytes / 2;
        let mut batches = Vec::new();
        while !paths.is_empty() {
            let mut bytes = 0;
            let fitting = paths.iter().take(BATCH_DELETES_MAX).take_while(|path| {
                bytes += DELETE_OVERHEAD_BYTES + self.root().len() + path.len();
                bytes <= bytes_max
            });
            let (batch, rest) = paths.split_at(fitting.count().max(1));
            batches.push(batch);
            paths = rest;
        }
        batches
    }

    /// Sends one transaction for each batch. Returns the batches whose znodes may remain.
    async fn commit_batches<'a>(&self, batches: &[&'a [String]]) -> Result<Vec<&'a [String]>> {
        let mut commits = Vec::new();
        for batch in batches {
            let txn = batch.iter().fold(self.txn(), Txn::delete);
            commits.push(async move { txn.await.map(drop) });
        }
        let results: Vec<_> = pipeline(commits).collect().await;
        let mut remaining = Vec::new();
        for (batch, result) in zip(batches, results) {
            match result {
                Ok(()) => {}
                Err(error) if error.outcome() == Outcome::Unknown && !self.is_retry_enabled() => {
                    return Err(error);
                }
                Err(_) => remaining.push(*batch),
            }
        }
        Ok(remaining)
    }

    /// Like [`delete_paths`](Self::delete_paths), with one request for each znode. So a znode that
    /// is already deleted stops no other one, and an error is that of a `delete`.
    async fn delete_one_by_one(&self, paths: &[String]) -> Result<Option<Error>> {
        let deletes: Vec<_> = paths.iter().map(|path| self.delete(path)).collect();
        let mut results = pipeline(deletes.into_iter().map(Delete::optional));
        let mut not_empty = None;
        while let Some(result) = results.next().await {
            match result {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::NotEmpty => not_empty = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(not_empty)
    }
}

/// Adds a set to a transaction with one create, and sends it.
async fn set_after_create(create: Txn, path: &str, data: &Bytes) -> Result<Stat> {
    let results = create.set(path, data.clone()).await?;
    match results.as_slice() {
        [_, TxnResult::Set(stat)] => Ok(*stat),
        _ => Err(mismatched_results_error()),
    }
}

/// See [`Handle::delete_all_atomically`].
pub(crate) async fn delete_all_atomically(zk: &Handle, path: String) -> Result<()> {
    let request = |path| {
        let count_max = u32::MAX;
        Request::Extended(Box::new(ExtendedOp::RemoveRecursive { path, count_max }))
    };
    let reply = send_path_request(
        zk.clone(),
        OpCode::REMOVE_RECURSIVE,
        path,
        None,
        OverloadPolicy::Wait,
        request,
        |_, _| Some(()),
    );
    reply.await
}
