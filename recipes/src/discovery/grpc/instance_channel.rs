//! The connection to one instance.
//!
//! A `Channel` of `tonic` makes one attempt to connect for each waiting call, one after the other.
//! With a host that answers no packet, the last of 100 calls would wait for 100 timeouts. So here a
//! failed attempt fails all calls that wait for a connection. Calls that an earlier connection has
//! sent continue, because a server that shuts down still answers them.

use std::error::Error;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{io, iter};

use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, ConnectError, Status, TimeoutExpired};
use tower::Service;

use super::ChannelOptions;
use super::deadline::{deadline_exceeded, read_grpc_timeout};
use super::request_body::{RequestBody, SendDecision};
use crate::error::BoxError;

/// An error that says nothing about the instance. Its failures are a plain [`Status`].
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct CallerError(pub(super) Status);

#[derive(Clone)]
pub(super) struct InstanceChannel {
    channel: Channel,
    uri: Arc<str>,
    timeout: Duration,
    /// Changes with each failed attempt to connect, to its message.
    connect_failures: watch::Sender<String>,
}

impl InstanceChannel {
    pub(super) fn new(endpoint: Endpoint, options: &ChannelOptions) -> Self {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(endpoint.get_tcp_nodelay());
        connector.set_keepalive(endpoint.get_tcp_keepalive());
        connector.set_keepalive_interval(endpoint.get_tcp_keepalive_interval());
        connector.set_keepalive_retries(endpoint.get_tcp_keepalive_retries());
        // A host can also fall silent after the connection was opened. With the connect timeout,
        // each pause of a server or of the network would end all running calls.
        #[cfg(target_os = "linux")]
        connector.set_tcp_user_timeout(Some(options.timeout));

        let endpoint = endpoint.connect_timeout(options.connect_timeout);
        Self {
            channel: endpoint.connect_with_connector_lazy(connector),
            uri: endpoint.uri().to_string().into(),
            timeout: options.timeout,
            connect_failures: watch::Sender::default(),
        }
    }

    async fn call_in_time(self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        if read_grpc_timeout(request.headers()).is_some() {
            return self.send(request).await;
        }
        let limit = self.timeout;
        let result = timeout(limit, self.send(request)).await;
        result.map_err(|_| deadline_exceeded(limit))?
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let own_timeout = read_grpc_timeout(request.headers());
        let decision = SendDecision::default();
        let request = request.map(|body| {
            let decision = decision.clone();
            Body::new(RequestBody { body, decision })
        });
        let mut connect_failures = self.connect_failures.subscribe();
        let response = async {
            let mut channel = self.channel.clone();
            poll_fn(|context| channel.poll_ready(context)).await?;
            channel.call(request).await
        };
        let withdrawal = async {
            if connect_failures.changed().await.is_err() || !decision.try_withdraw() {
                pending::<()>().await;
            }
            Status::unavailable(connect_failures.borrow().clone())
        };
        let error = tokio::select! {
            biased;
            response = response => match response {
                Ok(response) => return Ok(response.map(report_breaks_as_unavailable)),
                Err(error) => error,
            },
            status = withdrawal => return Err(status.into()),
        };
        Err(self.judge_error(error, &decision, own_timeout))
    }

    /// Returns a [`CallerError`], or the status of a failure of the instance.
    fn judge_error(
        &self,
        error: tonic::transport::Error,
        decision: &SendDecision,
        own_timeout: Option<Duration>,
    ) -> BoxError {
        if has_cause::<TimeoutExpired>(&error) {
            return match own_timeout {
                Some(timeout) => CallerError(deadline_exceeded(timeout)).into(),
                None => Status::deadline_exceeded("the timeout of the endpoint is over").into(),
            };
        }
        // Only the body of the request can put a status there, as for a message that is too long.
        if has_cause::<Status>(&error) {
            return CallerError(Status::from_error(error.into())).into();
        }

        let causes = Vec::from_iter(causes(&error).map(ToString::to_string));
        let message = format!("{}: {}", self.uri, causes.join(": "));
        let is_broken = has_cause::<ConnectError>(&error) || has_cause::<io::Error>(&error);
        let is_unsent = decision.try_withdraw();
        if is_broken && is_unsent {
            self.connect_failures.send_replace(message.clone());
        }
        match Status::from_error(error.into()).code() {
            code if is_broken || is_unsent || code == Code::Unknown => Status::unavailable(message),
            code => Status::new(code, message),
        }
        .into()
    }
}

impl Service<Request<Body>> for InstanceChannel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    /// The wait for room in the channel belongs to the call, whose timeouts cover it.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().call_in_time(request))
    }
}

/// The status of an instance arrives in the trailers, so each error of the body is one of HTTP/2.
fn report_breaks_as_unavailable(body: Body) -> Body {
    Body::new(body.map_err(|status| match status.code() {
        Code::Unknown => Status::unavailable(status.message()),
        _ => status,
    }))
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    iter::successors(Some(error), |&error| error.source())
}

fn has_cause<E: Error + 'static>(error: &(dyn Error + 'static)) -> bool {
    causes(error).any(|cause| cause.is::<E>())
}
