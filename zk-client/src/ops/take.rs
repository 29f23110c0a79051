//! Removes or claims the oldest children of a znode.
//!
//! `zk-server` chooses the children itself, so consumers never conflict. With Apache's server, the
//! client lists the children, reads the oldest ones, and deletes or claims them in one transaction
//! that checks their versions. If another client was faster, the client begins again.

use std::collections::BTreeSet;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use zk_proto::inheritance::AclRole;
use zk_proto::path::join;
use zk_proto::{Acl, ChildEntry, ExtendedOp, OpCode, Reader, Zxid};

use super::owned::OwnedNode;
use super::retry::RetryPolicy;
use super::txn::{Txn, is_extension_refused, mismatched_results_error};
use super::{Child, Node};
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;

/// Removes the oldest sequential children of a znode, and returns their names and contents. Each
/// child goes to exactly one caller, also after a lost reply. The result is empty if there is none.
///
/// With `zk-server`, this is one round trip and never conflicts. A copy of the result stays in the
/// idempotency key until its next use. With Apache's server, each call lists all children, and
/// tries again if another client is faster.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// zk.ensure("/jobs").await?;
/// zk.create("/jobs/job-", "resize").sequential().await?;
/// let taken = zk.take("/jobs", "job-").await?;
/// assert_eq!(taken[0].1.data, "resize");
/// # Ok(()) });
/// ```
///
/// Errors are those of [`Txn::commit_once`](crate::Txn::commit_once). If you drop the future,
/// children may be removed or claimed.
#[derive(Debug, Clone)]
#[must_use = "a request is sent by .await"]
pub struct Take {
    handle: Handle,
    /// Its paths are those of the handle.
    take: zk_proto::Take,
}

/// The name and the content of each child.
type TakenChildren = Vec<(String, Node)>;

/// The result of the extended request.
struct TakeReply {
    children: Vec<Child>,
    zxid: Zxid,
    /// The ACL of the receipt.
    acl: Vec<Acl>,
}

impl Take {
    /// Sets the maximum number of children to take. The server takes fewer if their data is large.
    /// Default: 1.
    pub fn max_count(mut self, count: u32) -> Self {
        self.take.count_max = count;
        self
    }

    /// The server sends only the name of a claimed child. Returns `None` if another client has
    /// deleted that child since.
    async fn with_content(&self, child: Child) -> Result<Option<(String, Node)>> {
        let node = match child.node {
            Some(node) => Some(node),
            None => {
                let path = join(&self.take.path, &child.name);
                let zk = self.handle.with_retry(RetryPolicy::until_answered());
                zk.get(path).optional().await?
            }
        };
        Ok(node.map(|node| (child.name, node)))
    }

    /// Sends the extended request. Returns `None` if the server lacks or refuses it, or if there is
    /// no key for its receipt.
    async fn commit(&self, zk: &Handle) -> Result<Option<TakeReply>> {
        let absolute = |path: &String| self.handle.prepend_chroot(OpCode::TAKE, path.clone());
        let take = zk_proto::Take {
            path: absolute(&self.take.path)?,
            claims: self.take.claims.as_ref().map(absolute).transpose()?,
            ..self.take.clone()
        };
        let txn = zk.txn().extended(ExtendedOp::Take(take));
        let apply = |txn: Txn| async move {
            let mut retry = txn.handle().retry();
            txn.apply_with_key(&mut retry).await
        };
        let (applied, acl) = match txn.apply_with_receipt(&self.take.path, apply).await {
            Ok((Some(applied), acl)) => (applied, acl),
            Err(error) if !is_extension_refused(&error) => return Err(error),
            Ok((None, _)) | Err(_) => return Ok(None),
        };
        let receipt = decode_receipt(&applied.into_receipt()?);
        let (children, zxid) = receipt.ok_or_else(mismatched_results_error)?;
        Ok(Some(TakeReply {
            children,
            zxid,
            acl,
        }))
    }

    async fn run(self) -> Result<TakenChildren> {
        loop {
            // The reason for a refusal can pass, and a listed child loses against other takes.
            let mut taken = self.in_one_request().await?.map(|(children, _)| children);
            if taken.is_none() {
                let names = self.list_oldest().await?;
                taken = self.take_listed(names).await?;
            }
            if let Some(children) = taken {
                return Ok(children);
            }
        }
    }

    async fn list_oldest(&self) -> Result<Vec<String>> {
        let zk = &self.handle;
        let take = &self.take;
        zk.sync(&take.path).await?;
        let mut names = zk.children(&take.path).await?.names;
        let claims = match &take.claims {
            Some(claims) if take.claim_acl.is_some() => Some(zk.children(claims).await?),
            Some(claims) => zk.children(claims).optional().await?,
            None => None,
        };
        let claimed: BTreeSet<_> = claims.into_iter().flat_map(|claims| claims.names).collect();
        names.retain(|name| take.selects(name) && !claimed.contains(name));
        // After an overflow, the numbers are negative.
        let number = |name: &String| name.get(take.prefix.len()..)?.parse().ok();
        names.sort_by_cached_key(|name| number(name).map(i32::cast_unsigned));
        names.truncate((take.count_max as usize).min(LISTED_COUNT_MAX));
        Ok(names)
    }

