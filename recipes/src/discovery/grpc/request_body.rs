//! The body of a request, which shows whether a connection has begun to send it.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use tonic::Status;
use tonic::body::Body;

/// Decides once whether a request is sent or withdrawn.
#[derive(Debug, Clone, Default)]
pub(super) struct SendDecision(Arc<OnceLock<bool>>);

impl SendDecision {
    /// Returns `false` if a connection has begun to send the request. Otherwise, none will.
    pub(super) fn try_withdraw(&self) -> bool {
        !*self.0.get_or_init(|| false)
    }

    fn try_send(&self) -> bool {
        *self.0.get_or_init(|| true)
    }
}

pub(super) struct RequestBody {
    pub(super) body: Body,
    pub(super) decision: SendDecision,
}

/// It never reports its end in advance, so the connection polls even an empty body.
impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.decision.try_send() {
            return Poll::Ready(Some(Err(Status::cancelled("the call has failed already"))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }
}
