//! The handshake, which creates or resumes a session.

use core::time::Duration;

use bytes::Bytes;

use crate::{DecodeError, Reader, Record, SessionId, Writer, Zxid};

/// Length of a session password.
pub const PASSWORD_BYTES: usize = 16;
/// The letters `ZK`, and a flag for the extensions.
const EXTENSIONS: i32 = 0x5a4b_0001;

/// How long a session lives after its client has closed the connection. It can follow a handshake
/// in both directions. Apache's servers neither read nor send it. Layout: int timeOut, int epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DisconnectTimeout {
    /// The requested or granted time, in ms.
    pub timeout_ms: i32,
    /// In a response, the epoch of the server's leader. In a request, the newest such epoch that
    /// the client has received. A server in an older epoch rejects the client, because its leader
    /// was replaced, and the new leader could already be closing the session.
    pub epoch: u32,
}

impl Record for DisconnectTimeout {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            timeout_ms: reader.i32()?,
            epoch: reader.i32()?.cast_unsigned(),
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(self.timeout_ms);
        out.put_int(self.epoch.cast_signed());
    }
}

/// The first frame of a client. Layout: int protocolVersion, long lastZxidSeen, int timeOut, long
/// sessionId, buffer passwd, and, since ZooKeeper 3.4, bool readOnly. A [`DisconnectTimeout`] can
/// follow, and then an int that requests the extensions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectRequest {
    /// Always zero.
    pub protocol_version: i32,
    /// The newest transaction that the client has seen. A server that has not applied it must
    /// reject the client.
    pub last_zxid_seen: Zxid,
    /// The requested session timeout, in ms.
    pub timeout_ms: i32,
    /// The session to resume, or zero to create one.
    pub session_id: SessionId,
    /// The session's password.
    pub password: Bytes,
    /// Whether the client accepts a read-only server. `None` if the client does not send this byte.
    /// The response must then not contain it either.
    pub read_only: Option<bool>,
    /// The requested disconnect timeout. It is encoded only after [`read_only`](Self::read_only).
    pub disconnect: Option<DisconnectTimeout>,
    /// Whether the client wants to use the [extensions](crate::Request::is_extension).
    pub has_extensions: bool,
}

impl ConnectRequest {
    /// A request for a new session that can write.
    #[must_use]
    pub fn new(session_timeout: Duration) -> Self {
        Self {
            protocol_version: 0,
            last_zxid_seen: Zxid::ZERO,
            timeout_ms: i32::try_from(session_timeout.as_millis()).unwrap_or(i32::MAX),
            session_id: SessionId(0),
            password: Bytes::from_static(&[0; PASSWORD_BYTES]),
            read_only: Some(false),
            disconnect: None,
            has_extensions: false,
        }
    }

    /// Makes the request resume a session.
    #[must_use]
    pub fn with_session(mut self, id: SessionId, password: &[u8]) -> Self {
        (self.session_id, self.password) = (id, Bytes::copy_from_slice(password));
        self
    }
}

impl Record for ConnectRequest {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            protocol_version: reader.i32()?,
            last_zxid_seen: Zxid(reader.i64()?),
            timeout_ms: reader.i32()?,
            session_id: SessionId(reader.i64()?),
            password: reader.buffer()?.unwrap_or_default(),
            read_only: decode_read_only(reader)?,
            disconnect: decode_disconnect_timeout(reader)?,
            has_extensions: reader.remaining() == 4 && reader.i32()? == EXTENSIONS,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(self.protocol_version);
        out.put_long(self.last_zxid_seen.0);
        out.put_int(self.timeout_ms);
        out.put_long(self.session_id.0);
        out.put_buffer(Some(&self.password));
        encode_options(self.read_only, self.disconnect, self.has_extensions, out);
    }
}

