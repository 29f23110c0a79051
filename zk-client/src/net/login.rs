//! The SASL login on a new connection.
//!
//! It comes between the server's answer to the handshake and all other requests. The login holds
//! that answer back until it has succeeded, so the session only sees a slower handshake.

use bytes::{Bytes, BytesMut};
use zk_proto::{ConnectResponse, Reader, Record as _, ReplyHeader, Request, Xid};
use zk_sasl::ClientExchange;

use crate::session::write_request;

/// No other request is in flight, and the session never uses this number.
const LOGIN_XID: Xid = Xid(0);
/// A server sends at most one notice during a login.
const HELD_FRAMES_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct PendingLogin {
    exchange: ClientExchange,
    /// `None` after it is sent.
    first_token: Option<Vec<u8>>,
    held_frames: Vec<Bytes>,
}

impl PendingLogin {
    pub(super) const fn new(exchange: ClientExchange, first_token: Vec<u8>) -> Self {
        Self {
            exchange,
            first_token: Some(first_token),
            held_frames: Vec::new(),
        }
    }

    /// Handles a frame of the server, and adds the next request to `output`. At the end of the
    /// login, it returns the frames for the session. An error says why the login has failed.
    pub(crate) fn on_frame(
        &mut self,
        frame: &Bytes,
        output: &mut BytesMut,
    ) -> Result<Option<Vec<Bytes>>, String> {
        let mut reader = Reader::new(frame);
        let token = if let Some(token) = self.first_token.take() {
            let response = ConnectResponse::decode(&mut reader);
            self.held_frames.push(frame.clone());
            response.is_ok_and(|it| it.timeout_ms > 0).then_some(token)
        } else {
            let header = ReplyHeader::decode(&mut reader).map_err(|error| error.to_string())?;
            if header.xid == Xid::NOTIFICATION && self.held_frames.len() < HELD_FRAMES_MAX {
                self.held_frames.push(frame.clone());
                return Ok(None);
            }
            if !header.err.is_ok() {
                return Err(format!(
                    "the server has refused the login with {}",
                    header.err
                ));
            }
            let token = reader.buffer().map_err(|error| error.to_string())?;
            (self.exchange.step(token.as_deref())).map_err(|error| error.to_string())?
        };
        let Some(token) = token else {
            return Ok(Some(std::mem::take(&mut self.held_frames)));
        };
        let token = Some(token.into());
        write_request(output, LOGIN_XID, &Request::Sasl { token });
        Ok(None)
    }
}
