//! The packets that a learner sends to its leader.

use alloc::vec::Vec;

use bytes::Bytes;

use super::LearnerInfo;
use super::packet::{Packet, RawPacket, kind, put_packet};
use crate::{DecodeError, Id, OpCode, Reader, Record, SessionId, Writer, Xid, Zxid};

/// Length of a session in a ping: long session, int timeout.
const TOUCHED_SESSION_BYTES: usize = 12;

/// A packet from a follower or an observer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromLearner {
    /// FOLLOWERINFO (11): the first packet of a participant.
    FollowerInfo {
        /// The first zxid of the newest epoch that the learner has accepted.
        accepted: Zxid,
        /// The id and the version of the learner. `None` from servers of version 3.3.
        info: Option<LearnerInfo>,
    },
    /// OBSERVERINFO (16): the first packet of an observer.
    ObserverInfo {
        /// As in [`FollowerInfo`](Self::FollowerInfo).
        accepted: Zxid,
        /// As in [`FollowerInfo`](Self::FollowerInfo).
        info: Option<LearnerInfo>,
    },
    /// ACKEPOCH (18): the answer to LEADERINFO.
    AckEpoch {
        /// The last transaction in the learner's log.
        last_zxid: Zxid,
        /// The epoch of the last leader that the learner followed. `None` if the learner had
        /// already accepted the new epoch, because this answer then does not count for a quorum. At
        /// most `i32::MAX`.
        current_epoch: Option<u32>,
    },
    /// ACK (3): the proposal, or everything before NEWLEADER, is on disk. After UPTODATE, the
    /// learner sends one more ACK for the first zxid of the epoch. It has no meaning.
    Ack {
        /// The newest acknowledged transaction.
        zxid: Zxid,
    },
    /// REQUEST (1): a write or sync of a client, or a session that starts or ends.
    Request {
        /// The session of the client.
        session: SessionId,
        /// The number that the client gave to the request.
        xid: Xid,
        /// The operation.
        op: OpCode,
        /// The record of the request. It is empty if the operation has none.
        content: Bytes,
        /// The identities of the client.
        who: Vec<Id>,
    },
    /// PING (5): the answer to the leader's ping.
    Ping {
        /// The value from the leader's ping.
        zxid: Zxid,
        /// The sessions whose clients were active since the last answer, with their timeouts in ms.
        /// A negative timeout reports a disconnected client. The session then ends after this time,
        /// unless the client resumes it. Learners send this only to a leader that
        /// [accepts it](super::FromLeader::LeaderInfo::has_extensions).
        touched: Vec<(SessionId, i32)>,
    },
    /// CONFIRM (1001): requests the proof that the leader has received all earlier packets, and
    /// still has a quorum. Learners send this only to a leader that
    /// [accepts it](super::FromLeader::LeaderInfo::has_extensions).
    Confirm,
    /// REVALIDATE (6): a client has reconnected to this server with an existing session.
    Revalidate {
        /// The id of the session.
        session: SessionId,
        /// The timeout of the session, in ms.
        timeout_ms: i32,
    },
}

impl Packet for FromLearner {}