/// The first frame of a server, without a reply header. Layout: int protocolVersion, int timeOut,
/// long sessionId, buffer passwd, bool readOnly, and the options of the request that the server
/// grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectResponse {
    /// Always zero.
    pub protocol_version: i32,
    /// The granted session timeout, in ms. It is zero or negative if the session has expired.
    pub timeout_ms: i32,
    /// The id of the session. It is zero if the session has expired.
    pub session_id: SessionId,
    /// The password of the session, 16 bytes.
    pub password: Bytes,
    /// Whether the server is read-only. `None` for clients that do not send this byte.
    pub read_only: Option<bool>,
    /// The granted disconnect timeout. `None` if only the session timeout applies.
    pub disconnect: Option<DisconnectTimeout>,
    /// Whether the client has requested the extensions, and may use them on this connection.
    pub has_extensions: bool,
}

impl ConnectResponse {
    /// The response if the session has expired or the password is wrong.
    #[must_use]
    pub fn expired(read_only: Option<bool>) -> Self {
        Self {
            protocol_version: 0,
            timeout_ms: 0,
            session_id: SessionId(0),
            password: Bytes::from_static(&[0; PASSWORD_BYTES]),
            read_only,
            disconnect: None,
            has_extensions: false,
        }
    }
}

impl Record for ConnectResponse {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            protocol_version: reader.i32()?,
            timeout_ms: reader.i32()?,
            session_id: SessionId(reader.i64()?),
            password: reader.buffer()?.unwrap_or_default(),
            read_only: decode_read_only(reader)?,
            disconnect: decode_disconnect_timeout(reader)?,
            has_extensions: reader.remaining() == 4 && reader.i32()? == EXTENSIONS,
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        out.put_int(self.protocol_version);
        out.put_int(self.timeout_ms);
        out.put_long(self.session_id.0);
        out.put_buffer(Some(&self.password));
        encode_options(self.read_only, self.disconnect, self.has_extensions, out);
    }
}

fn decode_read_only(reader: &mut Reader<'_>) -> Result<Option<bool>, DecodeError> {
    if reader.remaining() == 0 {
        Ok(None)
    } else {
        reader.bool().map(Some)
    }
}

/// Other bytes after a handshake are ignored, as by Apache's servers.
fn decode_disconnect_timeout(
    reader: &mut Reader<'_>,
) -> Result<Option<DisconnectTimeout>, DecodeError> {
    if matches!(reader.remaining(), 8 | 12) {
        DisconnectTimeout::decode(reader).map(Some)
    } else {
        Ok(None)
    }
}

fn encode_options(
    read_only: Option<bool>,
    disconnect: Option<DisconnectTimeout>,
    has_extensions: bool,
    out: &mut impl Writer,
) {
    if let Some(read_only) = read_only {
        out.put_bool(read_only);
        if let Some(disconnect) = disconnect {
            disconnect.encode(out);
        }
        if has_extensions {
            out.put_int(EXTENSIONS);
        }
    }
}

/// The password that Apache's server derives from a session id: 16 bytes of
/// `java.util.Random(id ^ 0xB3415C00)`. The password is not a secret. It must be the same on all
/// servers, because a session can move between them (`ZooKeeperServer.generatePasswd`, 3.9.5).
#[must_use]
#[expect(
    clippy::cast_possible_truncation,
    reason = "Random.next(32) is the low 32 bits"
)]
#[expect(clippy::cast_sign_loss, reason = "the generator works on bit patterns")]
pub fn session_password(session: SessionId) -> [u8; PASSWORD_BYTES] {
    const JAVA_RANDOM_MULTIPLIER: u64 = 0x5_DEEC_E66D;
    const JAVA_RANDOM_MASK: u64 = (1 << 48) - 1;
    let mut state = ((session.0 ^ 0xB341_5C00) as u64 ^ JAVA_RANDOM_MULTIPLIER) & JAVA_RANDOM_MASK;
    let mut password = [0; PASSWORD_BYTES];
    for word in password.as_chunks_mut::<4>().0 {
        state = state.wrapping_mul(JAVA_RANDOM_MULTIPLIER).wrapping_add(0xB) & JAVA_RANDOM_MASK;
        *word = ((state >> 16) as u32).to_le_bytes();
    }
    password
}
