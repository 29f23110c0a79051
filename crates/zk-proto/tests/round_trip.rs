//! Every record satisfies `decode(encode(value)) == value`, and no input makes a decoder panic.

use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use zk_proto::{
    Acl, AddWatch, Auth, ConnectRequest, ConnectResponse, Create, CreateTxn, DecodeError,
    DisconnectTimeout, ErrorCode, EventType, Id, KeeperState, LogEntry, LogHeader, MultiOp,
    MultiResult, OpCode, Perms, ReadOp, Reader, Reconfig, Record, ReplyHeader, Request,
    RequestHeader, Response, SessionId, SetWatches, SnapshotHeader, SnapshotNode, SnapshotSession,
    Stat, StatPersisted, Txn, TxnDigest, TxnHeader, TxnRecord, WatcherEvent, Xid, Zxid,
};

const MULTI_OPS_MAX: usize = 64;

fn any_text() -> impl Strategy<Value = String> {
    prop_oneof![4 => "[a-z/0-9]{0,12}", 1 => ".{0,8}"]
}

fn any_data() -> impl Strategy<Value = Option<Bytes>> {
    option::of(vec(any::<u8>(), 0..40).prop_map(Bytes::from))
}

fn any_texts() -> impl Strategy<Value = Vec<String>> {
    vec(any_text(), 0..4)
}

fn any_acls() -> impl Strategy<Value = Vec<Acl>> {
    let id = (any_text(), any_text()).prop_map(|(scheme, id)| Id { scheme, id });
    vec(
        (any::<i32>(), id).prop_map(|(perms, id)| Acl::new(Perms(perms), id)),
        0..4,
    )
}

prop_compose! {
    fn any_persisted_stat()(
        a in any::<(i64, i64, i64, i64)>(), b in any::<(i32, i32, i32)>(), c in any::<(i64, i64)>()
    ) -> StatPersisted {
        StatPersisted {
            czxid: Zxid(a.0), mzxid: Zxid(a.1), ctime: a.2, mtime: a.3,
            version: b.0, cversion: b.1, aversion: b.2, ephemeral_owner: c.0, pzxid: Zxid(c.1),
        }
    }
}

prop_compose! {
    fn any_stat()(
        p in any_persisted_stat(), data_length in any::<i32>(), num_children in any::<i32>()
    ) -> Stat {
        Stat {
            czxid: p.czxid, mzxid: p.mzxid, ctime: p.ctime, mtime: p.mtime, version: p.version,
            cversion: p.cversion, aversion: p.aversion, ephemeral_owner: p.ephemeral_owner,
            data_length, num_children, pzxid: p.pzxid,
        }
    }
}

fn any_create() -> impl Strategy<Value = Create> {
    let op = prop_oneof![
        Just(OpCode::CREATE),
        Just(OpCode::CREATE2),
        Just(OpCode::CREATE_CONTAINER),
        Just(OpCode::CREATE_TTL)
    ];
    (
        op,
        any_text(),
        any_data(),
        any_acls(),
        any::<i32>(),
        any::<i64>(),
    )
        .prop_map(|(op, path, data, acl, flags, ttl)| {
            let ttl_ms = if op == OpCode::CREATE_TTL { ttl } else { 0 };
            Create {
                op,
                path,
                data,
                acl,
                flags,
                ttl_ms,
            }
        })
}

fn any_multi_op() -> impl Strategy<Value = MultiOp> {
    prop_oneof![
        any_create().prop_map(MultiOp::Create),
        (any_text(), any::<i32>()).prop_map(|(path, version)| MultiOp::Delete { path, version }),
        (any_text(), any_data(), any::<i32>()).prop_map(|(path, data, version)| MultiOp::SetData {
            path,
            data,
            version
        }),
        (any_text(), any::<i32>()).prop_map(|(path, version)| MultiOp::Check { path, version }),
    ]
}

