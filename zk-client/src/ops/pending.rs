//! A request in progress, and the future of its reply.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use sync_wrapper::SyncWrapper;
use tokio::sync::oneshot;
use zk_proto::{OpCode, Request, Response, Zxid};

use crate::command::{DriverCommand, EventSender, ReplySender};
use crate::error::{Error, ErrorKind, Outcome, Result};
use crate::handle::Handle;
use crate::metrics::RequestTimer;
use crate::ops::inherited_acl;
use crate::ops::retry::{self, Deadline};
use crate::session::{Reply, SubmittedRequest, WatcherId, is_idempotent};

/// Converts the content of a reply into the result of an operation. The handle translates the
/// paths.
pub(crate) type ConvertResponseFn<T> = fn(&Handle, Response) -> Option<T>;

/// The future of a reply to a submitted request. Dropping it does not cancel the request, unless
/// the documentation of the operation says so.
///
/// ```
/// # zk_testkit::run_example(async |zk, _| {
/// // All requests share one round trip.
/// for reply in ["/a", "/b", "/c"].map(|path| zk.create(path, "").submit()) {
///     reply.await?;
/// }
/// # Ok(()) });
/// ```
#[must_use = "a reply is lost unless awaited"]
pub struct Pending<T>(PendingState<T>);

enum PendingState<T> {
    /// A single request that was sent.
    Sent {
        handle: Handle,
        op: OpCode,
        receiver: oneshot::Receiver<Result<Reply>>,
        convert: ConvertResponseFn<T>,
    },
    /// Several requests, or one that waits before it is sent. The zxid is that of the last reply.
    Composite(SyncWrapper<BoxFuture<'static, Result<(T, Zxid)>>>),
    /// The result was known without a request.
    Failed(Option<Error>),
}

impl<T> Pending<T> {
    pub(crate) fn failed(error: Error) -> Self {
        Self(PendingState::Failed(Some(error)))
    }

    pub(crate) fn from_future(
        requests: impl Future<Output = Result<(T, Zxid)>> + Send + 'static,
    ) -> Self {
        Self(PendingState::Composite(SyncWrapper::new(requests.boxed())))
    }

    /// Whether this is a single request that has its position in the order of the session.
    pub(crate) fn is_sent(&self) -> bool {
        matches!(self.0, PendingState::Sent { .. })
    }

    /// Returns the result and the zxid of its reply.
    #[doc(hidden)]
    pub fn await_reply(mut self) -> impl Future<Output = Result<(T, Zxid)>> {
        std::future::poll_fn(move |context| self.poll_reply(context))
    }

    fn poll_reply(&mut self, context: &mut Context<'_>) -> Poll<Result<(T, Zxid)>> {
        match &mut self.0 {
            PendingState::Sent {
                handle,
                op,
                receiver,
                convert,
            } => {
                let reply = std::task::ready!(receiver.poll_unpin(context));
                Poll::Ready(convert_reply(handle, *op, reply, *convert))
            }
            PendingState::Composite(requests) => requests.get_mut().poll_unpin(context),
            PendingState::Failed(error) => Poll::Ready(Err(error
                .take()
                .expect("a future is not polled after it is ready"))),
        }
    }
}

impl<T: Send + 'static> Pending<T> {
    pub(crate) fn and_then<U: Send + 'static>(
        self,
        change: impl FnOnce(T) -> Result<U> + Send + 'static,
    ) -> Pending<U> {
        Pending::from_future(async move {
            let (value, zxid) = self.await_reply().await?;
            let changed = change(value).map_err(|error| error.with_zxid(zxid))?;
            Ok((changed, zxid))
        })
    }

    /// Returns `None` if the znode does not exist.
    pub fn optional(self) -> Pending<Option<T>> {
        Pending::from_future(async move {
            match self.await_reply().await {
                Ok((value, zxid)) => Ok((Some(value), zxid)),
                Err(error) if error.kind() == ErrorKind::NoNode => Ok((None, error.zxid())),
                Err(error) => Err(error),
            }
        })
    }

    /// Also returns the zxid of the reply. The result reflects exactly the transactions up to this
    /// one. A builder becomes a `Pending` with `submit()` or `into_future()`.
    pub fn with_zxid(self) -> Pending<(T, Zxid)> {
        Pending::from_future(async move {
            let (value, zxid) = self.await_reply().await?;
            Ok(((value, zxid), zxid))
        })
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        let reply = self.poll_reply(context);
        reply.map_ok(|(value, _)| value)
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            PendingState::Sent { .. } => "Pending(sent)",
            PendingState::Composite(_) => "Pending(composite)",
            PendingState::Failed(_) => "Pending(failed)",
        })
    }
}

