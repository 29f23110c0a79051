//! Votes on the election port (`FastLeaderElection`, 3.9.5).
//!
//! ```text
//! frame   0  int   length n of the body, 1 to 512 KiB
//!         4  n     body
//! body    0  int   state
//!         4  long  leader
//!        12  long  zxid
//!        20  long  round                               28 bytes: before ZooKeeper 3.4
//!        28  long  peer epoch
//!        36  int   version                             40 bytes: not read; before 3.5
//!        40  int   length n of the text                version 2
//!        44  n     text of an EnsembleConfig           version 2
//!      44+n        HistoryReport                       not from Apache's servers
//! ```
//!
//! Version 1 ends at 40 or at 44 bytes. Other bytes after the text are ignored.

use alloc::borrow::ToOwned;
use alloc::string::String;

use bytes::{Bytes, BytesMut};

use super::HistoryReport;
use crate::{DecodeError, Reader, Record as _, ServerId, Writer, Zxid, write_frame};

/// The maximal length of a frame's body, for [`split_frame`](crate::split_frame).
pub const NOTIFICATION_BYTES_MAX: usize = 512 * 1024;

/// The version of the notifications that this crate writes.
pub const NOTIFICATION_VERSION: i32 = 2;

const BODY_BYTES_BEFORE_3_4: usize = 28;
const BODY_BYTES_BEFORE_3_5: usize = 40;

/// The state of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ServerState {
    /// The server is electing a leader.
    Looking,
    /// The server follows a leader as a participant.
    Following,
    /// The server is the leader.
    Leading,
    /// The server follows a leader as an observer.
    Observing,
}

impl ServerState {
    const ALL: [Self; 4] = [
        Self::Looking,
        Self::Following,
        Self::Leading,
        Self::Observing,
    ];

    fn from_wire(seen: i32) -> Result<Self, DecodeError> {
        let state = Self::ALL.into_iter().find(|state| state.to_wire() == seen);
        state.ok_or(DecodeError::BadValue {
            what: "server state",
            seen: i64::from(seen),
        })
    }

    const fn to_wire(self) -> i32 {
        match self {
            Self::Looking => 0,
            Self::Following => 1,
            Self::Leading => 2,
            Self::Observing => 3,
        }
    }
}

/// A server's vote and its present state.
///
/// A server that is not a participant in its own configuration votes for `i64::MIN`. The zxid and
/// the epoch of an observer are `i64::MIN` too. A vote with zxid −1 must not count. This type does
/// not check the numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    /// The state of the sender.
    pub state: ServerState,
    /// The server for which the sender votes.
    pub leader: ServerId,
    /// The last transaction of that server.
    pub zxid: Zxid,
    /// The number of elections that the sender has started (`electionEpoch`).
    pub round: i64,
    /// The epoch of that server. In the oldest form, it is the epoch of `zxid`.
    pub peer_epoch: i64,
    /// The version of the received form. It is 0 if the body is shorter than 44 bytes. Written
    /// notifications always have [`NOTIFICATION_VERSION`].
    pub version: i32,
    /// The text of the sender's [`EnsembleConfig`](super::EnsembleConfig), which is never empty.
    /// The text may be invalid, and the vote counts nevertheless.
    pub config: Option<String>,
    /// The sender's report about its own data. Apache's servers send none.
    pub history: Option<HistoryReport>,
}

impl Notification {
    /// Decodes the body of one frame.
    ///
    /// # Errors
    /// [`DecodeError`]. The frames after this one are still readable.
    pub fn decode(body: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(body);
        let state = ServerState::from_wire(reader.i32()?)?;
        let leader = ServerId(reader.i64()?);
        let zxid = Zxid(reader.i64()?);
        let mut notification = Self {
            state,
            leader,
            zxid,
            round: reader.i64()?,
            peer_epoch: zxid.0 >> 32,
            version: 0,
            config: None,
            history: None,
        };
        if body.len() > BODY_BYTES_BEFORE_3_4 {
            notification.peer_epoch = reader.i64()?;
            let version = reader.i32()?;
            if body.len() > BODY_BYTES_BEFORE_3_5 {
                notification.version = version;
            }
        }
        if notification.version >= NOTIFICATION_VERSION {
            notification.config = decode_config(&mut reader)?;
            notification.history = HistoryReport::decode(&mut reader).ok();
        }
        Ok(notification)
    }

