//! Decodes the traffic of an application: the checks need its writes, and injected bugs change it.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use zk_proto::{
    ConnectResponse, Reader, Record as _, ReplyHeader, Request, RequestHeader, Response, SessionId,
    WatcherEvent, Xid, split_frame, write_frame,
};

use super::injected;
use crate::injected::InjectedBug;
use crate::schedule::ClientIndex;

/// The longest frame.
const FRAME_BYTES_MAX: usize = 1 << 20;
/// The largest number of operations in a multi.
const MULTI_OPS_MAX: usize = 1_000;

/// Decodes both directions of one connection.
#[derive(Debug)]
pub(super) struct TrafficDecoder {
    app: ClientIndex,
    /// The session, once the server has granted it.
    pub(super) session: Option<SessionId>,
    is_handshake_sent: bool,
    /// Whether the connection carries a four-letter word.
    is_probe: bool,
    sent: BytesMut,
    received: BytesMut,
    /// An injected bug of the recipes, and the requests whose replies it may change.
    injected_bug: Option<InjectedBug>,
    pending_requests: BTreeMap<Xid, Request>,
}

impl TrafficDecoder {
    pub(super) fn new(app: ClientIndex, injected: Option<InjectedBug>) -> Self {
        Self {
            app,
            session: None,
            is_handshake_sent: false,
            is_probe: false,
            sent: BytesMut::new(),
            received: BytesMut::new(),
            injected_bug: injected.filter(|injected| injected.is_in_recipes()),
            pending_requests: BTreeMap::new(),
        }
    }

    /// Takes bytes from the client. Returns the bytes to send to the server, and the requests in
    /// them.
    pub(super) fn on_sent(&mut self, bytes: Bytes) -> (Bytes, Vec<(Xid, Request)>) {
        if !self.is_handshake_sent && bytes == "srvr" {
            self.is_probe = true;
            return (bytes, Vec::new());
        }
        self.sent.extend_from_slice(&bytes);
        let (mut distorted, mut requests) = (BytesMut::new(), Vec::new());
        while let Some(frame) = next_frame(&mut self.sent) {
            // The first frame is the handshake.
            if !std::mem::replace(&mut self.is_handshake_sent, true) {
                write_frame(&mut distorted, |out| out.extend_from_slice(&frame));
                continue;
            }
            let mut reader = Reader::new(&frame);
            let header = RequestHeader::decode(&mut reader).expect("a well-formed request");
            let request = Request::decode(header.op, &mut reader, MULTI_OPS_MAX);
            let mut request = request.expect("a well-formed request");
            if let Some(injected) = self.injected_bug {
                self.pending_requests.insert(header.xid, request.clone());
                injected::distort_request(injected, &mut request);
                write_frame(&mut distorted, |out| {
                    header.encode(out);
                    request.encode(out);
                });
            }
            requests.push((header.xid, request));
        }
        match self.injected_bug {
            None => (bytes, requests),
            Some(_) => (distorted.freeze(), requests),
        }
    }

    /// Takes bytes from the server. Returns the bytes to pass to the client.
    pub(super) fn on_received(&mut self, bytes: Bytes) -> Bytes {
        if self.is_probe || (self.session.is_some() && self.injected_bug.is_none()) {
            return bytes;
        }
        self.received.extend_from_slice(&bytes);
        let mut distorted = BytesMut::new();
        while let Some(frame) = next_frame(&mut self.received) {
            if self.session.is_none() {
                let response = ConnectResponse::decode(&mut Reader::new(&frame));
                self.session = Some(response.expect("a well-formed handshake").session_id);
                write_frame(&mut distorted, |out| out.extend_from_slice(&frame));
            } else if let Some(injected) = self.injected_bug {
                self.distort_reply(injected, &frame, &mut distorted);
            }
        }
        match self.injected_bug {
            None => bytes,
            Some(_) => distorted.freeze(),
        }
    }

    fn distort_reply(&mut self, injected: InjectedBug, frame: &Bytes, out: &mut BytesMut) {
        let mut reader = Reader::new(frame);
        let header = ReplyHeader::decode(&mut reader).expect("a well-formed reply");
        if header.xid == Xid::NOTIFICATION {
            let event = WatcherEvent::decode(&mut reader).expect("a well-formed event");
            if !injected::drops_event(injected, &event) {
                write_frame(out, |out| out.extend_from_slice(frame));
            }
            return;
        }
        let request = self
            .pending_requests
            .remove(&header.xid)
            .filter(|_| header.err.is_ok());
        write_frame(out, |out| match request {
            Some(request) => {
                let response = Response::decode(request.op(), &mut reader);
                let mut response = response.expect("a well-formed reply");
                injected::distort_reply(injected, self.app, &request, &mut response);
                header.encode(out);
                response.encode(out);
            }
            None => out.extend_from_slice(frame),
        });
    }
}

fn next_frame(bytes: &mut BytesMut) -> Option<Bytes> {
    split_frame(bytes, FRAME_BYTES_MAX).expect("clients and servers send well-formed frames")
}
