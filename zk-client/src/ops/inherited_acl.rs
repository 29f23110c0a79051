//! Sends a write whose ACL has the scheme `inherit` (ADR 31).
//!
//! `zk-server` copies the ACL itself. If a server lacks or refuses that, the client reads the ACLs,
//! applies the same rule, and sends an ordinary write. Only this way can meet a hidden hash.

use std::collections::BTreeMap;

use zk_proto::inheritance::{AclRole, AclSource, Inheritance, InheritedAcl, USER_PERMS};
use zk_proto::path::parent_of;
use zk_proto::{Acl, ErrorCode, Id, MultiOp, MultiResult, OpCode, Perms, Request, Response};

use super::acl_copy::{AclCopy, HIDDEN_HASH_HINT, acl_error, has_hidden_hash};
use super::pending::{ConvertResponseFn, OutgoingRequest, OverloadPolicy, Pending};
use super::retry::Deadline;
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;

/// Lets the server copy the ACL if it can.
pub(super) fn send<T: Send + 'static>(
    mut outgoing: OutgoingRequest,
    zk: Handle,
    on_overload: OverloadPolicy,
    convert: ConvertResponseFn<T>,
) -> Pending<T> {
    if zk.session().info().lacks_extensions() && !has_extended_op(&outgoing.request) {
        return send_resolved(outgoing, zk, convert);
    }
    let deadline = Deadline::after(outgoing.timeout.or(zk.timeout()));
    let mut first = OutgoingRequest::new(outgoing.request.clone(), outgoing.timeout);
    first.has_recovery = outgoing.has_recovery;
    let reply = first.send_unchanged(zk.clone(), on_overload, |_, response| Some(response));
    Pending::from_future(async move {
        match reply.await_reply().await {
            Err(error) if is_refusal(&error) && !has_extended_op(&outgoing.request) => {}
            Ok((response, _)) if has_refusal(&outgoing.request, &response) => {}
            reply => {
                let (response, zxid) = reply?;
                let value = convert(&zk, response).expect("the reply fits its request");
                return Ok((value, zxid));
            }
        }
        outgoing.timeout = deadline.remaining();
        send_resolved(outgoing, zk, convert).await_reply().await
    })
}

/// Reads the ACLs, and then sends an ordinary write. That gets its position in the session's order
/// only when the caller polls the future.
fn send_resolved<T: Send + 'static>(
    mut outgoing: OutgoingRequest,
    zk: Handle,
    convert: ConvertResponseFn<T>,
) -> Pending<T> {
    let deadline = Deadline::after(outgoing.timeout.or(zk.timeout()));
    Pending::from_future(async move {
        let resolved = resolve_request(&zk, &mut outgoing.request);
        let resolved = deadline.run_with_timeout(resolved).await;
        resolved.ok_or_else(|| outgoing.unsent_error(&zk, ErrorKind::Timeout))??;
        outgoing.timeout = deadline.remaining();
        let reply = outgoing.send_unchanged(zk, OverloadPolicy::Wait, convert);
        reply.await_reply().await
    })
}

/// Whether the server lacks the scheme, or does not copy this ACL for this client.
pub(super) fn is_refusal(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::Unimplemented | ErrorKind::InvalidAcl
    ) && error.outcome() == Outcome::NotApplied
}

/// Like [`is_refusal`], for the reply to a multi.
fn has_refusal(request: &Request, response: &Response) -> bool {
    let (Request::Multi(ops), Response::Multi(results)) = (request, response) else {
        return false;
    };
    let is_invalid = |result| matches!(result, &MultiResult::Error(ErrorCode::INVALID_ACL));
    let mut results = ops.iter().zip(results);
    results.any(|(op, result)| is_invalid(result) && op.inheritance().is_some())
}

/// Apache's server refuses such a request whatever its ACLs are.
fn has_extended_op(request: &Request) -> bool {
    let is_extended = |op| matches!(op, &MultiOp::Extended(_));
    matches!(request, Request::Multi(ops) if ops.iter().any(is_extended))
}

/// Replaces each inherited ACL of the request.
async fn resolve_request(zk: &Handle, request: &mut Request) -> Result<()> {
    match request {
        Request::Multi(ops) => resolve_multi(zk, ops).await?,
        Request::Create(create) => {
            create.acl = resolve_acl(zk, &create.acl, parent_of(&create.path)).await?;
        }
        Request::SetAcl { path, acl, .. } => {
            *acl = resolve_acl(zk, acl, path).await?;
        }
        _ => {}
    }
    Ok(())
}

/// Returns the ordinary ACL for a new child of the absolute path `parent`. Fails with
/// [`ErrorKind::NoNode`] if that is missing.
pub(super) async fn resolve_acl(zk: &Handle, acl: &[Acl], parent: &str) -> Result<Vec<Acl>> {
    let Some(inheritance) = Inheritance::parse(acl) else {
        return Ok(acl.to_vec());
    };
    let acls = VisibleAcls::read(zk, &[(inheritance, parent)]).await?;
    acls.resolve(&inheritance, parent)
}

