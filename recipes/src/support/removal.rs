//! Deletes znodes whose names are used again. Retrying a plain delete after a lost reply could
//! delete a znode that another client has created since.

use zk_client::{ErrorKind, Handle, Stat, Zxid};

use crate::error::Result;
use crate::support::attempts::{Attempt, RetryExt, repeat};

/// Deletes a znode, unless it was created after the transaction `newest`. The check and the delete
/// are two requests. So if another client replaces the znode between them, this can still delete
/// the new one.
pub(crate) async fn delete_unless_newer(zk: &Handle, path: &str, newest: Zxid) -> Result<()> {
    delete_version(zk, path, newest, None).await.map(drop)
}

/// Like [`delete_unless_newer`], for the znode with this Stat. Returns `false` if the znode stays,
/// because another client has written it since.
pub(crate) async fn delete_unless_changed(zk: &Handle, path: &str, stat: &Stat) -> Result<bool> {
    delete_version(zk, path, stat.czxid, Some(stat.version)).await
}

/// Returns `false` if the znode has another version than the expected one.
async fn delete_version(
    zk: &Handle,
    path: &str,
    newest: Zxid,
    version: Option<i32>,
) -> Result<bool> {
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
            try_delete_version(zk, path, newest, version).await
        }
    })
    .await
}

async fn try_delete_version(
    zk: &Handle,
    path: &str,
    newest: Zxid,
    version: Option<i32>,
) -> Result<Attempt<bool>> {
    let found = zk.exists(path).await?;
    let Some(stat) = found.filter(|stat| stat.czxid <= newest) else {
        return Ok(Attempt::Done(true));
    };
    if version.is_some_and(|version| version != stat.version) {
        return Ok(Attempt::Done(false));
    }

    // The version keeps the client from retrying this delete by itself, without the check above.
    match zk.delete(path).version(stat.version).optional().await {
        Ok(_) => Ok(Attempt::Done(true)),
        Err(error) if error.kind() == ErrorKind::BadVersion => Ok(Attempt::Conflict),
        Err(error) => Err(error.into()),
    }
}
