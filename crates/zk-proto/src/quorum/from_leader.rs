//! The packets that a leader sends to a learner.

use alloc::string::String;

use bytes::Bytes;

use super::HistoryTag;
use super::packet::{Packet, RawPacket, kind, put_packet};
use crate::{DecodeError, Reader, Record, ServerId, SessionId, TxnHeader, Writer, Zxid};

/// This string follows the znodes of a snapshot that was sent after [`FromLeader::Snap`].
pub const SNAPSHOT_SIGNATURE: &str = "BenWasHere";

/// The leader's knowledge of whether a member is Apache's server
/// (`docs/adr/0001-session-passwords.md`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EnsembleKind {
    /// A member is Apache's server, or may be. The ping has no data.
    #[default]
    MaybeMixed,
    /// No member was Apache's server, and none has proved to be since. The data is the byte 2.
    PresumedOurs,
    /// Each member has proved to be this server. The data is the byte 1.
    ProvedOurs,
}

impl EnsembleKind {
    fn from_data(data: Option<&[u8]>) -> Self {
        match data {
            Some([1]) => Self::ProvedOurs,
            Some([2]) => Self::PresumedOurs,
            _ => Self::MaybeMixed,
        }
    }

    const fn to_data(self) -> Option<&'static [&'static [u8]]> {
        match self {
            Self::MaybeMixed => None,
            Self::PresumedOurs => Some(&[&[2]]),
            Self::ProvedOurs => Some(&[&[1]]),
        }
    }
}

/// A packet from a leader. An observer can also receive these packets from a follower.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FromLeader {
    /// LEADERINFO (17), the answer to the learner's first packet. It contains the new epoch.
    LeaderInfo {
        /// The first zxid of the epoch.
        zxid: Zxid,
        /// [`PROTOCOL_VERSION`](super::PROTOCOL_VERSION).
        protocol_version: i32,
        /// Whether the leader ignores this learner's acknowledgements, because the learner has
        /// accepted a newer epoch. Apache's servers neither send nor read this.
        without_vote: bool,
        /// Whether the leader accepts [extensions](crate::Request::is_extension), and reports of
        /// disconnected clients in [`FromLearner::Ping`](super::FromLearner::Ping). Apache's
        /// servers neither send nor read this.
        has_extensions: bool,
        /// The leader, if a follower sends this packet to an observer. Apache's servers neither
        /// send nor read this.
        leader: Option<ServerId>,
    },
    /// DIFF (13): proposals and commits follow, at least up to `zxid`.
    Diff {
        /// The last transaction of the leader.
        zxid: Zxid,
        /// The leader's transaction with the zxid of the learner's last transaction. If the learner
        /// has a different transaction with this zxid, the two histories differ, and the learner
        /// needs a snapshot. `None` if the leader cannot find the transaction quickly. Apache's
        /// servers neither send nor read this.
        common: Option<TxnHeader>,
        /// The text of the sender's active [`EnsembleConfig`](super::EnsembleConfig), if reconfig
        /// is enabled. Apache's servers neither send nor read this.
        active_config: Option<String>,
    },
    /// TRUNC (14): the learner must remove all transactions after `zxid`.
    Trunc {
        /// The last transaction to keep.
        zxid: Zxid,
        /// The leader's transaction with this zxid, as in [`Diff`](Self::Diff).
        common: Option<TxnHeader>,
        /// The active membership, as in [`Diff`](Self::Diff).
        active_config: Option<String>,
    },
    /// SNAP (15): a snapshot follows. It consists of sessions, ACLs and znodes, without the header
    /// and the seals of a snapshot file, and ends with the string [`SNAPSHOT_SIGNATURE`].
    Snap {
        /// The last transaction that the snapshot contains completely.
        zxid: Zxid,
        /// The header of that transaction. With it, the learner can take part in a later DIFF
        /// before it has logged a transaction. Apache's servers neither send nor read this.
        last_txn: Option<TxnHeader>,
        /// The active membership, as in [`Diff`](Self::Diff).
        active_config: Option<String>,
    },
    /// HISTORY (1000): the tag of the leader's history. It precedes DIFF, TRUNC and SNAP, and is
    /// sent again when it changes. Apache's servers neither send nor receive it.
    History(HistoryTag),
    /// NEWLEADER (10): the learner must have everything before this packet on disk before it
    /// acknowledges it.
    NewLeader {
        /// The first zxid of the epoch.
        zxid: Zxid,
        /// The text of an [`EnsembleConfig`](super::EnsembleConfig), or an empty text.
        config: String,
    },
    /// UPTODATE (12): the learner can serve clients now.
    UpToDate,
    /// PROPOSAL (2): the learner must log and acknowledge this transaction.
    Proposal {
        /// The id of the transaction.
        zxid: Zxid,
        /// The encoding of a [`TxnRecord`](crate::TxnRecord).
        record: Bytes,
    },
    /// COMMIT (4): a quorum has acknowledged the oldest uncommitted proposal.
    Commit {
        /// The id of the proposal.
        zxid: Zxid,
    },
    /// COMMITANDACTIVATE (9): like COMMIT, for a reconfig transaction.
    CommitAndActivate {
        /// The id of the proposal.
        zxid: Zxid,
        /// The next leader of the ensemble.
        leader: ServerId,
    },
    /// INFORM (8): a committed transaction for an observer.
    Inform {
        /// The id of the transaction.
        zxid: Zxid,
        /// The encoding of a [`TxnRecord`](crate::TxnRecord).
        record: Bytes,
    },
    /// INFORMANDACTIVATE (19): like INFORM, for a reconfig transaction.
    InformAndActivate {
        /// The id of the transaction.
        zxid: Zxid,
        /// The next leader of the ensemble.
        leader: ServerId,
        /// The encoding of a [`TxnRecord`](crate::TxnRecord).
        record: Bytes,
    },
    /// SYNC (7): the answer to the oldest unanswered sync request.
    Sync,
    /// CONFIRM (1001): the answer to the oldest unanswered
    /// [`FromLearner::Confirm`](super::FromLearner::Confirm).
    Confirmed,
    /// PING (5).
    Ping {
        /// The last proposal. The learner returns the same value.
        zxid: Zxid,
        /// Apache's servers neither send nor read this.
        ensemble: EnsembleKind,
    },
    /// REVALIDATE (6): the answer to [`FromLearner::Revalidate`](super::FromLearner::Revalidate).
    Revalidated {
        /// The id of the session.
        session: SessionId,
        /// Whether the session is alive. If so, the learner now owns it.
        valid: bool,
    },
}

