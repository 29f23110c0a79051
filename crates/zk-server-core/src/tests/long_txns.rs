//! Clients can read while a long transaction is prepared and applied, but they never see a part of
//! it.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec;
use alloc::vec::Vec;

use zk_proto::{
    ErrorCode, OpCode, PageRequest, ReplyHeader, Request, Response, Stat, Txn, Xid, Zxid,
};

use super::standalone::{StandaloneClient, StandaloneWorld, decode_response, incoming_request};
use super::{
    create_ephemeral_request, create_op, create_request, delete_op, delete_request, exists_request,
    get_children_request, get_data_request, set_data_op, set_data_request, strings,
};
use crate::{CoreConfig, Effect, Input};

/// A world with the znodes `/p/a` and `/other`.
fn world_with_nodes() -> (StandaloneWorld, StandaloneClient, StandaloneClient) {
    let (mut world, writer, reader) = StandaloneWorld::with_two_clients();
    world.create_all(&writer, &["/p", "/p/a", "/other"]);
    world.take_effects();
    (world, writer, reader)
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
    world: &mut StandaloneWorld,
    client: &StandaloneClient,
) -> Vec<(Xid, Zxid, ErrorCode)> {
    let effects = world.take_effects().into_iter();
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
    let (mut world, writer, reader) = world_with_nodes();
    let before = world.server.last_zxid();
    world.runs_single_turns = true;
    world.send(&writer, multi_request());
    let mut chunks = 0;
    while world.server.has_long_txn() {
        let xid = world.send(&reader, get_data_request("/p/a", false));
        let read = take_replies(&mut world, &reader);
        assert_eq!(read, [(xid, before, ErrorCode::OK)]);
        chunks += 1;
    }
    assert!(chunks >= 4, "{chunks}");
}

#[test]
fn a_long_transaction_is_seen_as_a_whole_or_not_at_all() {
    let (mut world, writer, _) = world_with_nodes();
    let mut readers: Vec<_> = (0..20).map(|_| world.connect()).collect();
    world.send(&writer, multi_request());
    world.finish_work();
    let before = world.server.last_zxid();
    world.take_effects();
    world.runs_single_turns = true;
    world.flush();
    let mut asked = Vec::new();
    while world.server.has_long_txn() {
        assert!(
            world
                .server
                .view_between_txns()
                .is_none_or(|view| view.zxid > before)
        );
        let reader = readers.pop().unwrap();
        world.send(&reader, get_data_request("/other", false));
        world.send(&reader, get_children_request("/p", false));
        world.send(&reader, exists_request("/p/c", false));
        asked.push(reader);
    }
    world.finish_work();
    assert!(asked.len() >= 3, "{}", asked.len());
    let done = world.take_effects();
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
        let (mut world, writer, reader) = world_with_nodes();
        world.create_all(&writer, &["/q", "/q/gone"]);
        let stat_now = |world: &StandaloneWorld| Some(world.server.tree().get(path)?.stat());
        let zxid_before = world.server.last_zxid();
        let stat_before = stat_now(&world);
        world.send(&writer, Request::Multi(ops.to_vec()));
        world.finish_work();
        world.runs_single_turns = true;
        world.flush();
        (0..turns).for_each(|_| world.handle_input(Input::Tick));
        world.take_effects();
        world.send(&reader, exists_request(path, true));
        world.finish_work();

        let mut seen = None;
        let mut has_event = false;
        for effect in world.take_effects() {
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
            stat_now(&world)
        };
        assert_eq!(
            response,
            expected.map_or(Response::Empty, Response::Stat),
            "{turns} {path}"
        );
        let mzxid = |stat: Option<Stat>| stat.map(|stat| stat.mzxid);
        assert_eq!(
            has_event,
            mzxid(expected) != mzxid(stat_now(&world)),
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
        let (mut world, writer, reader) = world_with_nodes();
        let before = world.server.last_zxid();
        for multi in 0..5 {
            let ops = (0..4).map(|index| create_op(&format!("/p/{multi}-{index}")));
            world.send(&writer, Request::Multi(ops.collect()));
        }
        world.finish_work();
        world.runs_single_turns = true;
        world.flush();
        world.handle_input(Input::Tick);
        world.send(&reader, read);
        world.finish_work();
        let [(_, zxid, _)] = take_replies(&mut world, &reader)[..] else {
            panic!("expected one reply");
        };
        assert_eq!(zxid.0 - before.0, awaited_txns);
        assert_eq!(world.server.last_zxid().0 - before.0, 5);
    }
}

#[test]
fn writes_wait_for_a_long_transaction_in_the_order_in_which_they_came() {
    let (mut world, writer, other) = world_with_nodes();
    world.runs_single_turns = true;
    world.send(&writer, multi_request());
    let set = world.send(&other, set_data_request("/p/c", "new"));
    let read = world.send(&other, get_data_request("/p/c", false));
    assert!(world.server.has_long_txn());
    world.finish_work();
    world.flush();
    world.finish_work();
    let xids = take_replies(&mut world, &other).into_iter();
    let xids: Vec<_> = xids.map(|(xid, _, err)| (xid, err)).collect();
    assert_eq!(xids, [(set, ErrorCode::OK), (read, ErrorCode::OK)]);
    assert!(world.server.is_idle());
}

