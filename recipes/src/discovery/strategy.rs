//! Strategies that choose among the instances of a service.
//!
//! A strategy sees only the usable instances. The provider handles failures and changes, so
//! strategies stay small, and one strategy can wrap another.

use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use rand::seq::IndexedRandom;

use crate::layout::ServiceInstance;

/// An instance that a strategy can choose.
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// let busy = Candidate::new(ServiceInstance::new("web", "host-1"), 3);
/// let idle = Candidate::new(ServiceInstance::new("web", "host-2"), 0);
/// assert_eq!(LeastLoaded.choose(&[busy, idle]).unwrap().instance().id, "host-2");
/// ```
#[derive(Debug)]
pub struct Candidate<P> {
    /// The name of the znode, which is usually the id.
    pub(super) name: Arc<str>,
    pub(super) instance: Arc<ServiceInstance<P>>,
    /// All clones and all versions of one registration share this counter.
    pub(super) user_count: Arc<AtomicUsize>,
}

impl<P> Candidate<P> {
    /// Returns a candidate with `in_use` users, for the test of a strategy.
    pub fn new(instance: ServiceInstance<P>, in_use: usize) -> Self {
        Self {
            name: instance.id.as_str().into(),
            instance: Arc::new(instance),
            user_count: Arc::new(in_use.into()),
        }
    }

    /// The instance.
    #[must_use]
    pub fn instance(&self) -> &ServiceInstance<P> {
        &self.instance
    }

    /// The number of users that have [chosen](crate::Provider::choose) the instance and have not
    /// dropped it.
    #[must_use]
    pub fn in_use(&self) -> usize {
        self.user_count.load(Ordering::Relaxed)
    }
}

impl<P> Clone for Candidate<P> {
    fn clone(&self) -> Self {
        Self {
            name: Arc::clone(&self.name),
            instance: Arc::clone(&self.instance),
            user_count: Arc::clone(&self.user_count),
        }
    }
}

/// Returns the index of a candidate, or the index at which it belongs.
pub(super) fn find_candidate<P>(candidates: &[Candidate<P>], name: &str) -> Result<usize, usize> {
    candidates.binary_search_by_key(&name, |candidate| &candidate.name)
}

/// Chooses an instance of a service.
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// struct LowestId;
///
/// impl<P> Strategy<P> for LowestId {
///     fn choose<'a>(&self, candidates: &'a [Candidate<P>]) -> Option<&'a Candidate<P>> {
///         candidates.iter().min_by_key(|candidate| &candidate.instance().id)
///     }
/// }
/// ```
pub trait Strategy<P>: Send + Sync {
    /// Returns one of the candidates, or `None` if there are none. The candidates are ordered by
    /// id.
    fn choose<'a>(&self, candidates: &'a [Candidate<P>]) -> Option<&'a Candidate<P>>;
}

/// Uses the instances one after the other. It begins at a random one, so that callers which start
/// together do not all choose the same instance.
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let registry: Registry = Registry::new(&zk, "/services");
/// let strategy = RoundRobin::default();
/// let web = registry.provider_with_options("web", strategy, ProviderOptions::default());
/// # Ok(()) });
/// ```
#[derive(Debug)]
pub struct RoundRobin {
    next: AtomicUsize,
}

impl Default for RoundRobin {
    fn default() -> Self {
        let first = usize::from(rand::random::<u16>());
        Self { next: first.into() }
    }
}

impl<P> Strategy<P> for RoundRobin {
    fn choose<'a>(&self, candidates: &'a [Candidate<P>]) -> Option<&'a Candidate<P>> {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        candidates.get(next.checked_rem(candidates.len())?)
    }
}

/// Uses a random instance.
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let registry: Registry = Registry::new(&zk, "/services");
/// let web = registry.provider_with_options("web", Random, ProviderOptions::default());
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct Random;

impl<P> Strategy<P> for Random {
    fn choose<'a>(&self, candidates: &'a [Candidate<P>]) -> Option<&'a Candidate<P>> {
        candidates.choose(&mut rand::rng())
    }
}

/// Uses the instance with the fewest open calls, which are the [`Chosen`](super::Chosen) values
/// that the provider and its clones have returned and that still exist. If several instances have
/// equally few, it chooses one of them at random.
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let registry: Registry = Registry::new(&zk, "/services");
/// let web = registry.provider_with_options("web", LeastLoaded, ProviderOptions::default());
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, Copy, Default)]
pub struct LeastLoaded;