fn any_read_op() -> impl Strategy<Value = ReadOp> {
    prop_oneof![
        (any_text(), any::<bool>()).prop_map(|(path, watch)| ReadOp::GetData { path, watch }),
        (any_text(), any::<bool>()).prop_map(|(path, watch)| ReadOp::GetChildren { path, watch }),
    ]
}

fn any_set_watches() -> impl Strategy<Value = SetWatches> {
    (
        any::<i64>(),
        any_texts(),
        any_texts(),
        any_texts(),
        option::of((any_texts(), any_texts())),
    )
        .prop_map(|(zxid, data, exist, child, persistent)| SetWatches {
            relative_zxid: Zxid(zxid),
            data,
            exist,
            child,
            persistent,
        })
}

fn any_request() -> impl Strategy<Value = Request> {
    prop_oneof![
        any_create().prop_map(Request::Create),
        (any_text(), any::<i32>()).prop_map(|(path, version)| Request::Delete { path, version }),
        (any_text(), any::<bool>()).prop_map(|(path, watch)| Request::Exists { path, watch }),
        (any_text(), any::<bool>()).prop_map(|(path, watch)| Request::GetData { path, watch }),
        (any_text(), any_data(), any::<i32>()).prop_map(|(path, data, version)| Request::SetData {
            path,
            data,
            version
        }),
        any_text().prop_map(|path| Request::GetAcl { path }),
        (any_text(), any_acls(), any::<i32>()).prop_map(|(path, acl, version)| Request::SetAcl {
            path,
            acl,
            version
        }),
        (any_text(), any::<bool>()).prop_map(|(path, watch)| Request::GetChildren { path, watch }),
        any_text().prop_map(|path| Request::Sync { path }),
        Just(Request::Ping),
        (any_text(), any::<bool>()).prop_map(|(path, watch)| Request::GetChildren2 { path, watch }),
        vec(any_multi_op(), 0..6).prop_map(Request::Multi),
        (
            option::of(any_text()),
            option::of(any_text()),
            option::of(any_text()),
            any::<i64>()
        )
            .prop_map(|(joining, leaving, new_members, config)| Request::Reconfig(
                Reconfig {
                    joining,
                    leaving,
                    new_members,
                    current_config: Zxid(config),
                }
            )),
        (any_text(), any::<i32>()).prop_map(|(path, kind)| Request::CheckWatches { path, kind }),
        (any_text(), any::<i32>()).prop_map(|(path, kind)| Request::RemoveWatches { path, kind }),
        vec(any_read_op(), 0..6).prop_map(Request::MultiRead),
        (any::<i32>(), any_text(), vec(any::<u8>(), 0..20)).prop_map(|(kind, scheme, auth)| {
            Request::Auth(Auth {
                kind,
                scheme,
                auth: auth.into(),
            })
        }),
        any_set_watches().prop_map(Request::SetWatches),
        any_data().prop_map(|token| Request::Sasl { token }),
        any_text().prop_map(|prefix| Request::GetEphemerals { prefix }),
        any_text().prop_map(|path| Request::GetAllChildrenNumber { path }),
        (any_text(), any::<i32>())
            .prop_map(|(path, mode)| Request::AddWatch(AddWatch { path, mode })),
        Just(Request::WhoAmI),
        any::<u64>().prop_map(|offset| Request::Snapshot { offset }),
        Just(Request::CloseSession),
    ]
}

