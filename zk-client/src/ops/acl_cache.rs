//! Remembers the ACLs of the recipes' directories, so that a put or a lock need not read them.
//!
//! A change of an ACL fires no watch, so an entry expires. A use in the second half of its life
//! reads the ACL again in the background, so a busy client never waits for that read.
#![expect(clippy::disallowed_methods, reason = "an entry expires")]

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;
use tracing::debug;
use zk_proto::path::parent_of;
use zk_proto::{Acl, Id};

use super::derived_acl::is_open;
use crate::error::{Error, ErrorKind, Result};
use crate::handle::Handle;

/// The longest time for which a client can miss a new protection.
const LIFETIME: Duration = Duration::from_secs(30);
const REFRESH_AGE: Duration = Duration::from_secs(15);
const ENTRIES_MAX: usize = 4096;

/// The protection of a znode, as a client has seen it.
#[derive(Debug, Clone)]
pub(super) enum Protection {
    Missing,
    /// Everybody has all permissions that a recipe can need.
    Open,
    Unreadable,
    Restricted(Arc<VisibleAcl>),
}

/// An ACL as the server has shown it.
#[derive(Debug)]
pub(super) struct VisibleAcl {
    pub(super) entries: Vec<Acl>,
    /// The logins of the client. Empty unless the server has hidden a hash.
    pub(super) logins: Vec<Id>,
}

/// All paths are absolute.
#[derive(Debug, Default)]
pub(crate) struct AclCache {
    entries: BTreeMap<String, CacheEntry>,
    /// The znodes whose last read child was open or missing, as with a lock for each key.
    parents_of_open_znodes: BTreeSet<String>,
}

#[derive(Debug)]
struct CacheEntry {
    protection: Protection,
    /// When the client has sent the read.
    read_at: Instant,
    is_refreshing: bool,
    is_reused: bool,
}

impl AclCache {
    /// Returns the last protection of the znode, however old, or else that of its last sibling.
    pub(super) fn guess(&self, path: &str) -> Option<Protection> {
        if let Some(entry) = self.entries.get(path) {
            return Some(entry.protection.clone());
        }
        let has_open_sibling = self.parents_of_open_znodes.contains(parent_of(path));
        has_open_sibling.then_some(Protection::Open)
    }

    pub(crate) fn remove(&mut self, path: &str) {
        self.entries.remove(path);
        self.parents_of_open_znodes.remove(parent_of(path));
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    fn insert(&mut self, path: &str, protection: Protection, read_at: Instant) {
        if self.entries.len().max(self.parents_of_open_znodes.len()) >= ENTRIES_MAX {
            self.make_room();
        }
        self.remove(path);
        if matches!(protection, Protection::Missing | Protection::Open) {
            let parent = parent_of(path).to_owned();
            self.parents_of_open_znodes.insert(parent);
        }
        // An operator who grants the missing permission expects the next call to succeed.
        if !matches!(protection, Protection::Unreadable) {
            let entry = CacheEntry {
                protection,
                read_at,
                is_refreshing: false,
                is_reused: false,
            };
            self.entries.insert(path.to_owned(), entry);
        }
    }

    /// Keeps the entries in steady use, so that locks on new keys do not displace those of queues.
    fn make_room(&mut self) {
        self.entries.retain(|_, entry| entry.is_reused);
        if self.entries.len() > ENTRIES_MAX / 2 {
            self.entries.clear();
        }
        if self.parents_of_open_znodes.len() > ENTRIES_MAX / 2 {
            self.parents_of_open_znodes.clear();
        }
    }
}

impl Handle {
    /// Returns the protection of the znode at this absolute path, unless its entry has expired.
    pub(super) fn cached_protection(&self, path: &str) -> Option<Protection> {
        let mut cache = self.acl_cache();
        let entry = cache.entries.get_mut(path)?;
        let age = entry.read_at.elapsed();
        if age >= LIFETIME {
            return None;
        }
        let must_refresh = age >= REFRESH_AGE && !entry.is_refreshing;
        entry.is_refreshing |= must_refresh;
        entry.is_reused = true;
        let protection = entry.protection.clone();
        drop(cache);

        if must_refresh {
            self.spawn_refresh(path.to_owned());
        }
        Some(protection)
    }

    /// Reads the protection of the znode at this absolute path from the server, and stores it.
    pub(super) async fn read_protection(&self, path: &str) -> Result<Protection> {
        let read_at = Instant::now();
        let protection = match self.without_chroot().get_acl(path).await {
            Ok((entries, _)) if is_open(&entries) => Protection::Open,
            Ok((entries, _)) => {
                let logins = self.read_logins_to_copy(&entries).await?;
                Protection::Restricted(Arc::new(VisibleAcl { entries, logins }))
            }
            Err(error) if error.kind() == ErrorKind::NoNode => Protection::Missing,
            Err(error) if error.kind() == ErrorKind::NoAuth => Protection::Unreadable,
            Err(error) => return Err(error),
        };
        self.acl_cache().insert(path, protection.clone(), read_at);
        Ok(protection)
    }

    /// Records that this handle has created the znode at this absolute path, which saves a read.
    pub(super) fn on_directory_created(&self, path: &str) {
        if let Some(entry) = self.acl_cache().entries.get_mut(path)
            && matches!(entry.protection, Protection::Missing)
            && is_open(self.acl())
        {
            entry.protection = Protection::Open;
        }
    }

    /// Forgets the ACL of a directory that has refused a write. When an operator admits this
    /// client, its first znode must not get the old ACL, which would lock the client out.
    pub(super) fn on_write_error(&self, error: &Error) {
        if let (ErrorKind::NoAuth, Some(path)) = (error.kind(), error.path()) {
            let directory = self.prepend_chroot_unchecked(parent_of(path).to_owned());
            self.acl_cache().entries.remove(&directory);
        }
    }

    /// After a failure, the entry expires, and the next caller reads the ACL itself.
    fn spawn_refresh(&self, path: String) {
        let zk = self.without_retry().with_timeout(LIFETIME - REFRESH_AGE);
        self.session_runtime().spawn(async move {
            if let Err(error) = zk.read_protection(&path).await {
                debug!(target: "zk_client", path, %error, "cannot read an ACL in advance");
            }
        });
    }

    pub(crate) fn acl_cache(&self) -> MutexGuard<'_, AclCache> {
        let cache = &self.shared_state().acl_cache;
        cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_keys_displace_only_each_other() {
        let mut cache = AclCache::default();
        cache.insert("/queue", Protection::Open, Instant::now());
        cache.entries.get_mut("/queue").unwrap().is_reused = true;
        for key in 0..3 * ENTRIES_MAX {
            cache.insert(&format!("/{key}/lock"), Protection::Missing, Instant::now());
            assert!(cache.entries.len() <= ENTRIES_MAX);
            assert!(cache.parents_of_open_znodes.len() <= ENTRIES_MAX);
        }
        assert!(cache.entries.contains_key("/queue"));
    }
}
