//! Writes that must apply to the znodes that the client has read, and not to their successors.
//!
//! A znode that is deleted and created again starts at version 0, so a late write with a version
//! can succeed on data that the client has never seen. Only the czxid tells the two znodes apart.
//! `zk-server` checks it inside the transaction. Apache's server cannot, so the caller chooses a
//! [`CzxidFallback`].

use zk_proto::inheritance::AclRole;
use zk_proto::path::join;
use zk_proto::{OpCode, Stat, Zxid};

use super::commit_once::AppliedTxn;
use super::owned::OwnedNode;
use super::txn::{Txn, TxnResult};
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;

/// Begins the name of a [pin](CzxidFallback::Pin).
pub const PIN_PREFIX: &str = ".zk-pin-";

const REPLACED_HINT: &str = "another client has deleted this znode and created it again, and this \
                             write has replaced the new data; read it, and repair it";

/// How to protect the first of the [`ReadNodes`] if the server cannot check a czxid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CzxidFallback {
    /// The transaction relies on its versions.
    None,
    /// The call fails with an unknown outcome if its reply shows that it has set another znode.
    Report,
    /// The client creates a *pin*, which is an ephemeral child with a unique name, and then
    /// compares the czxid. The transaction deletes the pin. Nobody can delete the znode without its
    /// pin, so the transaction succeeds only on that znode.
    ///
    /// This costs three round trips, and one more for an ACL that the client has not cached.
    /// If the znode can have no pin, this is [`Self::Report`].
    Pin,
}

/// The znodes from whose data a transaction was computed.
#[derive(Debug, Clone)]
pub struct ReadNodes {
    zk: Handle,
    nodes: Vec<ReadNode>,
    fallback: CzxidFallback,
}

#[derive(Debug, Clone)]
struct ReadNode {
    path: String,
    czxid: Zxid,
    is_ephemeral: bool,
}

impl ReadNodes {
    /// Returns an empty set.
    #[must_use]
    pub fn new(zk: &Handle, fallback: CzxidFallback) -> Self {
        Self {
            zk: zk.clone(),
            nodes: Vec::new(),
            fallback,
        }
    }

    /// Adds the znode that had this Stat.
    #[must_use]
    pub fn with(mut self, path: &str, stat: &Stat) -> Self {
        self.nodes.push(ReadNode {
            path: path.to_owned(),
            czxid: stat.czxid,
            is_ephemeral: stat.ephemeral_owner != 0,
        });
        self
    }

    /// Applies the transaction exactly once, unless one of the znodes was deleted meanwhile.
    ///
    /// # Errors
    /// [`ErrorKind::BadVersion`] or [`ErrorKind::NoNode`] if it was. Otherwise as
    /// [`Txn::commit_once`].
    pub async fn commit_once(&self, txn: &Txn) -> Result<()> {
        let Some(first) = self.nodes.first() else {
            return txn.commit_once_without_results().await;
        };
        // The server is known in most cases. A refused attempt would let the caller's next request
        // overtake the write.
        if !self.zk.session().info().lacks_extensions() {
            match self.commit_with_checks(txn).await {
                Err(error) if is_addition_refused(&error) => {}
                committed => return committed,
            }
        }

        if self.fallback == CzxidFallback::Pin {
            let pin = self.try_pin(first).await;
            if let Some(pin) = pin.map_err(|error| error.with_outcome(Outcome::NotApplied))? {
                let with_pin = txn.clone().release(&pin);
                match with_pin.commit_once_without_results().await {
                    Err(error) if is_addition_refused(&error) => {}
                    committed => return committed,
                }
            }
        }
        let applied = txn.apply_once().await?;
        if self.fallback != CzxidFallback::None && self.has_set_successor(first, txn, &applied) {
            let (path, kind) = (Some(first.path.clone()), ErrorKind::BadVersion);
            let error = Error::new(OpCode::MULTI, path, kind, Outcome::Unknown);
            return Err(error.with_hint(REPLACED_HINT));
        }
        Ok(())
    }

    async fn commit_with_checks(&self, txn: &Txn) -> Result<()> {
        let check = |node: &ReadNode| self.zk.check_czxid(&node.path, node.czxid);
        let checked = txn.clone().prepend_ops(self.nodes.iter().map(check));
        let committed = checked.commit_once_without_results().await;
        committed.map_err(|error| error.without_first_ops(self.nodes.len()))
    }

    /// Returns `None` if the znode's kind, its ACL or a quota allows no pin.
    async fn try_pin(&self, node: &ReadNode) -> Result<Option<OwnedNode>> {
        if node.is_ephemeral {
            return Ok(None);
        }
        let id = self.zk.shared_state().random.uuid();
        let path = join(&node.path, &format!("{PIN_PREFIX}{id}"));
        let create = async {
            // The servers check the permission first, so this fails if the pin would have to stay.
            self.zk.delete(&*path).optional().await?;
            let pin = self.zk.create(&*path, "").role(AclRole::Member);
            pin.ephemeral().owned().await
        };
        let pin = match create.await {
            Err(error) if is_pin_refused(&error) => return Ok(None),
            pin => pin?,
        };
        let stat = self.zk.exists(&*node.path).await?;
        if stat.is_none_or(|stat| stat.czxid != node.czxid) {
            let (path, kind) = (Some(node.path.clone()), ErrorKind::BadVersion);
            return Err(Error::not_applied(OpCode::MULTI, path, kind));
        }
        Ok(Some(pin))
    }

    fn has_set_successor(&self, node: &ReadNode, txn: &Txn, applied: &AppliedTxn) -> bool {
        let AppliedTxn::WithReply { results, .. } = applied else {
            return false;
        };
        let path = self.zk.prepend_chroot_unchecked(node.path.clone());
        txn.ops().iter().zip(results).any(|(op, result)| {
            matches!(result, TxnResult::Set(stat) if op.path() == path && stat.czxid != node.czxid)
        })
    }
}

/// Whether the server lacks an added operation, or that operation makes the request too long.
fn is_addition_refused(error: &Error) -> bool {
    use ErrorKind::{RequestTooLong, Unimplemented};
    matches!(error.kind(), Unimplemented | RequestTooLong { .. })
        && error.outcome() == Outcome::NotApplied
}

fn is_pin_refused(error: &Error) -> bool {
    use ErrorKind::{NoAuth, QuotaExceeded};
    matches!(error.kind(), NoAuth | QuotaExceeded)
}