impl<P> Strategy<P> for LeastLoaded {
    fn choose<'a>(&self, candidates: &'a [Candidate<P>]) -> Option<&'a Candidate<P>> {
        // No instance has fewer users than an idle one, so if a random instance is idle, skip the
        // search.
        let guess = Random.choose(candidates)?;
        if guess.in_use() == 0 {
            return Some(guess);
        }
        let load = |candidate: &&Candidate<P>| (candidate.in_use(), rand::random::<u32>());
        candidates.iter().min_by_key(load)
    }
}

/// Uses the same instance until it is gone, out of service, or left out after failures.
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let registry: Registry = Registry::new(&zk, "/services");
/// let strategy = Sticky::new(Random);
/// let web = registry.provider_with_options("web", strategy, ProviderOptions::default());
/// # Ok(()) });
/// ```
#[derive(Debug, Default)]
pub struct Sticky<S> {
    strategy: S,
    /// The instance of the last choice.
    id: Mutex<Option<Arc<str>>>,
}

impl<S> Sticky<S> {
    /// Uses another strategy to choose the first instance, and to choose the next one when that
    /// instance is gone.
    pub const fn new(strategy: S) -> Self {
        Self {
            strategy,
            id: Mutex::new(None),
        }
    }
}

impl<P, S: Strategy<P>> Strategy<P> for Sticky<S> {
    fn choose<'a>(&self, candidates: &'a [Candidate<P>]) -> Option<&'a Candidate<P>> {
        // A panic in another thread cannot leave an incomplete id.
        let mut id = self.id.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(id) = &*id
            && let Ok(index) = find_candidate(candidates, id)
        {
            return candidates.get(index);
        }
        let chosen = self.strategy.choose(candidates)?;
        *id = Some(Arc::clone(&chosen.name));
        Some(chosen)
    }
}

/// Uses each instance in proportion to its weight. Each choice reads the weights of all instances.
///
/// ```
/// use zk_recipes::ServiceInstance;
/// use zk_recipes::discovery::Weighted;
/// let by_payload = Weighted::new(|instance: &ServiceInstance| {
///     let weight = instance.payload.as_ref().and_then(|payload| payload["weight"].as_f64());
///     weight.unwrap_or(1.0)
/// });
/// ```
pub struct Weighted<F> {
    weight: F,
}

impl<F> Weighted<F> {
    /// Calls `weight` to get the weight of an instance. Instances without a positive weight are
    /// used only if there are no others.
    pub const fn new(weight: F) -> Self {
        Self { weight }
    }
}

impl<F> fmt::Debug for Weighted<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Weighted")
    }
}

impl<P, F: Fn(&ServiceInstance<P>) -> f64 + Send + Sync> Strategy<P> for Weighted<F> {
    fn choose<'a>(&self, candidates: &'a [Candidate<P>]) -> Option<&'a Candidate<P>> {
        let weight = |candidate: &Candidate<P>| match (self.weight)(&candidate.instance) {
            // The sum of the weights must be finite.
            weight if weight > 0.0 => weight.min(f32::MAX.into()),
            _ => 0.0,
        };
        let chosen = candidates.choose_weighted(&mut rand::rng(), weight);
        chosen.ok().or_else(|| Random.choose(candidates))
    }
}

/// Uses the instances of the client's own zone. If there are none, it uses the instances of the
/// other zones. Each choice reads the zones of all instances.
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let registry: Registry = Registry::new(&zk, "/services");
/// let is_near = |web: &ServiceInstance| web.id.starts_with("eu-");
/// let strategy = ByZone::new(is_near, Random);
/// let web = registry.provider_with_options("web", strategy, ProviderOptions::default());
/// # Ok(()) });
/// ```
pub struct ByZone<F, S> {
    is_in_own_zone: F,
    strategy: S,
}

impl<F, S> ByZone<F, S> {
    /// Uses `strategy` to choose among the instances for which `is_in_own_zone` returns `true`.
    pub const fn new(is_in_own_zone: F, strategy: S) -> Self {
        Self {
            is_in_own_zone,
            strategy,
        }
    }
}

impl<F, S: fmt::Debug> fmt::Debug for ByZone<F, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ByZone").field(&self.strategy).finish()
    }
}

