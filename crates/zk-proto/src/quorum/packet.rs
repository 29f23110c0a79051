//! `QuorumPacket`: the envelope of all data on the quorum port.
//!
//! ```text
//! packet  0  int   type
//!         4  long  zxid
//!        12  int   length n of the data, −1 for null
//!        16  n     data
//!      16+n  int   number of ids, −1 for null; then each: string scheme, string id
//! ```
//!
//! There is no frame. A packet ends with its last field.

use alloc::vec::Vec;

use bytes::{Bytes, BytesMut};

use crate::codec::put_fixed;
use crate::{DecodeError, Id, Reader, Record, Writer, Zxid};

/// The maximal number of ids in a packet. Apache's server has no limit. A client reaches this limit
/// only if it authenticates this many times on one connection.
pub const PACKET_IDS_MAX: usize = 10_000;
/// The data of a packet follows its type and its zxid.
const DATA_POSITION: usize = 12;

/// Length of the shortest id, which consists of two empty strings.
const ID_BYTES_MIN: usize = 8;

/// The values of the field `type` (`Leader.java`).
pub(super) mod kind {
    pub(crate) const REQUEST: i32 = 1;
    pub(crate) const PROPOSAL: i32 = 2;
    pub(crate) const ACK: i32 = 3;
    pub(crate) const COMMIT: i32 = 4;
    pub(crate) const PING: i32 = 5;
    pub(crate) const REVALIDATE: i32 = 6;
    pub(crate) const SYNC: i32 = 7;
    pub(crate) const INFORM: i32 = 8;
    pub(crate) const COMMIT_AND_ACTIVATE: i32 = 9;
    pub(crate) const NEW_LEADER: i32 = 10;
    pub(crate) const FOLLOWER_INFO: i32 = 11;
    pub(crate) const UP_TO_DATE: i32 = 12;
    pub(crate) const DIFF: i32 = 13;
    pub(crate) const TRUNC: i32 = 14;
    pub(crate) const SNAP: i32 = 15;
    pub(crate) const OBSERVER_INFO: i32 = 16;
    pub(crate) const LEADER_INFO: i32 = 17;
    pub(crate) const ACK_EPOCH: i32 = 18;
    pub(crate) const INFORM_AND_ACTIVATE: i32 = 19;
    // Apache's server has none of the following packets.
    pub(crate) const HISTORY: i32 = 1_000;
    pub(crate) const CONFIRM: i32 = 1_001;
}

/// The packets of one direction: [`FromLeader`](super::FromLeader) or
/// [`FromLearner`](super::FromLearner).
pub trait Packet: Record {}

/// Removes the first complete packet from `input`, but no bytes after it. Returns `None` if the
/// packet is incomplete. The values share the memory of `input`.
///
/// `limit` is the maximal length of the data, and also of all ids together. A call on an incomplete
/// packet only reads its ids again, and never its data.
///
/// # Errors
/// [`DecodeError`] if a length is invalid, or if the packet does not exist in this direction. An
/// invalid length is reported as soon as it has arrived, and before memory is reserved for it.
/// After an error, the input cannot be decoded further.
pub fn split_packet<P: Packet>(
    input: &mut BytesMut,
    limit: usize,
) -> Result<Option<P>, DecodeError> {
    let Some(length) = complete_packet_bytes(input, limit)? else {
        return Ok(None);
    };
    let packet = input.split_to(length).freeze();
    P::decode(&mut Reader::new(&packet)).map(Some)
}

/// The bytes that `input` lacks of its first packet's data, or 0 if their length has not arrived.
/// Call [`split_packet`] first, which checks that length.
#[must_use]
pub fn missing_data_bytes(input: &[u8]) -> usize {
    let mut walk = LengthScanner {
        input,
        position: DATA_POSITION,
    };
    let length = walk.read_length("packet data", usize::MAX).ok().flatten();
    length.map_or(0, |length| {
        (walk.position + length).saturating_sub(input.len())
    })
}

/// The length of the packet at the start of `input`. `None` if the packet is incomplete.
fn complete_packet_bytes(input: &[u8], limit: usize) -> Result<Option<usize>, DecodeError> {
    let mut walk = LengthScanner {
        input,
        position: DATA_POSITION,
    };
    let Some(data) = walk.read_length("packet data", limit)? else {
        return Ok(None);
    };
    walk.position += data;
    let Some(count) = walk.read_id_count()? else {
        return Ok(None);
    };
    let ids = walk.position;
    for _ in 0..count * 2 {
        let Some(length) = walk.read_length("packet id", limit)? else {
            return Ok(None);
        };
        walk.position += length;
        let seen = walk.position - ids;
        if seen > limit {
            let what = "packet ids";
            return Err(DecodeError::TooLong { what, seen, limit });
        }
    }
    Ok((walk.position <= input.len()).then_some(walk.position))
}

/// A reader whose position can be after the end of the received bytes.
struct LengthScanner<'a> {
    input: &'a [u8],
    position: usize,
}

