//! Sends a write whose ACL has the scheme `inherit` (ADR 31).
//!
//! `zk-server` copies the ACL itself. If a server lacks or refuses that, the client reads the ACLs,
//! applies the same rule, and sends an ordinary write. Only this way can meet a hidden hash.

use std::collections::BTreeMap;
use std::sync::Arc;

use zk_proto::inheritance::{AclInheritance, AclRole, USER_PERMS};
use zk_proto::path::parent_of;
use zk_proto::{Acl, ErrorCode, Id, MultiOp, MultiResult, OpCode, Perms, Request, Response};

use super::acl_copy::{AclCopy, HIDDEN_HASH_HINT};
use super::pending::{ConvertResponseFn, OutgoingRequest, OverloadPolicy, Pending};
use super::retry::Deadline;
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;

/// If the client reads the ACLs, the request gets its position in the session's order only when the
/// caller polls the future.
pub(super) fn send<T: Send + 'static>(
    mut outgoing: OutgoingRequest,
    zk: Handle,
    on_overload: OverloadPolicy,
    convert: ConvertResponseFn<T>,
) -> Pending<T> {
    let deadline = Deadline::after(outgoing.timeout.or(zk.timeout()));
    // Apache's server refuses an extended operation whatever the ACLs are.
    let is_extended = |op| matches!(op, &MultiOp::Extended(_));
    let needs_extensions = multi_ops(&outgoing.request).iter().any(is_extended);
    let first_reply = (needs_extensions || !zk.session().info().lacks_extensions()).then(|| {
        let mut first = OutgoingRequest::new(Arc::clone(&outgoing.request), outgoing.timeout);
        first.has_recovery = outgoing.has_recovery;
        first.send_unchanged(zk.clone(), on_overload, |_, response| Some(response))
    });
    Pending::from_future(async move {
        if let Some(reply) = first_reply {
            match reply.await_reply().await {
                Err(error) if needs_extensions || !is_refusal(&error) => return Err(error),
                Ok((response, zxid)) if !has_refusal(&outgoing.request, &response) => {
                    let value = convert(&zk, response).expect("the reply fits its request");
                    return Ok((value, zxid));
                }
                _ => {}
            }
        }
        // The reads are a large future, which most calls do not need.
        let resolved = Box::pin(resolve_request(&zk, Arc::make_mut(&mut outgoing.request)));
        let resolved = deadline.run_with_timeout(resolved).await;
        resolved.ok_or_else(|| outgoing.unsent_error(&zk, ErrorKind::Timeout))??;
        outgoing.timeout = deadline.remaining();
        let reply = outgoing.send_unchanged(zk, OverloadPolicy::Wait, convert);
        reply.await_reply().await
    })
}

/// Whether the server lacks the scheme, or does not copy this ACL for this client.
pub(super) fn is_refusal(error: &Error) -> bool {
    let is_refused = [ErrorKind::Unimplemented, ErrorKind::InvalidAcl].contains(error.kind());
    is_refused && error.outcome() == Outcome::NotApplied
}

/// Like [`is_refusal`], for the reply to a multi.
fn has_refusal(request: &Request, response: &Response) -> bool {
    let Response::Multi(results) = response else {
        return false;
    };
    let is_invalid = |result| matches!(result, &MultiResult::Error(ErrorCode::INVALID_ACL));
    let mut results = multi_ops(request).iter().zip(results);
    results.any(|(op, result)| is_invalid(result) && op.inheritance().is_some())
}

pub(super) fn multi_ops(request: &Request) -> &[MultiOp] {
    match request {
        Request::Multi(ops) => ops,
        _ => &[],
    }
}

