//! The protocols of the quorum and election ports: `decode(encode(value)) == value`, also if the
//! bytes arrive in pieces.

use bytes::{Bytes, BytesMut};
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use zk_proto::quorum::{
    Address, ClusterId, EnsembleConfig, EnsembleKind, EnsembleServer, EpochStart, FromLeader,
    FromLearner, GroupId, Hierarchy, HistoryReport, HistoryStage, HistoryStatus, HistoryTag, Host,
    InitialMessage, InitialMessageFormat, LearnerInfo, Lineage, NOTIFICATION_BYTES_MAX,
    NOTIFICATION_VERSION, Notification, Packet, ServerAddress, ServerRole, ServerState,
    split_packet,
};
use zk_proto::{Id, OpCode, ServerId, SessionId, TxnHeader, Xid, Zxid, split_frame};

const PACKET_BYTES_MAX: usize = 4096;

fn any_zxid() -> impl Strategy<Value = Zxid> {
    any::<i64>().prop_map(Zxid)
}

fn any_server_id() -> impl Strategy<Value = ServerId> {
    any::<i64>().prop_map(ServerId)
}

fn any_data() -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

fn any_history_tag() -> impl Strategy<Value = HistoryTag> {
    let stage = prop_oneof![
        any::<u32>().prop_map(HistoryStage::Proposed),
        Just(HistoryStage::Unreplicated),
        Just(HistoryStage::Established),
    ];
    let id = any::<u128>().prop_map(ClusterId);
    (id, stage, any_lineage()).prop_map(|(id, stage, lineage)| HistoryTag { id, stage, lineage })
}

fn any_lineage() -> impl Strategy<Value = Lineage> {
    let start = any::<(u32, i64, u64)>().prop_map(|(epoch, zxid, nonce)| EpochStart {
        epoch,
        previous_zxid: Zxid(zxid),
        nonce,
    });
    vec(start, 0..4).prop_map(|starts| {
        let continue_by = |lineage: Lineage, start| lineage.continued_by(start);
        starts.into_iter().fold(Lineage::default(), continue_by)
    })
}

fn any_history() -> impl Strategy<Value = Option<HistoryReport>> {
    let parts = (option::of(any_history_tag()), any::<bool>(), any_zxid());
    option::of(
        parts.prop_map(|(tag, is_incomplete, committed_zxid)| HistoryReport {
            status: HistoryStatus { tag, is_incomplete },
            committed_zxid,
        }),
    )
}

fn any_learner_info() -> impl Strategy<Value = Option<LearnerInfo>> {
    let own_line = option::of(Just(Box::new("a:1:2|b:1:2;3".parse().unwrap())));
    let versions = (any::<i32>(), any_zxid());
    let info = (any_server_id(), versions, any_history(), own_line);
    option::of(info.prop_map(
        |(server, (protocol_version, config_version), history, own_line)| LearnerInfo {
            server,
            protocol_version,
            config_version,
            has_clients: history.is_some() && server.0 % 2 == 0,
            own_line: own_line.filter(|_| history.is_some()),
            history,
        },
    ))
}

fn any_identities() -> impl Strategy<Value = Vec<Id>> {
    vec(
        (".{0,6}", ".{0,6}").prop_map(|(scheme, id)| Id { scheme, id }),
        0..4,
    )
}

prop_compose! {
    fn any_request()(
        session in any::<i64>(), xid in any::<i32>(), op in any::<i32>(), content in any_data(),
        who in any_identities()
    ) -> FromLearner {
        let (session, xid, op) = (SessionId(session), Xid(xid), OpCode(op));
        FromLearner::Request { session, xid, op, content, who }
    }
}

prop_compose! {
    fn any_txn_header()(
        session in any::<i64>(), cxid in any::<i32>(), zxid in any_zxid(), time_ms in any::<i64>(),
        op in any::<i32>()
    ) -> TxnHeader {
        let (session, cxid, op) = (SessionId(session), Xid(cxid), OpCode(op));
        TxnHeader { session, cxid, zxid, time_ms, op }
    }
}

fn any_learner_packet() -> impl Strategy<Value = FromLearner> {
    let touched = vec((any::<i64>().prop_map(SessionId), any::<i32>()), 0..4);
    prop_oneof![
        (any_zxid(), any_learner_info())
            .prop_map(|(accepted, info)| FromLearner::FollowerInfo { accepted, info }),
        (any_zxid(), any_learner_info())
            .prop_map(|(accepted, info)| FromLearner::ObserverInfo { accepted, info }),
        (any_zxid(), option::of(0..=u32::MAX / 2)).prop_map(|(last_zxid, current_epoch)| {
            FromLearner::AckEpoch {
                last_zxid,
                current_epoch,
            }
        }),
        any_zxid().prop_map(|zxid| FromLearner::Ack { zxid }),
        any_request(),
        (any_zxid(), touched).prop_map(|(zxid, touched)| FromLearner::Ping { zxid, touched }),
        (any::<i64>(), any::<i32>()).prop_map(|(session, timeout_ms)| FromLearner::Revalidate {
            session: SessionId(session),
            timeout_ms,
        }),
    ]
}