/// Responses, each with a matching operation.
fn any_response() -> impl Strategy<Value = (OpCode, Response)> {
    let names = || vec(any_text().prop_map(smol_str::SmolStr::from), 0..5);
    let result = prop_oneof![
        any_text().prop_map(MultiResult::Create),
        (any_text(), any_stat()).prop_map(|(path, stat)| MultiResult::Create2(path, stat)),
        Just(MultiResult::Delete),
        any_stat().prop_map(MultiResult::SetData),
        Just(MultiResult::Check),
        (any_data(), any_stat()).prop_map(|(data, stat)| MultiResult::GetData(data, stat)),
        names().prop_map(MultiResult::GetChildren),
        any::<i32>().prop_map(|code| MultiResult::Error(ErrorCode(code))),
    ];
    prop_oneof![
        Just((OpCode::DELETE, Response::Empty)),
        any_text().prop_map(|path| (OpCode::CREATE, Response::Path(path))),
        (any_text(), any_stat())
            .prop_map(|(path, stat)| { (OpCode::CREATE2, Response::PathAndStat(path, stat)) }),
        any_stat().prop_map(|stat| (OpCode::EXISTS, Response::Stat(stat))),
        (any_data(), any_stat())
            .prop_map(|(data, stat)| (OpCode::GET_DATA, Response::Data(data, stat))),
        (any_acls(), any_stat())
            .prop_map(|(acl, stat)| (OpCode::GET_ACL, Response::Acl(acl, stat))),
        names().prop_map(|names| (OpCode::GET_CHILDREN, Response::Children(names))),
        (names(), any_stat()).prop_map(|(names, stat)| {
            (
                OpCode::GET_CHILDREN2,
                Response::ChildrenAndStat(names, stat),
            )
        }),
        vec(result, 0..6).prop_map(|results| (OpCode::MULTI, Response::Multi(results))),
        any_texts().prop_map(|paths| (OpCode::GET_EPHEMERALS, Response::Ephemerals(paths))),
        any::<i32>().prop_map(|number| (OpCode::GET_ALL_CHILDREN_NUMBER, Response::Number(number))),
        any::<i32>().prop_map(|code| (OpCode::ADD_WATCH, Response::Code(ErrorCode(code)))),
        vec(
            (any_text(), any_text()).prop_map(|(scheme, id)| Id { scheme, id }),
            0..4
        )
        .prop_map(|ids| (OpCode::WHO_AM_I, Response::Identities(ids))),
        any_data().prop_map(|token| (OpCode::SASL, Response::Token(token))),
    ]
}

/// Transactions except multis, with their types.
fn any_non_multi_txn() -> impl Strategy<Value = (OpCode, Txn)> {
    prop_oneof![
        (
            any_text(),
            any_data(),
            any_acls(),
            any::<bool>(),
            any::<i32>()
        )
            .prop_map(|(path, data, acl, ephemeral, parent_cversion)| (
                OpCode::CREATE,
                Txn::Create(CreateTxn {
                    path,
                    data,
                    acl,
                    ephemeral,
                    parent_cversion
                })
            )),
        (any_text(), any_data(), any_acls(), any::<i32>()).prop_map(
            |(path, data, acl, parent_cversion)| (
                OpCode::CREATE_CONTAINER,
                Txn::CreateContainer {
                    path,
                    data,
                    acl,
                    parent_cversion
                }
            )
        ),
        (
            any_text(),
            any_data(),
            any_acls(),
            any::<i32>(),
            any::<i64>()
        )
            .prop_map(|(path, data, acl, parent_cversion, ttl_ms)| (
                OpCode::CREATE_TTL,
                Txn::CreateTtl {
                    path,
                    data,
                    acl,
                    parent_cversion,
                    ttl_ms
                }
            )),
        any_text().prop_map(|path| (OpCode::DELETE, Txn::Delete { path })),
        (any_text(), any_data(), any::<i32>()).prop_map(|(path, data, version)| {
            (
                OpCode::SET_DATA,
                Txn::SetData {
                    path,
                    data,
                    version,
                },
            )
        }),
        (any_text(), any_acls(), any::<i32>()).prop_map(|(path, acl, version)| {
            (OpCode::SET_ACL, Txn::SetAcl { path, acl, version })
        }),
        (any_text(), any::<i32>())
            .prop_map(|(path, version)| (OpCode::CHECK, Txn::Check { path, version })),
        any::<i32>()
            .prop_map(|timeout_ms| (OpCode::CREATE_SESSION, Txn::CreateSession { timeout_ms })),
        option::of(any_texts())
            .prop_map(|paths| (OpCode::CLOSE_SESSION, Txn::CloseSession { paths })),
        any::<i32>().prop_map(|code| (OpCode::ERROR, Txn::Error(ErrorCode(code)))),
    ]
}

