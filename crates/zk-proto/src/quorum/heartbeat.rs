//! Heartbeats on the election port. Apache's servers neither send nor receive them.
//!
//! ```text
//! frame   0  int   length of the body
//! body    0  int   −1, which is no state of a vote
//!         4  long  sent at, in µs
//!        12  long  timeout, in µs
//!        20  long  sent bytes
//!        28  long  planned limit of the tree, in bytes
//!        36  long  reachable limit of the tree, in bytes
//!        44  long  sync time, in µs
//!        52  int   stance: 0 supports, 1 opposes, any other value cannot vote
//!        56  bool  is lagging
//!        57  bool  has a leader,  then [long leader]
//!            bool  has an echo,   then [long sent at, long age], in µs
//! ```

use core::time::Duration;

use bytes::{Bytes, BytesMut};

use super::Notification;
use crate::{DecodeError, Reader, ServerId, Writer as _, write_frame};

const HEARTBEAT_TAG: i32 = -1;

/// The content of one frame on the election port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ElectionMessage {
    /// A vote.
    Vote(Notification),
    /// A heartbeat.
    Heartbeat(Heartbeat),
}

/// A member's sign of life, with its view of the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Heartbeat {
    /// The time on the sender's clock. Only the sender can interpret it.
    pub sent_at: Duration,
    /// The timeout that the sender needs. Each member uses the longest one that it receives.
    pub timeout: Duration,
    /// The bytes that the sender has written to its link with the receiver on the quorum port.
    pub sent_bytes: u64,
    /// The sender's limit for the memory of its tree.
    pub planned_tree_bytes: u64,
    /// The part of that limit that the sender can reach despite the fragmentation of its memory.
    pub reachable_tree_bytes: u64,
    /// How long a recent sync of the sender's disk has taken. Zero if that is unknown.
    pub sync_time: Duration,
    /// Whether the sender wants another leader.
    pub stance: PreVoteStance,
    /// Whether the sender's confirmations are so late that it will soon disconnect clients.
    pub is_lagging: bool,
    /// The sender's leader, which can be the sender.
    pub leader: Option<ServerId>,
    /// The last heartbeat of the receiver that has reached the sender.
    pub echo: Option<HeartbeatEcho>,
}

/// A member's position in the pre-vote about its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreVoteStance {
    /// The member reaches its leader. A leader reaches a quorum.
    Supports = 0,
    /// The member suspects its leader, or has none. A leader reaches no quorum.
    Opposes = 1,
    /// The member could not take part in an election: its disk hangs, or it lacks its data.
    CannotVote = 2,
}

/// The proof that a heartbeat has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeartbeatEcho {
    /// The [`Heartbeat::sent_at`] of that heartbeat.
    pub sent_at: Duration,
    /// The time from its arrival until this echo. It is no part of the round trip.
    pub age: Duration,
}

impl ElectionMessage {
    /// Decodes the body of one frame.
    ///
    /// # Errors
    /// [`DecodeError`]. The frames after this one are still readable.
    pub fn decode(body: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(body);
        if reader.i32()? == HEARTBEAT_TAG {
            Heartbeat::decode(&mut reader).map(Self::Heartbeat)
        } else {
            Notification::decode(body).map(Self::Vote)
        }
    }

    /// Appends the message as a frame.
    pub fn encode_frame(&self, out: &mut BytesMut) {
        match self {
            Self::Vote(notification) => notification.encode_frame(out),
            Self::Heartbeat(heartbeat) => write_frame(out, |out| heartbeat.encode(out)),
        }
    }
}

impl Heartbeat {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut heartbeat = Self {
            sent_at: decode_duration(reader)?,
            timeout: decode_duration(reader)?,
            sent_bytes: reader.i64()?.cast_unsigned(),
            planned_tree_bytes: reader.i64()?.cast_unsigned(),
            reachable_tree_bytes: reader.i64()?.cast_unsigned(),
            sync_time: decode_duration(reader)?,
            stance: match reader.i32()? {
                0 => PreVoteStance::Supports,
                1 => PreVoteStance::Opposes,
                _ => PreVoteStance::CannotVote,
            },
            is_lagging: reader.bool()?,
            leader: None,
            echo: None,
        };
        if reader.bool()? {
            heartbeat.leader = Some(ServerId(reader.i64()?));
        }
        if reader.bool()? {
            heartbeat.echo = Some(HeartbeatEcho {
                sent_at: decode_duration(reader)?,
                age: decode_duration(reader)?,
            });
        }
        Ok(heartbeat)
    }

    fn encode(&self, out: &mut BytesMut) {
        out.put_int(HEARTBEAT_TAG);
        encode_duration(out, self.sent_at);
        encode_duration(out, self.timeout);
        out.put_long(self.sent_bytes.cast_signed());
        out.put_long(self.planned_tree_bytes.cast_signed());
        out.put_long(self.reachable_tree_bytes.cast_signed());
        encode_duration(out, self.sync_time);
        out.put_int(self.stance as i32);
        out.put_bool(self.is_lagging);
        out.put_bool(self.leader.is_some());
        if let Some(leader) = self.leader {
            out.put_long(leader.0);
        }
        out.put_bool(self.echo.is_some());
        if let Some(echo) = self.echo {
            encode_duration(out, echo.sent_at);
            encode_duration(out, echo.age);
        }
    }
}

fn decode_duration(reader: &mut Reader<'_>) -> Result<Duration, DecodeError> {
    Ok(Duration::from_micros(reader.i64()?.cast_unsigned()))
}

fn encode_duration(out: &mut BytesMut, time: Duration) {
    out.put_long(i64::try_from(time.as_micros()).unwrap_or(i64::MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_decoded_only_if_it_is_complete_and_is_never_taken_for_a_vote() {
        let message = ElectionMessage::Heartbeat(Heartbeat {
            sent_at: Duration::from_micros(1),
            timeout: Duration::from_millis(500),
            sent_bytes: 4,
            planned_tree_bytes: 8,
            reachable_tree_bytes: 3,
            sync_time: Duration::from_micros(9),
            stance: PreVoteStance::Opposes,
            is_lagging: true,
            leader: Some(ServerId(5)),
            echo: Some(HeartbeatEcho {
                sent_at: Duration::from_micros(6),
                age: Duration::from_micros(7),
            }),
        });
        let mut frame = BytesMut::new();
        message.encode_frame(&mut frame);
        let body = frame.freeze().slice(4..);
        assert_eq!(ElectionMessage::decode(&body), Ok(message));
        assert!(Notification::decode(&body).is_err());
        for length in 0..body.len() {
            assert!(ElectionMessage::decode(&body.slice(..length)).is_err());
        }
    }
}