    /// Appends the notification as a frame.
    ///
    /// # Panics
    /// If the text makes it longer than [`NOTIFICATION_BYTES_MAX`], because other servers would
    /// reject it.
    pub fn encode_frame(&self, out: &mut BytesMut) {
        let before = out.len();
        write_frame(out, |out| {
            out.put_int(self.state.to_wire());
            out.put_long(self.leader.0);
            out.put_long(self.zxid.0);
            out.put_long(self.round);
            out.put_long(self.peer_epoch);
            out.put_int(NOTIFICATION_VERSION);
            out.put_string(self.config.as_deref().unwrap_or_default());
            if let Some(history) = &self.history {
                history.encode(out);
            }
        });
        let length = out.len() - before - 4;
        assert!(
            length <= NOTIFICATION_BYTES_MAX,
            "a notification of {length} bytes"
        );
    }
}

fn decode_config(reader: &mut Reader<'_>) -> Result<Option<String>, DecodeError> {
    let Some(bytes) = reader.slice()? else {
        let (what, seen) = ("config", -1);
        return Err(DecodeError::BadLength { what, seen });
    };
    match core::str::from_utf8(bytes) {
        Ok("") => Ok(None),
        Ok(text) => Ok(Some(text.to_owned())),
        Err(_) => Err(DecodeError::BadString),
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const LEADING_STATE: i32 = 2;

    /// Creates a body from the numbers after the state, and from the integers and bytes after them.
    fn encode_body(longs: &[i64], ints: &[i32], rest: &[u8]) -> Bytes {
        let mut out = Vec::new();
        out.put_int(LEADING_STATE);
        longs.iter().for_each(|&long| out.put_long(long));
        ints.iter().for_each(|&int| out.put_int(int));
        out.put(rest);
        out.into()
    }

    fn encode_and_decode(
        longs: &[i64],
        ints: &[i32],
        rest: &[u8],
    ) -> Result<Notification, DecodeError> {
        Notification::decode(&encode_body(longs, ints, rest))
    }

    #[test]
    fn the_forms_of_older_servers_are_decoded() {
        let zxid = Zxid(0x5_0000_0001);
        let oldest = Notification {
            state: ServerState::Leading,
            leader: ServerId(3),
            zxid,
            round: 4,
            peer_epoch: 5,
            version: 0,
            config: None,
            history: None,
        };
        assert_eq!(
            encode_and_decode(&[3, zxid.0, 4], &[], b""),
            Ok(oldest.clone())
        );
        let peer_epoch = 6;
        let middle = Notification {
            peer_epoch,
            ..oldest
        };
        assert_eq!(
            encode_and_decode(&[3, zxid.0, 4, 6], &[1], b""),
            Ok(middle.clone())
        );
        let version = 1;
        let first = Notification { version, ..middle };
        assert_eq!(
            encode_and_decode(&[3, zxid.0, 4, 6], &[1, 0], b""),
            Ok(first.clone())
        );
        let (version, config) = (2, Some("version=0".into()));
        let second = Notification {
            version,
            config,
            ..first
        };
        let longs = [3, zxid.0, 4, 6];
        assert_eq!(
            encode_and_decode(&longs, &[2, 9], b"version=0"),
            Ok(second.clone())
        );
        let version = 3;
        let third = Notification { version, ..second };
        assert_eq!(
            encode_and_decode(&longs, &[3, 9], b"version=0 and more"),
            Ok(third)
        );
    }

    #[test]
    fn a_body_with_an_unknown_length_is_rejected() {
        let whole = encode_body(&[3, 4, 5, 6], &[2, 9], b"version=0");
        for length in 0..whole.len() {
            let seen = Notification::decode(&whole.slice(..length));
            if matches!(length, BODY_BYTES_BEFORE_3_4 | BODY_BYTES_BEFORE_3_5) {
                assert!(seen.is_ok(), "{length}");
            } else {
                assert!(
                    matches!(seen, Err(DecodeError::Truncated { .. })),
                    "{length}"
                );
            }
        }
    }

    #[test]
    fn an_invalid_state_or_text_is_rejected() {
        let mut wrong = encode_body(&[3, 4, 5], &[], b"").to_vec();
        wrong[3] = 4;
        let seen = Notification::decode(&wrong.into());
        assert!(matches!(seen, Err(DecodeError::BadValue { seen: 4, .. })));
        let longs = [3, 4, 5, 6];
        assert_eq!(
            encode_and_decode(&longs, &[2, 1], b"\xff"),
            Err(DecodeError::BadString)
        );
        let seen = encode_and_decode(&longs, &[2, -1], b"");
        assert!(matches!(seen, Err(DecodeError::BadLength { seen: -1, .. })));
        let seen = encode_and_decode(&longs, &[2, i32::MAX], b"");
        assert!(matches!(seen, Err(DecodeError::Truncated { .. })));
    }
}