fn convert_reply<T>(
    handle: &Handle,
    op: OpCode,
    reply: std::result::Result<Result<Reply>, oneshot::error::RecvError>,
    convert: ConvertResponseFn<T>,
) -> Result<(T, Zxid)> {
    match reply {
        Ok(Ok(reply)) => {
            let value = convert(handle, reply.response);
            let value = value.expect("the reply has the type that its request requires");
            Ok((value, reply.zxid))
        }
        Ok(Err(error)) => {
            let error = error.map_path(|path| handle.strip_chroot(path));
            Err(handle.explain_if_closed(error.with_root(handle.root())))
        }
        // The task ends without an answer only if its runtime is shut down.
        Err(_) => {
            let error = Error::new(op, None, ErrorKind::Closed, Outcome::Unknown);
            Err(handle.explain_if_closed(error))
        }
    }
}

/// The behavior of a request if there are too many unanswered ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OverloadPolicy {
    Wait,
    Fail,
}

/// A request before it is sent. Its paths are absolute.
pub(crate) struct OutgoingRequest {
    /// Shared with the code that retries the request, or that interprets its reply.
    pub(crate) request: Arc<Request>,
    pub(crate) timeout: Option<Duration>,
    /// The watcher that receives the events, if the request sets a watch.
    pub(crate) watcher: Option<WatcherId>,
    /// The channel for these events, if the client's task does not know it yet.
    pub(crate) event_sender: Option<EventSender>,
    /// Whether the caller finds out the outcome after a lost reply, whatever its handle says.
    pub(crate) has_recovery: bool,
}

impl OutgoingRequest {
    pub(crate) fn new(request: impl Into<Arc<Request>>, timeout: Option<Duration>) -> Self {
        Self {
            request: request.into(),
            timeout,
            watcher: None,
            event_sender: None,
            has_recovery: false,
        }
    }

    /// Gives the request its position in the order of the session. A handle with a retry policy
    /// sends it again after a temporary error.
    pub(crate) fn send<T: Send + 'static>(
        self,
        handle: Handle,
        on_overload: OverloadPolicy,
        convert: ConvertResponseFn<T>,
    ) -> Pending<T> {
        if handle.is_retry_enabled() {
            retry::send_with_retry(self, handle, convert)
        } else {
            self.send_once(handle, on_overload, convert)
        }
    }

    pub(crate) fn send_once<T: Send + 'static>(
        self,
        handle: Handle,
        on_overload: OverloadPolicy,
        convert: ConvertResponseFn<T>,
    ) -> Pending<T> {
        if self.request.inherits_acl() {
            inherited_acl::send(self, handle, on_overload, convert)
        } else {
            self.send_unchanged(handle, on_overload, convert)
        }
    }

    pub(super) fn send_unchanged<T: Send + 'static>(
        mut self,
        handle: Handle,
        on_overload: OverloadPolicy,
        convert: ConvertResponseFn<T>,
    ) -> Pending<T> {
        let op = self.request.op();
        let in_flight_limit = &handle.shared_state().in_flight_limit;
        let cost = in_flight_limit.cost(&self.request);
        let is_within_limit = in_flight_limit.try_acquire(cost);
        if is_within_limit {
            let receiver = self.enqueue(&handle, cost);
            return Pending(PendingState::Sent {
                handle,
                op,
                receiver,
                convert,
            });
        }
        if on_overload == OverloadPolicy::Fail {
            return Pending::failed(self.unsent_error(&handle, ErrorKind::Overloaded));
        }
        Pending::from_future(async move {
            let deadline = Deadline::after(self.timeout.or(handle.timeout()));
            let acquire = handle.shared_state().in_flight_limit.acquire(cost);
            let acquired = deadline.run_with_timeout(acquire).await;
            if acquired.is_none() {
                return Err(self.unsent_error(&handle, ErrorKind::Timeout));
            }
            self.timeout = deadline.remaining();
            let receiver = self.enqueue(&handle, cost);
            convert_reply(&handle, op, receiver.await, convert)
        })
    }

    pub(super) fn unsent_error(&self, handle: &Handle, kind: ErrorKind) -> Error {
        let path = self.request.path().map(str::to_owned);
        let error = Error::not_applied(self.request.op(), path, kind);
        error.map_path(|path| handle.strip_chroot(path))
    }

    fn enqueue(self, handle: &Handle, cost: u32) -> oneshot::Receiver<Result<Reply>> {
        let (result_sender, receiver) = oneshot::channel();
        let span = tracing::debug_span!(
            target: "zk_client::request",
            "request",
            zk.op = self.request.op().name(),
            zk.path = self.request.path(),
            zk.xid = tracing::field::Empty,
            zk.zxid = tracing::field::Empty,
            zk.server = tracing::field::Empty,
        );
        let is_repeated = handle.is_retry_enabled() && is_idempotent(&self.request);
        handle.send(DriverCommand::Submit {
            submission: SubmittedRequest {
                token: ReplySender {
                    result_sender,
                    cost,
                    span,
                    timer: Some(RequestTimer::start(self.request.op())),
                },
                request: self.request,
                pinned_generation: handle.pinned_session().map(|pin| pin.generation),
                timeout: self.timeout.or(handle.timeout()),
                watcher: self.watcher,
                is_recoverable: is_repeated || self.has_recovery || handle.has_recovery(),
                cost,
            },
            event_sender: self.event_sender,
        });
        receiver
    }
}
