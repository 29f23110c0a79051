//! Deletes znodes whose names are used again. Retrying a plain delete after a lost reply could
//! delete a znode that another client has created since.

use zk_client::{ErrorKind, Handle, Zxid};

use crate::error::Result;
use crate::support::attempts::{Attempt, RetryExt, repeat};

/// Deletes the znode that is at this path now, if there is one.
pub(crate) async fn delete_if_exists(zk: &Handle, path: &str) -> Result<()> {
    let zk = zk.retrying();
    zk.sync(path).await?;
    match zk.exists(path).await? {
        Some(stat) => delete_unless_newer(&zk, path, stat.czxid).await,
        None => Ok(()),
    }
}

/// Deletes a znode, unless it was created after the transaction `newest`. The check and the delete
/// are two requests. So if another client replaces the znode between them, this can still delete
/// the new one.
pub(crate) async fn delete_unless_newer(zk: &Handle, path: &str, newest: Zxid) -> Result<()> {
    let zk = &zk.until_answered();
    let mut is_first_attempt = true;
    repeat(zk, || {
        let needs_sync = !is_first_attempt;
        is_first_attempt = false;
        async move {
            if needs_sync {
                // The client may have moved to a server that has not applied the last delete yet.
                zk.sync(path).await?;
            }
            try_delete_unless_newer(zk, path, newest).await
        }
    })
    .await
}

async fn try_delete_unless_newer(zk: &Handle, path: &str, newest: Zxid) -> Result<Attempt<()>> {
    let found = zk.exists(path).await?;
    let Some(stat) = found.filter(|stat| stat.czxid <= newest) else {
        return Ok(Attempt::Done(()));
    };

    // The version keeps the client from retrying this delete by itself, without the check above.
    match zk.delete(path).version(stat.version).optional().await {
        Ok(_) => Ok(Attempt::Done(())),
        Err(error) if error.kind() == ErrorKind::BadVersion => Ok(Attempt::Conflict),
        Err(error) => Err(error.into()),
    }
}
