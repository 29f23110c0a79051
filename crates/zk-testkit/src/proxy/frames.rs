//! Decodes the frames between a client and a server.

use bytes::{Bytes, BytesMut};
use zk_proto::{
    ConnectRequest, ConnectResponse, DecodeError, OpCode, Reader, Record, ReplyHeader, Request,
    RequestHeader, Response, WatcherEvent, Xid,
};

const MULTI_OPS_MAX: usize = 100_000;

/// The direction of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    ToServer,
    /// From the server to the client.
    ToClient,
}

/// A frame that a [`FaultProxy`](crate::FaultProxy) forwarded.
///
/// ```
/// # use zk_testkit::*;
/// # zk_testkit::run_example(async |_, server| {
/// # let proxy = server.proxy().await?;
/// # let zk = zk_client::Client::connect(proxy.connect_string()).await?;
/// zk.set("/", "1").await?;
/// assert!(proxy.frames().iter().any(|frame| frame.is_request(OpCode::SET_DATA)));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Frame {
    /// The number of the connection. The first accepted connection has the number 0.
    pub connection: u64,
    /// The decoded content.
    pub content: FrameContent,
}

/// The decoded content of a frame.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum FrameContent {
    /// The client's first frame.
    Connect(ConnectRequest),
    /// The server's first frame.
    Connected(ConnectResponse),
    /// A request.
    #[non_exhaustive]
    Request {
        /// The number of the request.
        xid: Xid,
        /// The request.
        request: Request,
    },
    /// A reply.
    #[non_exhaustive]
    Reply {
        /// The header of the reply.
        header: ReplyHeader,
        /// The operation of the request.
        op: OpCode,
        /// The content of a successful reply.
        response: Option<Response>,
    },
    /// A watch event.
    Event(WatcherEvent),
    /// Bytes that could not be decoded.
    Unknown(Bytes),
}

impl Frame {
    /// Whether this is a request for `op`.
    #[must_use]
    pub fn is_request(&self, op: OpCode) -> bool {
        matches!(&self.content, FrameContent::Request { request, .. } if request.op() == op)
    }

    /// Whether this is a reply to `op`.
    #[must_use]
    pub fn is_reply(&self, op: OpCode) -> bool {
        matches!(&self.content, FrameContent::Reply { op: of, .. } if *of == op)
    }

    /// Whether this is a watch event.
    #[must_use]
    pub const fn is_event(&self) -> bool {
        matches!(self.content, FrameContent::Event(_))
    }
}

pub(super) fn decode_connect_request(frame: &Bytes) -> Result<ConnectRequest, DecodeError> {
    ConnectRequest::decode(&mut Reader::new(frame))
}

pub(super) fn decode_connect_response(frame: &Bytes) -> FrameContent {
    let decoded = ConnectResponse::decode(&mut Reader::new(frame));
    decoded.map_or_else(
        |_| FrameContent::Unknown(frame.clone()),
        FrameContent::Connected,
    )
}

pub(super) fn decode_request(frame: &Bytes) -> Result<(Xid, Request), DecodeError> {
    let mut reader = Reader::new(frame);
    let header = RequestHeader::decode(&mut reader)?;
    let request = Request::decode(header.op, &mut reader, MULTI_OPS_MAX)?;
    Ok((header.xid, request))
}

/// A request that changes nothing. The server receives it instead of another request, so that the
/// replies keep their order.
pub(super) fn encode_no_op_request(xid: Xid) -> Bytes {
    let request = Request::Exists {
        path: "/".to_owned(),
        watch: false,
    };
    let mut out = BytesMut::new();
    let op = request.op();
    RequestHeader { xid, op }.encode(&mut out);
    request.encode(&mut out);
    out.freeze()
}

pub(super) fn decode_reply_header(frame: &Bytes) -> Result<ReplyHeader, DecodeError> {
    ReplyHeader::decode(&mut Reader::new(frame))
}

/// Decodes an event, or a reply to `op`. `op` is `None` if there is no request for this frame.
pub(super) fn decode_reply(frame: &Bytes, op: Option<OpCode>) -> FrameContent {
    let decode = || -> Result<FrameContent, DecodeError> {
        let mut reader = Reader::new(frame);
        let header = ReplyHeader::decode(&mut reader)?;
        Ok(match op {
            _ if header.xid == Xid::NOTIFICATION => {
                FrameContent::Event(WatcherEvent::decode(&mut reader)?)
            }
            None => FrameContent::Unknown(frame.clone()),
            Some(op) => {
                // A failed multi has an error in its header, and its results still follow.
                let has_content = header.err.is_ok() || reader.remaining() > 0;
                let response = has_content.then(|| Response::decode(op, &mut reader));
                FrameContent::Reply {
                    header,
                    op,
                    response: response.transpose()?,
                }
            }
        })
    };
    decode().unwrap_or_else(|_| FrameContent::Unknown(frame.clone()))
}
