//! Reads whose replies may be long: multiRead, getEphemerals, and lists of children.
//!
//! Such a read checks and encodes its znodes one by one. When it pauses, it takes a copy-on-write
//! view, so its reply shows one state of the tree. It ends with an error as soon as its reply
//! exceeds the limit.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::{self, Vec};

use bytes::BytesMut;
use zk_proto::{
    ChunkedBuffer, ErrorCode, MultiResult, Record as _, Request, Response, SessionId, Stat,
    Writer as _,
};

use crate::Limit;
use crate::replica::filtered_list::FilteredList;
use crate::replica::multi_read::MultiReadOps;
use crate::replica::reader::TreeReader;
use crate::scheduler::cost::{BYTES_PER_STEP, ITEM_STEPS, lookup_steps};
use crate::tree::{ChildCursor, NodeView, Tree};

/// The longest possible reply, even without a configured limit. Its length must fit into the header
/// of a frame.
const CONTENT_BYTES_MAX: usize = 1 << 30;

/// In a multiRead, each item counts as this many bytes at least. Otherwise, lists whose filter
/// rejects all children would have no limit.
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
    Multi(Box<MultiReadOps>),
    /// The stat for getChildren2. `None` for getChildren.
    Stat(Option<Stat>),
    List(Box<FilteredList>),
    Ephemerals {
        nodes: vec::IntoIter<u32>,
        prefix: String,
        /// The number of paths in the reply so far.
        count: usize,
    },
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

    pub(super) fn for_multi_read(ops: MultiReadOps, bytes_max: usize) -> Self {
        Self::new(RemainingRead::Multi(Box::new(ops)), bytes_max)
    }

    /// Lists the children of a znode with this `stat`, in the form that `request` needs.
    pub(super) fn for_children(
        request: &Request,
        children: ChildCursor,
        stat: Stat,
        bytes_max: usize,
    ) -> Self {
        let remaining = match request {
            Request::List(list) => RemainingRead::List(Box::new(FilteredList::new(list, stat))),
            Request::GetChildren2 { .. } => RemainingRead::Stat(Some(stat)),
            _ => RemainingRead::Stat(None),
        };
        let mut read = Self::new(remaining, bytes_max);
        read.children = children;
        if let RemainingRead::Stat(_) = read.remaining {
            read.content.put_int(stat.num_children);
        }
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
        self.view.get_or_insert_with(|| tree.node_view().to_view());
        if let RemainingRead::Multi(ops) = &mut self.remaining {
            ops.pause(tree);
        }
        self.reply_bytes()
    }

    pub(super) fn reply_bytes(&self) -> usize {
        self.content.len()
            + match &self.remaining {
                RemainingRead::List(list) => list.len(),
                RemainingRead::Multi(ops) => ops.list_bytes(),
                RemainingRead::Stat(_) | RemainingRead::Ephemerals { .. } => 0,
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
            RemainingRead::Multi(_) if self.item_count > self.bytes_max / ITEM_BYTES_MIN => {
                Err(Limit::MultiReadBytes)
            }
            _ if bytes <= self.bytes_max => Ok(result),
            RemainingRead::Multi(_) => Err(Limit::MultiReadBytes),
            _ => Err(Limit::ListBytes),
        };
        (steps, result)
    }

    pub(super) fn read_item(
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
        } else if let RemainingRead::Multi(ops) = &mut self.remaining
            && !ops.is_finished()
        {
            ops.read_item(reader, names, &mut self.content, steps);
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
            RemainingRead::Multi(_) => MultiResult::encode_end(&mut content),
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
