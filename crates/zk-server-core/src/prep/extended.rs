//! Expands extended operations into ordinary ones, which pass the ordinary checks (ADR 22).
//!
//! An operation that changes nothing becomes a check, which every server applies as nothing. An
//! operation with several parts ends with a check, so the client's server finds its end.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;
use zk_proto::path::{join, split};
use zk_proto::{
    Acl, Add, ChildEntry, Create, CreateMode, EphemeralOwner, ErrorCode, ExtendedOp, Id, MultiOp,
    OpCode, Perms, Stat, Take, Txn, Writer as _, Zxid,
};

use super::outstanding_changes::PendingNode;
use super::pending_children::{PendingChildren, SearchBudget};
use super::{PrepProcessor, WriteContext, next_version, validate_path};
use crate::scheduler::cost::{BYTES_PER_STEP, encoded_bytes, lookup_steps};
use crate::tree::{Tree, client_stat};

/// Bytes of a delete or a check in a multi, without its path.
const SHORT_PART_BYTES_MAX: usize = 16;

/// The result of an expansion.
pub(super) enum Expansion {
    /// The operation is prepared, and this is its part.
    Part((OpCode, Txn)),
    /// These operations follow, and then a [check](no_change) of this path.
    Ops(Vec<MultiOp>, String),
}

impl PrepProcessor {
    /// Expands an operation. `bytes_left` is the room in the transaction.
    pub(super) fn expand(
        &mut self,
        context: &mut WriteContext<'_>,
        op: ExtendedOp,
        budget: &mut SearchBudget,
        bytes_left: usize,
    ) -> Result<Expansion, ErrorCode> {
        let (path, zxid) = (String::from(op.path()), self.last_zxid.next());
        validate_path(&path)?;
        let (result, harmless): (_, &[_]) = match op {
            ExtendedOp::CheckNotExists { version, .. } => {
                let error = match self.readable_node(context, &path) {
                    Ok(node) => next_version(node.stat.version, version).err(),
                    Err(code) => Some(code),
                };
                let code = error.unwrap_or(ErrorCode::NODE_EXISTS);
                (Err(code), &[ErrorCode::NO_NODE, ErrorCode::BAD_VERSION])
            }
            ExtendedOp::CheckStat { version, stat, .. } => {
                let node = self.readable_node(context, &path)?;
                next_version(node.stat.version, version)?;
                let is_same = matches_stat(&stat, &self.stat_of(&node));
                (
                    is_same
                        .then(|| no_change(&path))
                        .ok_or(ErrorCode::BAD_VERSION),
                    &[],
                )
            }
            ExtendedOp::CreateIfNotExists(create) => {
                let create = with_op_code_for_flags(create)?;
                (
                    self.prepare_create(context, zxid, create),
                    &[ErrorCode::NODE_EXISTS],
                )
            }
            ExtendedOp::TryRemove { version, .. } => (
                self.prepare_delete(context, zxid, path.clone(), version),
                &[
                    ErrorCode::NO_NODE,
                    ErrorCode::BAD_VERSION,
                    ErrorCode::NOT_EMPTY,
                ],
            ),
            ExtendedOp::RemoveRecursive { count_max, .. } => {
                let limits = (count_max as usize, bytes_left);
                let ops = self.expand_remove_recursive(context, &path, limits, budget)?;
                return Ok(Expansion::Ops(ops, path));
            }
            ExtendedOp::Add(add) => {
                return Ok(Expansion::Ops(self.expand_add(context, add)?, path));
            }
            ExtendedOp::Take(take) => {
                let ops = self.expand_take(context, take, bytes_left / 2, budget)?;
                return Ok(Expansion::Ops(ops, path));
            }
        };
        match result {
            Err(code) if harmless.contains(&code) => Ok(no_change(&path)),
            result => result,
        }
        .map(Expansion::Part)
    }