impl<P, F, S> Strategy<P> for ByZone<F, S>
where
    F: Fn(&ServiceInstance<P>) -> bool + Send + Sync,
    S: Strategy<P>,
{
    fn choose<'a>(&self, candidates: &'a [Candidate<P>]) -> Option<&'a Candidate<P>> {
        let is_in_own_zone = |candidate: &&Candidate<P>| (self.is_in_own_zone)(&candidate.instance);
        let near: Vec<_> = candidates.iter().filter(is_in_own_zone).cloned().collect();
        match self.strategy.choose(&near) {
            Some(chosen) => candidates
                .iter()
                .find(|candidate| candidate.name == chosen.name),
            None => self.strategy.choose(candidates),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    /// Creates candidates with the ids `0`, `1` and so on. `in_use` contains the number of users of
    /// each.
    fn candidates(in_use: &[usize]) -> Vec<Candidate<usize>> {
        let candidate = |(id, in_use): (usize, &usize)| {
            Candidate::new(
                ServiceInstance::new("web", id.to_string()).payload(id),
                *in_use,
            )
        };
        in_use.iter().enumerate().map(candidate).collect()
    }

    /// Counts how many times each candidate is chosen in 1,000 rounds.
    fn count_choices(
        strategy: &impl Strategy<usize>,
        candidates: &[Candidate<usize>],
    ) -> BTreeMap<usize, u32> {
        let mut counts = BTreeMap::new();
        for _ in 0..1_000 {
            let chosen = strategy.choose(candidates).unwrap();
            *counts.entry(chosen.instance.payload.unwrap()).or_default() += 1;
        }
        counts
    }

    #[test]
    fn every_strategy_returns_none_without_candidates() {
        let weighted = Weighted::new(|_: &ServiceInstance<usize>| 1.0);
        let by_zone = ByZone::new(|_: &ServiceInstance<usize>| true, RoundRobin::default());
        let strategies: [&dyn Strategy<usize>; 6] = [
            &RoundRobin::default(),
            &Random,
            &LeastLoaded,
            &Sticky::new(Random),
            &weighted,
            &by_zone,
        ];
        for strategy in strategies {
            assert!(strategy.choose(&[]).is_none());
        }
    }

    #[test]
    fn each_strategy_distributes_uses_by_its_rule() {
        let three = candidates(&[2, 0, 0]);
        let round_robin = count_choices(&RoundRobin::default(), &three);
        assert!(round_robin.values().all(|count| matches!(count, 333 | 334)));
        assert_eq!(count_choices(&Random, &three).len(), 3);
        assert_eq!(count_choices(&Sticky::new(Random), &three).len(), 1);
        let idle = count_choices(&LeastLoaded, &three);
        assert_eq!(idle.into_keys().collect::<Vec<_>>(), [1, 2]);
    }

    #[test]
    fn new_callers_begin_at_different_instances() {
        let four = candidates(&[0; 4]);
        let first_choice = |_| {
            RoundRobin::default()
                .choose(&four)
                .unwrap()
                .instance
                .payload
        };
        let chosen: BTreeSet<_> = (0..200).map(first_choice).collect();
        assert_eq!(chosen.len(), 4);
    }

    #[test]
    fn instances_without_weight_are_used_only_if_there_are_no_others() {
        let three = candidates(&[0, 0, 0]);
        let by_id = Weighted::new(|instance: &ServiceInstance<usize>| match instance.payload {
            Some(0) => 0.0,
            Some(1) => 1.0,
            _ => 9.0,
        });
        let counts = count_choices(&by_id, &three);
        assert_eq!(counts.len(), 2);
        assert!(counts[&2] > 5 * counts[&1], "{counts:?}");
        let nothing = Weighted::new(|_: &ServiceInstance<usize>| 0.0);
        assert_eq!(count_choices(&nothing, &three).len(), 3);
    }

    #[test]
    fn other_zones_are_used_only_if_the_own_zone_is_empty() {
        let three = candidates(&[0, 0, 0]);
        let near = |id| move |instance: &ServiceInstance<usize>| instance.payload == Some(id);
        let counts = count_choices(&ByZone::new(near(1), Random), &three);
        assert_eq!(counts.into_keys().collect::<Vec<_>>(), [1]);
        assert_eq!(
            count_choices(&ByZone::new(near(7), Random), &three).len(),
            3
        );
    }
}
