//! Creates znodes whose names are used again. Retrying a plain create after a lost reply could
//! bring back a znode that another client has deleted since.

use zk_client::{ErrorKind, Handle, Outcome};

use crate::error::Result;

/// Creates an empty znode at most once, unless it exists. Returns `false` if its parent is missing.
/// The caller has sent a sync, because a server that lags may still have an earlier znode.
pub(crate) async fn create_once(zk: &Handle, path: &str) -> Result<bool> {
    if is_present(zk, path).await? {
        return Ok(true);
    }
    let create = zk.txn().create(path, "");
    match create.commit_once_without_results().await {
        Ok(()) => Ok(true),
        // The transaction has no key any more. If the znode is missing, either the request was
        // lost or another client has deleted the znode, so only the caller can decide to repeat it.
        Err(error) if error.outcome() == Outcome::Unknown => match read_presence(zk, path).await {
            Some(true) => Ok(true),
            Some(false) | None => Err(error.into()),
        },
        Err(error) if error.kind() == ErrorKind::NodeExists => Ok(true),
        Err(error) if error.kind() == ErrorKind::NoNode => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Whether the znode exists after all earlier writes. `None` if the servers do not answer.
pub(crate) async fn read_presence(zk: &Handle, path: &str) -> Option<bool> {
    zk.sync(path).await.ok()?;
    is_present(zk, path).await.ok()
}

async fn is_present(zk: &Handle, path: &str) -> Result<bool> {
    match zk.exists(path).await {
        // Only a znode that exists has an ACL that can refuse the request.
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(true),
        stat => Ok(stat?.is_some()),
    }
}
