//! Chooses among the instances of a service.
//!
//! A cache follows the children of the service, and decodes each changed instance into a table. The
//! table keeps a sorted list of the usable instances. So a choice needs no request, and costs only
//! as much as its strategy.
//!
//! A crashed instance stays registered until its session expires. So the table also counts the
//! consecutive failures that users report, and leaves out a failing instance for a while. If it
//! counted all failures, occasional errors would exclude healthy instances too, and they would use
//! up the share that may be left out.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;
use zk_client::Handle;

use super::registry::{is_in_service, read_instance};
use super::strategy::find_candidate;
use super::{Candidate, Strategy, share_of};
use crate::cache::index::{CacheIndex, lock_index};
use crate::cache::znode_cache::{CacheScope, Change, ZnodeCache};
use crate::error::Result;
use crate::layout::ServiceInstance;
use crate::support::arguments::{DURATION_MAX, check_share};
use crate::support::clock::now;
use crate::support::options::options;

options! {
    /// Options of a [`Provider`].
    ProviderOptions {
        /// Sets the number of consecutive failures after which an instance is not used for a while.
        /// A [`Chosen`] that is dropped without a failure resets the count. Default: 2.
        max_failures(u32): u32 = 2;
        /// Sets how long a failed instance is not used. The time starts with its last failure.
        /// Default: `30s`.
        cooldown(Duration): Duration = Duration::from_secs(30), as "humantime_serde";
        /// Sets the largest share of the instances that are left out because of failures. If more
        /// instances fail, the cause is probably in the caller or its network. Leaving all of them
        /// out would also overload the others. Default: 0.5.
        max_failed_share(f64): f64 = 0.5;
    }
}

/// Follows the instances of a service and chooses one of them for each use: a client-side load
/// balancer. [The guide](crate::guide::discovery#call-a-service) shows how to use it.
///
/// The provider leaves out instances that are not [in service](ServiceInstance::is_in_service), and
/// instances that have [failed](Chosen::failed) too often. It never leaves out more than a
/// [share](ProviderOptions::max_failed_share) of the instances because of failures. That share is
/// rounded down, so by default a service's only instance is never left out. The provider also
/// leaves out znodes that it cannot decode, with a warning.
///
/// Without a connection to ZooKeeper, the provider uses the instances that it already knows, and
/// [`is_stale`](Self::is_stale) is true. Clones share the instances, their failures and the
/// strategy.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let registry: Registry = Registry::new(&zk, "/services");
/// let mut provider = registry.provider("web");
/// registry.publish(ServiceInstance::new("web", "host-1").port(80)).await?;
/// while provider.current().is_empty() {
///     provider.changed().await?;
/// }
/// assert_eq!(provider.choose().unwrap().port, Some(80));
/// # Ok(()) });
/// ```
pub struct Provider<P = Value> {
    /// The cache, or the error about an invalid argument.
    pub(super) cache: Result<ZnodeCache>,
    strategy: Arc<dyn Strategy<P>>,
    table: Arc<Mutex<InstanceTable<P>>>,
}

impl<P: DeserializeOwned> Provider<P> {
    pub(super) fn start(
        zk: &Handle,
        path: Result<String>,
        strategy: Arc<dyn Strategy<P>>,
        options: ProviderOptions,
    ) -> Self
    where
        P: Send + Sync + 'static,
    {
        let path = check_share("max_failed_share", options.max_failed_share).and(path);
        let table = Arc::new(Mutex::new(InstanceTable {
            options,
            instances: BTreeMap::new(),
            candidates: Vec::new(),
            failures: BTreeMap::new(),
            excluded: BTreeSet::new(),
            review_at: None,
        }));
        let cache = match path {
            Ok(path) => Ok(ZnodeCache::with_index(
                zk,
                path,
                CacheScope::Children,
                table.clone(),
            )),
            Err(error) => Err(error),
        };
        Self {
            cache,
            strategy,
            table,
        }
    }

    /// Waits until the provider has read the instances.
    ///
    /// # Errors
    /// An invalid argument or option, or as [`ChildrenCache::ready`](crate::ChildrenCache::ready).
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ready(&self) -> Result<()> {
        self.cache.clone()?.wait_until_synced().await.map(drop)
    }

    /// Waits until an instance is added, removed or changed.
    ///
    /// # Errors
    /// An invalid argument or option, or the reason why the provider has ended, such as a closed
    /// client.
    ///
    /// # Cancel safety
    /// If you drop the future, the next call reports the change.
    pub async fn changed(&mut self) -> Result<()> {
        let cache = self.cache.as_mut().map_err(|error| error.clone())?;
        cache.changed().await
    }

