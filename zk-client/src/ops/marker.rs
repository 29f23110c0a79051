//! Markers: ephemeral znodes with a unique name, which transactions check or change.
//!
//! Markers belong into the container `/.zk-markers`, below the root of the handle. If ACLs forbid
//! that, a marker is a child `.zk-*` of the highest znode on the way to the caller's own path that
//! allows it. The own path comes last, because Curator and kazoo take each child of a recipe's
//! directory for an item or a member.

use zk_proto::OpCode;
use zk_proto::path::join;

use super::create::Parents;
use super::owned::OwnedNode;
use super::parents::ancestors_of;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::Handle;
use crate::layout::MARKER_DIRECTORY;

impl Handle {
    /// Creates a marker for a recipe at `own_path`. The marker and a missing container get the ACL
    /// of the handle, which must allow the client to read and write.
    ///
    /// # Errors
    /// As [`create`](Self::create).
    #[doc(hidden)]
    pub async fn create_marker(&self, own_path: &str) -> Result<OwnedNode> {
        self.prepend_chroot(OpCode::CREATE2, own_path.to_owned())?;
        let mut parents: Vec<_> = ancestors_of(own_path).collect();
        parents.push(own_path);

        // Starting with the last parent saves a tenant the requests that the servers reject.
        if let Some(parent) = self.find_last_marker_parent(&parents) {
            let marker = self.try_create_marker_below(parent).await?;
            if let Some(marker) = marker {
                return Ok(marker);
            }
        }

        let refusal = match self.create_marker_in_container().await {
            Err(error) if is_parent_refused(&error) => error,
            created => return created,
        };
        for parent in parents {
            let marker = self.try_create_marker_below(parent).await?;
            if let Some(marker) = marker {
                let parent = self.prepend_chroot_unchecked(parent.to_owned());
                marker.session().info().markers().last_parent = Some(parent);
                return Ok(marker);
            }
        }
        Err(refusal)
    }

    fn find_last_marker_parent<'a>(&self, parents: &[&'a str]) -> Option<&'a str> {
        let last_parent = self.session().info().markers().last_parent.clone()?;
        let mut parents = parents.iter().copied();
        parents.find(|&parent| self.prepend_chroot_unchecked(parent.to_owned()) == last_parent)
    }

    async fn create_marker_in_container(&self) -> Result<OwnedNode> {
        let path = format!("/{MARKER_DIRECTORY}/marker");
        let create = self.create(path, "").ephemeral().protected();
        match create.clone().owned().await {
            Err(error) if error.kind() == ErrorKind::NoNode => {
                // The root belongs to the application, so it must not become a container.
                self.ensure("/").await?;
                create.parents(Parents::Container).owned().await
            }
            created => created,
        }
    }

    /// Returns `None` if the parent is missing or accepts no child from this client.
    async fn try_create_marker_below(&self, parent: &str) -> Result<Option<OwnedNode>> {
        let create = self.create(join(parent, "marker"), "").ephemeral();
        let create = create.protected_as(|uuid| format!("{MARKER_DIRECTORY}-{uuid}-"));
        match create.owned().into_future().optional().await {
            Err(error) if is_parent_refused(&error) => Ok(None),
            created => created,
        }
    }
}

/// Whether a marker may still be possible below another znode.
pub(super) fn is_parent_refused(error: &Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NoAuth | ErrorKind::NoChildrenForEphemerals
    )
}
