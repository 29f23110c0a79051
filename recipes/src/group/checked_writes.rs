//! Writes to the znode with a given czxid, whose name other clients use too. `zk-server` checks the
//! czxid in the transaction. Apache's server cannot, and changes any znode at the path.

use bytes::Bytes;
use zk_client::ops::CreateOwned;
use zk_client::{ErrorKind, OwnedNode, SessionRef, Stat, Txn, TxnResult, Zxid};

use crate::error::Result;
use crate::support::attempts::{Attempt, repeat};

/// Deletes a znode and creates its successor, in one transaction. Returns `None` if the znode is
/// gone. The delete has no version, because a busy owner would change it before each attempt.
pub(super) async fn replace_node(
    session: &SessionRef,
    path: &str,
    czxid: Zxid,
    create: CreateOwned,
) -> zk_client::Result<Option<OwnedNode>> {
    let replace = |txn: Txn| txn.delete(path).own(create.clone()).into_future();
    write_if_present(session, path, czxid, replace).await
}

/// Sets the data of a znode. Returns `None` if the znode is gone.
pub(super) async fn set_node(
    session: &SessionRef,
    path: &str,
    czxid: Zxid,
    data: Bytes,
) -> Result<Option<Stat>> {
    let set = |txn: Txn| txn.set(path, data.clone()).into_future();
    let attempt = || async {
        let results = write_if_present(session, path, czxid, set).await?;
        Ok(match results.as_deref() {
            None => Attempt::Done(None),
            Some([.., TxnResult::Set(stat)]) => Attempt::Done(Some(*stat)),
            Some(_) => unreachable!("the client checks that the results match the operations"),
        })
    };
    repeat(session, attempt).await
}

async fn write_if_present<T, F: Future<Output = zk_client::Result<T>>>(
    session: &SessionRef,
    path: &str,
    czxid: Zxid,
    write: impl Fn(Txn) -> F,
) -> zk_client::Result<Option<T>> {
    let written = match write(session.txn().op(session.check_czxid(path, czxid))).await {
        Err(error) if is_check_refused(&error) => write(session.txn()).await,
        written => written,
    };
    match written {
        Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::BadVersion) => Ok(None),
        written => written.map(Some),
    }
}

/// The check is an extension, and needs the permission to read the znode.
fn is_check_refused(error: &zk_client::Error) -> bool {
    match error.kind() {
        ErrorKind::Unimplemented => true,
        ErrorKind::NoAuth => error.txn_index() == Some(0),
        _ => false,
    }
}