    /// Whether the instances may be outdated. See
    /// [`ChildrenCache::is_stale`](crate::ChildrenCache::is_stale).
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.cache.as_ref().map_or(true, ZnodeCache::is_stale)
    }

    /// All instances, ordered by id.
    #[must_use]
    pub fn current(&self) -> Vec<Arc<ServiceInstance<P>>> {
        let table = lock_index(&self.table);
        let instances = table.instances.values();
        instances
            .map(|known| Arc::clone(&known.candidate.instance))
            .collect()
    }

    /// Chooses an instance. Returns `None` if no instance is in service.
    #[must_use]
    pub fn choose(&self) -> Option<Chosen<P>> {
        self.choose_among(&self.lock_reviewed_table().candidates)
    }

    fn lock_reviewed_table(&self) -> MutexGuard<'_, InstanceTable<P>> {
        let mut table = lock_index(&self.table);
        if table.review_at.is_some_and(|time| time <= now()) {
            table.exclude_failed_instances();
        }
        table
    }

    fn choose_among(&self, candidates: &[Candidate<P>]) -> Option<Chosen<P>> {
        let candidate = self.strategy.choose(candidates)?.clone();
        candidate.user_count.fetch_add(1, Ordering::Relaxed);
        Some(Chosen {
            candidate,
            table: Arc::downgrade(&self.table),
            is_success: AtomicBool::new(true),
        })
    }
}

#[cfg(feature = "tower")]
impl<P: DeserializeOwned> Provider<P> {
    /// Like [`choose`](Self::choose), but uses the failed instances if there are no others.
    pub(super) fn choose_even_if_failed(&self) -> Option<Chosen<P>> {
        let table = self.lock_reviewed_table();
        self.choose_among(&table.candidates).or_else(|| {
            let failed = table.excluded.iter();
            let failed = failed.filter_map(|name| table.instances.get(name));
            self.choose_among(&Vec::from_iter(failed.map(|known| known.candidate.clone())))
        })
    }

    /// Whether the instance is still registered with the same data.
    pub(super) fn is_unchanged(&self, candidate: &Candidate<P>) -> bool {
        let table = lock_index(&self.table);
        let known = table.instances.get(&candidate.name);
        known.is_some_and(|known| Arc::ptr_eq(&known.candidate.instance, &candidate.instance))
    }
}

impl<P> Clone for Provider<P> {
    fn clone(&self) -> Self {
        Self {
            cache: self.cache.clone(),
            strategy: Arc::clone(&self.strategy),
            table: Arc::clone(&self.table),
        }
    }
}

impl<P> fmt::Debug for Provider<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider")
            .field("cache", &self.cache)
            .finish_non_exhaustive()
    }
}

/// An instance that a [`Provider`] has chosen. It counts as in use until you drop this value.
/// The use then counts as a success, unless you have called [`failed`](Self::failed).
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let registry: Registry = Registry::new(&zk, "/services");
/// registry.publish(ServiceInstance::new("web", "host-1")).await?;
/// let provider = registry.provider("web");
/// provider.ready().await?;
/// let web: Chosen = provider.choose().unwrap();
/// web.failed(); // after a request to `web.address` has failed
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "the instance counts as in use while this exists"]
pub struct Chosen<P = Value> {
    pub(super) candidate: Candidate<P>,
    table: Weak<Mutex<InstanceTable<P>>>,
    /// Whether the use counts as a success when this value is dropped.
    pub(super) is_success: AtomicBool,
}

impl<P> Chosen<P> {
    /// Reports that the use of the instance has failed.
    pub fn failed(&self) {
        self.is_success.store(false, Ordering::Relaxed);
        if let Some(table) = self.table.upgrade() {
            lock_index(&table).on_failure(&self.candidate);
        }
    }
}

impl<P> Deref for Chosen<P> {
    type Target = ServiceInstance<P>;

    fn deref(&self) -> &ServiceInstance<P> {
        &self.candidate.instance
    }
}

impl<P> Drop for Chosen<P> {
    fn drop(&mut self) {
        self.candidate.user_count.fetch_sub(1, Ordering::Relaxed);
        if *self.is_success.get_mut()
            && let Some(table) = self.table.upgrade()
        {
            lock_index(&table).on_success(&self.candidate);
        }
    }
}

/// The decoded instances, by the names of their znodes.
struct InstanceTable<P> {
    options: ProviderOptions,
    instances: BTreeMap<Arc<str>, KnownInstance<P>>,
    /// The instances that are in service and not excluded, in order.
    candidates: Vec<Candidate<P>>,
    /// Contains only instances that are in service.
    failures: BTreeMap<Arc<str>, ConsecutiveFailures>,
    /// The instances that are left out because of their failures.
    excluded: BTreeSet<Arc<str>>,
    /// The time from which `excluded` is outdated.
    review_at: Option<Instant>,
}