    /// Deletes children before their parent. The client must be able to list each parent.
    fn expand_remove_recursive(
        &mut self,
        context: &WriteContext<'_>,
        top: &str,
        (count_max, bytes_max): (usize, usize),
        budget: &mut SearchBudget,
    ) -> Result<Vec<MultiOp>, ErrorCode> {
        let (mut ops, mut stack) = (Vec::new(), Vec::new());
        let mut next = (self.outstanding.node(context.tree, top)).map(|node| (top.into(), node));
        let mut bytes = SHORT_PART_BYTES_MAX + top.len();
        loop {
            if let Some((path, node)) = next.take() {
                let path: String = path;
                if node.child_count > 0 {
                    context.check_permission(&node.acl, Perms::READ)?;
                }
                bytes += SHORT_PART_BYTES_MAX + path.len();
                stack.push(PendingChildren::new(context.tree, path, &node));
                if ops.len() + stack.len() > count_max || bytes > bytes_max {
                    return Err(ErrorCode::NOT_EMPTY);
                }
            }
            let Some(children) = stack.last_mut() else {
                return Ok(ops);
            };
            next = children.next(&mut self.outstanding, budget)?;
            let finished = stack.pop_if(|_| next.is_none());
            ops.extend(finished.map(|children| delete_op(children.into_parent())));
        }
    }

    fn expand_add(
        &mut self,
        context: &WriteContext<'_>,
        add: Add,
    ) -> Result<Vec<MultiOp>, ErrorCode> {
        let node = self.readable_node(context, &add.path)?;
        let is_container = self.ephemeral_owner(&node) == EphemeralOwner::Container;
        let sum = add.apply(&data_of(context.tree, &add.path, &node));
        let sum = sum
            .filter(|_| !is_container)
            .ok_or(ErrorCode::BAD_ARGUMENTS)?;
        if let Some(receipt) = &add.receipt {
            check_copy(&node, &self.receipt_node(context, receipt)?)?;
        }
        let paths = [add.path].into_iter().chain(add.receipt);
        Ok(paths.map(|path| set_op(path, sum.clone())).collect())
    }

