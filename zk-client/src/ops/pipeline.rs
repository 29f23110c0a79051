//! Sends many independent requests without waiting for each reply.

use futures::{Stream, StreamExt, stream};

/// The most futures that a [`pipeline`] has begun and not yet returned. It bounds the memory of
/// their replies, and leaves most of the client's limit on unanswered requests to other calls.
pub const PIPELINE_DEPTH: usize = 256;

/// Runs these futures concurrently, and returns their results in order. It takes a future from the
/// iterator only when there is room, so n requests cost n / [`PIPELINE_DEPTH`] round trips.
pub fn pipeline<F: Future>(requests: impl IntoIterator<Item = F>) -> impl Stream<Item = F::Output> {
    stream::iter(requests).buffered(PIPELINE_DEPTH)
}
