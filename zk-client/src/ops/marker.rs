//! Markers: ephemeral znodes with a unique name, which transactions check or change.
//!
//! A session uses the first directory that the ACLs allow. For a queue `/shop/orders/jobs`:
//!
//! ```text
//!  /.zk-markers                        the setting marker_directory
//!  /.zk-markers-<session>              if the shared directory belongs to another user
//!  /shop/.zk-markers                   the same two names, from the root downwards
//!  /shop/.zk-markers-<session>
//!  /shop/orders/.zk-markers            the deepest ones are beside the recipe's path,
//!  /shop/orders/.zk-markers-<session>  because Curator and kazoo list its children
//! ```
//!
//! The directories are containers. Each marker has its own ACL.

use zk_proto::inheritance::{AclRole, is_open};
use zk_proto::path::{join, parent_of};
use zk_proto::{Acl, OpCode, Perms};

use super::acl_copy::creator_id;
use super::create::Parents;
use super::owned::OwnedNode;
use super::parents::ancestors_of;
use crate::driver::marker_refusals::MarkerRefusal;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::Handle;

/// The default name of the [marker directory](crate::ClientConfig::marker_directory).
pub const MARKER_DIRECTORY: &str = ".zk-markers";

/// See [`Handle::create_marker`].
pub(crate) async fn create_marker(zk: &Handle) -> Result<OwnedNode> {
    if let Some(marker) = zk.try_create_marker().await? {
        return Ok(marker);
    }
    // The ACLs may have changed since the session recorded the refusals, so try each directory.
    zk.session().info().marker_refusals().clear();
    zk.try_create_marker().await?.ok_or_else(|| {
        let path = Some(zk.marker_directory().to_owned());
        Error::not_applied(OpCode::CREATE2, path, ErrorKind::NoAuth).with_hint(REFUSAL_HINT)
    })
}

/// See [`Handle::try_create_marker`].
pub(crate) async fn try_create_marker(zk: &Handle) -> Result<Option<OwnedNode>> {
    let session = zk.session();
    let refusals = || session.info().marker_refusals();
    for directory in zk.marker_directories() {
        let absolute_path = zk.prepend_chroot_unchecked(directory.clone());
        let refusal = MarkerRefusal::Directory(absolute_path);
        let should_try = refusals().begin_attempt(&refusal);
        if !should_try {
            continue;
        }
        match zk.create_marker_in(&directory).await {
            Ok(marker) => {
                refusals().remove(&refusal);
                return Ok(Some(marker));
            }
            Err(error) => match error.kind() {
                ErrorKind::NoAuth => refusals().insert(refusal),
                ErrorKind::NoChildrenForEphemerals | ErrorKind::QuotaExceeded => {
                    return Err(error.with_hint(REFUSAL_HINT));
                }
                _ => return Err(error),
            },
        }
    }
    Ok(None)
}

impl Handle {
    /// The directories for markers, the best one first.
    fn marker_directories(&self) -> Vec<String> {
        let mut directories = vec![self.marker_directory().to_owned()];
        let Some(deepest_parent) = self.deepest_marker_parent() else {
            return directories;
        };
        let deepest = join(deepest_parent, MARKER_DIRECTORY);
        for parent in ancestors_of(&deepest).filter(|parent| self.is_inside_chroot(parent)) {
            let shared = self.strip_chroot(join(parent, MARKER_DIRECTORY));
            let private = format!("{shared}-{:x}", self.session().id().0);
            directories.extend([shared, private]);
        }
        directories
    }

    /// Creates a marker, and its directory if that is missing.
    async fn create_marker_in(&self, directory: &str) -> Result<OwnedNode> {
        let create = self.create(join(directory, "marker"), "");
        let create = create.acl(self.marker_acl()).ephemeral().protected();
        if let Some(marker) = create.clone().owned().into_future().optional().await? {
            return Ok(marker);
        }
        // The parent belongs to the application, so it must not become a container.
        // It can be an ancestor of a recipe's path, which then inherits its ACL.
        let parent = parent_of(directory);
        match self.acl_source() {
            Some(_) => self.ensure(parent).await?,
            None => {
                self.with_acl_source(parent, AclRole::Path)
                    .ensure(parent)
                    .await?
            }
        }
        create.parents(Parents::Container).owned().await
    }

    /// Whether markers can be children of this absolute path.
    pub(super) fn is_marker_directory(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().unwrap_or(path);
        name.starts_with(MARKER_DIRECTORY)
            || path == self.prepend_chroot_unchecked(self.marker_directory().to_owned())
    }

    /// The ACL of the handle. If that is read-only, its readers may also write the marker. A key
    /// for a [receipt](super::receipt) can have the ACL of its source instead.
    pub(super) fn marker_acl(&self) -> Vec<Acl> {
        if let Some(acl) = self.receipt_acl() {
            return acl.to_vec();
        }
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

    /// Each known identity that may create children in the parent may also create and delete
    /// markers in this directory. The other permissions are those of the handle's ACL, or of the
    /// parent's if the handle is open.
    pub(super) async fn marker_directory_acl(&self, directory: &str) -> Result<Vec<Acl>> {
        let parent = match self.get_acl(parent_of(directory)).await {
            Ok((acl, _)) => self.copy_acl(&acl).await?.into_private_acl(),
            Err(error) if matches!(error.kind(), ErrorKind::NoNode | ErrorKind::NoAuth) => {
                if self.read_logins().await?.is_empty() {
                    return Ok(self.acl().to_vec());
                }
                vec![Acl::new(Perms::ALL, creator_id())]
            }
            Err(error) => return Err(error),
        };
        let own_acl = self.acl();
        let mut acl = if is_open(own_acl) { &parent } else { own_acl }.to_vec();

        let needed = Perms::CREATE | Perms::DELETE;
        for creator in parent {
            if !creator.perms.contains(Perms::CREATE) {
                continue;
            }
            match acl.iter_mut().find(|entry| entry.id == creator.id) {
                Some(entry) => entry.perms |= needed,
                None => acl.push(Acl::new(needed, creator.id)),
            }
        }
        Ok(acl)
    }
}

const REFUSAL_HINT: &str = "the server refuses a marker, so set the client's marker_directory to a \
                            path where it can create znodes";
