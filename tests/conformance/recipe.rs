//! The interface between the descriptions and the rules.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use futures::future::LocalBoxFuture;
use futures::stream::LocalBoxStream;
use zk_client::{Handle, async_trait};
use zk_recipes::{Guard, LockOptions, Term};

/// A recipe as the rules see it. A cycle is `start`, `work` and `stop`.
///
/// Each step may fail or be dropped. The suite then checks the promise, calls `stop`, and expects
/// that the next cycle succeeds.
#[async_trait(?Send)]
pub(crate) trait Recipe {
    /// Lets the peer create what the subject needs. This runs once, without faults.
    async fn prepare(&mut self, _: &Actors) -> Result<()> {
        Ok(())
    }

    async fn start(&mut self, actors: &Actors) -> Result<()>;

    async fn work(&mut self, actors: &Actors) -> Result<()>;

    /// Compares the results that the subject got with the state that the peer sees.
    async fn check_guarantee(&mut self, actors: &Actors) -> Result<()>;

    async fn stop(&mut self, actors: &Actors) -> Result<()>;

    fn properties(&self) -> RecipeProperties;

    /// Makes the usual call, of which many can run at once. Returns the call that releases or
    /// leaves.
    fn begin_use(&self, actor: &Actor) -> Call<Call<()>>;

    /// Follows or consumes what [`begin_use`](Self::begin_use) writes, without an end.
    fn observe(&self, _: &Actor) -> Option<Call<()>> {
        None
    }

    /// Adds [`Actor::jobs`], if the recipe offers jobs.
    async fn add_jobs(&self, _: &Actor) -> Result<()> {
        Ok(())
    }

    /// The term of the subject after `start`.
    fn term(&self) -> Option<Term> {
        None
    }

    /// Whether the recipe reports that it is out of date, if it has such a method.
    fn is_stale(&self) -> Option<bool> {
        None
    }

    /// Calls the `try_*` function, and returns whether it got a guard.
    fn try_acquire(&self, _: &Actor) -> Option<Call<bool>> {
        None
    }

    /// The guards that an actor gets, if the recipe has guards.
    fn guards(&self, _: &Actor) -> Option<ResourceGuards> {
        None
    }

    /// Removes what `start` has stored. See [`RecipeProperties::removes_data`].
    async fn remove_data(&mut self, _: &Actors, _: FullQuota) -> Result<()> {
        Ok(())
    }

    /// Adds `count` entries, or makes `count` calls at once, after `start`.
    async fn add_load(&mut self, _: &Actors, _count: usize) -> Result<()> {
        Ok(())
    }
}

/// The documented properties that decide what the rules expect.
#[derive(Clone, Copy, Default)]
pub(crate) struct RecipeProperties {
    pub(crate) has_background_task: bool,
    /// The subject never writes.
    pub(crate) only_reads: bool,
    /// The recipe hands out one guard for each of [`Actor::jobs`], again and again.
    pub(crate) offers_jobs: bool,
    /// The term ends at a fixed time, and not with the session.
    pub(crate) outlives_session: bool,
    /// `start` stores data that outlives the session, and the recipe has a call that removes it.
    pub(crate) removes_data: bool,
    /// `work` changes one field of a JSON object.
    pub(crate) edits_json: bool,
    /// The recipe waits until the ensemble's clock reaches a time.
    pub(crate) waits_for_ensemble_clock: bool,
    /// After `start`, a handler of the application runs as a task of the caller's runtime.
    pub(crate) spawns_handler: bool,
}

/// The resource of which a quota allows no more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FullQuota {
    Znodes,
    Bytes,
}

/// Two users of one recipe. Faults hit only the subject.
pub(crate) struct Actors {
    pub(crate) subject: Actor,
    pub(crate) peer: Actor,
}

/// A client and its arguments. The rules replace the arguments, and see which ones a recipe uses.
#[derive(Clone)]
pub(crate) struct Actor {
    pub(crate) zk: Handle,
    pub(crate) path: String,
    pub(crate) name: Argument<String>,
    pub(crate) duration: Argument<Option<Duration>>,
    pub(crate) options: Argument<LockOptions>,
    /// The child of the path that a recipe for a single znode uses.
    pub(crate) node_name: String,
    pub(crate) jobs: &'static [&'static str],
}

impl Actor {
    /// The text for an argument that becomes the name of a znode.
    pub(crate) fn name(&self) -> &str {
        self.name.read()
    }

    pub(crate) fn duration_or(&self, usual: Duration) -> Duration {
        self.duration.read().unwrap_or(usual)
    }

    pub(crate) fn options(&self) -> LockOptions {
        self.options.read().clone()
    }

    /// The path of a child, which is invalid if the actor's path is invalid.
    pub(crate) fn child(&self, name: &str) -> String {
        match &*self.path {
            "" | "/" => format!("{}{name}", self.path),
            path => format!("{path}/{name}"),
        }
    }
}

/// A value that records whether a description has read it.
#[derive(Clone, Default)]
pub(crate) struct Argument<T> {
    pub(crate) value: T,
    is_used: Rc<Cell<bool>>,
}

impl<T> Argument<T> {
    pub(crate) fn is_used(&self) -> bool {
        self.is_used.get()
    }

    fn read(&self) -> &T {
        self.is_used.set(true);
        &self.value
    }
}

/// A call of a recipe.
pub(crate) type Call<T> = LocalBoxFuture<'static, Result<T>>;

pub(crate) type ResourceGuards = LocalBoxStream<'static, Result<ResourceGuard>>;

/// Any guard. Two guards for one resource exclude each other.
pub(crate) struct ResourceGuard {
    pub(crate) resource: String,
    pub(crate) term: Term,
    /// Owns the guard.
    pub(crate) release: Call<()>,
}

impl ResourceGuard {
    pub(crate) fn new(resource: String, guard: impl Guard + 'static) -> Self {
        Self {
            resource,
            term: guard.observe(),
            release: Box::pin(async { Ok(guard.release().await?) }),
        }
    }
}

impl<G: Guard + 'static> From<G> for ResourceGuard {
    fn from(guard: G) -> Self {
        Self::new(String::new(), guard)
    }
}