/// The module `packet` describes the layout. The comments below describe the data of each packet.
impl Record for FromLearner {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let packet = RawPacket::decode(reader)?;
        let zxid = packet.zxid;
        Ok(match packet.kind {
            // LearnerInfo, or null
            kind::FOLLOWER_INFO => Self::FollowerInfo {
                accepted: zxid,
                info: decode_learner_info(&packet)?,
            },
            kind::OBSERVER_INFO => Self::ObserverInfo {
                accepted: zxid,
                info: decode_learner_info(&packet)?,
            },
            // int epoch, or −1
            kind::ACK_EPOCH => Self::AckEpoch {
                last_zxid: zxid,
                current_epoch: decode_current_epoch(packet.required_data("current epoch")?)?,
            },
            kind::ACK => Self::Ack { zxid },
            kind::CONFIRM => Self::Confirm,
            // long session, int xid, int op, record
            kind::REQUEST => {
                let mut content = Reader::new(packet.required_data("request")?);
                Self::Request {
                    session: SessionId(content.i64()?),
                    xid: Xid(content.i32()?),
                    op: OpCode(content.i32()?),
                    content: content.rest(),
                    who: packet.identities,
                }
            }
            // { long session, int timeout }
            kind::PING => Self::Ping {
                zxid,
                touched: decode_touched_sessions(packet.required_data("touched sessions")?)?,
            },
            // long session, int timeout
            kind::REVALIDATE => {
                let mut content = Reader::new(packet.required_data("session to revalidate")?);
                Self::Revalidate {
                    session: SessionId(content.i64()?),
                    timeout_ms: content.i32()?,
                }
            }
            _ => return Err(packet.unknown_type_error()),
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        match self {
            Self::FollowerInfo { accepted, info } => {
                put_learner_info(out, kind::FOLLOWER_INFO, *accepted, info.as_ref());
            }
            Self::ObserverInfo { accepted, info } => {
                put_learner_info(out, kind::OBSERVER_INFO, *accepted, info.as_ref());
            }
            Self::AckEpoch {
                last_zxid,
                current_epoch,
            } => {
                let data = current_epoch.unwrap_or(u32::MAX).to_be_bytes();
                put_packet(out, kind::ACK_EPOCH, *last_zxid, Some(&[&data]), &[]);
            }
            Self::Confirm => put_packet(out, kind::CONFIRM, Zxid::ZERO, None, &[]),
            Self::Ack { zxid } => put_packet(out, kind::ACK, *zxid, None, &[]),
            Self::Request {
                session,
                xid,
                op,
                content,
                who,
            } => {
                let (session, xid) = (session.0.to_be_bytes(), xid.0.to_be_bytes());
                let data: [&[u8]; 4] = [&session, &xid, &op.0.to_be_bytes(), content];
                put_packet(out, kind::REQUEST, Zxid(-1), Some(&data), who);
            }
            Self::Ping { zxid, touched } => {
                let mut data = Vec::with_capacity(touched.len() * TOUCHED_SESSION_BYTES);
                for (session, timeout_ms) in touched {
                    data.put_long(session.0);
                    data.put_int(*timeout_ms);
                }
                put_packet(out, kind::PING, *zxid, Some(&[&data]), &[]);
            }
            Self::Revalidate {
                session,
                timeout_ms,
            } => {
                let data = [&session.0.to_be_bytes()[..], &timeout_ms.to_be_bytes()];
                put_packet(out, kind::REVALIDATE, Zxid(-1), Some(&data), &[]);
            }
        }
    }
}

fn decode_learner_info(packet: &RawPacket) -> Result<Option<LearnerInfo>, DecodeError> {
    packet.data.as_ref().map(LearnerInfo::decode).transpose()
}

fn put_learner_info(out: &mut impl Writer, kind: i32, accepted: Zxid, info: Option<&LearnerInfo>) {
    match info.map(LearnerInfo::to_vec) {
        None => put_packet(out, kind, accepted, None, &[]),
        Some(data) => put_packet(out, kind, accepted, Some(&[&data]), &[]),
    }
}

fn decode_current_epoch(data: &Bytes) -> Result<Option<u32>, DecodeError> {
    match Reader::new(data).i32()? {
        -1 => Ok(None),
        seen => match u32::try_from(seen) {
            Ok(epoch) => Ok(Some(epoch)),
            Err(_) => Err(DecodeError::BadValue {
                what: "current epoch",
                seen: i64::from(seen),
            }),
        },
    }
}

fn decode_touched_sessions(data: &Bytes) -> Result<Vec<(SessionId, i32)>, DecodeError> {
    let mut reader = Reader::new(data);
    let mut touched = Vec::with_capacity(data.len() / TOUCHED_SESSION_BYTES);
    while reader.remaining() > 0 {
        touched.push((SessionId(reader.i64()?), reader.i32()?));
    }
    Ok(touched)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_and_decode(kind: i32, data: &[u8]) -> Result<FromLearner, DecodeError> {
        let mut out = bytes::BytesMut::new();
        put_packet(&mut out, kind, Zxid(1), Some(&[data]), &[]);
        FromLearner::decode(&mut Reader::new(&out.freeze()))
    }

    #[test]
    fn an_epoch_below_minus_one_is_rejected() {
        let epoch = |number: i32| match encode_and_decode(kind::ACK_EPOCH, &number.to_be_bytes())? {
            FromLearner::AckEpoch { current_epoch, .. } => Ok(current_epoch),
            other => panic!("{other:?}"),
        };
        assert_eq!(epoch(0), Ok(Some(0)));
        assert_eq!(epoch(i32::MAX), Ok(Some(0x7fff_ffff)));
        assert_eq!(epoch(-1), Ok(None));
        assert!(matches!(
            epoch(-2),
            Err(DecodeError::BadValue { seen: -2, .. })
        ));
    }

    #[test]
    fn a_ping_with_an_incomplete_session_is_rejected() {
        assert!(encode_and_decode(kind::PING, &[0; 24]).is_ok());
        for length in [1, 11, 13, 23] {
            let seen = encode_and_decode(kind::PING, &[0; 24][..length]);
            assert!(
                matches!(seen, Err(DecodeError::Truncated { .. })),
                "{seen:?}"
            );
        }
    }
}
