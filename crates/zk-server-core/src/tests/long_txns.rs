//! Clients can read while a long transaction is prepared and applied, but they never see a part of
//! it.

use alloc::boxed::Box;
use alloc::vec::Vec;
use alloc::{format, vec};

use zk_proto::{
    ErrorCode, OpCode, PageRequest, ReplyHeader, Request, Response, Stat, Txn, Xid, Zxid,
};

use super::standalone::{StandaloneClient, StandaloneHarness, decode_response, incoming_request};
use super::{
    create_ephemeral_request, create_op, create_request, delete_op, delete_request, exists_request,
    get_children_request, get_data_request, set_data_op, set_data_request, strings,
};
use crate::{CoreConfig, Effect, Input};

/// A harness with the znodes `/p/a` and `/other`.
fn harness_with_nodes() -> (StandaloneHarness, StandaloneClient, StandaloneClient) {
    let (mut harness, writer, reader) = StandaloneHarness::with_two_clients();
    harness.create_all(&writer, &["/p", "/p/a", "/other"]);
    harness.take_effects();
    (harness, writer, reader)
}

/// A multi that changes `/p`, `/p/a`, `/p/b` and `/p/c`.
fn multi_request() -> Request {
    let ops = [
        create_op("/p/b"),
        set_data_op("/p/a", -1),
        create_op("/p/c"),
        delete_op("/p/b"),
    ];
    Request::Multi(ops.into())
}

/// The replies that a connection has received since the last call.
fn take_replies(
    harness: &mut StandaloneHarness,
    client: &StandaloneClient,
) -> Vec<(Xid, Zxid, ErrorCode)> {
    let effects = harness.take_effects().into_iter();
    let replies = effects.filter_map(|effect| match effect {
        Effect::Reply { conn, header, .. } if conn == client.conn => {
            Some((header.xid, header.zxid, header.err))
        }
        _ => None,
    });
    replies.collect()
}

#[test]
fn clients_read_while_a_long_transaction_is_prepared() {
    let (mut harness, writer, reader) = harness_with_nodes();
    let before = harness.server.last_zxid();
    harness.runs_single_turns = true;
    harness.send(&writer, multi_request());
    let mut chunks = 0;
    while harness.server.has_long_txn() {
        let xid = harness.send(&reader, get_data_request("/p/a", false));
        let read = take_replies(&mut harness, &reader);
        assert_eq!(read, [(xid, before, ErrorCode::OK)]);
        chunks += 1;
    }
    assert!(chunks >= 4, "{chunks}");
}

#[test]
fn a_long_transaction_is_seen_as_a_whole_or_not_at_all() {
    let (mut harness, writer, _) = harness_with_nodes();
    let mut readers: Vec<_> = (0..20).map(|_| harness.connect()).collect();
    harness.send(&writer, multi_request());
    harness.finish_work();
    let before = harness.server.last_zxid();
    harness.take_effects();
    harness.runs_single_turns = true;
    harness.flush();
    let mut asked = Vec::new();
    while harness.server.has_long_txn() {
        assert!(
            harness
                .server
                .view_between_txns()
                .is_none_or(|view| view.zxid > before)
        );
        let reader = readers.pop().unwrap();
        harness.send(&reader, get_data_request("/other", false));
        harness.send(&reader, get_children_request("/p", false));
        harness.send(&reader, exists_request("/p/c", false));
        asked.push(reader);
    }
    harness.finish_work();
    assert!(asked.len() >= 3, "{}", asked.len());
    let done = harness.take_effects();
    for reader in asked {
        let answers = done.iter().filter_map(|effect| match effect {
            Effect::Reply {
                conn,
                header,
                response,
            } if *conn == reader.conn => Some((header, response)),
            _ => None,
        });
        let answers: Vec<_> = answers.collect();
        let [(other, _), (listed, names), (found, _)] = answers[..] else {
            panic!("{answers:?}");
        };
        assert!(other.xid < listed.xid && listed.xid < found.xid);
        let names = decode_response(OpCode::GET_CHILDREN, names);
        let (expected, is_found) = if listed.zxid == before {
            (vec!["a"], ErrorCode::NO_NODE)
        } else {
            (vec!["a", "c"], ErrorCode::OK)
        };
        let Response::Children(names) = names else {
            panic!("{names:?}");
        };
        assert_eq!(names, expected);
        assert!(found.zxid > listed.zxid || found.err == is_found);
    }
}

