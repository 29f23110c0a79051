//! Encodes the reply to one of ClickHouse Keeper's lists, child by child.

use zk_proto::{ChildFilter, ChunkedBuffer, ErrorCode, List, Record as _, Stat, Writer as _};

use super::reader::TreeReader;
use crate::tree::ViewedNode;

/// The three vectors of the reply grow side by side.
#[derive(Debug)]
pub(super) struct FilteredList {
    filter: ChildFilter,
    content: Option<(bool, bool)>,
    parent: Stat,
    count: usize,
    names: ChunkedBuffer,
    stats: ChunkedBuffer,
    data: ChunkedBuffer,
}

impl FilteredList {
    pub(super) fn new(list: &List, parent: Stat) -> Self {
        let (names, stats, data) = Default::default();
        Self {
            filter: list.filter,
            content: list.content,
            parent,
            count: 0,
            names,
            stats,
            data,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.names.len() + self.stats.len() + self.data.len()
    }

    /// Adds a child if the filter selects it. The client must be able to read its content.
    pub(super) fn add(
        &mut self,
        reader: TreeReader<'_>,
        child: &ViewedNode<'_>,
    ) -> Result<(), ErrorCode> {
        let (has_stats, has_data) = self.content.unwrap_or_default();
        let stat = child.stat();
        if (has_stats || has_data) && !reader.may_read(child.acl()) {
            return Err(ErrorCode::NO_AUTH);
        }
        if self.filter.selects(&stat) {
            self.count += 1;
            self.names.put_string(child.name());
            if has_stats {
                stat.encode(&mut self.stats);
            }
            if has_data {
                self.data
                    .put_shared_buffer(Some(&child.data_bytes().unwrap_or_default()));
            }
        }
        Ok(())
    }

    pub(super) fn finish(&mut self, out: &mut ChunkedBuffer) {
        let put_vector = |out: &mut ChunkedBuffer, is_wanted, items: &mut ChunkedBuffer| {
            out.put_length(if is_wanted { self.count } else { 0 });
            let chunks = core::mem::take(items).into_chunks();
            chunks.iter().for_each(|chunk| out.put_shared(chunk));
        };
        put_vector(out, true, &mut self.names);
        self.parent.encode(out);
        if let Some((has_stats, has_data)) = self.content {
            put_vector(out, has_stats, &mut self.stats);
            put_vector(out, has_data, &mut self.data);
        }
    }
}
