//! Finds the children that a take removes or claims.

use alloc::string::String;
use alloc::vec::Vec;

use zk_proto::inheritance::AclInheritance;
use zk_proto::path::{join, split};
use zk_proto::{
    Acl, ChildEntry, Create, CreateMode, EphemeralOwner, ErrorCode, MultiOp, OpCode, Perms, Take,
    Writer as _,
};

use super::extended::{SHORT_PART_BYTES_MAX, SearchResult, check_copy, data_of, delete_op, set_op};
use super::outstanding_changes::PendingNode;
use super::pending_children::{ChangedPaths, PendingChildren};
use super::{PrepProcessor, WriteContext};
use crate::scheduler::cost::{BYTES_PER_STEP, encoded_bytes, lookup_steps};

/// The longest list of claimed children. They stay in the tree, so their names in the receipt are
/// memory that the client has not sent.
const CLAIMED_BYTES_MAX: u32 = 4 << 10;

/// Takes at least one child if there is one, and further ones while the transaction has room.
#[derive(Debug)]
pub(super) struct TakeSearch {
    take: Take,
    receipt: PendingNode,
    children: PendingChildren,
    changed: ChangedPaths,
    /// The taken children, and the deletion or the claim of each.
    entries: Vec<ChildEntry>,
    ops: Vec<MultiOp>,
    /// The bytes of one of these operations, without its path.
    op_bytes: usize,
    txn_bytes: usize,
    txn_bytes_max: usize,
    reply_bytes: usize,
}

impl TakeSearch {
    pub(super) fn begin(
        prep: &mut PrepProcessor,
        context: &mut WriteContext<'_>,
        mut take: Take,
        txn_bytes_max: usize,
    ) -> Result<Self, ErrorCode> {
        let parent = prep.readable_node(context, &take.path)?;
        let receipt = prep.receipt_node(context, &take.receipt)?;
        if take.claim_acl.is_some() && take.claims.is_none() {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        let in_tree = context.tree.get(&take.path);
        if in_tree.is_some_and(|parent| !parent.has_children_in_sequence()) {
            return Err(ErrorCode::NOT_EMPTY);
        }
        if take.claim_acl.is_some() {
            take.bytes_max = take.bytes_max.min(CLAIMED_BYTES_MAX);
        }
        // The length of the claims decides how many fit into the transaction.
        let mut acl = take.claim_acl.clone().unwrap_or_default();
        if let Some(claims) = &take.claims
            && AclInheritance::parse(&acl).is_some()
        {
            acl = prep.resolve_acl(context, acl, claims)?;
        }
        Ok(Self {
            op_bytes: 2 * SHORT_PART_BYTES_MAX + encoded_bytes(|out| out.put_records(&acl)),
            changed: ChangedPaths::below(&take.path),
            children: PendingChildren::new(context.tree, take.path.clone(), &parent),
            take,
            receipt,
            entries: Vec::new(),
            ops: Vec::new(),
            txn_bytes: 0,
            txn_bytes_max,
            reply_bytes: 0,
        })
    }

    pub(super) fn advance(
        &mut self,
        prep: &mut PrepProcessor,
        context: &WriteContext<'_>,
    ) -> SearchResult {
        if self.children.is_finished() || self.entries.len() >= self.take.count_max as usize {
            return Ok(Some(self.finish(prep)));
        }
        let Some((entry, op)) = self.examine_next(prep, context)? else {
            return Ok(None);
        };
        self.txn_bytes += entry.encoded_bytes() + op.path().len() + self.op_bytes;
        self.reply_bytes += entry.encoded_bytes();
        let is_receivable = self.reply_bytes <= self.take.bytes_max as usize;
        if !self.entries.is_empty() && (self.txn_bytes > self.txn_bytes_max || !is_receivable) {
            return Ok(Some(self.finish(prep)));
        }
        if !is_receivable {
            return Err(ErrorCode::NOT_EMPTY);
        }
        self.entries.push(entry);
        self.ops.push(op);
        Ok(None)
    }

    /// Returns the next child and the operation that takes it, unless the take skips that child.
    fn examine_next(
        &mut self,
        prep: &mut PrepProcessor,
        context: &WriteContext<'_>,
    ) -> Result<Option<(ChildEntry, MultiOp)>, ErrorCode> {
        let tree = context.tree;
        let take = &self.take;
        let budget = &mut prep.search_budget;
        let child =
            self.children
                .examine_next(tree, &mut prep.outstanding, &mut self.changed, budget)?;
        let Some((path, node)) = child else {
            return Ok(None);
        };
        let name = split(&path).map_or("", |(_, name)| name);
        let claim = take.claims.as_ref().map(|claims| join(claims, name));
        budget.spend(claim.as_deref().map_or(0, lookup_steps))?;
        let is_claimed = |claim: &String| prep.outstanding.node(tree, claim).is_some();
        if !take.selects(name) || claim.as_ref().is_some_and(is_claimed) {
            return Ok(None);
        }
        context.check_permission(&node.acl, Perms::READ)?;
        if take.claim_acl.is_some() {
            check_copy(&node, &self.receipt, Perms::READ)?;
        } else {
            // A client puts a removed child back with the ACL of the receipt. That must give nobody
            // more, and must keep the readers.
            check_copy(&node, &self.receipt, Perms::ALL)?;
            check_copy(&self.receipt, &node, Perms::READ)?;
        }
        budget.spend(node.acl.len() + self.op_bytes / BYTES_PER_STEP)?;
        let name = name.into();
        if let Some((claim, acl)) = claim.zip(take.claim_acl.as_ref()) {
            let entry = ChildEntry { name, node: None };
            return Ok(Some((entry, claim_op(claim, acl.clone()))));
        }
        budget.spend(node.data_bytes / BYTES_PER_STEP)?;
        let data = data_of(tree, &path, &node);
        let is_ephemeral = matches!(prep.ephemeral_owner(&node), EphemeralOwner::Session(_));
        if !may_remove_unread(&take.prefix, is_ephemeral, &data) {
            return Err(ErrorCode::NOT_EMPTY);
        }
        let content = (data, prep.stat_of(&node));
        let entry = ChildEntry {
            name,
            node: Some(content),
        };
        Ok(Some((entry, delete_op(path))))
    }

    /// Returns the operations. The last one writes the receipt.
    fn finish(&mut self, prep: &PrepProcessor) -> Vec<MultiOp> {
        let mut data = Vec::new();
        data.put_records(&self.entries);
        data.put_long(prep.last_zxid.next().0);
        let receipt = core::mem::take(&mut self.take.receipt);
        self.ops.push(set_op(receipt, data.into()));
        core::mem::take(&mut self.ops)
    }
}

/// Whether the leader may remove a child that the client has not read. With the prefixes of
/// Curator's queues, the child must be a single item. The client decides about any other znode,
/// because it may belong to somebody else, or contain more than the client has requested.
fn may_remove_unread(prefix: &str, is_ephemeral: bool, data: &[u8]) -> bool {
    match prefix {
        "queue-" => !is_ephemeral && is_single_curator_item(data),
        "qn-" => !is_ephemeral,
        _ => true,
    }
}

/// The version of the format, the tag of an item, its length, its bytes, and the tag of the end.
fn is_single_curator_item(data: &[u8]) -> bool {
    let [0, 1, 0, 1, 1, rest @ .., 2] = data else {
        return false;
    };
    rest.split_first_chunk()
        .is_some_and(|(length, item)| u32::from_be_bytes(*length) as usize == item.len())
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
