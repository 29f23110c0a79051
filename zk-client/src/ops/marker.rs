//! Markers: ephemeral znodes with a unique name, which transactions check or change.
//!
//! All markers are in the [marker directory](crate::ClientConfig::marker_directory). Clients with
//! different identities share that container, but each marker has its own ACL.

use zk_proto::path::{join, parent_of};
use zk_proto::{Acl, Id, Perms};

use super::create::Parents;
use super::derived_acl::{CREATOR_SCHEME, derive_acl, granted_perms, user_with_hidden_hash};
use super::owned::OwnedNode;
use crate::error::{ErrorKind, Result};
use crate::handle::Handle;

impl Handle {
    /// See [`ClientConfig::marker_directory`](crate::ClientConfig::marker_directory).
    #[must_use]
    pub fn marker_directory(&self) -> &str {
        &self.shared_state().marker_directory
    }

    /// Creates a marker, and its directory if that is missing.
    #[doc(hidden)]
    pub async fn create_marker(&self) -> Result<OwnedNode> {
        let directory = self.marker_directory();
        let create = self.create(join(directory, "marker"), "");
        let create = create.acl(self.marker_acl()).ephemeral().protected();
        let created = async {
            if let Some(marker) = create.clone().owned().into_future().optional().await? {
                return Ok(marker);
            }
            // The parent belongs to the application, so it must not become a container.
            self.ensure(parent_of(directory)).await?;
            create.parents(Parents::Container).owned().await
        };
        created.await.map_err(|error| match error.kind() {
            ErrorKind::NoAuth | ErrorKind::NoChildrenForEphemerals | ErrorKind::QuotaExceeded => {
                error.with_hint(REFUSAL_HINT)
            }
            _ => error,
        })
    }

    /// The ACL of the handle. If that is read-only, its readers may also write the marker. The
    /// servers refuse to store a receipt in a marker that is less protected than the source.
    pub(super) fn marker_acl(&self) -> Vec<Acl> {
        let mut acl = self.acl().to_vec();
        if !acl.iter().any(|entry| entry.perms.contains(Perms::WRITE)) {
            for reader in acl
                .iter_mut()
                .filter(|entry| entry.perms.contains(Perms::READ))
            {
                reader.perms |= Perms::WRITE;
            }
        }
        acl
    }

    /// The directory follows its parent. Each client that could have created the directory may
    /// also create and delete in it, but does not see the names of other markers by that.
    pub(super) async fn marker_directory_acl(&self, directory: &str) -> Result<Vec<Acl>> {
        let parent = match self.get_acl(parent_of(directory)).await {
            Ok((acl, _)) => acl,
            Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NoAuth) => {
                return Ok(self.acl().to_vec());
            }
            Err(error) => return Err(error),
        };
        let private = || vec![Acl::new(Perms::ALL, Id::new(CREATOR_SCHEME, ""))];
        let mut acl = derive_acl(self.acl(), &parent).unwrap_or_else(private);
        let creators = parent
            .into_iter()
            .filter(|entry| entry.perms.contains(Perms::CREATE));
        for creator in creators.filter(|entry| user_with_hidden_hash(&entry.id).is_none()) {
            let entry = Acl::new(Perms::CREATE | Perms::DELETE, creator.id);
            if !granted_perms(&entry.id, &acl).contains(entry.perms) {
                acl.push(entry);
            }
        }
        Ok(acl)
    }
}

const REFUSAL_HINT: &str = "the server refuses a marker, so set the client's marker_directory to a \
                            path where it can create znodes";
