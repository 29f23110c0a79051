//! Compares the replies of one server with the model, for tests that call the server's core.

use std::collections::BTreeMap;

use bytes::Bytes;
use zk_proto::{ErrorCode, Reader, ReplyHeader, Request, Response, SessionId, Xid, Zxid};

use crate::{TreeModel, TxnContext, normalize_response};

/// The requests that wait for their replies. Each request of a session needs its own xid.
///
/// - A write must have the same result as if all writes ran one after the other.
/// - A read must show the state after the transaction in its reply header. That transaction must
///   not be older than the session's earlier writes.
#[derive(Debug, Default)]
pub struct ExpectedReplies {
    model: TreeModel,
    pending: BTreeMap<(SessionId, Xid), ExpectedReply>,
    last_writes: BTreeMap<SessionId, Zxid>,
}

#[derive(Debug)]
enum ExpectedReply {
    Write {
        request: Request,
        zxid: Zxid,
        result: Result<Response, ErrorCode>,
    },
    Read {
        request: Request,
        not_before: Zxid,
    },
}

impl ExpectedReplies {
    /// The model, with all writes so far.
    #[must_use]
    pub const fn model(&self) -> &TreeModel {
        &self.model
    }

    /// The requests that have no reply yet.
    pub fn unanswered(&self) -> impl Iterator<Item = (SessionId, Xid)> {
        self.pending.keys().copied()
    }

    /// Applies a write to the model. Call this in the order of the zxids.
    pub fn expect_write(&mut self, xid: Xid, request: Request, context: TxnContext) {
        let result = if request == Request::CloseSession {
            self.model.close_session(context);
            Ok(Response::Empty)
        } else {
            self.model.write(&request, context)
        };
        self.last_writes.insert(context.session, context.zxid);
        let expected = ExpectedReply::Write {
            request,
            zxid: context.zxid,
            result,
        };
        self.pending.insert((context.session, xid), expected);
    }

    /// Notes a read.
    pub fn expect_read(&mut self, xid: Xid, request: Request, session: SessionId) {
        let not_before = self.last_writes.get(&session).copied().unwrap_or_default();
        let expected = ExpectedReply::Read {
            request,
            not_before,
        };
        self.pending.insert((session, xid), expected);
    }

    /// Checks a reply. Returns its request if that was a read.
    ///
    /// # Panics
    /// If the reply is wrong, or if no request waits for it.
    pub fn check_reply(
        &mut self,
        session: SessionId,
        header: &ReplyHeader,
        response: &Response,
    ) -> Option<Request> {
        let zxid = header.zxid;
        let result = if header.err.is_ok() {
            Ok(response.clone())
        } else {
            Err(header.err)
        };
        let expected = self.pending.remove(&(session, header.xid));
        match expected.expect("a request waits for the reply") {
            ExpectedReply::Write {
                request,
                zxid: expected_zxid,
                result: expected,
            } => {
                assert_eq!((zxid, result), (expected_zxid, expected), "{request:?}");
                None
            }
            ExpectedReply::Read {
                request,
                not_before,
            } => {
                assert!(
                    zxid >= not_before,
                    "{request:?} at {zxid}, after {not_before}"
                );
                let result = result.map(|response| decode_read(&request, response));
                let expected = self.model.read(&request, session, zxid);
                assert_eq!(result, expected, "{request:?} at {zxid}");
                Some(request)
            }
        }
    }
}

/// The core encodes some responses itself, and lists children in any order.
fn decode_read(request: &Request, mut response: Response) -> Response {
    if let Response::Encoded(pieces) = response {
        let content = Bytes::from(pieces.concat());
        let mut reader = Reader::new(&content);
        response = Response::decode(request.op(), &mut reader).expect("the response is valid");
        assert_eq!(reader.remaining(), 0);
    }
    normalize_response(&mut response);
    response
}
