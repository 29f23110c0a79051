//! Metrics through the crate `metrics`. They exist only with the feature `metrics`. Without it,
//! these functions do nothing.

use futures::TryFutureExt;

use crate::error::Result;
use crate::guard::held_nodes::HeldNodes;

#[cfg(feature = "metrics")]
mod recorder {
    use tokio::time::Instant;

    use crate::support::clock::now;

    /// Measures how long a client waits for a lock.
    pub(super) struct WaitTimer(Instant);

    impl WaitTimer {
        pub(super) fn start() -> Self {
            Self(now())
        }

        pub(super) fn record_elapsed(&self, recipe: &'static str) {
            let waited = now() - self.0;
            metrics::histogram!("zk_recipes_wait_seconds", "recipe" => recipe).record(waited);
        }
    }

    /// Measures how long a client holds a lock. The measurement ends when this value is dropped.
    #[derive(Debug)]
    pub(crate) struct HoldTimer {
        recipe: &'static str,
        started_at: Instant,
    }

    impl HoldTimer {
        pub(crate) fn start(recipe: &'static str) -> Self {
            let started_at = now();
            Self { recipe, started_at }
        }
    }

    impl Drop for HoldTimer {
        fn drop(&mut self) {
            let held = now() - self.started_at;
            metrics::histogram!("zk_recipes_held_seconds", "recipe" => self.recipe).record(held);
        }
    }

    pub(crate) fn add_to_gauge(name: &'static str, path: &str, amount: f64) {
        metrics::gauge!(name, "path" => path.to_owned()).increment(amount);
    }

    pub(crate) fn count_loss() {
        metrics::counter!("zk_recipes_losses_total").increment(1);
    }
}

#[cfg(not(feature = "metrics"))]
mod recorder {
    pub(super) struct WaitTimer;

    impl WaitTimer {
        pub(super) const fn start() -> Self {
            Self
        }

        pub(super) const fn record_elapsed(&self, _: &'static str) {}
    }

    #[derive(Debug)]
    pub(crate) struct HoldTimer;

    impl HoldTimer {
        pub(crate) const fn start(_: &'static str) -> Self {
            Self
        }
    }

    pub(crate) const fn add_to_gauge(_: &'static str, _: &str, _: f64) {}

    pub(crate) const fn count_loss() {}
}

use recorder::WaitTimer;
pub(crate) use recorder::{HoldTimer, add_to_gauge, count_loss};

/// Measures how long a client waits for a lock, and then how long it holds the lock.
pub(crate) fn record_lock_times(
    recipe: &'static str,
    wait: impl Future<Output = Result<HeldNodes>>,
) -> impl Future<Output = Result<HeldNodes>> {
    let waiting = WaitTimer::start();
    // An `async fn` would contain two copies of the large future.
    wait.map_ok(move |held_nodes| {
        waiting.record_elapsed(recipe);
        held_nodes.start_hold_timer(recipe)
    })
}
