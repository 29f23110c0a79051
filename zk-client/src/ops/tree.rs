//! Operations on a znode with its parents, or with everything below it.

use bytes::Bytes;
use zk_proto::{ExtendedOp, MultiOp, OpCode, Request, Stat};

use super::create::Parents;
use super::parents::is_present;
use super::pending::OverloadPolicy;
use super::read::send_path_request;
use super::subtree_deletion::delete_subtree;
use super::txn::{Txn, TxnResult, is_extension_refused, mismatched_results_error};
use crate::codec::IntoData;
use crate::error::{ErrorKind, Outcome, Result};
use crate::handle::Handle;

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
            match self.create(&path, "").parents(Parents::Persistent).await {
                Ok(_) => return Ok(()),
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
    /// other clients keep adding znodes. [`ErrorKind::BadArguments`] for the root of the whole tree
    /// and the servers' own znodes, before anything is deleted.
    ///
    /// The outcome is [`Outcome::NotApplied`] only if no znode was deleted. Otherwise the message
    /// says how many are gone.
    pub async fn delete_all(&self, path: impl Into<String>) -> Result<()> {
        delete_subtree(self, path.into()).await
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
