//! The operations of a multiRead, one after the other.
//!
//! Apache's form and ClickHouse Keeper's differ only in their errors. Keeper's has further
//! operations, and its watches are set [before](super::keeper).

use alloc::boxed::Box;
use alloc::vec::{self, Vec};

use zk_proto::{ChunkedBuffer, ErrorCode, MultiResult, OpCode, ReadOp, Request, Response};

use super::long_read::{LongRead, ReadResult};
use super::reader::{ReadAnswer, TreeReader};
use crate::scheduler::cost::lookup_steps;
use crate::tree::{ChildIndex, NodeView, Tree};

/// The operations that a multiRead has not encoded yet.
#[derive(Debug)]
pub(super) struct MultiReadOps {
    ops: vec::IntoIter<ReadOp>,
    /// The current operation, if it lists children.
    list: Option<(OpCode, LongRead)>,
    /// The index at the beginning of the read. `None` until it pauses.
    index: Option<ChildIndex>,
    has_keeper_form: bool,
}

impl MultiReadOps {
    pub(super) fn new(ops: Vec<ReadOp>, has_keeper_form: bool) -> Self {
        Self {
            ops: ops.into_iter(),
            list: None,
            index: None,
            has_keeper_form,
        }
    }

    /// Keeps later transactions out of the remaining lookups.
    pub(super) fn pause(&mut self, tree: &Tree) {
        self.index.get_or_insert_with(|| tree.child_index().clone());
    }

    /// The bytes of the unfinished list.
    pub(super) fn list_bytes(&self) -> usize {
        self.list.as_ref().map_or(0, |(_, list)| list.reply_bytes())
    }

    pub(super) fn is_finished(&self) -> bool {
        self.list.is_none() && self.ops.len() == 0
    }

    /// Begins the next operation, or reads one child of the current one. Appends its result to
    /// `content` when it is complete.
    pub(super) fn read_item(
        &mut self,
        reader: TreeReader<'_>,
        nodes: &NodeView<'_>,
        content: &mut ChunkedBuffer,
        steps: &mut usize,
    ) {
        if let Some((op, list)) = &mut self.list {
            if let Some(result) = list.read_item(reader, nodes, steps) {
                let op = *op;
                self.list = None;
                self.encode_result(op, result, content);
            }
        } else if let Some(op) = self.ops.next() {
            *steps += lookup_steps(op.path());
            let request = op.into_request();
            let op = request.op();
            match self.begin_op(reader, nodes, &request) {
                Ok(ReadAnswer::Chunked(list)) => self.list = Some((op, list)),
                Ok(ReadAnswer::Complete(response)) => self.encode_result(op, Ok(response), content),
                Err(code) => self.encode_result(op, Err(code), content),
            }
        }
    }

    fn begin_op(
        &self,
        reader: TreeReader<'_>,
        nodes: &NodeView<'_>,
        request: &Request,
    ) -> Result<ReadAnswer, ErrorCode> {
        let index = self.index.as_ref().unwrap_or(reader.tree.child_index());
        let node = nodes.get(index, request.path().unwrap_or_default());
        let node = node.ok_or(ErrorCode::NO_NODE)?;
        if !reader.may_read(node.acl()) {
            return Err(ErrorCode::NO_AUTH);
        }
        let children = node.child_cursor();
        let stat = node.stat();
        Ok(match request {
            Request::Exists { .. } => ReadAnswer::Complete(Response::Stat(stat)),
            Request::GetData { .. } => {
                ReadAnswer::Complete(Response::Data(node.data_bytes(), stat))
            }
            list => ReadAnswer::Chunked(LongRead::for_children(list, children, stat, usize::MAX)),
        })
    }

    fn encode_result(&self, op: OpCode, result: ReadResult, content: &mut ChunkedBuffer) {
        match result {
            Err(code) if !self.has_keeper_form => MultiResult::Error(code).encode(content),
            result => MultiResult::Extended(op, result.map(Box::new)).encode(content),
        }
    }
}