/// Replaces each inherited ACL of the request.
async fn resolve_request(zk: &Handle, request: &mut Request) -> Result<()> {
    match request {
        Request::Multi(ops) => resolve_multi(zk, ops).await?,
        Request::Create(create) => {
            create.acl = resolve_acl(zk, &create.acl, parent_of(&create.path)).await?;
        }
        Request::SetAcl { path, acl, .. } => *acl = resolve_acl(zk, acl, path).await?,
        _ => {}
    }
    Ok(())
}

/// Returns the ordinary ACL for a new child of the absolute path `parent`. Fails with
/// [`ErrorKind::NoNode`] if that is missing.
pub(super) async fn resolve_acl(zk: &Handle, acl: &[Acl], parent: &str) -> Result<Vec<Acl>> {
    let Some(inheritance) = AclInheritance::parse(acl) else {
        return Ok(acl.to_vec());
    };
    let acls = VisibleAcls::read(zk, &[(inheritance, parent)]).await?;
    acls.resolve(zk, &inheritance, parent)
}

async fn resolve_multi(zk: &Handle, ops: &mut [MultiOp]) -> Result<()> {
    let targets = ops
        .iter()
        .filter_map(|op| Some((op.inheritance()?, parent_of(op.path()))));
    let mut acls = VisibleAcls::read(zk, &Vec::from_iter(targets)).await?;
    let paths = Vec::from_iter(ops.iter().map(|op| op.path().to_owned()));
    for (index, op) in ops.iter_mut().enumerate() {
        let MultiOp::Create(create) = op else {
            continue;
        };
        if let Some(inheritance) = AclInheritance::parse(&create.acl) {
            let resolved = acls.resolve(zk, &inheritance, parent_of(&create.path));
            create.acl = resolved.map_err(|error| {
                // A server would report a missing original at the operation that deletes it.
                let is_gone = !acls.by_path.contains_key(inheritance.source);
                let is_original = |path: &String| is_gone && path == inheritance.source;
                error.with_txn_index(paths.iter().position(is_original).unwrap_or(index))
            })?;
        }
        // A later operation can create a child of this znode.
        let entry = acls.by_path.entry(create.path.clone());
        entry.or_insert_with(|| Some(create.acl.clone()));
    }
    Ok(())
}

/// The ACLs of some znodes, as the server shows them to this client.
pub(super) struct VisibleAcls {
    /// Has the znodes that exist. `None` stands for an ACL that the client may not read.
    pub(super) by_path: BTreeMap<String, Option<Vec<Acl>>>,
    logins: Vec<Id>,
}

