//! Reads whose replies may be long: multiRead, getEphemerals, and lists of children.
//!
//! Such a read finds all its znodes when it begins. It then checks and encodes them one by one.
//! When it pauses, it takes a copy-on-write view, so its reply shows one state of the tree. It ends
//! with an error as soon as its reply exceeds the limit.

use alloc::string::String;
use alloc::vec::{self, Vec};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    ChunkedBuffer, ErrorCode, MultiResult, ReadOp, Record as _, Response, SessionId, Stat,
    Writer as _,
};

use crate::Limit;
use crate::replica::reader::TreeReader;
use crate::scheduler::cost::{BYTES_PER_STEP, ITEM_STEPS, lookup_steps};
use crate::tree::{ChildCursor, NodeNames, NodeRef, SharedAcl, Tree};

/// The longest possible reply, even without a configured limit. Its length must fit into the header
/// of a frame.
const CONTENT_BYTES_MAX: usize = 1 << 30;

/// A read that is done in steps.
#[derive(Debug)]
pub(crate) struct LongRead {
    /// The remaining children of the current znode.
    children: ChildCursor,
    remaining: RemainingRead,
    /// The names at the beginning of the read. `None` until it pauses.
    view: Option<NodeNames<'static>>,
    content: ChunkedBuffer,
    bytes_max: usize,
}

/// The part of the reply that follows the children.
#[derive(Debug)]
enum RemainingRead {
    /// The znodes of a multiRead. `None` stands for a missing one.
    Multi(vec::IntoIter<Option<(SharedAcl, NodeContent)>>),
    /// The stat for getChildren2. `None` for getChildren.
    Stat(Option<Stat>),
    Ephemerals {
        nodes: vec::IntoIter<u32>,
        prefix: String,
        /// The number of paths in the reply so far.
        count: usize,
    },
}

/// The part of a znode that an operation of a multiRead reads.
#[derive(Debug)]
enum NodeContent {
    Data(Option<Bytes>, Stat),
    Children(usize, ChildCursor),
}

impl LongRead {
    fn new(remaining: RemainingRead, bytes_max: usize) -> Self {
        Self {
            children: ChildCursor::END,
            remaining,
            view: None,
            content: ChunkedBuffer::default(),
            bytes_max: bytes_max.min(CONTENT_BYTES_MAX),
        }
    }

    pub(crate) fn for_multi_read(tree: &Tree, ops: &[ReadOp], bytes_max: usize) -> Self {
        let find = |op: &ReadOp| {
            let node = tree.get(op.path())?;
            let content = match op {
                ReadOp::GetData { .. } => NodeContent::Data(node.data_bytes(), node.stat()),
                ReadOp::GetChildren { .. } => {
                    NodeContent::Children(node.num_children(), node.child_cursor())
                }
            };
            Some((node.acl().clone(), content))
        };
        let nodes: Vec<_> = ops.iter().map(find).collect();
        Self::new(RemainingRead::Multi(nodes.into_iter()), bytes_max)
    }

    pub(crate) fn for_children(node: NodeRef<'_>, stat: Option<Stat>, bytes_max: usize) -> Self {
        let mut read = Self::new(RemainingRead::Stat(stat), bytes_max);
        read.children = node.child_cursor();
        read.content.put_length(node.num_children());
        read
    }

    /// Lists the ephemerals of the session whose paths begin with `prefix`. The prefix is text, not
    /// a path, so `/a` also matches `/ab`.
    pub(crate) fn for_ephemerals(
        tree: &Tree,
        session: SessionId,
        prefix: &str,
        bytes_max: usize,
    ) -> Self {
        let prefix = match prefix.trim_matches(|character: char| character <= ' ') {
            "" | "/" => String::new(),
            _ => prefix.into(),
        };
        let nodes: Vec<_> = tree.ephemeral_ids(session).collect();
        let remaining = RemainingRead::Ephemerals {
            nodes: nodes.into_iter(),
            prefix,
            count: 0,
        };
        Self::new(remaining, bytes_max)
    }

    /// Keeps later transactions out of the reply. Returns the memory of the read, in bytes.
    pub(crate) fn pause(&mut self, tree: &Tree) -> usize {
        self.view.get_or_insert_with(|| tree.names().to_view());
        self.content.len()
    }

    /// Reads the next item. Returns its steps, and after the last item the response.
    pub(crate) fn read_next(
        &mut self,
        reader: TreeReader<'_>,
    ) -> (usize, Result<Option<Response>, Limit>) {
        let current = reader.tree.names();
        let names = self.view.as_ref().unwrap_or(&current);
        let length = self.content.len();
        let mut steps = ITEM_STEPS;
        if let Some(name) = names.next_child(&mut self.children) {
            self.content.put_string(name);
        } else if let RemainingRead::Multi(nodes) = &mut self.remaining
            && let Some(node) = nodes.next()
        {
            self.children = encode_multi_result(reader, node, &mut self.content);
        } else if let RemainingRead::Ephemerals {
            nodes,
            prefix,
            count,
        } = &mut self.remaining
            && let Some(node) = nodes.next()
        {
            let path = names.path(node);
            steps += lookup_steps(&path);
            if path.starts_with(prefix.as_str()) {
                self.content.put_string(&path);
                *count += 1;
            }
        } else {
            return (steps, Ok(Some(self.take_response())));
        }
        steps += (self.content.len() - length) / BYTES_PER_STEP;
        let result = match self.remaining {
            _ if self.content.len() <= self.bytes_max => Ok(None),
            RemainingRead::Multi(_) => Err(Limit::MultiReadBytes),
            RemainingRead::Stat(_) | RemainingRead::Ephemerals { .. } => Err(Limit::ListBytes),
        };
        (steps, result)
    }

    fn take_response(&mut self) -> Response {
        let mut content = core::mem::take(&mut self.content);
        let mut before = None;
        match &self.remaining {
            RemainingRead::Multi(_) => MultiResult::encode_end(&mut content),
            RemainingRead::Stat(Some(stat)) => stat.encode(&mut content),
            RemainingRead::Stat(None) => {}
            &RemainingRead::Ephemerals { count, .. } => {
                before.insert(BytesMut::new()).put_length(count);
            }
        }
        let mut chunks = content.into_chunks();
        chunks.splice(..0, before.map(BytesMut::freeze));
        Response::Encoded(chunks)
    }
}

/// Encodes the result of one operation of a multiRead. Returns the children that must follow.
fn encode_multi_result(
    reader: TreeReader<'_>,
    node: Option<(SharedAcl, NodeContent)>,
    content: &mut ChunkedBuffer,
) -> ChildCursor {
    let result = match node {
        None => MultiResult::Error(ErrorCode::NO_NODE),
        Some((acl, _)) if !reader.may_read(&acl) => MultiResult::Error(ErrorCode::NO_AUTH),
        Some((_, NodeContent::Data(data, stat))) => MultiResult::GetData(data, stat),
        Some((_, NodeContent::Children(count, children))) => {
            MultiResult::encode_children_header(count, content);
            return children;
        }
    };
    result.encode(content);
    ChildCursor::END
}