fn any_leader_packet() -> impl Strategy<Value = FromLeader> {
    prop_oneof![
        any_history_tag().prop_map(FromLeader::History),
        (any_zxid(), any::<(i32, bool, bool, Option<i64>)>()).prop_map(
            |(zxid, (protocol_version, without_vote, has_extensions, leader))| {
                FromLeader::LeaderInfo {
                    zxid,
                    protocol_version,
                    without_vote,
                    has_extensions,
                    leader: leader.map(ServerId),
                }
            }
        ),
        (
            any_zxid(),
            option::of(any_txn_header()),
            option::of(".{1,20}")
        )
            .prop_map(|(zxid, common, active_config)| FromLeader::Diff {
                zxid,
                common,
                active_config
            }),
        (
            any_zxid(),
            option::of(any_txn_header()),
            option::of(".{1,20}")
        )
            .prop_map(|(zxid, common, active_config)| FromLeader::Trunc {
                zxid,
                common,
                active_config
            }),
        (
            any_zxid(),
            option::of(any_txn_header()),
            option::of(".{1,20}")
        )
            .prop_map(|(zxid, last_txn, active_config)| FromLeader::Snap {
                zxid,
                last_txn,
                active_config
            }),
        (any_zxid(), ".{0,20}").prop_map(|(zxid, config)| FromLeader::NewLeader { zxid, config }),
        Just(FromLeader::UpToDate),
        (any_zxid(), any_data()).prop_map(|(zxid, record)| FromLeader::Proposal { zxid, record }),
        any_zxid().prop_map(|zxid| FromLeader::Commit { zxid }),
        (any_zxid(), any_server_id())
            .prop_map(|(zxid, leader)| FromLeader::CommitAndActivate { zxid, leader }),
        (any_zxid(), any_data()).prop_map(|(zxid, record)| FromLeader::Inform { zxid, record }),
        (any_zxid(), any_server_id(), any_data()).prop_map(|(zxid, leader, record)| {
            FromLeader::InformAndActivate {
                zxid,
                leader,
                record,
            }
        }),
        Just(FromLeader::Sync),
        Just(FromLeader::Confirmed),
        (any_zxid(), 0..3).prop_map(|(zxid, kind)| {
            let ensemble = match kind {
                0 => EnsembleKind::MaybeMixed,
                1 => EnsembleKind::PresumedOurs,
                _ => EnsembleKind::ProvedOurs,
            };
            FromLeader::Ping { zxid, ensemble }
        }),
        (any::<i64>(), any::<bool>()).prop_map(|(session, valid)| FromLeader::Revalidated {
            session: SessionId(session),
            valid,
        }),
    ]
}

fn any_host() -> impl Strategy<Value = Host> {
    prop_oneof![
        "[a-z][a-z0-9_.-]{0,10}".prop_map(|name| Host::parse(&name).unwrap()),
        any::<std::net::IpAddr>().prop_map(Host::from),
        any::<std::net::Ipv6Addr>().prop_map(|ip| Host::parse(&format!("{ip}%eth0")).unwrap()),
    ]
}

fn any_address() -> impl Strategy<Value = Address> {
    (any_host(), any::<u16>()).prop_map(|(host, port)| Address { host, port })
}

fn any_initial_message() -> impl Strategy<Value = InitialMessage> {
    let legacy =
        (0..=i64::MAX).prop_map(|server| (InitialMessageFormat::Legacy, server, Vec::new()));
    let v1 = (any::<i64>(), vec(any_address(), 1))
        .prop_map(|(server, addresses)| (InitialMessageFormat::V1, server, addresses));
    let v2 = (any::<i64>(), vec(any_address(), 1..4))
        .prop_map(|(server, addresses)| (InitialMessageFormat::V2, server, addresses));
    prop_oneof![legacy, v1, v2].prop_map(|(form, server, addresses)| InitialMessage {
        form,
        server: ServerId(server),
        addresses,
    })
}

prop_compose! {
    fn any_notification()(
        state in prop_oneof![
            Just(ServerState::Looking), Just(ServerState::Following), Just(ServerState::Leading),
            Just(ServerState::Observing)
        ],
        leader in any_server_id(), zxid in any_zxid(), round in any::<i64>(),
        peer_epoch in any::<i64>(), config in option::of(".{1,20}"), history in any_history()
    ) -> Notification {
        let version = NOTIFICATION_VERSION;
        Notification { state, leader, zxid, round, peer_epoch, version, config, history }
    }
}

fn any_ensemble_server() -> impl Strategy<Value = EnsembleServer> {
    let role = prop_oneof![Just(ServerRole::Participant), Just(ServerRole::Observer)];
    let address = (any_host(), any::<u16>(), any::<u16>());
    let address = address.prop_map(|(host, quorum_port, election_port)| ServerAddress {
        host,
        quorum_port,
        election_port,
    });
    let client = option::of(any_address());
    (vec(address, 1..3), role, client)
        .prop_filter_map("ports differ", |(addresses, role, client)| {
            EnsembleServer::new(addresses, role, client).ok()
        })
}

