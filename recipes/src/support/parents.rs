//! How a recipe creates its missing directories.
//!
//! The servers delete an empty container with its data and its ACL. So by default, only the
//! directories that belong to the recipe alone are containers, and never those above them. Their
//! ACL lacks WRITE, so that nobody stores data there.

use zk_client::Parents;
use zk_client::ops::Create;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParentRule {
    /// This applies to all levels.
    All(Parents),
    /// This many of the innermost directories are containers. The others are persistent.
    Containers(usize),
}

impl ParentRule {
    pub(crate) const NONE: Self = Self::All(Parents::Require);
    pub(crate) const PERSISTENT: Self = Self::All(Parents::Persistent);
    pub(crate) const OWN_CONTAINER: Self = Self::Containers(1);

    pub(crate) fn apply(self, create: Create) -> Create {
        match self {
            Self::All(parents) => create.parents(parents),
            Self::Containers(levels) => create.innermost_containers(levels),
        }
    }
}