impl FromLeader {
    /// The text of the sender's active membership, if this packet contains it.
    pub fn active_config(&self) -> Option<&str> {
        match self {
            Self::Diff { active_config, .. }
            | Self::Trunc { active_config, .. }
            | Self::Snap { active_config, .. } => active_config.as_deref(),
            _ => None,
        }
    }
}

/// Appends a PROPOSAL with an encoded record.
pub fn put_proposal(out: &mut impl Writer, zxid: Zxid, record: &[u8]) {
    put_packet(out, kind::PROPOSAL, zxid, Some(&[record]), &[]);
}

/// Appends an INFORM with an encoded record.
pub fn put_inform(out: &mut impl Writer, zxid: Zxid, record: &[u8]) {
    put_packet(out, kind::INFORM, zxid, Some(&[record]), &[]);
}

impl Packet for FromLeader {}

/// The module `packet` describes the layout. The comments below describe the data of each packet.
impl Record for FromLeader {
    fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let packet = RawPacket::decode(reader)?;
        let zxid = packet.zxid;
        Ok(match packet.kind {
            // int protocol version, [bool without vote, [bool has extensions, [long leader]]]
            kind::LEADER_INFO => {
                let mut content = Reader::new(packet.required_data("leader info")?);
                Self::LeaderInfo {
                    zxid,
                    protocol_version: content.i32()?,
                    without_vote: content.remaining() > 0 && content.bool()?,
                    has_extensions: content.remaining() > 0 && content.bool()?,
                    leader: match content.remaining() {
                        0 => None,
                        _ => Some(ServerId(content.i64()?)),
                    },
                }
            }
            // DIFF, TRUNC and SNAP: null, or
            // bool has header, [header of the common transaction], [text of the config]
            kind::DIFF => {
                let (common, active_config) = decode_sync_start(packet.data.as_ref())?;
                Self::Diff {
                    zxid,
                    common,
                    active_config,
                }
            }
            kind::TRUNC => {
                let (common, active_config) = decode_sync_start(packet.data.as_ref())?;
                Self::Trunc {
                    zxid,
                    common,
                    active_config,
                }
            }
            kind::SNAP => {
                let (last_txn, active_config) = decode_sync_start(packet.data.as_ref())?;
                Self::Snap {
                    zxid,
                    last_txn,
                    active_config,
                }
            }
            // tag
            kind::HISTORY => {
                let mut content = Reader::new(packet.required_data("history tag")?);
                Self::History(HistoryTag::decode(&mut content)?)
            }
            // text of the config, or null
            kind::NEW_LEADER => Self::NewLeader {
                zxid,
                config: decode_utf8(packet.data.as_deref().unwrap_or_default())?,
            },
            kind::UP_TO_DATE => Self::UpToDate,
            // record
            kind::PROPOSAL => Self::Proposal {
                zxid,
                record: packet.required_data("proposal")?.clone(),
            },
            kind::COMMIT => Self::Commit { zxid },
            // long leader
            kind::COMMIT_AND_ACTIVATE => Self::CommitAndActivate {
                zxid,
                leader: ServerId(Reader::new(packet.required_data("designated leader")?).i64()?),
            },
            // record
            kind::INFORM => Self::Inform {
                zxid,
                record: packet.required_data("inform")?.clone(),
            },
            // long leader, record
            kind::INFORM_AND_ACTIVATE => {
                let mut content = Reader::new(packet.required_data("inform")?);
                Self::InformAndActivate {
                    zxid,
                    leader: ServerId(content.i64()?),
                    record: content.rest(),
                }
            }
            kind::SYNC => Self::Sync,
            kind::CONFIRM => Self::Confirmed,
            kind::PING => Self::Ping {
                zxid,
                ensemble: EnsembleKind::from_data(packet.data.as_deref()),
            },
            // long session, bool valid
            kind::REVALIDATE => {
                let mut content = Reader::new(packet.required_data("revalidated session")?);
                Self::Revalidated {
                    session: SessionId(content.i64()?),
                    valid: content.bool()?,
                }
            }
            _ => return Err(packet.unknown_type_error()),
        })
    }

    fn encode(&self, out: &mut impl Writer) {
        let mut put = |kind, zxid, data| put_packet(out, kind, zxid, data, &[]);
        match self {
            Self::LeaderInfo {
                zxid,
                protocol_version,
                without_vote,
                has_extensions,
                leader,
            } => {
                let version = protocol_version.to_be_bytes();
                let options: &[u8] = match (*without_vote, *has_extensions, leader) {
                    (false, false, None) => &[],
                    (true, false, None) => &[1],
                    (first, second, _) => &[first.into(), second.into()],
                };
                let leader = leader.map(|id| id.0.to_be_bytes());
                let parts = [&version, options, leader.as_slice().as_flattened()];
                put(kind::LEADER_INFO, *zxid, Some(&parts));
            }
            Self::Diff {
                zxid,
                common,
                active_config,
            } => put_sync_start(out, kind::DIFF, *zxid, *common, active_config.as_deref()),
            Self::Trunc {
                zxid,
                common,
                active_config,
            } => put_sync_start(out, kind::TRUNC, *zxid, *common, active_config.as_deref()),
            Self::Snap {
                zxid,
                last_txn,
                active_config,
            } => put_sync_start(out, kind::SNAP, *zxid, *last_txn, active_config.as_deref()),
            Self::NewLeader { zxid, config } if config.is_empty() => {
                put(kind::NEW_LEADER, *zxid, None);
            }
            Self::NewLeader { zxid, config } => {
                put(kind::NEW_LEADER, *zxid, Some(&[config.as_bytes()]));
            }
            Self::History(tag) => put(kind::HISTORY, Zxid(-1), Some(&[&tag.to_bytes()])),
            Self::UpToDate => put(kind::UP_TO_DATE, Zxid(-1), None),
            Self::Proposal { zxid, record } => put(kind::PROPOSAL, *zxid, Some(&[record])),
            Self::Commit { zxid } => put(kind::COMMIT, *zxid, None),
            Self::CommitAndActivate { zxid, leader } => {
                let data = leader.0.to_be_bytes();
                put(kind::COMMIT_AND_ACTIVATE, *zxid, Some(&[&data]));
            }
            Self::Inform { zxid, record } => put(kind::INFORM, *zxid, Some(&[record])),
            Self::InformAndActivate {
                zxid,
                leader,
                record,
            } => {
                let data = leader.0.to_be_bytes();
                put(kind::INFORM_AND_ACTIVATE, *zxid, Some(&[&data, record]));
            }
            Self::Confirmed => put(kind::CONFIRM, Zxid::ZERO, None),
            Self::Sync => put(kind::SYNC, Zxid::ZERO, None),
            Self::Ping { zxid, ensemble } => put(kind::PING, *zxid, ensemble.to_data()),
            Self::Revalidated { session, valid } => {
                let data = [&session.0.to_be_bytes()[..], &[u8::from(*valid)]];
                put(kind::REVALIDATE, Zxid(-1), Some(&data));
            }
        }
    }
}

