//! Guards: the values that stand for a held lock, leadership, permit or other resource.

pub(crate) mod held_nodes;
pub(crate) mod lock_metrics;
mod loss_watcher;
pub(crate) mod node_term;
pub(crate) mod term;
mod watchdog;

use std::ops::Deref;

use futures::future::BoxFuture;
use sync_wrapper::SyncWrapper;

use crate::error::Result;
use crate::guard::term::Term;

/// A value by which a client holds something: a lock, a leadership, a permit, a task or an item of
/// a queue. Each guard dereferences to a [`Term`], which has most of its methods. Only generic code
/// needs this trait, because each guard also has its own `release`. [The
/// guide](crate::guide::guards) shows how to work with guards.
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// async fn report(guard: impl Guard) -> Result<()> {
///     guard.run(async { println!("writing with token {}", guard.token()) }).await?;
///     guard.release().await
/// }
///
/// report(Mutex::new(&zk, "/locks/report").lock().await?).await?;
/// report(LeaderLatch::new(&zk, "/election", "host-1").campaign().await?).await?;
/// # Ok(()) });
/// ```
pub trait Guard: Deref<Target = Term> + Send {
    /// Ends the term, and waits until other clients can get what this guard holds. An earlier loss
    /// is not an error. A [`Delivery`](crate::queue::Delivery) returns its item to the queue
    /// without a backoff.
    ///
    /// # Errors
    /// [`Error::Client`](crate::Error::Client) if a server refuses a request.
    ///
    /// # Cancel safety
    /// Dropping the future has the same effect as dropping the guard.
    fn release(self) -> impl Future<Output = Result<()>> + Send;

    /// Hides the type of the guard, so that guards of different recipes fit into one collection.
    fn boxed(self) -> AnyGuard
    where
        Self: Sized + 'static,
    {
        AnyGuard {
            term: self.observe(),
            release: SyncWrapper::new(Box::pin(async move { self.release().await })),
        }
    }
}

/// The guard of any recipe. See [`Guard::boxed`].
///
/// ```
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let guard: AnyGuard = Mutex::new(&zk, "/locks/report").lock().await?.boxed();
/// guard.release().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "dropping the guard releases it"]
pub struct AnyGuard {
    term: Term,
    /// Owns the guard.
    release: SyncWrapper<BoxFuture<'static, Result<()>>>,
}

impl Deref for AnyGuard {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.term
    }
}

impl Guard for AnyGuard {
    fn release(self) -> impl Future<Output = Result<()>> + Send {
        self.release.into_inner()
    }
}

/// Declares a guard that contains a [`HeldNodes`](crate::guard::held_nodes::HeldNodes) and
/// optionally another value.
macro_rules! guard {
    ($(#[$doc:meta])* $name:ident($($other:ty)?)) => {
        $(#[$doc])*
        ///
        /// Dropping the guard releases it in the background. This needs no runtime, and works even
        /// if the connection is lost. A guard is `Send` but not `Clone`, so share it in an `Arc`.
        #[derive(Debug)]
        #[must_use = "dropping the guard releases it"]
        pub struct $name(pub(super) crate::guard::held_nodes::HeldNodes $(, $other)?);

        impl std::ops::Deref for $name {
            type Target = crate::Term;

            fn deref(&self) -> &crate::Term {
                self.0.term()
            }
        }

        impl crate::Guard for $name {
            async fn release(self) -> crate::Result<()> {
                Self::release(self).await
            }
        }

        impl $name {
            /// Releases the guard and waits until its znodes are deleted, or its session has ended.
            /// If the client lost the lock earlier, this is not an error.
            ///
            /// # Errors
            /// A server refuses to delete a znode.
            ///
            /// # Cancel safety
            /// If you drop the future, the client still releases the guard.
            pub async fn release(self) -> crate::Result<()> {
                self.0.release().await
            }
        }
    };
}
pub(crate) use guard;