struct KnownInstance<P> {
    candidate: Candidate<P>,
    is_in_service: bool,
}

/// The failures of an instance since its last success or cooldown.
#[derive(Clone, Copy, Default)]
struct ConsecutiveFailures {
    count: u32,
    /// `None` while the count is below its limit.
    cooldown_end: Option<Instant>,
}

impl ConsecutiveFailures {
    fn is_cooldown_over(&self) -> bool {
        self.cooldown_end.is_some_and(|end| end <= now())
    }
}

impl<P: DeserializeOwned + Send + Sync> CacheIndex for InstanceTable<P> {
    fn on_change(&mut self, change: &Change) {
        let (instance, node) = match change {
            Change::Created(node) | Change::Changed { new: node, .. } => {
                (read_instance(node.path(), node.data()), node)
            }
            Change::Deleted(node) => (None, node),
            Change::Synced { .. } => return,
        };
        let name = Arc::<str>::from(node.name());
        let is_in_service = instance.is_some() && is_in_service(node.data());

        let earlier = self.instances.remove(&name);
        if let Some(instance) = instance {
            let candidate = Candidate {
                name: Arc::clone(&name),
                instance: Arc::new(instance),
                user_count: earlier.map_or_else(Arc::default, |known| known.candidate.user_count),
            };
            let known = KnownInstance {
                candidate,
                is_in_service,
            };
            self.instances.insert(Arc::clone(&name), known);
        }

        if !is_in_service {
            self.failures.remove(&name);
            self.excluded.remove(&name);
        }
        self.update_candidate(&name);
        self.review_at = Some(now());
    }
}

impl<P> InstanceTable<P> {
    fn on_failure(&mut self, failed: &Candidate<P>) {
        if !self.is_in_service(failed) {
            return;
        }
        let failures = self.failures.entry(Arc::clone(&failed.name)).or_default();
        if failures.is_cooldown_over() {
            *failures = ConsecutiveFailures::default();
        }
        failures.count = failures.count.saturating_add(1);
        if failures.count >= self.options.max_failures {
            failures.cooldown_end = Some(now() + self.options.cooldown.min(DURATION_MAX));
            self.review_at = Some(now());
        }
    }

    /// Resets the count of failures. A success does not end a cooldown, because the successful call
    /// may have begun before the failures.
    fn on_success(&mut self, used: &Candidate<P>) {
        let failures = self.failures.get(&used.name);
        let is_counting = failures.is_some_and(|failures| failures.cooldown_end.is_none());
        if is_counting && self.is_in_service(used) {
            self.failures.remove(&used.name);
        }
    }

    /// Whether the registration that `used` came from is still in service. A later registration
    /// with the same id is a new process, so the results of earlier calls do not count for it.
    fn is_in_service(&self, used: &Candidate<P>) -> bool {
        self.instances.get(&used.name).is_some_and(|known| {
            known.is_in_service && Arc::ptr_eq(&known.candidate.user_count, &used.user_count)
        })
    }

    /// Leaves out the failed instances, beginning with the one that failed last.
    fn exclude_failed_instances(&mut self) {
        self.failures
            .retain(|_, failures| !failures.is_cooldown_over());
        let mut failed: Vec<_> = self
            .failures
            .iter()
            .filter_map(|(name, failures)| Some((name, failures.cooldown_end?)))
            .collect();
        failed.sort_by_key(|(_, cooldown_end)| *cooldown_end);
        self.review_at = failed.first().map(|(_, cooldown_end)| *cooldown_end);

        let in_service_count = self.candidates.len() + self.excluded.len();
        let excluded_max = share_of(in_service_count, self.options.max_failed_share);
        let newest = failed.into_iter().rev().take(excluded_max);
        let excluded: BTreeSet<_> = newest.map(|(name, _)| Arc::clone(name)).collect();

        let changed: Vec<_> = excluded
            .symmetric_difference(&self.excluded)
            .cloned()
            .collect();
        self.excluded = excluded;
        for name in changed {
            self.update_candidate(&name);
        }
    }

    /// Adds, replaces or removes the entry of an instance in `candidates`.
    fn update_candidate(&mut self, name: &str) {
        let old_entry = match find_candidate(&self.candidates, name) {
            Ok(index) => index..index + 1,
            Err(index) => index..index,
        };
        let new_entry = match self.instances.get(name) {
            Some(known) if known.is_in_service && !self.excluded.contains(name) => {
                Some(known.candidate.clone())
            }
            _ => None,
        };
        self.candidates.splice(old_entry, new_entry);
    }
}