/// Appends DIFF, TRUNC or SNAP, the packet that starts a synchronization.
fn put_sync_start(
    out: &mut impl Writer,
    kind: i32,
    zxid: Zxid,
    common: Option<TxnHeader>,
    active_config: Option<&str>,
) {
    if common.is_none() && active_config.is_none() {
        return put_packet(out, kind, zxid, None, &[]);
    }
    let has_header = [u8::from(common.is_some())];
    let header = common.map(|header| header.to_bytes()).unwrap_or_default();
    let text = active_config.unwrap_or_default().as_bytes();
    put_packet(out, kind, zxid, Some(&[&has_header, &header, text]), &[]);
}

/// Decodes the data of DIFF, TRUNC or SNAP: the common transaction and the active membership.
fn decode_sync_start(
    data: Option<&Bytes>,
) -> Result<(Option<TxnHeader>, Option<String>), DecodeError> {
    let Some(mut content) = data.map(Reader::new) else {
        return Ok((None, None));
    };
    let common = content.bool()?.then(|| TxnHeader::decode(&mut content));
    let active_config = (content.remaining() > 0).then(|| decode_utf8(&content.rest()));
    Ok((common.transpose()?, active_config.transpose()?))
}

fn decode_utf8(bytes: &[u8]) -> Result<String, DecodeError> {
    match core::str::from_utf8(bytes) {
        Ok(text) => Ok(String::from(text)),
        Err(_) => Err(DecodeError::BadString),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encoded_record_gives_the_same_packet() {
        let (zxid, record) = (Zxid(5), Bytes::from_static(b"record"));
        let proposal = FromLeader::Proposal {
            zxid,
            record: record.clone(),
        };
        let mut out = bytes::BytesMut::new();
        put_proposal(&mut out, zxid, &record);
        assert_eq!(out.split(), proposal.to_bytes());
        let inform = FromLeader::Inform {
            zxid,
            record: record.clone(),
        };
        put_inform(&mut out, zxid, &record);
        assert_eq!(out, inform.to_bytes());
    }

    #[test]
    fn a_packet_without_its_data_is_rejected() {
        for kind in [2, 6, 8, 9, 17, 19] {
            let mut out = bytes::BytesMut::new();
            put_packet(&mut out, kind, Zxid(1), None, &[]);
            let seen = FromLeader::decode(&mut Reader::new(&out.freeze()));
            let is_refused = matches!(seen, Err(DecodeError::BadLength { seen: -1, .. }));
            assert!(is_refused, "{kind}: {seen:?}");
        }
    }
}
