//! Reads whose replies may be long: multiRead, getEphemerals, and lists of children.
//!
//! Such a read finds all its znodes when it begins. It then checks and encodes them one by one.
//! When it pauses, it takes a copy-on-write view, so its reply shows one state of the tree. It ends
//! with an error as soon as its reply exceeds the limit.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::{self, Vec};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    ChunkedBuffer, ErrorCode, List, MultiResult, OpCode, ReadOp, Record as _, Response, SessionId,
    Stat, Writer as _,
};

use crate::Limit;
use crate::replica::filtered_list::FilteredList;
use crate::replica::reader::{ReadAnswer, TreeReader};
use crate::scheduler::cost::{BYTES_PER_STEP, ITEM_STEPS, lookup_steps};
use crate::tree::{ChildCursor, NodeRef, NodeView, SharedAcl, Tree};

/// The longest possible reply, even without a configured limit. Its length must fit into the header
/// of a frame.
const CONTENT_BYTES_MAX: usize = 1 << 30;

/// The memory of a part that is not encoded yet, with the data that it may have copied.
const WAITING_PART_BYTES: usize = 512;

/// In Keeper's multiRead, each item counts as this many bytes at least. Otherwise, lists whose
/// filter rejects all children would have no limit.
const ITEM_BYTES_MIN: usize = 4;

/// The answer to a read, after its last item.
pub(crate) type ReadResult = Result<Response, ErrorCode>;

/// A read that is done in chunks.
#[derive(Debug)]
pub(crate) struct LongRead {
    /// The remaining children of the current znode.
    children: ChildCursor,
    remaining: RemainingRead,
    /// The names at the beginning of the read. `None` until it pauses.
    view: Option<NodeView<'static>>,
    content: ChunkedBuffer,
    bytes_max: usize,
    /// The number of items so far, including those that a filter has rejected.
    item_count: usize,
}

/// The part of the reply that follows the children.
#[derive(Debug)]
enum RemainingRead {
    /// The znodes of a multiRead. `None` stands for a missing one.
    Multi(vec::IntoIter<Option<(SharedAcl, NodeContent)>>),
    /// The stat for getChildren2. `None` for getChildren.
    Stat(Option<Stat>),
    List(Box<FilteredList>),
    /// The parts of ClickHouse Keeper's form of multiRead. The next one is at the end.
    Parts(Vec<(OpCode, Result<ReadAnswer, ErrorCode>)>),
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
            item_count: 0,
        }
    }

    pub(crate) fn for_multi_read(tree: &Tree, ops: &[ReadOp], bytes_max: usize) -> Self {
        let find = |op: &ReadOp| {
            let node = tree.get(op.path())?;
            let content = match op {
                ReadOp::GetData { .. } => NodeContent::Data(node.data_bytes(), node.stat()),
                _ => NodeContent::Children(node.num_children(), node.child_cursor()),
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

    pub(crate) fn for_list(node: NodeRef<'_>, list: &List, bytes_max: usize) -> Self {
        let list = Box::new(FilteredList::new(list, node.stat()));
        let children = node.child_cursor();
        Self {
            children,
            ..Self::new(RemainingRead::List(list), bytes_max)
        }
    }

    pub(crate) fn for_parts(
        mut parts: Vec<(OpCode, Result<ReadAnswer, ErrorCode>)>,
        bytes_max: usize,
    ) -> Self {
        parts.reverse();
        Self::new(RemainingRead::Parts(parts), bytes_max)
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
        self.view.get_or_insert_with(|| tree.node_view().to_view());
        match &self.remaining {
            RemainingRead::Parts(parts) => self.reply_bytes() + parts.len() * WAITING_PART_BYTES,
            _ => self.reply_bytes(),
        }
    }

    fn reply_bytes(&self) -> usize {
        self.content.len()
            + match &self.remaining {
                RemainingRead::List(list) => list.len(),
                RemainingRead::Parts(parts) => match parts.last() {
                    Some((_, Ok(ReadAnswer::Chunked(part)))) => part.reply_bytes(),
                    _ => 0,
                },
                _ => 0,
            }
    }

    /// Reads the next item. Returns its steps, and after the last item the result.
    pub(crate) fn read_next(
        &mut self,
        reader: TreeReader<'_>,
    ) -> (usize, Result<Option<ReadResult>, Limit>) {
        let (view, current) = (self.view.take(), reader.tree.node_view());
        let (length, mut steps) = (self.reply_bytes(), ITEM_STEPS);
        let result = self.read_item(reader, view.as_ref().unwrap_or(&current), &mut steps);
        self.view = view;
        let bytes = self.reply_bytes();
        steps += bytes.saturating_sub(length) / BYTES_PER_STEP;
        self.item_count += 1;
        let result = match self.remaining {
            RemainingRead::Parts(_) if self.item_count > self.bytes_max / ITEM_BYTES_MIN => {
                Err(Limit::MultiReadBytes)
            }
            _ if bytes <= self.bytes_max => Ok(result),
            RemainingRead::Multi(_) | RemainingRead::Parts(_) => Err(Limit::MultiReadBytes),
            _ => Err(Limit::ListBytes),
        };
        (steps, result)
    }

    fn read_item(
        &mut self,
        reader: TreeReader<'_>,
        names: &NodeView<'_>,
        steps: &mut usize,
    ) -> Option<ReadResult> {
        if let Some(child) = names.next_child(&mut self.children) {
            match &mut self.remaining {
                RemainingRead::List(list) => return list.add(reader, &child).err().map(Err),
                _ => self.content.put_string(child.name()),
            }
        } else if let RemainingRead::Parts(parts) = &mut self.remaining
            && let Some((op, part)) = parts.last_mut()
        {
            let result = match part {
                Ok(ReadAnswer::Chunked(read)) => read.read_item(reader, names, steps)?,
                Ok(ReadAnswer::Complete(response)) => Ok(response.clone()),
                Err(code) => Err(*code),
            };
            MultiResult::Extended(*op, result.map(Box::new)).encode(&mut self.content);
            parts.pop();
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
            *steps += lookup_steps(&path);
            if path.starts_with(prefix.as_str()) {
                self.content.put_string(&path);
                *count += 1;
            }
        } else {
            return Some(Ok(self.take_response()));
        }
        None
    }

    fn take_response(&mut self) -> Response {
        let mut content = core::mem::take(&mut self.content);
        let mut before = None;
        match &mut self.remaining {
            RemainingRead::Multi(_) | RemainingRead::Parts(_) => {
                MultiResult::encode_end(&mut content)
            }
            RemainingRead::List(list) => list.finish(&mut content),
            RemainingRead::Stat(Some(stat)) => stat.encode(&mut content),
            RemainingRead::Stat(None) => {}
            &mut RemainingRead::Ephemerals { count, .. } => {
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