impl VisibleAcls {
    /// Reads the source and the parent of each new znode, in one round trip.
    pub(super) async fn read(zk: &Handle, targets: &[(AclInheritance<'_>, &str)]) -> Result<Self> {
        let reader = zk.without_chroot().with_recovery(true);
        // An item must follow a change that another server has reported as done. A lock does not
        // wait for the leader twice.
        let is_item = |role| matches!(role, AclRole::Item | AclRole::Job);
        let has_items = targets.iter().any(|(acl, _)| is_item(acl.role));
        let sync = has_items.then(|| reader.without_retry().sync("/").into_future());
        let mut reads = BTreeMap::new();
        for (inheritance, parent) in targets {
            for path in [inheritance.source, parent] {
                if !path.is_empty() && !reads.contains_key(path) {
                    reads.insert(path, reader.get_acl(path).into_future());
                }
            }
        }
        // The write is not sent yet, whatever has become of a read.
        let not_applied = |error: Error| error.with_outcome(Outcome::NotApplied);
        if let Some(sync) = sync {
            sync.await.map_err(not_applied)?;
        }
        let mut by_path = BTreeMap::new();
        for (path, read) in reads {
            let acl = match read.await {
                Ok((acl, _)) => Some(acl),
                Err(error) if error.kind() == ErrorKind::NoAuth => None,
                Err(error) if error.kind() == ErrorKind::NoNode => continue,
                Err(error) => return Err(not_applied(error)),
            };
            by_path.insert(path.to_owned(), acl);
        }
        let entries = Vec::from_iter(by_path.values().flatten().flatten().cloned());
        let logins = zk.read_logins_for(&entries).await.map_err(not_applied)?;
        Ok(Self { by_path, logins })
    }

    /// Returns the ordinary ACL for a new child of `parent`.
    pub(super) fn resolve(
        &self,
        zk: &Handle,
        rule: &AclInheritance<'_>,
        parent: &str,
    ) -> Result<Vec<Acl>> {
        let error = |path: &str, kind| {
            Error::not_applied(OpCode::GET_ACL, Some(zk.strip_chroot(path.into())), kind)
        };
        let find = |path: &str| {
            let acl = self.by_path.get(path).map(Option::as_deref);
            acl.ok_or_else(|| error(path, ErrorKind::NoNode))
        };
        let has_source = rule.role.is_copy() || self.by_path.contains_key(rule.source);
        let source = if has_source { rule.source } else { parent };
        let acl = rule.resolve(find(source)?, find(parent)?);

        let needed = needed_perms(rule.role);
        let hint = match acl.map(|acl| AclCopy::new(&acl, zk.acl(), &self.logins)) {
            None => UNREADABLE_ACL_HINT,
            Some(copy) if copy.is_complete() => return Ok(copy.entries),
            Some(_) if may_use_chosen_acl(rule) => HIDDEN_HASH_HINT,
            Some(copy) if !copy.has_other_logins && !copy.lost_perms.intersects(needed) => {
                return Ok(copy.entries);
            }
            Some(copy) if !may_leave_out(rule, &copy) => HIDDEN_HASH_HINT,
            Some(copy) => {
                zk.warn_about_hidden_acl(parent, "other users cannot access the recipe's data");
                return Ok(copy.into_private_acl());
            }
        };
        // The chosen ACL is that for an open source.
        match rule.resolve(Some(&[]), Some(&[])) {
            Some(chosen) if may_use_chosen_acl(rule) => {
                zk.warn_about_hidden_acl(source, DEFAULT_ACL_WARNING);
                Ok(chosen)
            }
            _ => Err(error(source, ErrorKind::NoAuth).with_hint(hint)),
        }
    }
}

/// Whether the chosen ACL replaces one that the client cannot copy. Only directories, records and
/// revisions have a chosen ACL here, and a directory reveals no data.
const fn may_use_chosen_acl(inheritance: &AclInheritance<'_>) -> bool {
    !inheritance.chosen.is_empty()
        && !matches!(inheritance.role, AclRole::Record | AclRole::Revision)
}

/// Whether the recipe still works without the users that are missing in the copy.
fn may_leave_out(inheritance: &AclInheritance<'_>, copy: &AclCopy) -> bool {
    match inheritance.role {
        // An error would lose the item or the history, or block the queue.
        AclRole::Move => true,
        _ if copy.has_other_logins => false,
        AclRole::Revision => true,
        AclRole::Record if !inheritance.chosen.is_empty() => true,
        // The entry of an operator is in almost every ACL.
        role @ (AclRole::MemberPath | AclRole::Directory | AclRole::Record | AclRole::Member) => {
            !copy.lost_by_non_admins.intersects(needed_perms(role))
        }
        // An administrator can be the consumer.
        _ => false,
    }
}

/// The permissions that the other users of a recipe need on a znode.
const fn needed_perms(role: AclRole) -> Perms {
    match role {
        AclRole::Item | AclRole::Member | AclRole::Copy | AclRole::Move => Perms::READ,
        AclRole::Job => Perms::READ.union(Perms::WRITE),
        _ => USER_PERMS,
    }
}

const DEFAULT_ACL_WARNING: &str = "the recipe's directories get the client's default ACL";

const UNREADABLE_ACL_HINT: &str = "the client must read this ACL to protect its znodes, so give \
                                   it the permission READ, or a default ACL that names the same \
                                   users (default_acl, or --default-acl for zk)";
