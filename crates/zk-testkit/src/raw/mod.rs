//! Clients that work with single frames, for requests that a client library does not allow.
//!
//! [`RawClient`] blocks and [`AsyncRawClient`] does not. Each is one socket around a
//! [`ClientCodec`], and neither reconnects. The session of a dropped client
//! stays open until it expires.
//!
//! # Errors
//! A closed connection is `UnexpectedEof` or the error of the socket, a silent server is
//! `TimedOut`, and a violation of the protocol is `InvalidData`.

mod asynchronous;
mod blocking;
mod requests;

use std::io;

use zk_proto::{ClientCodec, ConnectResponse, OpCode, Response};

pub use crate::four_letter::{send_four_letter_word, send_four_letter_word_async};
pub use asynchronous::AsyncRawClient;
pub use blocking::RawClient;
pub use requests::{
    create, create_op, delete, digest_auth, exists, get_children, get_data, set_acl, set_data, sync,
};
pub use zk_proto::{RawReply, ServerMessage};

/// Takes an item from the input of a codec, if the item is complete.
type DecodeNextFn<T> = fn(&mut ClientCodec) -> Result<Option<T>, zk_proto::ReplyError>;

fn expect_session(message: ServerMessage) -> io::Result<ConnectResponse> {
    match message {
        ServerMessage::Session(session) => Ok(session),
        other => Err(invalid_data(format!("{other:?}, expected a session"))),
    }
}

fn expect_success(op: OpCode, reply: RawReply) -> io::Result<Response> {
    reply
        .into_result()
        .map_err(|code| invalid_data(format!("{op}: {code}")))
}

fn invalid_data(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Whether the error means that the peer has closed or reset the connection.
#[must_use]
pub fn is_disconnect(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}
