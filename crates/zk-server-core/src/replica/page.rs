//! Reads one page of children. It has limits in children, bytes and steps.
//!
//! A page may pass many children that it leaves out. So it pauses like a
//! [long read](super::long_read), and continues on a copy-on-write view.

use core::iter::successors;

use zk_proto::{
    ChildEntry, ErrorCode, PAGE_PREDECESSORS_MAX, Page, PageCursor, PageRequest, Zxid,
    unchanged_child_digest,
};

use super::reader::TreeReader;
use crate::scheduler::cost::{BYTES_PER_STEP, ITEM_STEPS, SEARCH_STEPS_MAX};
use crate::tree::{ChildCursor, NodeRef, NodeView, Tree, ViewedNode};

const PAGE_BYTES_MAX: u32 = 1 << 20;
/// Steps for passing a child. Siblings are mostly neighbours in memory.
const PASS_STEPS: usize = 2;

/// A page that is read in chunks.
#[derive(Debug)]
pub(super) struct PageRead {
    request: PageRequest,
    /// The children at the beginning of the read. `None` until it pauses.
    view: Option<NodeView<'static>>,
    next: ChildCursor,
    /// The last child that the page has passed or contains.
    last: ChildCursor,
    /// The position of the child [`PageRequest::up_to`].
    up_to: Option<QueuePosition>,
    /// [`PageRequest::filter`] keeps the children from this czxid on.
    unfiltered_from: Zxid,
    page: Page,
    bytes: usize,
    steps: usize,
}

/// The two keys by which clients order a sequential child.
#[derive(Debug)]
struct QueuePosition {
    czxid: Zxid,
    /// The last ten bytes of the name, if it has that many.
    sequence: Option<[u8; 10]>,
}

impl QueuePosition {
    fn new((czxid, name): (Zxid, &[u8])) -> Self {
        let sequence = name.last_chunk().copied();
        Self { czxid, sequence }
    }
}

impl PageRead {
    pub(super) fn begin(reader: TreeReader<'_>, request: PageRequest) -> Result<Self, ErrorCode> {
        let parent = reader.readable_node(&request.path)?;
        let resumed = request.after.as_ref().and_then(|after| {
            let child = parent.child(&after.resume_at)?;
            let is_covered = child.order_key() <= (after.czxid, after.name.as_bytes());
            is_covered.then_some(child)
        });
        let up_to = request.up_to.as_ref();
        let up_to = up_to.and_then(|name| parent.child(name).or_else(|| parent.last_child()));
        let earliest = earliest_predecessor(up_to);
        let has_earlier_children = earliest.is_some_and(|child| child.previous_sibling().is_some());
        let starts = resumed.into_iter().chain(earliest);
        let start = starts.max_by_key(NodeRef::order_key);
        let last_child = request.filter.as_ref().and_then(|_| parent.last_child());
        let unfiltered = earliest_predecessor(last_child);
        let owner = request.has_owner.then(|| parent.owner());
        Ok(Self {
            request,
            view: None,
            next: start.map_or_else(|| parent.child_cursor(), |child| child.cursor()),
            last: ChildCursor::END,
            up_to: up_to.map(|child| QueuePosition::new(child.order_key())),
            unfiltered_from: unfiltered.map_or(Zxid(0), |child| child.order_key().0),
            page: Page {
                stat: parent.stat(),
                has_earlier_children,
                owner,
                ..Page::default()
            },
            bytes: 0,
            steps: 0,
        })
    }

    /// Keeps later transactions out of the page. Returns the memory of the read, in bytes.
    pub(super) fn pause(&mut self, tree: &Tree) -> usize {
        self.view.get_or_insert_with(|| tree.node_view().to_view());
        self.bytes + self.page.children.capacity() * size_of::<ChildEntry>()
    }

    /// Reads the next child. Returns its steps, and after the last one the page.
    pub(super) fn read_next(&mut self, reader: TreeReader<'_>) -> (usize, Option<Page>) {
        let view = self.view.take();
        let steps_before = self.steps;
        let page = self.read_child(reader, view.as_ref().unwrap_or(&reader.tree.node_view()));
        self.view = view;
        (self.steps - steps_before, page)
    }

