//! Checks the operations of a multi in chunks.

use alloc::string::String;
use alloc::vec::{self, Vec};

use zk_proto::{ErrorCode, MultiOp, OpCode, Txn};

use super::extended::{ExpandedOps, Expansion, no_change};
use super::{PrepProcessor, TXN_OVERHEAD_BYTES, WriteContext, with_op_code_from_flags};
use crate::Limit;
use crate::scheduler::cost::{BYTES_PER_STEP, encoded_bytes, multi_op_steps};

/// Bytes of the number of parts.
const PART_COUNT_BYTES: usize = 4;
/// Bytes of the type and the length that precede each part.
const PART_OVERHEAD_BYTES: usize = 8;

/// A multi with some of its operations checked.
#[derive(Debug)]
pub(super) struct PartialMulti {
    /// The operations that are still to be checked.
    ops: vec::IntoIter<MultiOp>,
    ops_begun: usize,
    /// The rest of the expansion of the current operation, and that operation's path.
    expansion: Option<(ExpandedOps, String)>,
    parts: Vec<(OpCode, Txn)>,
    /// Length of the transaction's record with the parts so far.
    record_bytes: usize,
    has_failed: bool,
}

impl PartialMulti {
    pub(super) fn new(ops: Vec<MultiOp>) -> Self {
        Self {
            parts: Vec::with_capacity(ops.len()),
            ops: ops.into_iter(),
            ops_begun: 0,
            expansion: None,
            record_bytes: TXN_OVERHEAD_BYTES + PART_COUNT_BYTES,
            has_failed: false,
        }
    }
}

impl PrepProcessor {
    /// Checks the next chunk of the operations. Returns the transaction after the last one.
    ///
    /// The length of the transaction is checked after each operation. A small request can become a
    /// large transaction, and must not fill the memory before it is refused.
    pub(super) fn prepare_multi_chunk(
        &mut self,
        context: &mut WriteContext<'_>,
        multi: &mut PartialMulti,
    ) -> Option<Result<(OpCode, Txn), ErrorCode>> {
        let (mut steps, start) = (0, context.policy.acl_entries_compared());
        while steps + context.policy.acl_entries_compared() - start < self.config.chunk_steps {
            let Some(result) = self.prepare_next_part(context, multi, &mut steps) else {
                let parts = core::mem::take(&mut multi.parts);
                return Some(Ok((OpCode::MULTI, Txn::Multi(parts))));
            };
            let Some(result) = result.transpose() else {
                continue;
            };
            if result.is_err() && !multi.has_failed {
                multi.has_failed = true;
                self.roll_back();
                // A failed multi has one part for each operation.
                multi.parts.truncate(multi.ops_begun - 1);
                multi.expansion = None;
            }
            let part = result.unwrap_or_else(|code| (OpCode::ERROR, Txn::Error(code)));
            let bytes = PART_OVERHEAD_BYTES + encoded_bytes(|out| part.1.encode(out));
            multi.record_bytes += bytes;
            if multi.record_bytes > self.config.limits.txn_bytes_max {
                return Some(Err(context.reject_over_limit(Limit::TxnBytes)));
            }
            multi.parts.push(part);
            // An `auth` in the ACL can make the part much longer than the operation.
            steps += bytes / BYTES_PER_STEP;
        }
        None
    }

    /// Prepares one part, or does one step towards the next one. Returns `None` at the end of the
    /// multi.
    fn prepare_next_part(
        &mut self,
        context: &mut WriteContext<'_>,
        multi: &mut PartialMulti,
        steps: &mut usize,
    ) -> Option<Result<Option<(OpCode, Txn)>, ErrorCode>> {
        let op = match &mut multi.expansion {
            Some((ExpandedOps::Found(ops), path)) if ops.len() == 0 => {
                let part = no_change(path);
                multi.expansion = None;
                return Some(Ok(Some(part)));
            }
            Some((ExpandedOps::Found(ops), _)) => {
                multi.parts.reserve(ops.len() + 1);
                ops.next()?
            }
            Some((search, _)) => {
                let steps_before = self.search_budget.steps_done();
                let result = self.advance_search(context, search);
                let spent = self.search_budget.steps_done() - steps_before;
                *steps += spent;
                *context.steps += spent;
                return Some(result.map(|()| None));
            }
            None => multi.ops.next().inspect(|_| multi.ops_begun += 1)?,
        };
        *steps += multi_op_steps(&op);
        Some(match op {
            _ if multi.has_failed => Err(ErrorCode::RUNTIME_INCONSISTENCY),
            MultiOp::Extended(op) => {
                let bytes_left = self
                    .config
                    .limits
                    .txn_bytes_max
                    .saturating_sub(multi.record_bytes);
                let expansion = self.expand(context, *op, bytes_left);
                expansion.map(|expansion| match expansion {
                    Expansion::Part(part) => Some(part),
                    Expansion::Ops(ops, path) => {
                        multi.expansion = Some((ops, path));
                        None
                    }
                })
            }
            op => self
                .prepare_op(context, self.last_zxid.next(), with_op_code_from_flags(op))
                .map(Some),
        })
    }

    /// Does one step of a search. After the last one, the operations replace the search.
    fn advance_search(
        &mut self,
        context: &WriteContext<'_>,
        ops: &mut ExpandedOps,
    ) -> Result<(), ErrorCode> {
        let found = match ops {
            ExpandedOps::SearchingSubtree(search) => {
                search.advance(&mut self.outstanding, context, &mut self.search_budget)?
            }
            ExpandedOps::SearchingChildren(search) => search.advance(self, context)?,
            ExpandedOps::Found(_) => None,
        };
        if let Some(found) = found {
            *ops = ExpandedOps::Found(found.into_iter());
        }
        Ok(())
    }
}
