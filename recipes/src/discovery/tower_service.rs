//! A `tower` service that sends each request to the instance that a provider chooses.
//!
//! The provider chooses, and counts the failures. This module only keeps one service for each
//! instance, and reports the result of each call.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower::Service;

use super::{Candidate, Chosen, Provider};
use crate::error::{BoxError, Error, Result};
use crate::layout::ServiceInstance;

type ConnectFn<S, P> = dyn Fn(&ServiceInstance<P>) -> Result<S, BoxError> + Send + Sync;
type FailureFn = dyn Fn(&BoxError) -> bool + Send + Sync;

/// A [`tower::Service`] that sends each request to one instance of a service. For gRPC, use
/// [`Provider::channel`](crate::guide::discovery#balance-grpc-calls-with-tonic), which also has the
/// timeouts and the statuses that its callers expect.
///
/// ```
/// # use tower::{BoxError, ServiceExt};
/// # use zk_recipes::*;
/// # zk_testkit::run_example(async |zk, _| {
/// let registry: Registry = Registry::new(&zk, "/services");
/// registry.publish(ServiceInstance::new("web", "host-1").port(80)).await?;
/// let web = registry.provider("web").service(|instance| {
///     let port = instance.port.ok_or("the instance has no port")?;
///     Ok(tower::service_fn(move |()| async move { Ok::<_, BoxError>(port) }))
/// });
/// assert_eq!(web.oneshot(()).await.unwrap(), 80);
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// It uses the strategy and the options of its [`Provider`], and never retries a request. If all
/// instances have failed, it keeps trying them. The first calls wait until the provider has read
/// the instances. Later calls never wait for ZooKeeper. Clones share their services.
///
/// # Failures
/// An error of an instance's service counts as a [failure](Chosen::failed) of that instance. Any
/// response counts as a success, also one with an HTTP or gRPC status that reports an error. If
/// your service returns the application's errors as errors, call [`failure_if`](Self::failure_if).
///
/// A call that its caller drops counts as neither. So put the timeout into the service of each
/// instance, or else an instance that never answers is never avoided.
///
/// A call fails with [`Error::NoInstance`] if no instance is in service, and with the errors of
/// [`Provider::ready`] before the first read.
pub struct BalancedService<S, P = Value> {
    shared: Arc<Services<S, P>>,
    is_failure: Arc<FailureFn>,
}

impl<P: DeserializeOwned> Provider<P> {
    /// Returns a `tower` service that balances requests among the instances. It calls `connect`
    /// before the first request to an instance, and again after the instance has changed. An error
    /// of `connect` fails the call, and counts as a failure of the instance.
    pub fn service<S>(
        &self,
        connect: impl Fn(&ServiceInstance<P>) -> Result<S, BoxError> + Send + Sync + 'static,
    ) -> BalancedService<S, P> {
        let services = Services {
            provider: self.clone(),
            connect: Box::new(connect),
            table: Mutex::new(ServiceTable {
                version: 0,
                services: BTreeMap::new(),
            }),
        };
        BalancedService {
            shared: Arc::new(services),
            is_failure: Arc::new(|_| true),
        }
    }
}

impl<S, P> BalancedService<S, P> {
    /// Sets which errors of a call count as a failure of the instance. Default: all.
    #[must_use]
    pub fn failure_if(self, predicate: impl Fn(&BoxError) -> bool + Send + Sync + 'static) -> Self {
        Self {
            is_failure: Arc::new(predicate),
            ..self
        }
    }
}

impl<S, P, R> Service<R> for BalancedService<S, P>
where
    S: Service<R, Future: Send, Error: Into<BoxError>> + Clone + Send + 'static,
    P: DeserializeOwned + Send + Sync + 'static,
    R: Send + 'static,
{
    type Response = S::Response;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<S::Response, BoxError>>;

    /// Each call waits for the service of its own instance, so a busy one delays no other call.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: R) -> Self::Future {
        let Self { shared, is_failure } = self.clone();
        Box::pin(async move {
            let chosen = shared.choose().await?;
            // A dropped call must not reset the count of failures.
            chosen.is_success.store(false, Ordering::Relaxed);
            let service = shared.ready_service(&chosen).await;
            let mut service = service.inspect_err(|_| chosen.failed())?;
            let result = service.call(request).await.map_err(Into::into);
            match &result {
                Err(error) if is_failure(error) => chosen.failed(),
                _ => chosen.is_success.store(true, Ordering::Relaxed),
            }
            result
        })
    }
}

impl<S, P> Clone for BalancedService<S, P> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            is_failure: Arc::clone(&self.is_failure),
        }
    }
}

impl<S, P> fmt::Debug for BalancedService<S, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BalancedService").finish_non_exhaustive()
    }
}

/// The services of the instances.
struct Services<S, P> {
    provider: Provider<P>,
    connect: Box<ConnectFn<S, P>>,
    table: Mutex<ServiceTable<S, P>>,
}

struct ServiceTable<S, P> {
    /// The version of the provider's cache for which outdated services were last removed.
    version: u64,
    /// By the name of the instance's znode.
    services: BTreeMap<Arc<str>, (Candidate<P>, S)>,
}

impl<S: Clone, P: DeserializeOwned> Services<S, P> {
    async fn choose(&self) -> Result<Chosen<P>> {
        if self.cache_version() == 0 {
            self.provider.ready().await?;
        }
        self.remove_outdated_services();
        let chosen = self.provider.choose_even_if_failed();
        chosen.ok_or(Error::NoInstance)
    }

    /// Closes the connections to the instances that are gone.
    fn remove_outdated_services(&self) {
        let version = self.cache_version();
        let mut table = self.lock_table();
        if table.version != version {
            table.version = version;
            let services = &mut table.services;
            services.retain(|_, (candidate, _)| self.provider.is_unchanged(candidate));
        }
    }

    async fn ready_service<R>(&self, chosen: &Chosen<P>) -> Result<S, BoxError>
    where
        S: Service<R, Error: Into<BoxError>>,
    {
        let mut service = self.find_or_connect(&chosen.candidate)?;
        if let Err(error) = poll_fn(|context| service.poll_ready(context)).await {
            // In `tower`, a service that has failed to become ready stays unusable.
            self.lock_table().services.remove(&chosen.candidate.name);
            return Err(error.into());
        }
        Ok(service)
    }

    fn find_or_connect(&self, candidate: &Candidate<P>) -> Result<S, BoxError> {
        let mut table = self.lock_table();
        if let Some((known, service)) = table.services.get(&candidate.name)
            && Arc::ptr_eq(&known.instance, &candidate.instance)
        {
            return Ok(service.clone());
        }
        let service = (self.connect)(&candidate.instance)?;
        let entry = (candidate.clone(), service.clone());
        table.services.insert(Arc::clone(&candidate.name), entry);
        Ok(service)
    }

    /// Zero before the first read.
    fn cache_version(&self) -> u64 {
        let cache = self.provider.cache.as_ref();
        cache.map_or(0, |cache| cache.states.borrow().version)
    }

    /// A panic in `connect` leaves the table consistent.
    fn lock_table(&self) -> MutexGuard<'_, ServiceTable<S, P>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
