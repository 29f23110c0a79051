//! Decodes long requests and encodes long replies on another thread.
//!
//! On a small machine, one thread serves all clients. Decoding a multi of 10,000 writes takes
//! milliseconds, and so does encoding its reply. On that thread, all other clients would wait.

use std::panic::resume_unwind;

use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use zk_proto::{ChunkedBuffer, Response};

use super::handle::ToClient;

/// Requests and replies of at least this size are long.
pub(crate) const LONG_MESSAGE_BYTES: usize = 32 << 10;

/// Runs one piece of long work at a time. So clients with long requests use at most one more
/// processor.
#[derive(Debug)]
pub(crate) struct BlockingWorker(Semaphore);

impl BlockingWorker {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(1))
    }

    /// Runs `work` on another thread, after all earlier work.
    ///
    /// # Panics
    /// If `work` panics.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let _permit = self.0.acquire().await.expect("it is never closed");
        match spawn_blocking(work).await {
            Ok(done) => done,
            Err(error) => resume_unwind(error.into_panic()),
        }
    }
}

/// Whether at least one reply takes long to encode.
pub(crate) fn has_long_reply(replies: &[ToClient]) -> bool {
    let is_long =
        |reply: &_| matches!(reply, ToClient::Reply(_, response) if is_long_response(response));
    replies.iter().any(is_long)
}

/// Whether a response takes long to encode. Data and encoded content are only passed on.
fn is_long_response(response: &Response) -> bool {
    let is_passed_on = matches!(response, Response::Data(..) | Response::Encoded(_));
    !is_passed_on && response.size_bytes() >= LONG_MESSAGE_BYTES
}

/// Encodes the content of the long replies and leaves the others unchanged.
pub(crate) fn encode_long_replies(replies: Vec<ToClient>) -> Vec<ToClient> {
    let encode = |reply| match reply {
        ToClient::Reply(header, response) if is_long_response(&response) => {
            let mut content = ChunkedBuffer::default();
            response.encode(&mut content);
            ToClient::Reply(header, Response::Encoded(content.into_chunks()))
        }
        reply => reply,
    };
    replies.into_iter().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use zk_proto::{ErrorCode, MultiResult, ReplyHeader, Stat, Xid, Zxid};

    use super::*;

    fn reply(response: Response) -> ToClient {
        let header = ReplyHeader {
            xid: Xid(1),
            zxid: Zxid(2),
            err: ErrorCode::OK,
        };
        ToClient::Reply(header, response)
    }

    fn encoded_content(reply: &ToClient) -> BytesMut {
        let ToClient::Reply(_, response) = reply else {
            panic!("not a reply: {reply:?}");
        };
        let mut content = BytesMut::new();
        response.encode(&mut content);
        content
    }

    #[test]
    fn only_long_replies_are_encoded_in_advance_and_keep_their_bytes() {
        let multi = |ops| {
            reply(Response::Multi(vec![
                MultiResult::SetData(Stat::default());
                ops
            ]))
        };
        let before = || vec![multi(1), multi(1000), reply(Response::Empty)];
        assert!(has_long_reply(&before()) && !has_long_reply(&[multi(1)]));
        let after = encode_long_replies(before());
        let is_encoded = |reply: &_| matches!(reply, ToClient::Reply(_, Response::Encoded(_)));
        let encoded: Vec<_> = after.iter().map(is_encoded).collect();
        assert_eq!(encoded, [false, true, false]);
        for (before, after) in before().iter().zip(&after) {
            assert_eq!(encoded_content(before), encoded_content(after));
        }
        assert!(!has_long_reply(&after));
    }
}