fn any_txn() -> impl Strategy<Value = (OpCode, Txn)> {
    prop_oneof![
        6 => any_non_multi_txn(),
        1 => vec(any_non_multi_txn(), 0..5).prop_map(|parts| (OpCode::MULTI, Txn::Multi(parts))),
    ]
}

prop_compose! {
    fn any_txn_record()(
        (op, txn) in any_txn(), ids in any::<(i64, i32, i64, i64)>(), digest in any::<u64>(),
    ) -> TxnRecord {
        TxnRecord {
            header: TxnHeader {
                session: SessionId(ids.0), cxid: Xid(ids.1), zxid: Zxid(ids.2), time_ms: ids.3, op,
            },
            txn,
            digest: Some(TxnDigest { version: TxnDigest::VERSION, tree_digest: digest }),
        }
    }
}

fn assert_round_trip<R: Record + PartialEq + core::fmt::Debug>(value: &R) {
    let bytes = value.to_bytes();
    let mut reader = Reader::new(&bytes);
    assert_eq!(&R::decode(&mut reader).unwrap(), value);
    assert_eq!(reader.remaining(), 0);
    decode_every_prefix::<R>(&bytes);
}

/// Decodes a shortened record, which gives an error or a shorter record.
fn decode_every_prefix<R: Record>(bytes: &Bytes) {
    for cut in 0..bytes.len() {
        let _ = R::decode(&mut Reader::new(&bytes.slice(..cut)));
    }
}

proptest! {
    #[test]
    fn requests_round_trip(request in any_request()) {
        let mut out = BytesMut::new();
        request.encode(&mut out);
        let bytes = out.freeze();
        let mut reader = Reader::new(&bytes);
        prop_assert_eq!(
            Request::decode(request.op(), &mut reader, MULTI_OPS_MAX).unwrap(), request.clone()
        );
        prop_assert_eq!(reader.remaining(), 0);
        for cut in 0..bytes.len() {
            let cut = bytes.slice(..cut);
            prop_assert!(
                Request::decode(request.op(), &mut Reader::new(&cut), MULTI_OPS_MAX).is_err()
            );
        }
    }

    #[test]
    fn responses_round_trip((op, response) in any_response()) {
        let mut out = BytesMut::new();
        response.encode(&mut out);
        let bytes = out.freeze();
        let mut reader = Reader::new(&bytes);
        prop_assert_eq!(Response::decode(op, &mut reader).unwrap(), response);
        prop_assert_eq!(reader.remaining(), 0);
    }

    #[test]
    fn txn_records_round_trip(record in any_txn_record()) {
        assert_round_trip(&record);
    }

    #[test]
    fn stats_round_trip(stat in any_stat(), persisted in any_persisted_stat()) {
        assert_round_trip(&stat);
        assert_round_trip(&persisted);
    }

    #[test]
    fn headers_round_trip(a in any::<(i32, i64, i32)>(), dbid in any::<i64>()) {
        assert_round_trip(&RequestHeader { xid: Xid(a.0), op: OpCode(a.2) });
        assert_round_trip(&ReplyHeader { xid: Xid(a.0), zxid: Zxid(a.1), err: ErrorCode(a.2) });
        assert_round_trip(&LogHeader { dbid });
        assert_round_trip(&SnapshotHeader { dbid });
        assert_round_trip(&SnapshotSession { id: SessionId(a.1), timeout_ms: a.0 });
    }

    #[test]
    fn handshakes_round_trip(
        ids in any::<(i32, i64, i32, i64)>(), password in vec(any::<u8>(), 0..20),
        read_only in option::of(any::<bool>()), disconnect in option::of(any::<(i32, u32)>()),
    ) {
        let (password, has_extensions) = (Bytes::from(password), read_only.is_some() && ids.0 > 0);
        let disconnect = read_only.and(disconnect);
        let disconnect = disconnect.map(
            |(timeout_ms, epoch)| DisconnectTimeout { timeout_ms, epoch }
        );
        assert_round_trip(&ConnectRequest {
            protocol_version: ids.0, last_zxid_seen: Zxid(ids.1), timeout_ms: ids.2,
            session_id: SessionId(ids.3), password: password.clone(), read_only,
            disconnect, has_extensions,
        });
        assert_round_trip(&ConnectResponse {
            protocol_version: ids.0, timeout_ms: ids.2, session_id: SessionId(ids.3), password,
            read_only,
            disconnect, has_extensions,
        });
    }

    #[test]
    fn events_round_trip(path in any_text(), event in 1..5, ) {
        let event = EventType::from_raw(event).unwrap();
        assert_round_trip(&WatcherEvent { event, state: KeeperState::SyncConnected, path });
    }

    #[test]
    fn snapshot_nodes_round_trip(
        path in "(/[a-z]{1,5}){0,4}", data in any_data(), acl in any::<i64>(),
        stat in any_persisted_stat()
    ) {
        let node = SnapshotNode { path: &path, data: data.as_deref(), acl, stat };
        let mut out = BytesMut::new();
        node.encode(&mut out);
        let bytes = out.freeze();
        let mut reader = Reader::new(&bytes);
        prop_assert_eq!(SnapshotNode::decode(&mut reader).unwrap(), Some(node));
        prop_assert_eq!(reader.remaining(), 0);
    }

    #[test]
    fn any_bytes_decode_to_a_value_or_an_error(
        bytes in vec(any::<u8>(), 0..200), op in any::<i8>()
    ) {
        let bytes = Bytes::from(bytes);
        let op = OpCode(i32::from(op));
        let reader = || Reader::new(&bytes);
        let _ = Request::decode(op, &mut reader(), MULTI_OPS_MAX);
        let _ = Response::decode(op, &mut reader());
        let _ = Txn::decode(op, &mut reader());
        let _ = TxnRecord::decode(&mut reader());
        let _ = SnapshotNode::decode(&mut reader());
        let _ = ConnectRequest::decode(&mut reader());
        let _ = WatcherEvent::decode(&mut reader());
        let whole = matches!(zk_proto::decode_entry(&bytes), LogEntry::Complete { .. });
        prop_assert!(!whole, "random bytes have no valid checksum");
    }
}