    /// Takes at least one child if there is one, and further ones up to `bytes_max`.
    fn expand_take(
        &mut self,
        context: &WriteContext<'_>,
        take: Take,
        bytes_max: usize,
        budget: &mut SearchBudget,
    ) -> Result<Vec<MultiOp>, ErrorCode> {
        let parent = self.readable_node(context, &take.path)?;
        let receipt = self.receipt_node(context, &take.receipt)?;
        if take.claim_acl.is_some() && take.claims.is_none() {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        if (context.tree.get(&take.path)).is_some_and(|it| !it.has_children_in_sequence()) {
            return Err(ErrorCode::NOT_EMPTY);
        }
        let mut children = PendingChildren::new(context.tree, take.path.clone(), &parent);
        let acl = take.claim_acl.as_deref().unwrap_or_default();
        let acl_bytes = 2 * SHORT_PART_BYTES_MAX + encoded_bytes(|out| out.put_records(acl));
        let (mut ops, mut entries, mut bytes, mut reply_bytes) = (Vec::new(), Vec::new(), 0, 0);
        while entries.len() < take.count_max as usize
            && let Some((path, node)) = children.next(&mut self.outstanding, budget)?
        {
            let name = split(&path).map_or("", |(_, name)| name);
            let claim = take.claims.as_ref().map(|claims| join(claims, name));
            budget.spend(claim.as_deref().map_or(0, lookup_steps))?;
            let is_claimed = |claim: &String| self.outstanding.contains(context.tree, claim);
            if !take.selects(name) || claim.as_ref().is_some_and(is_claimed) {
                continue;
            }
            context.check_permission(&node.acl, Perms::READ)?;
            check_copy(&node, &receipt)?;
            budget.spend(node.acl.len() + node.data_bytes / BYTES_PER_STEP)?;
            let node = Some((data_of(context.tree, &path, &node), self.stat_of(&node)));
            let entry = ChildEntry {
                name: name.into(),
                node,
            };
            let op = match claim.zip(take.claim_acl.as_ref()) {
                Some((claim, acl)) => claim_op(claim, acl.clone()),
                None => delete_op(path),
            };
            bytes += entry.encoded_bytes() + op.path().len() + acl_bytes;
            reply_bytes += entry.encoded_bytes();
            let is_receivable = reply_bytes <= take.bytes_max as usize;
            if !entries.is_empty() && (bytes > bytes_max || !is_receivable) {
                break;
            } else if !is_receivable {
                return Err(ErrorCode::NOT_EMPTY);
            }
            entries.push(entry);
            ops.push(op);
        }
        let mut data = Vec::new();
        data.put_records(&entries);
        data.put_long(self.last_zxid.next().0);
        ops.push(set_op(take.receipt, data.into()));
        Ok(ops)
    }

    fn readable_node(
        &mut self,
        context: &WriteContext<'_>,
        path: &str,
    ) -> Result<PendingNode, ErrorCode> {
        let node = self.pending_node(context.tree, path)?;
        context.check_permission(&node.acl, Perms::READ)?;
        Ok(node)
    }

    fn receipt_node(
        &mut self,
        context: &WriteContext<'_>,
        path: &str,
    ) -> Result<PendingNode, ErrorCode> {
        validate_path(path)?;
        let node = self.pending_node(context.tree, path)?;
        context.check_permission(&node.acl, Perms::WRITE)?;
        Ok(node)
    }

    fn stat_of(&self, node: &PendingNode) -> Stat {
        client_stat(
            &node.stat,
            node.child_count,
            node.data_bytes,
            self.config.extended_types,
        )
    }
}

/// The part for an operation that changes nothing, or the last part of an expansion.
pub(super) fn no_change(path: &str) -> (OpCode, Txn) {
    let (path, version) = (path.into(), 0);
    (OpCode::CHECK, Txn::Check { path, version })
}

/// Refuses a copy that more clients could read than its source.
fn check_copy(source: &PendingNode, copy: &PendingNode) -> Result<(), ErrorCode> {
    let anyone = Id::anyone();
    let is_public =
        (source.acl.iter()).any(|it| it.id == anyone && it.perms.intersects(Perms::READ));
    (is_public || source.acl == copy.acl)
        .then_some(())
        .ok_or(ErrorCode::INVALID_ACL)
}

fn data_of(tree: &Tree, path: &str, node: &PendingNode) -> Bytes {
    let data = node.written_data.clone();
    data.or_else(|| tree.get(path)?.data_bytes())
        .unwrap_or_default()
}

/// Whether each field that is not −1 has the value in `stat`.
fn matches_stat(expected: &Stat, stat: &Stat) -> bool {
    let fields = |stat: &Stat| {
        let zxids = [stat.czxid, stat.mzxid, stat.pzxid].map(|Zxid(zxid)| zxid);
        let ints = [
            stat.version,
            stat.cversion,
            stat.aversion,
            stat.data_length,
            stat.num_children,
        ];
        let longs = [stat.ctime, stat.mtime, stat.ephemeral_owner];
        zxids.into_iter().chain(ints.map(i64::from)).chain(longs)
    };
    (fields(expected).zip(fields(stat)))
        .all(|(expected, found)| expected == -1 || expected == found)
}

fn with_op_code_for_flags(create: Create) -> Result<Create, ErrorCode> {
    let op = match create.mode() {
        Some(mode) if mode.is_sequential() => return Err(ErrorCode::BAD_ARGUMENTS),
        Some(CreateMode::Container) => OpCode::CREATE_CONTAINER,
        _ => OpCode::CREATE,
    };
    Ok(Create { op, ..create })
}

const fn delete_op(path: String) -> MultiOp {
    MultiOp::Delete { path, version: -1 }
}

const fn set_op(path: String, data: Bytes) -> MultiOp {
    MultiOp::SetData {
        path,
        data: Some(data),
        version: -1,
    }
}

const fn claim_op(path: String, acl: Vec<Acl>) -> MultiOp {
    let flags = CreateMode::Ephemeral.to_flags();
    MultiOp::Create(Create {
        op: OpCode::CREATE,
        path,
        data: Some(Take::CLAIM_DATA),
        acl,
        flags,
        ttl_ms: 0,
    })
}
