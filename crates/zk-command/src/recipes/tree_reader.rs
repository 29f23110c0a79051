//! The access of `zk` to the tree, for [`zk_inspect`].

use std::ops::Deref;

use zk_client::__private::PIPELINE_DEPTH;
use zk_client::Handle;
use zk_inspect::{ChildLister, ReadLimits, TreeReader};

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

impl ChildLister for CommandReader<'_> {}

impl TreeReader for CommandReader<'_> {
    fn limits(&self) -> ReadLimits {
        ReadLimits {
            shown_max: self.shown_max,
            in_flight_max: PIPELINE_DEPTH,
        }
    }
}