#[test]
fn a_multi_with_too_many_operations_is_rejected() {
    let check = MultiOp::Check {
        path: String::from("/a"),
        version: 0,
    };
    let mut out = BytesMut::new();
    Request::Multi(vec![check; MULTI_OPS_MAX + 1]).encode(&mut out);
    let bytes = out.freeze();
    let decoded = Request::decode(OpCode::MULTI, &mut Reader::new(&bytes), MULTI_OPS_MAX);
    assert_eq!(
        decoded,
        Err(DecodeError::TooMany {
            what: "multi",
            limit: MULTI_OPS_MAX
        })
    );
}

#[test]
fn a_create_txn_without_parent_cversion_is_read_as_minus_one() {
    let txn = CreateTxn {
        path: String::from("/a"),
        data: None,
        acl: vec![],
        ephemeral: false,
        parent_cversion: -1,
    };
    let mut out = BytesMut::new();
    Txn::Create(txn.clone()).encode(&mut out);
    let bytes = out.freeze();
    let short = bytes.slice(..bytes.len() - 4);
    let decoded = Txn::decode(OpCode::CREATE, &mut Reader::new(&short));
    assert_eq!(decoded, Ok(Txn::Create(txn)));
}

#[test]
fn a_create2_in_a_multi_is_written_as_a_create() {
    let create = Txn::Create(CreateTxn {
        path: String::from("/a"),
        data: None,
        acl: vec![],
        ephemeral: false,
        parent_cversion: 1,
    });
    let mut out = BytesMut::new();
    Txn::Multi(vec![(OpCode::CREATE2, create.clone())]).encode(&mut out);
    let decoded = Txn::decode(OpCode::MULTI, &mut Reader::new(&out.freeze()));
    assert_eq!(decoded, Ok(Txn::Multi(vec![(OpCode::CREATE, create)])));
}