    /// Returns `None` if another client was faster.
    async fn take_listed(&self, names: Vec<String>) -> Result<Option<TakenChildren>> {
        let zk = &self.handle;
        let take = &self.take;
        let mut reads = Vec::new();
        for name in names {
            reads.push((zk.get(join(&take.path, &name)).optional(), name));
        }

        let mut txn = zk.txn();
        let mut taken = Vec::new();
        for (read, name) in reads {
            let Some(node) = read.await? else {
                return Ok(None);
            };
            let path = join(&take.path, &name);
            let version = node.stat.version;
            txn = match take.claims.as_ref().filter(|_| take.claim_acl.is_some()) {
                Some(claims) => {
                    let claim = zk
                        .create(join(claims, &name), zk_proto::Take::CLAIM_DATA)
                        .ephemeral();
                    txn.check(path, Some(version)).op(claim)
                }
                None => txn.op(zk.delete(path).version(version)),
            };
            taken.push((name, node));
        }
        match txn.commit_once().await {
            Ok(_) => Ok(Some(taken)),
            Err(error) if error.outcome() == Outcome::Unknown => Err(error),
            Err(error) => match error.kind() {
                ErrorKind::NoNode | ErrorKind::BadVersion | ErrorKind::NodeExists => Ok(None),
                _ => Err(error),
            },
        }
    }
}

#[doc(hidden)]
impl Take {
    /// Skips each child whose name exists below `claims`.
    pub fn skip_claimed(mut self, claims: impl Into<String>) -> Self {
        self.take.claims = Some(claims.into());
        self
    }

    /// Like [`skip_claimed`](Self::skip_claimed), but leaves the children, and creates an ephemeral
    /// znode with the name of each below `claims`, as Curator's queues do with a `lockPath`.
    /// The contents need one more round trip. If that fails, the claims stay.
    pub fn claim(mut self, claims: impl Into<String>) -> Self {
        self.take.claim_acl = Some(self.handle.acl().to_vec());
        self.skip_claimed(claims)
    }

    /// Takes the children only if one request can do that. Returns `None` otherwise, for callers
    /// that have a better way than to list all children. A removed child keeps its readers if the
    /// caller puts it back with the returned ACL.
    ///
    /// # Errors
    /// As [`Txn::commit_once`](crate::Txn::commit_once).
    pub async fn in_one_request(&self) -> Result<Option<(TakenChildren, Vec<Acl>)>> {
        let Some(TakeReply { children, acl, .. }) = self.commit(&self.handle).await? else {
            return Ok(None);
        };
        let reads = children.into_iter().map(|child| self.with_content(child));
        let children = try_join_all(reads).await?;
        Ok(Some((children.into_iter().flatten().collect(), acl)))
    }

    /// Like [`claim`](Self::claim) and [`in_one_request`](Self::in_one_request), but returns the
    /// claims, in the order of the children. They are [members](AclRole::Member) of the recipe, and
    /// their Stats have no times.
    ///
    /// # Errors
    /// As [`Txn::commit_once`](crate::Txn::commit_once).
    ///
    /// # Cancel safety
    /// If you drop the future, claims may stay until the session ends.
    pub async fn claim_in_one_request(self, claims: &str) -> Result<Option<Vec<OwnedNode>>> {
        let session = self.handle.live_session().await?;
        let Some(_in_progress) = session.info().recipe_nodes.begin_create() else {
            return Err(Error::not_applied(OpCode::MULTI, None, ErrorKind::Closed));
        };
        let mut take = self.skip_claimed(claims);
        take.take.claim_acl = Some(session.acl_for(AclRole::Member));
        let Some(TakeReply { children, zxid, .. }) = take.commit(&session).await? else {
            return Ok(None);
        };
        let data = zk_proto::Take::CLAIM_DATA;
        let nodes = children.iter().map(|child| {
            let path = join(claims, &child.name);
            OwnedNode::with_fixed_name(session.clone(), path, &data, zxid, 0)
        });
        Ok(Some(nodes.collect()))
    }
}

/// A receipt contains the children, and then the zxid of the transaction.
fn decode_receipt(receipt: &bytes::Bytes) -> Option<(Vec<Child>, Zxid)> {
    let mut reader = Reader::new(receipt);
    let entries = ChildEntry::decode_all(&mut reader).ok()?;
    let children = entries.into_iter().map(Child::from_entry).collect();
    let zxid = Zxid(reader.i64().ok()?);
    Some((children, zxid))
}

impl IntoFuture for Take {
    type Output = Result<TakenChildren>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.run().boxed()
    }
}

impl Handle {
    /// Removes the oldest child whose name is `prefix` and a sequence number.
    pub fn take(&self, path: impl Into<String>, prefix: impl Into<String>) -> Take {
        let take = zk_proto::Take {
            path: path.into(),
            prefix: prefix.into(),
            count_max: 1,
            bytes_max: u32::try_from(self.shared_state().max_reply_bytes / 2).unwrap_or(u32::MAX),
            claims: None,
            claim_acl: None,
            receipt: String::new(),
        };
        Take {
            handle: self.clone(),
            take,
        }
    }
}

/// The most children that one transaction of ordinary operations takes.
const LISTED_COUNT_MAX: usize = 1000;
