//! Creates the missing parents of a znode.

use std::sync::{MutexGuard, PoisonError};

use zk_proto::inheritance::{AclInheritance, AclRole, withhold_write};
use zk_proto::path::parent_of;
use zk_proto::{OpCode, Stat};

use super::create::{Create, Created, Parents};
use super::directory_forecast::DirectoryForecast;
use super::inherited_acl::{VisibleAcls, resolve_acl};
use super::pending::Pending;
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;

/// Counts how often one create has found its parents missing. The servers can delete a container
/// again before the znode is created.
#[derive(Default)]
pub(super) struct MissingParents {
    rounds: u32,
}

impl MissingParents {
    /// Creates the parents after `create` has failed with `no_node`. Returns that error if the
    /// create must not make parents, or if the parents keep disappearing.
    pub(super) async fn create(&mut self, create: &Create, no_node: Error) -> Result<()> {
        if create.parents == Parents::Require || self.rounds == ROUNDS_MAX {
            return Err(no_node);
        }
        self.rounds += 1;
        if let Some(directory) = contender_directory(create) {
            forecast(create).correct(&directory, true);
        }
        create_ancestors(create).await.map_err(|error| {
            error.for_outer_operation(OpCode::CREATE2, create.path.clone(), Outcome::NotApplied)
        })
    }
}

/// The create of a directory that the client has sent before it knew whether that is missing.
pub(super) struct EarlyDirectory {
    path: String,
    reply: Pending<Created>,
}

impl EarlyDirectory {
    /// Sends the request if `create` is that of a contender whose directory is probably missing.
    pub(super) fn send(create: &Create) -> Option<Self> {
        let path = contender_directory(create)?;
        let is_missing = match create.handle.session().info().lacks_extensions() {
            // The client has read the ACL of the directory.
            true if create.role.is_some() && !create.handle.has_chosen_acl() => {
                create.parent_acl.is_some()
            }
            _ => forecast(create).record_use(&path),
        };
        // An invalid create must leave no directory.
        if !is_missing || create.prepare(None).is_err() {
            return None;
        }
        let zk = create.handle.without_chroot().without_retry();
        let mut directory = prepare_parent(&zk.with_recovery(true), create, &path, 0);
        directory.timeout = create.timeout;
        if let Some(acl) = &create.parent_acl {
            directory = directory.acl(acl.clone());
        }
        let reply = directory.submit();
        Some(Self { path, reply })
    }

    /// Waits for the reply. After an error, the create of the contender shows what to do.
    pub(super) async fn finish(self, create: &Create) {
        if self.reply.await.is_err() {
            forecast(create).correct(&self.path, false);
        }
    }
}

/// Prepares the create of the ancestor at the absolute `path`. `level` is 0 for the parent.
fn prepare_parent(zk: &Handle, create: &Create, path: &str, level: usize) -> Create {
    let is_container = create.parents == Parents::Container && level < create.container_levels;
    // The containers that an application asks for keep their ACL.
    let withholds_write = is_container && create.container_levels != usize::MAX;
    let has_members = create.role == Some(AclRole::Member) && (level == 0 || withholds_write);
    let role = match zk.role_at(path).or(create.role.map(|_| AclRole::Path)) {
        Some(AclRole::Path) if has_members => Some(AclRole::MemberPath),
        role => role,
    };
    let acl = match role.and_then(|role| zk.inheritance(role)) {
        Some(inheritance) => AclInheritance {
            withholds_write,
            ..inheritance
        }
        .to_acl(),
        None if withholds_write => withhold_write(zk.acl().to_vec()),
        None => zk.acl().to_vec(),
    };
    let parent = zk.create(path, "").acl(acl);
    if is_container {
        parent.container()
    } else {
        parent
    }
}

/// See [`Create::read_acl_first`]. If the parent is missing, this also finds the parent's ACL. If
/// more is missing, the create keeps its inherited ACL.
pub(super) async fn resolve_with_parent(mut create: Create) -> Result<Create> {
    let zk = create.handle.clone();
    let path = create.prepare(None)?.path().to_owned();
    let acl = create.acl_at(&path);
    let parent = parent_of(&path);
    let Some(inheritance) = AclInheritance::parse(&acl) else {
        return Ok(create);
    };
    let mut acls = VisibleAcls::read(&zk, &[(inheritance, parent)]).await?;
    if !acls.by_path.contains_key(parent) {
        let directory = prepare_parent(&zk, &create, parent, 0).acl_at(parent);
        let directory = match resolve_acl(&zk, &directory, parent_of(parent)).await {
            Err(error) if error.kind() == ErrorKind::NoNode => return Ok(create),
            directory => directory?,
        };
        create.parent_acl = Some(directory.clone());
        acls.by_path.insert(parent.to_owned(), Some(directory));
    }
    Ok(create.acl(acls.resolve(&zk, &inheritance, parent)?))
}

/// The absolute path of the parent, if `create` is that of a contender and may create that parent.
/// The directories below a recipe's path do not count, because they rarely come and go.
fn contender_directory(create: &Create) -> Option<String> {
    let is_contender = create.is_ephemeral() && create.is_sequential();
    let may_create = create.parents != Parents::Require && create.handle.acl_source().is_none();
    let directory = (is_contender && may_create).then(|| parent_of(&create.path).to_owned())?;
    Some(create.handle.prepend_chroot_unchecked(directory))
}

fn forecast(create: &Create) -> MutexGuard<'_, DirectoryForecast> {
    let forecast = &create.handle.shared_state().directory_forecast;
    forecast.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Creates all missing ancestors, including the handle's root. It first checks which ones exist.
/// This costs one round trip, but avoids a transaction for each existing ancestor.
async fn create_ancestors(create: &Create) -> Result<()> {
    let zk = create.handle.without_chroot().with_recovery(true);
    let path = create.prepend_chroot(create.path.clone());

    let mut reads = Vec::new();
    for ancestor in ancestors_of(&path).skip(1) {
        reads.push((ancestor, zk.exists(ancestor).into_future()));
    }
    let mut missing = Vec::new();
    for (ancestor, read) in reads {
        if is_present(read.await)? {
            missing.clear();
        } else {
            missing.push(ancestor);
        }
    }

    let mut replies = Vec::new();
    for (level, ancestor) in missing.into_iter().rev().enumerate().rev() {
        let mut parent = prepare_parent(&zk, create, ancestor, level);
        // A marker directory follows no recipe's path, which the client may be unable to read.
        if create.handle.is_marker_directory(ancestor) {
            parent = parent.acl(zk.marker_directory_acl(ancestor).await?);
        }
        replies.push(parent.into_future());
    }
    for reply in replies {
        let Err(error) = reply.await else {
            continue;
        };
        // After a race or a lost reply, the next create shows whether the parent exists.
        let is_race = matches!(error.kind(), ErrorKind::NodeExists | ErrorKind::NoNode);
        if !is_race && error.outcome() == Outcome::NotApplied {
            return Err(error);
        }
    }
    Ok(())
}

/// The paths from `/` down to the parent of `path`.
pub(super) fn ancestors_of(path: &str) -> impl Iterator<Item = &str> {
    let slashes = path.match_indices('/');
    slashes.filter_map(|(index, _)| path.get(..index.max(1)))
}

/// Interprets the reply to `exists`. Only a znode that exists has an ACL that can refuse it.
pub(super) fn is_present(reply: Result<Option<Stat>>) -> Result<bool> {
    match reply {
        Err(error) if error.kind() == ErrorKind::NoAuth => Ok(true),
        reply => Ok(reply?.is_some()),
    }
}

const ROUNDS_MAX: u32 = 8;
