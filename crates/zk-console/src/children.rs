//! Lists children in bounded memory. A znode can have millions of them.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use zk_client::{ErrorKind, Result};

use crate::browser_sessions::UserHandle;
use crate::count::ItemCount;

/// The memory for the names of one list.
pub(crate) const LIST_BYTES_MAX: usize = 4 << 20;
/// The memory for one name, without its text.
const NAME_OVERHEAD_BYTES: usize = 48;

/// Some children of a znode.
#[derive(Default)]
pub(crate) struct ChildList {
    /// The first matching names, in order.
    pub(crate) names: Vec<String>,
    /// The number of matching names after them.
    pub(crate) omitted: usize,
    /// The number of all children, and of all znodes below the parent.
    pub(crate) total: usize,
    pub(crate) below: usize,
    /// Whether the list is empty only because the user may not read it.
    pub(crate) is_hidden: bool,
}

impl ChildList {
    /// The number of matching names.
    pub(crate) const fn len(&self) -> usize {
        self.names.len() + self.omitted
    }

    /// The same number for the page.
    pub(crate) const fn count(&self) -> ItemCount {
        ItemCount {
            seen: self.len(),
            is_complete: !self.is_hidden,
        }
    }
}

impl UserHandle {
    /// Lists at most `names_max` matching children.
    pub(crate) async fn list(
        &self,
        path: &str,
        names_max: usize,
        mut matches: impl FnMut(&str) -> bool + Send,
    ) -> Result<ChildList> {
        let (mut list, mut names, mut bytes) = (ChildList::default(), BTreeSet::new(), 0);
        let mut first_omitted: Option<String> = None;
        let mut visit = |name: &str| {
            list.total += 1;
            if !matches(name) {
                return;
            }
            if first_omitted.as_deref().is_some_and(|first| name > first) {
                list.omitted += 1;
                return;
            }
            names.insert(name.to_owned());
            bytes += NAME_OVERHEAD_BYTES + name.len();
            while (names.len() > names_max || (bytes > LIST_BYTES_MAX && names.len() > 1))
                && let Some(last) = names.pop_last()
            {
                bytes -= NAME_OVERHEAD_BYTES + last.len();
                list.omitted += 1;
                first_omitted = Some(last);
            }
        };
        // These requests need the same permission as `getChildren`.
        list.below = loop {
            let stat = self.exists(path).submit();
            let below = self.all_children_number(path).await?;
            if let Some(stat) = stat.await?
                && (below == 0
                    || self
                        .server
                        .visit_children(path.into(), stat, &mut visit)
                        .await)
            {
                break below;
            }
        };
        self.listed_bytes.fetch_add(bytes, Relaxed);
        list.names.extend(names);
        Ok(list)
    }
}

/// Returns an empty list if the znode does not exist or the user may not read it.
pub(crate) fn or_empty(list: Result<ChildList>) -> Result<ChildList> {
    list.or_else(|error| match error.kind() {
        ErrorKind::NoNode => Ok(ChildList::default()),
        ErrorKind::NoAuth => Ok(ChildList {
            is_hidden: true,
            ..ChildList::default()
        }),
        _ => Err(error),
    })
}