impl LengthScanner<'_> {
    /// Reads an `i32`. Returns `None` if it has not arrived yet.
    fn read_int(&mut self) -> Option<i32> {
        let &bytes = self.input.get(self.position..)?.first_chunk()?;
        self.position += 4;
        Some(i32::from_be_bytes(bytes))
    }

    fn read_length(
        &mut self,
        what: &'static str,
        limit: usize,
    ) -> Result<Option<usize>, DecodeError> {
        match self.read_int() {
            None => Ok(None),
            Some(-1) => Ok(Some(0)),
            Some(seen) => match usize::try_from(seen) {
                Err(_) => Err(DecodeError::BadLength { what, seen }),
                Ok(seen) if seen > limit => Err(DecodeError::TooLong { what, seen, limit }),
                Ok(length) => Ok(Some(length)),
            },
        }
    }

    fn read_id_count(&mut self) -> Result<Option<usize>, DecodeError> {
        let (what, limit) = ("packet ids", PACKET_IDS_MAX);
        match self.read_int() {
            None => Ok(None),
            Some(-1) => Ok(Some(0)),
            Some(seen) => match usize::try_from(seen) {
                Err(_) => Err(DecodeError::BadLength { what, seen }),
                Ok(count) if count > limit => Err(DecodeError::TooMany { what, limit }),
                Ok(count) => Ok(Some(count)),
            },
        }
    }
}

/// The fields of a packet before its data is decoded.
pub(super) struct RawPacket {
    pub(super) kind: i32,
    pub(super) zxid: Zxid,
    pub(super) data: Option<Bytes>,
    pub(super) identities: Vec<Id>,
}

impl RawPacket {
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            kind: reader.i32()?,
            zxid: Zxid(reader.i64()?),
            data: reader.buffer()?,
            identities: reader.vec(ID_BYTES_MIN, Id::decode)?,
        })
    }

    /// Returns the data of a packet that must have data.
    pub(super) fn required_data(&self, what: &'static str) -> Result<&Bytes, DecodeError> {
        let seen = -1;
        self.data
            .as_ref()
            .ok_or(DecodeError::BadLength { what, seen })
    }

    pub(super) fn unknown_type_error(&self) -> DecodeError {
        DecodeError::BadValue {
            what: "packet type",
            seen: i64::from(self.kind),
        }
    }
}

/// Appends a packet. Its data is the concatenation of `data`. `None` stands for null.
pub(super) fn put_packet(
    out: &mut impl Writer,
    kind: i32,
    zxid: Zxid,
    data: Option<&[&[u8]]>,
    who: &[Id],
) {
    put_fixed::<16>(out, |out| {
        out.put_int(kind);
        out.put_long(zxid.0);
        match data {
            None => out.put_int(-1),
            Some(parts) => out.put_length(parts.iter().map(|part| part.len()).sum()),
        }
    });
    for part in data.unwrap_or_default() {
        out.put(part);
    }
    if who.is_empty() {
        out.put_int(-1);
    } else {
        out.put_records(who);
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;
    use crate::quorum::{FromLeader, FromLearner};
    use crate::{OpCode, SessionId, Xid};

    const PACKET_BYTES_MAX: usize = 100;

    fn packet_header(kind: i32, data_length: i32) -> BytesMut {
        let mut out = BytesMut::new();
        out.put_int(kind);
        out.put_long(7);
        out.put_int(data_length);
        out
    }

    #[test]
    fn invalid_lengths_are_rejected_before_the_content_arrives() {
        let what = "packet data";
        let mut long = packet_header(kind::PROPOSAL, 101);
        let (seen, limit) = (101, PACKET_BYTES_MAX);
        let error = DecodeError::TooLong { what, seen, limit };
        assert_eq!(split_packet::<FromLeader>(&mut long, limit), Err(error));
        let mut negative = packet_header(kind::PROPOSAL, -2);
        let seen = split_packet::<FromLeader>(&mut negative, PACKET_BYTES_MAX);
        assert_eq!(seen, Err(DecodeError::BadLength { what, seen: -2 }));
        let mut crowded = packet_header(kind::ACK, -1);
        crowded.put_int(10_001);
        let seen = split_packet::<FromLearner>(&mut crowded, PACKET_BYTES_MAX);
        assert!(matches!(seen, Err(DecodeError::TooMany { .. })), "{seen:?}");
    }

    #[test]
    fn the_total_length_of_ids_is_limited() {
        let request = FromLearner::Request {
            session: SessionId(1),
            xid: Xid(2),
            op: OpCode::SYNC,
            content: Bytes::new(),
            who: vec![Id::new("digest", "a:b"); 10],
        };
        let mut wire = BytesMut::from(&request.to_bytes()[..]);
        let mut whole = wire.clone();
        let seen = split_packet::<FromLearner>(&mut wire, PACKET_BYTES_MAX);
        assert!(matches!(seen, Err(DecodeError::TooLong { .. })), "{seen:?}");
        assert_eq!(split_packet(&mut whole, 170), Ok(Some(request)));
    }

    #[test]
    fn bytes_after_a_snap_packet_are_kept() {
        let snap = FromLeader::Snap {
            last_txn: None,
            zxid: Zxid(9),
            active_config: None,
        };
        let mut wire = BytesMut::from(&snap.to_bytes()[..]);
        wire.put(b"nodes");
        assert_eq!(split_packet(&mut wire, PACKET_BYTES_MAX), Ok(Some(snap)));
        assert_eq!(wire, b"nodes"[..]);
    }

    #[test]
    fn a_packet_of_the_other_direction_is_rejected() {
        let mut wire = BytesMut::from(&FromLearner::Ack { zxid: Zxid(1) }.to_bytes()[..]);
        assert_eq!(
            split_packet::<FromLeader>(&mut wire, PACKET_BYTES_MAX),
            Err(DecodeError::BadValue {
                what: "packet type",
                seen: 3
            })
        );
    }
}