    fn read_child(&mut self, reader: TreeReader<'_>, nodes: &NodeView<'_>) -> Option<Page> {
        let position = self.next;
        let Some(child) = nodes.next_child(&mut self.next) else {
            return Some(core::mem::take(&mut self.page));
        };
        let (_, name) = child.order_key();
        self.steps += PASS_STEPS + name.len() / BYTES_PER_STEP;
        if self.steps > SEARCH_STEPS_MAX {
            return Some(self.finish_with_cursor(nodes));
        }
        if !self.is_covered(&child) && !self.is_behind_up_to(&child) && !self.is_filtered(&child) {
            match self.to_entry(reader, &child) {
                Ok(entry) if self.has_room_for(&entry) => self.add(entry),
                Ok(_) => return Some(self.finish_with_cursor(nodes)),
                Err(digest) => {
                    self.page.unchanged_digest = self.page.unchanged_digest.wrapping_add(digest);
                }
            }
        }
        self.last = position;
        None
    }

    /// Whether an earlier page has covered a child.
    fn is_covered(&self, child: &ViewedNode<'_>) -> bool {
        let after = self.request.after.as_ref();
        after.is_some_and(|after| child.order_key() <= (after.czxid, after.name.as_bytes()))
    }

    /// Whether a child follows the child [`PageRequest::up_to`], by age and by sequence number.
    ///
    /// The page must pass all newer children, because each can have an old number: a writer that
    /// becomes a reader creates such a znode. [`NodeRef::has_children_in_sequence`] compares only
    /// neighbours, so it misses an old number behind a child without a number.
    fn is_behind_up_to(&self, child: &ViewedNode<'_>) -> bool {
        self.up_to.as_ref().is_some_and(|up_to| {
            let position = QueuePosition::new(child.order_key());
            position.czxid > up_to.czxid && position.sequence > up_to.sequence
        })
    }

    /// Whether [`PageRequest::filter`] leaves out a child.
    fn is_filtered(&self, child: &ViewedNode<'_>) -> bool {
        self.request.filter.as_ref().is_some_and(|filter| {
            let ((czxid, _), name) = (child.order_key(), child.name());
            czxid < self.unfiltered_from && name != filter.except && name.contains(&*filter.text)
        })
    }

    /// Returns the entry of a child, or its digest if the page leaves it out.
    fn to_entry(&self, reader: TreeReader<'_>, child: &ViewedNode<'_>) -> Result<ChildEntry, u64> {
        let mut node = None;
        if self.request.has_data && reader.may_read(child.acl()) {
            let stat = child.stat();
            let is_parent = self.request.includes_parents && stat.num_children > 0;
            if !is_parent && Some(stat.mzxid) <= self.request.changed_since {
                return Err(unchanged_child_digest(stat.mzxid, stat.mtime));
            }
            node = Some((child.data_bytes().unwrap_or_default(), stat));
        }
        let name = child.name().into();
        Ok(ChildEntry { name, node })
    }

    fn has_room_for(&self, entry: &ChildEntry) -> bool {
        let count = self.page.children.len();
        let bytes_max = self.request.bytes_max.min(PAGE_BYTES_MAX) as usize;
        let fits = self.bytes + entry.encoded_bytes() <= bytes_max;
        count == 0 || count < self.request.count_max as usize && fits
    }

    fn add(&mut self, entry: ChildEntry) {
        self.bytes += entry.encoded_bytes();
        self.steps += match entry.node {
            Some(_) => ITEM_STEPS,
            None => PASS_STEPS,
        };
        self.page.children.push(entry);
    }

    /// Ends a page that further children follow.
    fn finish_with_cursor(&mut self, nodes: &NodeView<'_>) -> Page {
        let last = nodes.next_child(&mut self.last);
        let last = last.expect("the first child fits into each page");
        let resume_at = last.name().into();
        let next = match self.request.after.clone() {
            Some(after) if self.is_covered(&last) => PageCursor { resume_at, ..after },
            _ => PageCursor {
                czxid: last.order_key().0,
                name: last.name().into(),
                resume_at,
            },
        };
        self.page.next = Some(next);
        core::mem::take(&mut self.page)
    }
}

/// Returns the sibling that is [`PAGE_PREDECESSORS_MAX`] places before a child, or the first one.
fn earliest_predecessor(child: Option<NodeRef<'_>>) -> Option<NodeRef<'_>> {
    let predecessors = successors(child, NodeRef::previous_sibling);
    predecessors.take(1 + PAGE_PREDECESSORS_MAX).last()
}