/// Each read has its own client, so that no read waits behind another one.
#[test]
fn a_read_during_a_long_transaction_shows_one_state_and_its_watch_misses_no_change() {
    let ops = [
        delete_op("/q/gone"),
        delete_op("/q"),
        create_op("/p/b"),
        set_data_op("/p/a", -1),
        create_op("/other/new"),
    ];
    let paths = [
        "/q/gone",
        "/q",
        "/p",
        "/p/b",
        "/p/a",
        "/other/new",
        "/p/a/no",
    ];
    let mut early_reads = 0;
    for (turns, path) in (0..8).flat_map(|turns| paths.map(|path| (turns, path))) {
        let (mut harness, writer, reader) = harness_with_nodes();
        harness.create_all(&writer, &["/q", "/q/gone"]);
        let stat_now = |harness: &StandaloneHarness| Some(harness.server.tree().get(path)?.stat());
        let zxid_before = harness.server.last_zxid();
        let stat_before = stat_now(&harness);
        harness.send(&writer, Request::Multi(ops.to_vec()));
        harness.finish_work();
        harness.runs_single_turns = true;
        harness.flush();
        (0..turns).for_each(|_| harness.handle_input(Input::Tick));
        harness.take_effects();
        harness.send(&reader, exists_request(path, true));
        harness.finish_work();

        let mut seen = None;
        let mut has_event = false;
        for effect in harness.take_effects() {
            match effect {
                Effect::Reply {
                    conn,
                    header,
                    response,
                } if conn == reader.conn => {
                    seen = Some((header.zxid, response));
                }
                Effect::Notify { .. } => has_event = true,
                _ => {}
            }
        }
        let (zxid, response) = seen.unwrap();
        let is_early = zxid == zxid_before;
        let expected = if is_early {
            stat_before
        } else {
            stat_now(&harness)
        };
        assert_eq!(
            response,
            expected.map_or(Response::Empty, Response::Stat),
            "{turns} {path}"
        );
        let mzxid = |stat: Option<Stat>| stat.map(|stat| stat.mzxid);
        assert_eq!(
            has_event,
            mzxid(expected) != mzxid(stat_now(&harness)),
            "{turns} {path}"
        );
        early_reads += usize::from(is_early && has_event);
    }
    assert!(early_reads > 0);
}

#[test]
fn a_read_waits_for_at_most_one_of_many_long_transactions() {
    let page_of = |path: &str| {
        Request::Page(Box::new(PageRequest {
            path: path.into(),
            count_max: 10,
            bytes_max: 1_000,
            ..PageRequest::default()
        }))
    };
    let reads = [
        (page_of("/other"), 0),
        (page_of("/p"), 1),
        (exists_request("/p/missing", false), 1),
    ];
    for (read, awaited_txns) in reads {
        let (mut harness, writer, reader) = harness_with_nodes();
        let before = harness.server.last_zxid();
        for multi in 0..5 {
            let ops = (0..4).map(|index| create_op(&format!("/p/{multi}-{index}")));
            harness.send(&writer, Request::Multi(ops.collect()));
        }
        harness.finish_work();
        harness.runs_single_turns = true;
        harness.flush();
        harness.handle_input(Input::Tick);
        harness.send(&reader, read);
        harness.finish_work();
        let [(_, zxid, _)] = take_replies(&mut harness, &reader)[..] else {
            panic!("expected one reply");
        };
        assert_eq!(zxid.0 - before.0, awaited_txns);
        assert_eq!(harness.server.last_zxid().0 - before.0, 5);
    }
}

#[test]
fn writes_wait_for_a_long_transaction_in_the_order_in_which_they_came() {
    let (mut harness, writer, other) = harness_with_nodes();
    harness.runs_single_turns = true;
    harness.send(&writer, multi_request());
    let set = harness.send(&other, set_data_request("/p/c", "new"));
    let read = harness.send(&other, get_data_request("/p/c", false));
    assert!(harness.server.has_long_txn());
    harness.finish_work();
    harness.flush();
    harness.finish_work();
    let xids = take_replies(&mut harness, &other).into_iter();
    let xids: Vec<_> = xids.map(|(xid, _, err)| (xid, err)).collect();
    assert_eq!(xids, [(set, ErrorCode::OK), (read, ErrorCode::OK)]);
    assert!(harness.server.is_idle());
}

#[test]
fn requests_after_a_long_transaction_of_the_same_client_keep_their_order() {
    let (mut harness, writer, _) = harness_with_nodes();
    let requests = [
        get_data_request("/p/a", false),
        multi_request(),
        exists_request("/p/c", false),
        multi_request(),
        set_data_request("/other", "new"),
    ];
    let requests = (1..).map(Xid).zip(requests);
    let requests = requests.map(|(xid, request)| incoming_request(xid, request));
    harness.send_batch(&writer, requests.collect());
    harness.flush();
    harness.flush();
    let answers = take_replies(&mut harness, &writer).into_iter();
    let answers: Vec<_> = answers.map(|(xid, ..)| xid.0).collect();
    assert_eq!(answers, [1, 2, 3, 4, 5]);
}

#[test]
fn a_client_that_disconnects_during_a_long_transaction_leaves_nothing_behind() {
    let (mut harness, writer, reader) = harness_with_nodes();
    harness.runs_single_turns = true;
    harness.send(&writer, multi_request());
    harness.send(&reader, set_data_request("/other", "new"));
    for client in [&reader, &writer] {
        harness.disconnect(client.conn);
    }
    harness.finish_work();
    harness.flush();
    harness.finish_work();
    assert_eq!(harness.server.outstanding_count(), 0);
    assert!(harness.server.is_idle());
    assert!(harness.has_node("/p/c"));
}

