//! A channel for `tonic` that sends each call to the instance that a provider chooses.
//!
//! ```text
//!  GrpcChannel        the caller's deadline; every error becomes a status
//!   └ BalancedService   chooses an instance, and counts its failures
//!      └ InstanceChannel  the timeouts of one instance; decides which errors are its failures
//! ```

mod deadline;
mod instance_channel;
mod request_body;

use std::fmt;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::{Request, Response};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tower::Service;

use self::deadline::{deadline_exceeded, read_grpc_timeout};
use self::instance_channel::{CallerError, InstanceChannel};
use super::{BalancedService, Provider};
use crate::error::BoxError;
use crate::layout::ServiceInstance;
use crate::support::options::options;

options! {
    /// Options of a [`GrpcChannel`].
    ChannelOptions {
        /// Sets the time limit for a connection to an instance, with the lookup of its name and
        /// TLS. Default: `1s`.
        connect_timeout(Duration): Duration = Duration::from_secs(1), as "humantime_serde";
        /// Sets how long a call without a deadline of its own waits for the beginning of the
        /// response. On Linux, a connection also ends if its host accepts no data for this time.
        /// Default: `10s`.
        timeout(Duration): Duration = Duration::from_secs(10), as "humantime_serde";
    }
}

/// Sends each gRPC call to one instance of a service. A client that `tonic` has generated accepts
/// it in place of a `Channel`. [The guide](crate::guide::discovery#balance-grpc-calls-with-tonic)
/// has an example.
///
/// # Guarantees
/// It uses the strategy and the options of its [`Provider`], and never retries a call. If all
/// instances have failed, it keeps trying them. The first calls wait until the provider has read
/// the instances. Later calls never wait for ZooKeeper. Clones share their connections.
///
/// # Failures
///
/// | Cause | Status | Counts as a [failure](super::Chosen::failed) |
/// |---|---|---|
/// | no instance is in service | `UNAVAILABLE` | no |
/// | the instance has no address or port | `UNAVAILABLE` | yes |
/// | no connection within the `connect_timeout`, or a broken one | `UNAVAILABLE` | yes |
/// | no response within the `timeout` | `DEADLINE_EXCEEDED` | yes |
/// | the call's own deadline, from `Request::set_timeout` | `DEADLINE_EXCEEDED` | no |
/// | the instance answers with a status | that status | no |
/// | the connection breaks during a stream of responses | `UNAVAILABLE` | no |
///
/// As with a `Channel`, both time limits end with the beginning of the response. To notice an
/// instance that freezes during a stream, give its endpoint an `http2_keep_alive_interval`.
pub struct GrpcChannel<P = Value>(BalancedService<InstanceChannel, P>);

impl<P: DeserializeOwned> Provider<P> {
    /// Returns a channel for `tonic` that balances calls among the instances. It reaches each one
    /// at its address and port, without TLS.
    #[must_use]
    pub fn channel(&self) -> GrpcChannel<P> {
        self.channel_with_options(ChannelOptions::default())
    }

    /// Like [`channel`](Self::channel), with other timeouts.
    #[must_use]
    pub fn channel_with_options(&self, options: ChannelOptions) -> GrpcChannel<P> {
        self.channel_with_endpoints(options, |instance| {
            let uri = instance.uri("http");
            let uri = uri.ok_or("the instance has no address or no port")?;
            Ok(Endpoint::from_shared(uri)?)
        })
    }

    /// Like [`channel_with_options`](Self::channel_with_options), with your own endpoint for each
    /// instance. For TLS, give it the [`uri`](ServiceInstance::uri) for `https` and a `tls_config`.
    ///
    /// The options replace the `connect_timeout` of an endpoint. Of its settings for sockets, only
    /// `tcp_nodelay` and those for TCP keepalive apply.
    pub fn channel_with_endpoints<F>(&self, options: ChannelOptions, endpoint: F) -> GrpcChannel<P>
    where
        F: Fn(&ServiceInstance<P>) -> Result<Endpoint, BoxError> + Send + Sync + 'static,
    {
        let service =
            self.service(move |instance| Ok(InstanceChannel::new(endpoint(instance)?, &options)));
        GrpcChannel(service.failure_if(|error| !error.is::<CallerError>()))
    }
}

impl<P: DeserializeOwned + Send + Sync + 'static> Service<Request<Body>> for GrpcChannel<P> {
    type Response = Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Body>, Status>>;

    /// Each call waits only for its own instance.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let own_timeout = read_grpc_timeout(request.headers());
        let call = self.0.call(request);
        Box::pin(async move {
            let Some(timeout) = own_timeout else {
                return call.await.map_err(to_status);
            };
            // A dropped call counts neither for nor against its instance.
            match tokio::time::timeout(timeout, call).await {
                Ok(result) => result.map_err(to_status),
                Err(_) => Err(deadline_exceeded(timeout)),
            }
        })
    }
}

fn to_status(error: BoxError) -> Status {
    let error = match error.downcast::<CallerError>() {
        Ok(error) => return error.0,
        Err(error) => error,
    };
    match error.downcast::<Status>() {
        Ok(status) => *status,
        // The call has found no instance, or no endpoint for it.
        Err(error) => Status::unavailable(error.to_string()),
    }
}

impl<P> Clone for GrpcChannel<P> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<P> fmt::Debug for GrpcChannel<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GrpcChannel").finish_non_exhaustive()
    }
}