async fn resolve_multi(zk: &Handle, ops: &mut [MultiOp]) -> Result<()> {
    let targets = ops.iter().filter_map(|op| {
        let parent = parent_of(op.path());
        op.inheritance().map(|inheritance| (inheritance, parent))
    });
    let mut acls = VisibleAcls::read(zk, &Vec::from_iter(targets)).await?;
    let paths = Vec::from_iter(ops.iter().map(|op| op.path().to_owned()));
    for (index, op) in ops.iter_mut().enumerate() {
        let MultiOp::Create(create) = op else {
            continue;
        };
        if let Some(inheritance) = Inheritance::parse(&create.acl) {
            let resolved = acls.resolve(&inheritance, parent_of(&create.path));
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
pub(super) struct VisibleAcls<'a> {
    zk: &'a Handle,
    /// Has the znodes that exist. `None` stands for an ACL that the client may not read.
    pub(super) by_path: BTreeMap<String, Option<Vec<Acl>>>,
    logins: Vec<Id>,
}

impl<'a> VisibleAcls<'a> {
    /// Reads the source and the parent of each new znode, in one round trip.
    pub(super) async fn read(zk: &'a Handle, targets: &[(Inheritance<'_>, &str)]) -> Result<Self> {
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
        let read_all = async {
            if let Some(sync) = sync {
                sync.await?;
            }
            let mut by_path = BTreeMap::new();
            for (path, read) in reads {
                let acl = match read.await {
                    Ok((acl, _)) => Some(acl),
                    Err(error) if error.kind() == ErrorKind::NoAuth => None,
                    Err(error) if error.kind() == ErrorKind::NoNode => continue,
                    Err(error) => return Err(error),
                };
                by_path.insert(path.to_owned(), acl);
            }
            let mut logins = Vec::new();
            if by_path.values().flatten().any(|acl| has_hidden_hash(acl)) {
                logins = reader.read_logins().await?;
            }
            Ok(Self {
                zk,
                by_path,
                logins,
            })
        };
        // The write is not sent yet, whatever has become of a read.
        let acls: Result<Self> = read_all.await;
        acls.map_err(|error| error.with_outcome(Outcome::NotApplied))
    }

    /// Returns the ordinary ACL for a new child of `parent`.
    pub(super) fn resolve(&self, inheritance: &Inheritance<'_>, parent: &str) -> Result<Vec<Acl>> {
        let find = |path: &str| {
            let acl = self.by_path.get(path).map(Option::as_deref);
            acl.ok_or_else(|| {
                let path = self.zk.strip_chroot(path.to_owned());
                Error::not_applied(OpCode::GET_ACL, Some(path), ErrorKind::NoNode)
            })
        };
        let is_copy = inheritance.role.source() == AclSource::Original;
        let has_source = is_copy || self.by_path.contains_key(inheritance.source);
        let source = if has_source {
            inheritance.source
        } else {
            parent
        };
        let prefers_source = inheritance.prefers_source(find(source)?, find(parent)?);
        let deciding = if prefers_source { source } else { parent };

        let hint = match inheritance.follow(find(deciding)?) {
            None => UNREADABLE_ACL_HINT,
            Some(InheritedAcl::Default(acl)) => return Ok(acl),
            Some(InheritedAcl::Copy(acl)) => {
                let copy = AclCopy::new(&acl, self.zk.acl(), &self.logins);
                if copy.is_complete() {
                    return Ok(copy.entries);
                }
                if !may_use_chosen_acl(inheritance) && may_leave_out(inheritance, &copy) {
                    if copy.lost_perms.intersects(needed_perms(inheritance.role)) {
                        self.zk.warn_about_hidden_acl(parent, LEFT_OUT_WARNING);
                    }
                    return Ok(copy.into_private_acl());
                }
                HIDDEN_HASH_HINT
            }
        };
        if !may_use_chosen_acl(inheritance) {
            return Err(acl_error(self.zk.strip_chroot(deciding.to_owned()), hint));
        }
        self.zk.warn_about_hidden_acl(deciding, DEFAULT_ACL_WARNING);
        Ok(inheritance.default_acl())
    }
}

/// Whether the chosen ACL replaces one that the client cannot copy. A directory reveals no data.
const fn may_use_chosen_acl(inheritance: &Inheritance<'_>) -> bool {
    use AclRole::{ClaimDirectory, Directory, ItemDirectory, JobDirectory};
    let is_directory = matches!(
        inheritance.role,
        Directory | ItemDirectory | ClaimDirectory | JobDirectory
    );
    is_directory && !inheritance.chosen.is_empty()
}

/// Whether the recipe still works without the users that are missing in the copy.
fn may_leave_out(inheritance: &Inheritance<'_>, copy: &AclCopy) -> bool {
    let role = inheritance.role;
    if copy.has_other_logins && role != AclRole::Move {
        return false;
    }
    let is_administrator = |perms: Perms| perms.contains(Perms::ADMIN);
    let mut locked_out = copy.users_that_lose(needed_perms(role));
    match role {
        // An error would lose the history or the item, or block its queue.
        AclRole::Revision | AclRole::Move => true,
        AclRole::Record if !inheritance.chosen.is_empty() => true,
        // The entry of an operator is in almost every ACL.
        AclRole::MemberPath | AclRole::Directory | AclRole::Record | AclRole::Member => {
            locked_out.all(is_administrator)
        }
        // An administrator can be the consumer.
        _ => locked_out.next().is_none(),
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

const LEFT_OUT_WARNING: &str = "other users cannot access the recipe's data";

const DEFAULT_ACL_WARNING: &str = "the recipe's directories get the client's default ACL";

const UNREADABLE_ACL_HINT: &str = "the client must read this ACL to protect its znodes, so give \
                                   it the permission READ, or a default ACL that names the same \
                                   users (default_acl, or --default-acl for zk)";
