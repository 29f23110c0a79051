//! The access of `zk` to the tree, for [`zk_inspect`].

use std::ops::Deref;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use zk_client::__private::PIPELINE_DEPTH;
use zk_client::{Handle, Result};
use zk_inspect::{ChildList, NameFilter, ReadLimits, TreeReader};

/// Lists all children of a znode, in pages.
pub(super) struct CommandReader<'a> {
    zk: &'a Handle,
    shown_max: usize,
}

impl<'a> CommandReader<'a> {
    /// Reads at most `shown_max` znodes for each list of a recipe.
    pub(super) const fn new(zk: &'a Handle, shown_max: usize) -> Self {
        Self { zk, shown_max }
    }
}

impl Deref for CommandReader<'_> {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        self.zk
    }
}

impl TreeReader for CommandReader<'_> {
    fn list_children<'a>(
        &'a self,
        path: &'a str,
        names_max: usize,
        matches: &'a NameFilter<'a>,
    ) -> BoxFuture<'a, Result<ChildList>> {
        async move {
            let mut names = self.zk.child_pages(path).names().await?.names;
            let total = names.len();
            names.retain(|name| matches(name));
            names.sort_unstable();
            let omitted = names.len().saturating_sub(names_max);
            names.truncate(names_max);
            Ok(ChildList {
                names,
                omitted,
                total,
                ..ChildList::default()
            })
        }
        .boxed()
    }

    fn limits(&self) -> ReadLimits {
        ReadLimits {
            shown_max: self.shown_max,
            in_flight_max: PIPELINE_DEPTH,
        }
    }
}
