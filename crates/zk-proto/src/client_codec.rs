//! The client's side of one connection, for tests and load generators that work with single frames.
//!
//! ```text
//! push, push_frame ──► output ──► socket ──► input ──► next_frame ──► decode, next_reply
//! ```
//!
//! The codec knows which reply belongs to which request. It knows no socket and no time.

use alloc::collections::VecDeque;
use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::{
    ConnectResponse, DecodeError, ErrorCode, FrameError, OpCode, Reader, Record, ReplyHeader,
    Request, RequestHeader, Response, WatcherEvent, Xid, Zxid, split_frame, write_frame,
};

/// Encodes the requests of one connection, and decodes the server's frames.
///
/// ```
/// use zk_proto::{ClientCodec, ErrorCode, Record, ReplyHeader, Request, Zxid, write_frame};
/// let mut codec = ClientCodec::default();
/// let xid = codec.push_request(&Request::GetAcl { path: "/a".into() });
/// let header = ReplyHeader { xid, zxid: Zxid(7), err: ErrorCode::NO_NODE };
/// write_frame(&mut codec.input, |out| header.encode(out));
/// assert_eq!(codec.next_reply()?.unwrap().into_result(), Err(ErrorCode::NO_NODE));
/// # Ok::<(), zk_proto::ReplyError>(())
/// ```
#[derive(Debug, Default)]
pub struct ClientCodec {
    /// The received bytes. The caller appends to them.
    pub input: BytesMut,
    /// The frames to send. The caller removes the bytes that it has sent.
    pub output: BytesMut,
    /// The events that [`next_reply`](Self::next_reply) has passed, with the zxids of their
    /// headers.
    pub events: Vec<(Zxid, WatcherEvent)>,
    /// The xid of the last numbered request.
    pub last_xid: i32,
    has_handshake: bool,
    unanswered: VecDeque<RequestHeader>,
    unanswered_keepalives: usize,
}

/// A decoded frame of a server, or the end of its frames.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerMessage {
    /// The response to the handshake.
    Session(ConnectResponse),
    /// A watch event, with the zxid of its header.
    Event(Zxid, WatcherEvent),
    /// The header of a request, the header and the content of its reply, and the number of bytes
    /// after the content.
    Reply(RequestHeader, ReplyHeader, Option<Response>, usize),
    /// A frame that cannot be decoded, or that answers no request.
    Invalid(Bytes),
    /// The server has closed the connection. The owner of the socket reports this.
    Closed,
}

/// A reply as the server has sent it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RawReply {
    /// The header.
    pub header: ReplyHeader,
    /// The content. `None` if the header contains an error.
    pub response: Option<Response>,
}

/// A server has violated the protocol.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplyError {
    /// A frame has an invalid length.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A frame has invalid content.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The reply with this xid does not answer the oldest unanswered request.
    #[error("the reply to {0:?} does not answer the oldest request")]
    UnexpectedXid(Xid),
}

impl RawReply {
    /// Returns the content.
    ///
    /// # Errors
    /// The error code in the header.
    pub fn into_result(self) -> Result<Response, ErrorCode> {
        self.response.ok_or(self.header.err)
    }
}

impl ClientCodec {
    /// Whether the first frame was pushed.
    #[must_use]
    pub const fn has_handshake(&self) -> bool {
        self.has_handshake
    }

    /// Whether a request waits for its reply.
    #[must_use]
    pub fn has_unanswered_request(&self) -> bool {
        !self.unanswered.is_empty()
    }

    /// Takes the next xid, for a request that the caller appends to the output itself.
    #[inline]
    pub fn next_xid(&mut self) -> Xid {
        self.last_xid = self.last_xid.checked_add(1).unwrap_or(1);
        Xid(self.last_xid)
    }

    /// Appends a frame with any content. The first one counts as the handshake, the others as
    /// requests.
    pub fn push_frame(&mut self, content: &Bytes) {
        write_frame(&mut self.output, |out| out.extend_from_slice(content));
        if !core::mem::replace(&mut self.has_handshake, true) {
            self.unanswered.push_back(HANDSHAKE_HEADER);
        } else if let Ok(header) = RequestHeader::decode(&mut Reader::new(content)) {
            self.unanswered.push_back(header);
        }
    }

    /// Appends a request with the next xid, or with the xid that is reserved for its operation.
    pub fn push_request(&mut self, request: &Request) -> Xid {
        let xid = match request {
            Request::Ping => Xid::PING,
            Request::Auth(_) => Xid::AUTH,
            Request::SetWatches(_) => Xid::SET_WATCHES,
            _ => self.next_xid(),
        };
        self.push_with_xid(xid, request);
        xid
    }

    /// Appends a request with any xid.
    pub fn push_with_xid(&mut self, xid: Xid, request: &Request) {
        write_request(&mut self.output, xid, request);
        let op = request.op();
        self.unanswered.push_back(RequestHeader { xid, op });
    }