#[test]
fn requests_after_a_long_transaction_of_the_same_client_keep_their_order() {
    let (mut world, writer, _) = world_with_nodes();
    let requests = [
        get_data_request("/p/a", false),
        multi_request(),
        exists_request("/p/c", false),
        multi_request(),
        set_data_request("/other", "new"),
    ];
    let requests = (1..).map(Xid).zip(requests);
    let requests = requests.map(|(xid, request)| incoming_request(xid, request));
    world.send_batch(&writer, requests.collect());
    world.flush();
    world.flush();
    let answers = take_replies(&mut world, &writer).into_iter();
    let answers: Vec<_> = answers.map(|(xid, ..)| xid.0).collect();
    assert_eq!(answers, [1, 2, 3, 4, 5]);
}

#[test]
fn a_client_that_disconnects_during_a_long_transaction_leaves_nothing_behind() {
    let (mut world, writer, reader) = world_with_nodes();
    world.runs_single_turns = true;
    world.send(&writer, multi_request());
    world.send(&reader, set_data_request("/other", "new"));
    for client in [&reader, &writer] {
        world.disconnect(client.conn);
    }
    world.finish_work();
    world.flush();
    world.finish_work();
    assert_eq!(world.server.outstanding_count(), 0);
    assert!(world.server.is_idle());
    assert!(world.has_node("/p/c"));
}

const EPHEMERALS: [&str; 4] = ["/p/1", "/p/2", "/p/3", "/p/4"];

fn create_ephemerals(world: &mut StandaloneWorld, owner: &StandaloneClient) {
    for path in EPHEMERALS {
        world.call_ok(owner, create_ephemeral_request(path));
    }
}

#[test]
fn all_ephemerals_of_a_session_disappear_at_the_same_moment() {
    let (mut world, owner, _) = world_with_nodes();
    create_ephemerals(&mut world, &owner);
    let mut readers: Vec<_> = (0..40).map(|_| world.connect()).collect();
    let before = world.server.last_zxid();
    world.runs_single_turns = true;
    world.send(&owner, Request::CloseSession);
    world.finish_work();
    world.flush();
    world.take_effects();
    let mut asked = Vec::new();
    while world.server.has_long_txn() {
        // The first reads come before the deletion of their znodes.
        for path in EPHEMERALS.into_iter().rev() {
            let reader = readers.pop().unwrap();
            world.send(&reader, get_data_request(path, false));
            asked.push(reader.conn);
        }
    }
    world.finish_work();
    let done = world.take_effects();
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
    let (mut world, first, second) = world_with_nodes();
    create_ephemerals(&mut world, &first);
    for path in ["/5", "/6"] {
        world.call_ok(&second, create_ephemeral_request(path));
    }
    // This ephemeral is in the tree, and pending transactions delete it and create it again.
    world.send(&second, delete_request("/5"));
    world.send(&second, create_ephemeral_request("/5"));
    world.advance_time(60_000);
    world.flush();
    let txns = world.log.iter().map(|record| &record.txn);
    let listed = txns.filter_map(|txn| match txn {
        Txn::CloseSession { paths } => paths.as_deref(),
        _ => None,
    });
    let listed: Vec<_> = listed.collect();
    assert_eq!(listed, [strings(&EPHEMERALS), strings(&["/5", "/6"])]);
    assert_eq!(world.server.sessions().count(), 0);
    assert_eq!(world.server.tree().ephemeral_count(), 0);
    assert!(world.server.is_idle());
}

/// The disk is slow, and one sync covers a long transaction and the one after it. The second one is
/// applied when the first one is finished. In some of these runs, a session expires at that moment.
#[test]
fn nothing_is_applied_while_the_end_of_a_session_is_prepared() {
    let tick = CoreConfig::default().tick;
    for quarters in 0..100 {
        let (mut world, owner, writer) = world_with_nodes();
        create_ephemerals(&mut world, &owner);
        world.send(&writer, multi_request());
        world.send(&writer, create_request("/p/later"));
        for _ in 0..quarters {
            world.now.monotonic += tick / 4;
            world.handle_input(Input::Tick);
        }
        world.runs_single_turns = true;
        world.flush();
        assert!(world.server.has_long_txn());
        world.now.monotonic += tick / 2;
        world.finish_work();
        world.runs_single_turns = false;
        world.advance_time(60_000);
        world.flush();
        world.advance_time(60_000);
        assert!(world.has_node("/p/later"));
        assert_eq!(world.server.tree().ephemeral_count(), 0);
        assert!(world.server.is_idle());
    }
}
