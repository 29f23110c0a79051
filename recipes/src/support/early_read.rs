//! Reads that must follow another request, and still share its round trip.
//!
//! The servers answer the requests of a session in order. But a retrying handle can send them in
//! another order, after a lost connection or if too many requests are unanswered. The zxids of the
//! replies show whether that has mattered.

use zk_client::Zxid;
use zk_client::ops::Pending;

use crate::error::Result;

/// A read that was sent before the reply to the request that it must follow.
pub(crate) struct EarlyRead<T, F> {
    reply: Pending<T>,
    send: F,
}

impl<T: Send + 'static, F: Fn() -> Pending<T>> EarlyRead<T, F> {
    pub(crate) fn send(send: F) -> Self {
        Self {
            reply: send(),
            send,
        }
    }

    /// Returns the result and its zxid. `earlier` is the zxid of the reply that the read must
    /// follow. If the result shows an older state, this reads again.
    pub(crate) async fn finish_after(self, earlier: Zxid) -> Result<(T, Zxid)> {
        let result = self.reply.with_zxid().await;
        let zxid = match &result {
            Ok((_, zxid)) => *zxid,
            Err(error) => error.zxid(),
        };
        if zxid < earlier {
            return Ok((self.send)().with_zxid().await?);
        }
        Ok(result?)
    }
}