    /// Appends a ping whose reply [`next_frame`](Self::next_frame) skips.
    pub fn push_keepalive(&mut self) {
        write_request(&mut self.output, Xid::PING, &Request::Ping);
        self.unanswered_keepalives += 1;
    }

    /// Removes the next complete frame from the input. Its request still counts as unanswered.
    ///
    /// # Errors
    /// [`ReplyError::Frame`].
    #[inline]
    pub fn next_frame(&mut self) -> Result<Option<Bytes>, ReplyError> {
        while let Some(frame) = split_frame(&mut self.input, REPLY_BYTES_MAX)? {
            if self.unanswered_keepalives == 0 || !frame.starts_with(&Xid::PING.0.to_be_bytes()) {
                return Ok(Some(frame));
            }
            self.unanswered_keepalives -= 1;
        }
        Ok(None)
    }

    /// Removes the next reply or event from the input, and decodes only its header. It accepts any
    /// xid.
    ///
    /// # Errors
    /// [`ReplyError::Frame`], [`ReplyError::Decode`].
    pub fn next_header(&mut self) -> Result<Option<ReplyHeader>, ReplyError> {
        let Some(frame) = self.next_frame()? else {
            return Ok(None);
        };
        let header = ReplyHeader::decode(&mut Reader::new(&frame))?;
        self.take_request(header.xid);
        Ok(Some(header))
    }

    /// Removes the reply to the oldest unanswered request from the input. The events before the
    /// reply go to [`events`](Self::events).
    ///
    /// # Errors
    /// Each [`ReplyError`].
    pub fn next_reply(&mut self) -> Result<Option<RawReply>, ReplyError> {
        while let Some(frame) = self.next_frame()? {
            let oldest = self.unanswered.front().copied();
            match self.try_decode(&frame)? {
                ServerMessage::Event(zxid, event) => self.events.push((zxid, event)),
                ServerMessage::Reply(request, header, response, _) if Some(request) == oldest => {
                    return Ok(Some(RawReply { header, response }));
                }
                _ => return Err(ReplyError::UnexpectedXid(Xid(Reader::new(&frame).i32()?))),
            }
        }
        Ok(None)
    }

    /// Decodes any frame of the server. A reply may skip requests.
    pub fn decode(&mut self, frame: &Bytes) -> ServerMessage {
        let message = self.try_decode(frame);
        message.unwrap_or_else(|_| ServerMessage::Invalid(frame.clone()))
    }

    fn try_decode(&mut self, frame: &Bytes) -> Result<ServerMessage, ReplyError> {
        let reader = &mut Reader::new(frame);
        let oldest_op = self.unanswered.front().map(|request| request.op);
        if oldest_op == Some(HANDSHAKE_HEADER.op) && frame.len() > REPLY_HEADER_BYTES {
            self.unanswered.pop_front();
            return Ok(ServerMessage::Session(ConnectResponse::decode(reader)?));
        }
        let header = ReplyHeader::decode(reader)?;
        // A client may give a request the xid of events. Only the length identifies its reply.
        let may_be_reply = || {
            reader.remaining() >= STAT_BYTES
                && self
                    .unanswered
                    .iter()
                    .any(|request| request.xid == header.xid)
        };
        if header.xid == Xid::NOTIFICATION && !may_be_reply() {
            let event = WatcherEvent::decode(reader)?;
            return Ok(ServerMessage::Event(header.zxid, event));
        }
        let request = self.take_request(header.xid);
        let request = request.ok_or(ReplyError::UnexpectedXid(header.xid))?;
        let response = match header.err {
            ErrorCode::OK => Some(Response::decode(request.op, reader)?),
            _ => None,
        };
        let extra_bytes = reader.remaining();
        Ok(ServerMessage::Reply(request, header, response, extra_bytes))
    }

    /// Removes the oldest request that a reply with this xid answers, and all requests before it.
    fn take_request(&mut self, xid: Xid) -> Option<RequestHeader> {
        let index = self.unanswered.iter().position(|request| {
            request.xid == xid || (request.op == OpCode::PING && xid == Xid::PING)
        })?;
        self.unanswered.drain(..=index).next_back()
    }
}

/// Appends a request as a frame.
pub fn write_request(out: &mut BytesMut, xid: Xid, request: &Request) {
    let op = request.op();
    write_frame(out, |out| {
        RequestHeader { xid, op }.encode(out);
        request.encode(out);
    });
}

/// The names of a million znodes fit into a reply.
const REPLY_BYTES_MAX: usize = 64 << 20;
const REPLY_HEADER_BYTES: usize = 16;
const STAT_BYTES: usize = 68;
/// Represents the handshake among the unanswered requests.
const HANDSHAKE_HEADER: RequestHeader = RequestHeader {
    xid: Xid(0),
    op: OpCode::CREATE_SESSION,
};
