//! Expands extended operations into ordinary ones, which pass the ordinary checks (ADR 22).
//!
//! An operation that changes nothing becomes a check, which every server applies as nothing. An
//! operation with several parts ends with a check, so the client's server finds its end.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::{self, Vec};

use bytes::Bytes;
use zk_proto::{
    Add, Create, CreateMode, EphemeralOwner, ErrorCode, ExtendedOp, Id, MultiOp, OpCode, Perms,
    Stat, Txn, Zxid,
};

use super::outstanding_changes::PendingNode;
use super::remove_recursive::SubtreeSearch;
use super::take::TakeSearch;
use super::{PrepProcessor, WriteContext, next_version, validate_path};
use crate::tree::{Tree, client_stat};

/// Bytes of a delete or a check in a multi, without its path.
pub(super) const SHORT_PART_BYTES_MAX: usize = 16;

/// The result of an expansion.
pub(super) enum Expansion {
    /// The operation is prepared, and this is its part.
    Part((OpCode, Txn)),
    /// These operations follow, and then a [check](no_change) of this path.
    Ops(ExpandedOps, String),
}

/// The ordinary operations of an expansion, or the search that finds them.
#[derive(Debug)]
pub(super) enum ExpandedOps {
    SearchingSubtree(SubtreeSearch),
    SearchingChildren(Box<TakeSearch>),
    Found(vec::IntoIter<MultiOp>),
}

/// The result of one short step of a search. It has the operations after the last step.
pub(super) type SearchResult = Result<Option<Vec<MultiOp>>, ErrorCode>;

impl PrepProcessor {
    /// Expands an operation. `bytes_left` is the room in the transaction.
    pub(super) fn expand(
        &mut self,
        context: &mut WriteContext<'_>,
        op: ExtendedOp,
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
                let outstanding = &mut self.outstanding;
                let count_max = count_max as usize;
                let search =
                    SubtreeSearch::begin(outstanding, context, &path, count_max, bytes_left)?;
                return Ok(Expansion::Ops(ExpandedOps::SearchingSubtree(search), path));
            }
            ExtendedOp::Add(add) => {
                let ops = self.expand_add(context, add)?.into_iter();
                return Ok(Expansion::Ops(ExpandedOps::Found(ops), path));
            }
            ExtendedOp::Take(take) => {
                let search = Box::new(TakeSearch::begin(self, context, take, bytes_left / 2)?);
                return Ok(Expansion::Ops(ExpandedOps::SearchingChildren(search), path));
            }
        };
        match result {
            Err(code) if harmless.contains(&code) => Ok(no_change(&path)),
            result => result,
        }
        .map(Expansion::Part)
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
            check_copy(&node, &self.receipt_node(context, receipt)?, Perms::READ)?;
        }
        let paths = [add.path].into_iter().chain(add.receipt);
        Ok(paths.map(|path| set_op(path, sum.clone())).collect())
    }

    pub(super) fn readable_node(
        &mut self,
        context: &WriteContext<'_>,
        path: &str,
    ) -> Result<PendingNode, ErrorCode> {
        let node = self.pending_node(context.tree, path)?;
        context.check_permission(&node.acl, Perms::READ)?;
        Ok(node)
    }

    pub(super) fn receipt_node(
        &mut self,
        context: &WriteContext<'_>,
        path: &str,
    ) -> Result<PendingNode, ErrorCode> {
        validate_path(path)?;
        let node = self.pending_node(context.tree, path)?;
        context.check_permission(&node.acl, Perms::WRITE)?;
        Ok(node)
    }

    pub(super) fn stat_of(&self, node: &PendingNode) -> Stat {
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

/// Refuses a copy that could give these permissions to more clients than its source does.
pub(super) fn check_copy(
    source: &PendingNode,
    copy: &PendingNode,
    perms: Perms,
) -> Result<(), ErrorCode> {
    let anyone = Id::anyone();
    let is_public = source
        .acl
        .iter()
        .any(|entry| entry.id == anyone && entry.perms.contains(perms));
    (is_public || source.acl == copy.acl)
        .then_some(())
        .ok_or(ErrorCode::INVALID_ACL)
}

pub(super) fn data_of(tree: &Tree, path: &str, node: &PendingNode) -> Bytes {
    let data = node.written_data.clone();
    data.or_else(|| tree.get(path)?.data_bytes())
        .unwrap_or_default()
}

/// Whether each field that is not −1 has the value in `stat`. A number of children of −2 − n
/// matches any number up to n.
fn matches_stat(expected: &Stat, stat: &Stat) -> bool {
    let mut expected = *expected;
    if expected.num_children < -1 && stat.num_children <= -2 - expected.num_children {
        expected.num_children = -1;
    }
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
    fields(&expected)
        .zip(fields(stat))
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

pub(super) const fn delete_op(path: String) -> MultiOp {
    MultiOp::Delete { path, version: -1 }
}

pub(super) const fn set_op(path: String, data: Bytes) -> MultiOp {
    MultiOp::SetData {
        path,
        data: Some(data),
        version: -1,
    }
}
