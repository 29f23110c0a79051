//! Markers: ephemeral znodes with a unique name, which transactions check or change.
//!
//! All markers are in the [marker directory](crate::ClientConfig::marker_directory). Clients with
//! different identities share that container, but each marker has its own ACL.

use std::sync::atomic::Ordering;

use zk_proto::path::{join, parent_of};
use zk_proto::{Acl, Id, Perms};

use super::create::Parents;
use super::derived_acl::{CREATOR_SCHEME, derive_acl, is_granted, user_with_hidden_hash};
use super::owned::OwnedNode;
use crate::error::{ErrorKind, Result};
use crate::handle::Handle;

impl Handle {
    /// See [`ClientConfig::marker_directory`](crate::ClientConfig::marker_directory).
    #[must_use]
    pub fn marker_directory(&self) -> &str {
        &self.shared_state().marker_directory
    }

    /// Creates a marker without data.
    #[doc(hidden)]
    pub async fn create_marker(&self) -> Result<OwnedNode> {
        let (marker, _) = self.create_marker_for(None).await?;
        Ok(marker)
    }

    /// Returns a marker and its ACL. `source` is the absolute path of the znode whose data the
    /// marker will contain.
    pub(super) async fn create_marker_for(
        &self,
        source: Option<&str>,
    ) -> Result<(OwnedNode, Vec<Acl>)> {
        let has_credentials = self.has_credentials();
        let acl = self.marker_acl(source, has_credentials).await?;
        match self.create_marker_with(&acl).await {
            // The credentials give no identity, as with TLS without a client certificate.
            Err(error) if has_credentials && error.kind() == ErrorKind::InvalidAcl => {}
            created => return Ok((created?, acl)),
        }
        let acl = self.marker_acl(source, false).await?;
        let marker = self.create_marker_with(&acl).await?;
        self.shared_state()
            .has_credentials
            .store(false, Ordering::Relaxed);
        Ok((marker, acl))
    }

    async fn create_marker_with(&self, acl: &[Acl]) -> Result<OwnedNode> {
        let directory = self.marker_directory();
        let create = self.create(join(directory, "marker"), "");
        let create = create.acl(acl).ephemeral().protected();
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

    pub(super) fn has_credentials(&self) -> bool {
        self.shared_state().has_credentials.load(Ordering::Relaxed)
    }

    /// A marker without data gets the ACL of the handle. A marker with data is private, because the
    /// children of `source` can be more protected than `source` is. An unauthenticated client has
    /// no private znodes, so its marker follows `source`.
    pub(super) async fn marker_acl(
        &self,
        source: Option<&str>,
        has_credentials: bool,
    ) -> Result<Vec<Acl>> {
        let acl = match source {
            None => self.acl().to_vec(),
            Some(_) if has_credentials => Vec::new(),
            Some(source) => {
                let source = self.unauthenticated_entries_of(source).await?;
                derive_acl(self.acl(), &source).unwrap_or_default().to_vec()
            }
        };
        Ok(with_access_for_creator(acl, has_credentials))
    }

    /// The session reads each ACL once, so that an add or a take stays one request.
    async fn unauthenticated_entries_of(&self, source: &str) -> Result<Vec<Acl>> {
        let session = self.session();
        if let Some(acl) = session.info().markers().source_acls.get(source) {
            return Ok(acl.clone());
        }
        let read = self.without_chroot().get_acl(source).into_future();
        let Some((mut acl, _)) = read.optional().await? else {
            return Ok(self.acl().to_vec());
        };
        acl.retain(needs_no_credentials);
        let source_acls = &mut session.info().markers().source_acls;
        if source_acls.len() == SOURCE_ACLS_MAX {
            source_acls.pop_first();
        }
        source_acls.insert(source.to_owned(), acl.clone());
        Ok(acl)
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
        let (mut visible, hidden): (Vec<_>, Vec<_>) = parent
            .into_iter()
            .partition(|entry| user_with_hidden_hash(&entry.id).is_none());
        let mut acl = derive_acl(self.acl(), &visible)
            .unwrap_or_default()
            .to_vec();
        if !hidden.is_empty() && self.has_credentials() {
            acl.push(creator_entry());
        }
        visible.retain(|entry| entry.perms.contains(Perms::CREATE));
        for creator in visible {
            let entry = Acl::new(Perms::CREATE | Perms::DELETE, creator.id);
            if !is_granted(&entry, &acl) {
                acl.push(entry);
            }
        }
        Ok(acl)
    }
}

/// Extends an ACL until the client can read and write its own marker.
fn with_access_for_creator(mut acl: Vec<Acl>, has_credentials: bool) -> Vec<Acl> {
    let access = Acl::new(Perms::READ | Perms::WRITE, Id::anyone());
    if has_credentials || acl.is_empty() {
        if !is_granted(&access, &acl) && !acl.contains(&creator_entry()) {
            acl.push(creator_entry());
        }
        return acl;
    }
    let mut usable: Vec<_> = acl
        .iter_mut()
        .filter(|entry| needs_no_credentials(entry))
        .collect();
    if usable.is_empty() {
        acl.push(access);
    } else if !usable
        .iter()
        .any(|entry| entry.perms.contains(access.perms))
    {
        for entry in &mut usable {
            entry.perms |= access.perms;
        }
    }
    acl
}

fn creator_entry() -> Acl {
    Acl::new(Perms::ALL, Id::new(CREATOR_SCHEME, ""))
}

fn needs_no_credentials(entry: &Acl) -> bool {
    matches!(&*entry.id.scheme, "world" | "ip")
}

const SOURCE_ACLS_MAX: usize = 1024;
const REFUSAL_HINT: &str = "the server refuses a marker, so set the client's marker_directory to a \
                            path where it can create znodes";