const EPHEMERALS: [&str; 4] = ["/p/1", "/p/2", "/p/3", "/p/4"];

fn create_ephemerals(harness: &mut StandaloneHarness, owner: &StandaloneClient) {
    for path in EPHEMERALS {
        harness.call_ok(owner, create_ephemeral_request(path));
    }
}

#[test]
fn all_ephemerals_of_a_session_disappear_at_the_same_moment() {
    let (mut harness, owner, _) = harness_with_nodes();
    create_ephemerals(&mut harness, &owner);
    let mut readers: Vec<_> = (0..40).map(|_| harness.connect()).collect();
    let before = harness.server.last_zxid();
    harness.runs_single_turns = true;
    harness.send(&owner, Request::CloseSession);
    harness.finish_work();
    harness.flush();
    harness.take_effects();
    let mut asked = Vec::new();
    while harness.server.has_long_txn() {
        // The first reads come before the deletion of their znodes.
        for path in EPHEMERALS.into_iter().rev() {
            let reader = readers.pop().unwrap();
            harness.send(&reader, get_data_request(path, false));
            asked.push(reader.conn);
        }
    }
    harness.finish_work();
    let done = harness.take_effects();
    let replies = done.iter().filter_map(|effect| match effect {
        Effect::Reply { conn, header, .. } if asked.contains(conn) => Some(header),
        _ => None,
    });
    let (old, new): (Vec<&ReplyHeader>, Vec<_>) = replies.partition(|header| header.zxid == before);
    assert!(old.iter().all(|header| header.err == ErrorCode::OK));
    assert!(new.iter().all(|header| header.err == ErrorCode::NO_NODE));
    assert!(!old.is_empty() && !new.is_empty() && old.len() + new.len() == asked.len());
}

#[test]
fn sessions_that_expire_together_end_one_after_the_other() {
    let (mut harness, first, second) = harness_with_nodes();
    create_ephemerals(&mut harness, &first);
    for path in ["/5", "/6"] {
        harness.call_ok(&second, create_ephemeral_request(path));
    }
    // This ephemeral is in the tree, and pending transactions delete it and create it again.
    harness.send(&second, delete_request("/5"));
    harness.send(&second, create_ephemeral_request("/5"));
    harness.advance_time(60_000);
    harness.flush();
    let txns = harness.log.iter().map(|record| &record.txn);
    let listed = txns.filter_map(|txn| match txn {
        Txn::CloseSession { paths } => paths.as_deref(),
        _ => None,
    });
    let listed: Vec<_> = listed.collect();
    assert_eq!(listed, [strings(&EPHEMERALS), strings(&["/5", "/6"])]);
    assert_eq!(harness.server.sessions().count(), 0);
    assert_eq!(harness.server.tree().ephemeral_count(), 0);
    assert!(harness.server.is_idle());
}

/// The disk is slow, and one sync covers a long transaction and the one after it. The second one is
/// applied when the first one is finished. In some of these runs, a session expires at that moment.
#[test]
fn nothing_is_applied_while_the_end_of_a_session_is_prepared() {
    let tick = CoreConfig::default().tick;
    for quarters in 0..100 {
        let (mut harness, owner, writer) = harness_with_nodes();
        create_ephemerals(&mut harness, &owner);
        harness.send(&writer, multi_request());
        harness.send(&writer, create_request("/p/later"));
        for _ in 0..quarters {
            harness.now.monotonic += tick / 4;
            harness.handle_input(Input::Tick);
        }
        harness.runs_single_turns = true;
        harness.flush();
        assert!(harness.server.has_long_txn());
        harness.now.monotonic += tick / 2;
        harness.finish_work();
        harness.runs_single_turns = false;
        harness.advance_time(60_000);
        harness.flush();
        harness.advance_time(60_000);
        assert!(harness.has_node("/p/later"));
        assert_eq!(harness.server.tree().ephemeral_count(), 0);
        assert!(harness.server.is_idle());
    }
}

#[test]
fn a_request_that_waits_for_a_long_transaction_keeps_its_session_alive() {
    let (mut harness, writer, other) = harness_with_nodes();
    // The session timeout is 10 s.
    harness.advance_time(9_900);
    harness.send(&writer, multi_request());
    harness.runs_single_turns = true;
    harness.flush();
    assert!(harness.server.has_long_txn());
    harness.send(&other, create_request("/later"));
    harness.now.monotonic += CoreConfig::default().tick;
    harness.runs_single_turns = false;
    harness.advance_time(1_000);
    harness.flush();
    assert_eq!(harness.server.counters().sessions_expired, 0);
    assert!(harness.has_node("/later"));
}
