//! Recipes with the same promise form a family. A family states the steps and the promise, and
//! leaves the calls of the recipe to its description.

mod agreement;
mod follower;
mod holder;
mod jobs;
mod member;
mod queue;
mod value;

use std::time::Duration;

use anyhow::Result;
use zk_client::ErrorKind::{ConnectionLoss, SessionEnded};

pub(super) use agreement::{BarrierRound, CommitRound, DoubleBarrierRound};
pub(super) use follower::{Follower, LocalCopy};
pub(super) use holder::{Holder, next_guard};
pub(super) use jobs::{JobQueueUser, run_worker};
pub(super) use member::{Member, Membership};
pub(super) use queue::{Consumer, QueueUser};
pub(super) use value::{Counter, Writer};

use super::recipe::{Actor, Call};
use super::run::recipe_error;

/// One actor lets the other one wait for this time.
const DELAY: Duration = Duration::from_secs(4);

type Function<T> = Box<dyn Fn(&Actor) -> Call<T>>;
type ValueFunction<T> = Box<dyn Fn(&Actor, u16) -> Call<T>>;

/// An async closure of a description.
pub(crate) trait ActorFn<T>: AsyncFn(Actor) -> Result<T> + Copy + 'static {
    fn boxed(self) -> Function<T> {
        Box::new(move |actor| {
            let actor = actor.clone();
            Box::pin(async move { self(actor).await })
        })
    }
}

impl<T, F: AsyncFn(Actor) -> Result<T> + Copy + 'static> ActorFn<T> for F {}

/// An async closure of a description that writes a value.
pub(crate) trait ActorValueFn<T>: AsyncFn(Actor, u16) -> Result<T> + Copy + 'static {
    fn boxed(self) -> ValueFunction<T> {
        Box::new(move |actor, value| {
            let actor = actor.clone();
            Box::pin(async move { self(actor, value).await })
        })
    }
}

impl<T, F: AsyncFn(Actor, u16) -> Result<T> + Copy + 'static> ActorValueFn<T> for F {}

/// Describes a use that `end` finishes, with the result of `begin`.
fn use_until<T, F: Future<Output = Result<()>> + 'static>(
    begin: impl Future<Output = Result<T>> + 'static,
    end: impl FnOnce(T) -> F + 'static,
) -> Call<Call<()>> {
    Box::pin(async { Ok(Box::pin(end(begin.await?)) as Call<()>) })
}

/// Describes a use that ends when the result of `begin` is dropped.
fn use_until_drop<T: 'static>(begin: impl Future<Output = Result<T>> + 'static) -> Call<Call<()>> {
    use_until(begin, async |_kept| Ok(()))
}

/// The number of applied writes, as far as their caller can know it.
#[derive(Debug, Default, Clone, Copy)]
struct WriteCount {
    min: i64,
    max: i64,
}

impl WriteCount {
    /// Counts a write. Its outcome may be unknown only if it is dropped, or its session or its
    /// connection ends. The rules allow the last reason only if the ACLs allow no marker.
    async fn count<T>(&mut self, write: impl Future<Output = Result<T>>) -> Result<T> {
        self.max += 1;
        let result = write.await;
        match result.as_ref().map_err(recipe_error) {
            Ok(_) => self.min += 1,
            Err(Some(zk_recipes::Error::Client(error)))
                if error.outcome() == zk_client::Outcome::Unknown
                    && matches!(error.kind(), SessionEnded(_) | ConnectionLoss) => {}
            Err(_) => self.max -= 1,
        }
        result
    }

    fn allows(self, applied: i64) -> bool {
        (self.min..=self.max).contains(&applied)
    }
}
