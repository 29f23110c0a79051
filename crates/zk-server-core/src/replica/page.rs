//! Reads one page of children. A page has limits in children, bytes and steps, so it never pauses.

use zk_proto::{ChildEntry, ErrorCode, Page, PageCursor, PageRequest, unchanged_child_digest};

use super::reader::TreeReader;
use crate::scheduler::cost::{BYTES_PER_STEP, ITEM_STEPS, SEARCH_STEPS_MAX};
use crate::tree::NodeRef;

const PAGE_BYTES_MAX: u32 = 1 << 20;
/// Steps for passing a child. Siblings are mostly neighbours in memory.
const PASS_STEPS: usize = 2;

impl TreeReader<'_> {
    /// Returns the page and its steps.
    pub(super) fn read_page(self, request: &PageRequest) -> Result<(Page, usize), ErrorCode> {
        let parent = self.readable_node(&request.path)?;
        let after = (request.after.as_ref()).map(|after| (after.czxid, after.name.as_bytes()));
        let is_covered = |child: &NodeRef<'_>| Some(child.order_key()) <= after;
        let start = (request.after.as_ref()).and_then(|after| parent.child(&after.resume_at));
        let mut next = start.filter(is_covered).or_else(|| parent.first_child());
        let mut page = Page {
            stat: parent.stat(),
            ..Page::default()
        };
        let (mut steps, mut bytes, mut last) = (0, 0, None);
        let compared = self.policy.acl_entries_compared();
        while let Some(child) = next
            && steps + self.policy.acl_entries_compared() - compared < SEARCH_STEPS_MAX
        {
            steps += PASS_STEPS + child.order_key().1.len() / BYTES_PER_STEP;
            match (!is_covered(&child)).then(|| self.to_entry(request, child)) {
                None => {}
                Some(Err(digest)) => {
                    page.unchanged_digest = page.unchanged_digest.wrapping_add(digest)
                }
                Some(Ok(entry)) => {
                    bytes += entry.encoded_bytes();
                    let is_full = page.children.len() >= request.count_max as usize
                        || bytes > request.bytes_max.min(PAGE_BYTES_MAX) as usize;
                    if is_full && !page.children.is_empty() {
                        break;
                    }
                    steps += if request.has_data {
                        ITEM_STEPS
                    } else {
                        PASS_STEPS
                    };
                    page.children.push(entry);
                }
            }
            (last, next) = (Some(child), child.next_sibling());
        }
        page.next = next.and(last).map(|last| {
            let resume_at = last.name().into();
            match request.after.clone().filter(|_| is_covered(&last)) {
                Some(after) => PageCursor { resume_at, ..after },
                None => PageCursor {
                    czxid: last.order_key().0,
                    name: last.name().into(),
                    resume_at,
                },
            }
        });
        Ok((page, steps))
    }

    /// Returns the entry of a child, or its digest if the page leaves it out.
    fn to_entry(self, request: &PageRequest, child: NodeRef<'_>) -> Result<ChildEntry, u64> {
        let mut node = None;
        if request.has_data && self.may_read(child.acl()) {
            let stat = child.stat();
            let is_parent = request.includes_parents && stat.num_children > 0;
            if !is_parent && Some(stat.mzxid) <= request.changed_since {
                return Err(unchanged_child_digest(stat.mzxid, stat.mtime));
            }
            node = Some((child.data_bytes().unwrap_or_default(), stat));
        }
        let name = child.name().into();
        Ok(ChildEntry { name, node })
    }
}
