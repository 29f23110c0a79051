//! The SASL login on a new connection.
//!
//! It comes between the server's answer to the handshake and all other requests. The login holds
//! that answer back until it has succeeded, so the session only sees a slower handshake.

use std::io;

use bytes::{Bytes, BytesMut};
use tokio::task::spawn_blocking;
use zk_proto::{ConnectResponse, Reader, Record as _, ReplyHeader, Request, Xid};
use zk_sasl::{ClientExchange, ClientLogin, SaslService};

use super::dial::Dialer;
use super::host_list::ServerAddress;
use super::problem_log::ConnectProblem;
use crate::error::ErrorKind;
use crate::session::write_request;

/// No other request is in flight, and the session never uses this number.
const LOGIN_XID: Xid = Xid(0);
/// A server sends at most one notice during a login.
const PAUSED_FRAMES_MAX: usize = 8;

/// Checks that this build has the mechanism, and that the keytab can be read.
pub(crate) fn check_login(login: &ClientLogin) -> Result<(), ErrorKind> {
    login
        .check()
        .map_err(|error| ErrorKind::InvalidCredentials(error.to_string()))
}

/// A login that has begun.
#[derive(Debug)]
pub(crate) struct PendingLogin {
    exchange: ClientExchange,
    /// `None` after it is sent.
    first_token: Option<Vec<u8>>,
    /// The answer to the handshake, and the notifications that have followed it.
    paused_frames: Vec<Bytes>,
}

impl PendingLogin {
    /// Gets the first token before the client opens or resumes a session. Otherwise each attempt
    /// during an outage of the KDC would extend a session that the client can neither use nor
    /// close. Returns `None` if the client has no login.
    pub(crate) async fn begin(server: &ServerAddress, dialer: &Dialer) -> io::Result<Option<Self>> {
        let Some(login) = dialer.login.clone() else {
            return Ok(None);
        };
        let host = server.host.clone();
        match spawn_blocking(move || login.begin(SaslService::Clients, &host)).await? {
            Ok((exchange, token)) => Ok(Some(Self {
                exchange,
                first_token: Some(token),
                paused_frames: Vec::new(),
            })),
            Err(error) => {
                let problem = ConnectProblem::Login(server.clone());
                dialer.problems.report(problem, &error);
                Err(io::Error::other(error))
            }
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
            self.paused_frames.push(frame.clone());
            // If the session has expired, the login ends at once and the session gets that answer.
            let has_session = response.is_ok_and(|response| response.timeout_ms > 0);
            has_session.then_some(token)
        } else {
            let header = ReplyHeader::decode(&mut reader).map_err(|error| error.to_string())?;
            if header.xid == Xid::NOTIFICATION && self.paused_frames.len() < PAUSED_FRAMES_MAX {
                self.paused_frames.push(frame.clone());
                return Ok(None);
            }
            if !header.err.is_ok() {
                return Err(format!(
                    "the server has refused the login with {}",
                    header.err
                ));
            }
            let token = reader.buffer().map_err(|error| error.to_string())?;
            let answer = self.exchange.evaluate(token.as_deref());
            answer.map_err(|error| error.to_string())?
        };

        let Some(token) = token else {
            return Ok(Some(std::mem::take(&mut self.paused_frames)));
        };
        let token = Some(token.into());
        write_request(output, LOGIN_XID, &Request::Sasl { token });
        Ok(None)
    }
}