prop_compose! {
    fn any_ensemble_config()(
        servers in btree_map(any_server_id(), any_ensemble_server(), 0..20),
        groups in vec(any::<i64>(), 20), weights in btree_map(any_server_id(), any::<u64>(), 0..4),
        is_hierarchical in any::<bool>(), version in any_zxid()
    ) -> Option<EnsembleConfig> {
        let groups = servers.keys().copied().zip(groups.into_iter().map(GroupId)).collect();
        let hierarchy = Hierarchy { groups, weights };
        EnsembleConfig::new(servers, is_hierarchical.then_some(hierarchy), version).ok()
    }
}

/// Decodes the packets of a stream that arrives in pieces of `piece_bytes` bytes.
fn decode_in_chunks<P: Packet>(stream: &[u8], piece_bytes: usize) -> Vec<P> {
    let (mut input, mut packets) = (BytesMut::new(), Vec::new());
    for piece in stream.chunks(piece_bytes) {
        input.extend_from_slice(piece);
        while let Some(packet) = split_packet(&mut input, PACKET_BYTES_MAX).unwrap() {
            packets.push(packet);
        }
    }
    packets
}

/// Checks a stream of `packets` that arrives in pieces of `piece_bytes` bytes, and one that ends at
/// `cut`.
fn check_stream<P: Packet + PartialEq + std::fmt::Debug>(
    packets: &[P],
    piece_bytes: usize,
    cut: usize,
) {
    let mut stream = BytesMut::new();
    let mut ends = Vec::new();
    for packet in packets {
        packet.encode(&mut stream);
        ends.push(stream.len());
    }
    assert_eq!(decode_in_chunks::<P>(&stream, piece_bytes), packets);
    let cut = cut % (stream.len() + 1);
    let whole = ends.iter().filter(|end| **end <= cut).count();
    let decoded = decode_in_chunks::<P>(stream.get(..cut).unwrap(), piece_bytes);
    assert_eq!(decoded, packets.get(..whole).unwrap());
}

proptest! {
    #[test]
    fn leader_packets_round_trip(
        packets in vec(any_leader_packet(), 1..6), piece_bytes in 1_usize..50, cut: usize
    ) {
        check_stream(&packets, piece_bytes, cut);
    }

    #[test]
    fn learner_packets_round_trip(
        packets in vec(any_learner_packet(), 1..6), piece_bytes in 1_usize..50, cut: usize
    ) {
        check_stream(&packets, piece_bytes, cut);
    }

    #[test]
    fn initial_messages_round_trip(message in any_initial_message()) {
        let mut out = BytesMut::new();
        message.encode(&mut out);
        for cut in 0..out.len() {
            prop_assert_eq!(InitialMessage::split_from(&mut BytesMut::from(&out[..cut])), Ok(None));
        }
        prop_assert_eq!(InitialMessage::split_from(&mut out), Ok(Some(message)));
        prop_assert!(out.is_empty());
    }

    #[test]
    fn notifications_round_trip(notification in any_notification()) {
        let mut out = BytesMut::new();
        notification.encode_frame(&mut out);
        let body = split_frame(&mut out, NOTIFICATION_BYTES_MAX).unwrap().unwrap();
        prop_assert_eq!(Notification::decode(&body), Ok(notification));
    }

    #[test]
    fn ensemble_configs_round_trip(
        config in any_ensemble_config().prop_filter_map("valid", |config| config)
    ) {
        prop_assert_eq!(config.to_string().parse(), Ok(config));
    }

    #[test]
    fn any_bytes_are_a_value_or_an_error(bytes in vec(any::<u8>(), 0..200), kind in 0_i32..21) {
        let mut input = BytesMut::from(&kind.to_be_bytes()[..]);
        input.extend_from_slice(&bytes);
        let _ = split_packet::<FromLeader>(&mut input.clone(), PACKET_BYTES_MAX);
        let _ = split_packet::<FromLearner>(&mut input.clone(), PACKET_BYTES_MAX);
        let _ = InitialMessage::split_from(&mut BytesMut::from(&bytes[..]));
        let _ = Notification::decode(&input.freeze());
        if let Ok(text) = std::str::from_utf8(&bytes) {
            let _ = text.parse::<EnsembleConfig>();
        }
    }

    #[test]
    fn any_text_is_a_config_or_an_error(
        text in "((server|group|weight)\\.[0-9]{0,2}[=: ][a:|;\\[\\]1-3]{0,12}\n){0,4}\
                 version=[0-9a-g]?"
    ) {
        if let Ok(config) = text.parse::<EnsembleConfig>() {
            prop_assert_eq!(config.to_string().parse(), Ok(config));
        }
    }
}
