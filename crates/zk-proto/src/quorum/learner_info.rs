//! The data with which a learner introduces itself.

use alloc::boxed::Box;
use alloc::string::ToString as _;
use alloc::vec::Vec;

use bytes::Bytes;

use super::{EnsembleServer, HistoryReport};
use crate::{DecodeError, Reader, Record as _, ServerId, Writer as _, Zxid};

/// The protocol version since ZooKeeper 3.4. Older versions have no LEADERINFO and no ACKEPOCH, and
/// callers reject such a peer.
pub const PROTOCOL_VERSION: i32 = 0x1_0000;

/// The version of a learner that does not send one (`LearnerHandler`, 3.9.5).
const DEFAULT_PROTOCOL_VERSION: i32 = 1;

/// Layout: long server id, int protocol version, long config version, [`HistoryReport`], bool has
/// clients, string own line. Apache's learners leave out the last three fields, and old ones up to
/// two more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LearnerInfo {
    /// The id of the learner.
    pub server: ServerId,
    /// The protocol version of the learner: [`PROTOCOL_VERSION`].
    pub protocol_version: i32,
    /// The version of the newest [`EnsembleConfig`](super::EnsembleConfig) that is active on the
    /// learner. Zero if the learner does not send it.
    pub config_version: Zxid,
    /// The learner's report about its data. Only a learner that sends one understands
    /// [`FromLeader::History`](super::FromLeader::History).
    pub history: Option<HistoryReport>,
    /// Whether a snapshot would disconnect clients. It is sent only after a `history`.
    pub has_clients: bool,
    /// The `server.N` line with which the learner has started. It is sent only after a `history`.
    pub own_line: Option<Box<EnsembleServer>>,
}

impl LearnerInfo {
    pub(super) fn decode(data: &Bytes) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(data);
        Ok(Self {
            server: ServerId(reader.i64()?),
            protocol_version: reader.i32().unwrap_or(DEFAULT_PROTOCOL_VERSION),
            config_version: Zxid(reader.i64().unwrap_or(0)),
            history: HistoryReport::decode(&mut reader).ok(),
            has_clients: reader.bool().unwrap_or(false),
            own_line: decode_line(&mut reader).map(Box::new),
        })
    }

    pub(super) fn to_vec(&self) -> Vec<u8> {
        let mut data = Vec::new();
        data.put_long(self.server.0);
        data.put_int(self.protocol_version);
        data.put_long(self.config_version.0);
        if let Some(history) = &self.history {
            history.encode(&mut data);
            data.put_bool(self.has_clients);
            if let Some(line) = &self.own_line {
                data.put_string(&line.to_string());
            }
        }
        data
    }
}

fn decode_line(reader: &mut Reader<'_>) -> Option<EnsembleServer> {
    reader.str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shorter_forms_of_old_learners_are_decoded() {
        let info = LearnerInfo {
            server: ServerId(3),
            protocol_version: PROTOCOL_VERSION,
            config_version: Zxid(0x1_0000_0002),
            history: None,
            has_clients: false,
            own_line: None,
        };
        let whole = Bytes::from(info.to_vec());
        assert_eq!(LearnerInfo::decode(&whole), Ok(info.clone()));
        let (config_version, protocol_version) = (Zxid(0), 1);
        let twelve = LearnerInfo {
            config_version,
            ..info
        };
        let eight = LearnerInfo {
            protocol_version,
            ..twelve.clone()
        };
        for length in 0..20 {
            let seen = LearnerInfo::decode(&whole.slice(..length));
            match length {
                0..8 => assert!(matches!(seen, Err(DecodeError::Truncated { .. }))),
                8..12 => assert_eq!(seen, Ok(eight.clone())),
                _ => assert_eq!(seen, Ok(twelve.clone())),
            }
        }
    }
}
