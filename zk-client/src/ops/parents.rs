//! Creates the missing parents of a znode.

use std::sync::{MutexGuard, PoisonError};

use zk_proto::path::parent_of;
use zk_proto::{OpCode, Stat};

use super::container_acl::withhold_write;
use super::create::{Create, Created, Parents};
use super::directory_forecast::DirectoryForecast;
use super::pending::Pending;
use crate::error::{Error, ErrorKind, Outcome, Result};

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
        let is_missing = forecast(create).record_use(&path);
        // An invalid create must leave no directory.
        if !is_missing || create.prepare(None).is_err() {
            return None;
        }
        let zk = create.handle.without_chroot().without_retry();
        let mut directory = zk.with_recovery(true).create(&path, "");
        directory.timeout = create.timeout;
        if create.parents == Parents::Container {
            directory = as_container(directory, create);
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

/// Makes a parent of `create` a container. Those that an application asks for keep their ACL.
fn as_container(parent: Create, create: &Create) -> Create {
    if create.container_levels == usize::MAX {
        return parent.container();
    }
    let acl = withhold_write(parent.handle.acl());
    parent.acl(acl).container()
}

/// The absolute path of the parent, if `create` is that of a contender and may create that parent.
/// A directory with a derived ACL does not count, because it needs a read first.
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

    // A marker directory does not follow the recipe's path, which the client may be unable to read.
    let is_for_markers = |path: &&str| create.handle.is_marker_directory(path);
    let derived = if missing.iter().all(is_for_markers) {
        zk.clone()
    } else {
        zk.with_derived_acl().await?
    };
    let mut replies = Vec::new();
    let persistent_count = missing.len().saturating_sub(create.container_levels);
    for (index, ancestor) in missing.into_iter().enumerate() {
        let mut parent = derived.create(ancestor, "");
        if is_for_markers(&ancestor) {
            parent = parent.acl(zk.marker_directory_acl(ancestor).await?);
        }
        if create.parents == Parents::Container && index >= persistent_count {
            parent = as_container(parent, create);
        }
        replies.push((ancestor, parent.into_future()));
    }
    for (ancestor, reply) in replies {
        let Err(error) = reply.await else {
            if !is_for_markers(&ancestor) {
                derived.on_directory_created(ancestor);
            }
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
