//! Compares the server with a model of the tree. Several clients send random requests without
//! waiting for replies, and the disk flushes now and then. These rules must hold:
//!
//! - Each reply has the result that [`ExpectedReplies`] demands.
//! - Replies come in the order of the requests, and zxids never decrease on a connection.
//! - A one-shot data watch reports the first change after it was set, before any reply shows the
//!   change.

use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::vec;
use alloc::vec::Vec;

use proptest::prelude::*;
use zk_model::{
    ExpectedReplies, NodeChangeKind, TxnContext, choose_extended_op, choose_extended_read,
};
use zk_proto::{CreateMode, EventType, Request, Xid, Zxid};

use super::standalone::{StandaloneClient, StandaloneHarness};
use super::{
    check_op, create_ephemeral_request, create_mode_op, create_mode_request, delete_op,
    exists_request, get_children_request, get_data_request, set_data_op,
};
use crate::{ConnId, Effect, Input};

const PATHS: [&str; 7] = ["/a", "/b", "/a/a", "/a/b", "/a/a/a", "/b/a", "/b/a/b"];
const CLIENT_COUNT: usize = 3;

/// The actions of a play: client, kind, path, argument, and the options of an extension.
#[derive(Debug, Clone)]
pub(super) struct RandomScenario(Vec<(usize, u8, usize, i32, u32)>);

pub(super) fn random_scenario() -> impl Strategy<Value = RandomScenario> {
    let action = (
        0..CLIENT_COUNT,
        0..26u8,
        0..PATHS.len(),
        -1..3i32,
        any::<u32>(),
    );
    prop::collection::vec(action, 1..150).prop_map(RandomScenario)
}

impl RandomScenario {
    pub(super) fn start(&self) -> ScenarioRun {
        let mut harness = StandaloneHarness::new();
        let clients: Vec<StandaloneClient> = (0..CLIENT_COUNT).map(|_| harness.connect()).collect();
        ScenarioRun {
            harness,
            clients,
            actions: self.0.clone().into_iter(),
            replies: ExpectedReplies::default(),
            senders: BTreeMap::new(),
            last_replies: BTreeMap::new(),
            watches: BTreeMap::new(),
            effects: Vec::new(),
        }
    }
}

pub(super) struct ScenarioRun {
    pub(super) harness: StandaloneHarness,
    /// All effects so far, except appends.
    pub(super) effects: Vec<Effect>,
    clients: Vec<StandaloneClient>,
    actions: vec::IntoIter<(usize, u8, usize, i32, u32)>,
    replies: ExpectedReplies,
    /// The client of each request.
    senders: BTreeMap<Xid, StandaloneClient>,
    /// The xid and the zxid of the last reply on each connection.
    last_replies: BTreeMap<ConnId, (i32, Zxid)>,
    /// The watches that are set, with the zxid at which each was set.
    watches: BTreeMap<(ConnId, String), Zxid>,
}

impl ScenarioRun {
    /// Plays one action. Returns `false` after the last one, when everything is flushed.
    pub(super) fn play_next(&mut self) -> bool {
        let Some((who, what, path, argument, bits)) = self.actions.next() else {
            self.harness.flush();
            self.check_effects();
            return false;
        };
        let client = self.clients[who].clone();
        let path = PATHS[path];
        let other = PATHS[bits as usize % PATHS.len()];
        let extended = choose_extended_op(bits >> 8, path.into(), "a", other.into());
        match what {
            18..=20 => self.write(&client, Request::Extended(extended.into())),
            21 | 22 => {
                let child = alloc::format!("{path}/a");
                let child = create_mode_op(&child, CreateMode::PersistentSequential);
                let last = choose_extended_op(bits.reverse_bits(), other.into(), "a", "/".into());
                self.write(
                    &client,
                    Request::Multi(vec![child, extended.into(), last.into()]),
                );
            }
            23 => {
                let children =
                    [other, "/b", path].map(|child| create_mode_op(child, CreateMode::Persistent));
                self.write(&client, Request::Multi(children.into()));
            }
            24 | 25 => {
                let (parent, zxid) = (zk_model::parent_of(path).into(), Zxid((bits >> 26).into()));
                self.read(&client, choose_extended_read(bits, parent, "a", zxid));
            }
            0..=3 => self.write(&client, create_mode_request(path, CreateMode::Persistent)),
            4 => self.write(&client, create_ephemeral_request(path)),
            5 => self.write(
                &client,
                create_mode_request(path, CreateMode::EphemeralSequential),
            ),
            6 | 7 => {
                let (path, version) = (path.into(), argument);
                self.write(&client, Request::Delete { path, version });
            }
            8 | 9 => {
                let (path, data, version) = (path.into(), Some("set".into()), argument);
                let request = Request::SetData {
                    path,
                    data,
                    version,
                };
                self.write(&client, request);
            }
            10 => {
                let other = PATHS[(path.len() + who) % PATHS.len()];
                let mode = CreateMode::PersistentSequential;
                let ops = vec![
                    create_mode_op(path, mode),
                    set_data_op(other, argument),
                    check_op(path, argument),
                    delete_op(other),
                ];
                self.write(&client, Request::Multi(ops));
            }
            11 => self.read(&client, get_data_request(path, true)),
            12 => self.read(&client, exists_request(path, true)),
            13 => self.read(&client, get_children_request(path, false)),
            14 => {
                let last = self.logged_zxid();
                let first = self.harness.server.last_zxid();
                let zxid = Zxid(i64::midpoint(first.0, last.0));
                self.harness.handle_input(Input::Flushed { zxid });
            }
            15 => self.harness.flush(),
            16 => {
                self.clients[who] = self.harness.reconnect(&client);
            }
            _ if argument == 0 => self.replace_session(who),
            _ => self.harness.advance_time(50),
        }
        self.check_effects();
        true
    }

    fn logged_zxid(&self) -> Zxid {
        self.harness.log.last().unwrap().header.zxid
    }

    fn write(&mut self, client: &StandaloneClient, request: Request) {
        let context = TxnContext {
            zxid: self.logged_zxid().next(),
            time_ms: self.harness.now.wall_ms,
            session: client.session,
            extended_types: false,
            is_local: false,
        };
        let xid = self.send(client, request.clone());
        self.replies.expect_write(xid, request, context);
        // The model needs the order of sending, but a write waits for reads that set a watch.
        if context.zxid > self.logged_zxid() {
            self.harness.flush();
        }
    }

    fn read(&mut self, client: &StandaloneClient, request: Request) {
        let xid = self.send(client, request.clone());
        self.replies.expect_read(xid, request, client.session);
    }

    fn send(&mut self, client: &StandaloneClient, request: Request) -> Xid {
        let xid = self.harness.send(client, request);
        self.senders.insert(xid, client.clone());
        xid
    }

    /// Closes the session of a client, and opens another one for it.
    fn replace_session(&mut self, who: usize) {
        let client = self.clients[who].clone();
        self.write(&client, Request::CloseSession);
        self.harness.flush();
        self.check_effects();
        self.clients[who] = self.harness.connect();
    }

    fn check_effects(&mut self) {
        for effect in self.harness.take_effects() {
            match &effect {
                Effect::Reply {
                    conn,
                    header,
                    response,
                } => {
                    let (xid, zxid) = (header.xid.0, header.zxid);
                    let (last_xid, last_zxid) =
                        self.last_replies.get(conn).copied().unwrap_or_default();
                    assert!(last_xid < xid && last_zxid <= zxid, "order of {effect:?}");
                    self.last_replies.insert(*conn, (xid, zxid));
                    let sender = &self.senders[&header.xid];
                    assert_eq!(*conn, sender.conn);
                    let read = self.replies.check_reply(sender.session, header, response);
                    let watched_path = match read {
                        Some(Request::GetData { path, watch: true }) if header.err.is_ok() => {
                            Some(path)
                        }
                        Some(Request::Exists { path, watch: true }) => Some(path),
                        _ => None,
                    };
                    if let Some(path) = watched_path {
                        self.watches.entry((*conn, path)).or_insert(zxid);
                    }
                    self.check_no_event_is_late(*conn, zxid);
                }
                Effect::Notify { conn, notification } => {
                    let event = &notification.event;
                    self.check_event(*conn, notification.zxid, &event.path, event.event);
                }
                Effect::Close { conn, .. } => self.watches.retain(|(armed, _), _| armed != conn),
                _ => {}
            }
            self.effects.push(effect);
        }
    }

    fn first_change(&self, path: &str, after: Zxid) -> Option<(Zxid, EventType)> {
        let mut changes = self.replies.model().changes.iter();
        let first = changes.find(|change| change.zxid > after && change.path == path)?;
        let event = match first.kind {
            NodeChangeKind::Created => EventType::NodeCreated,
            NodeChangeKind::Deleted => EventType::NodeDeleted,
            NodeChangeKind::DataChanged => EventType::NodeDataChanged,
        };
        Some((first.zxid, event))
    }

    fn check_event(&mut self, conn: ConnId, zxid: Zxid, path: &str, event: EventType) {
        let seen = self
            .last_replies
            .get(&conn)
            .map_or(Zxid::ZERO, |seen| seen.1);
        assert!(
            seen < zxid,
            "the event of {path} at {zxid} comes after a reply at {seen}"
        );
        let armed = self.watches.remove(&(conn, path.to_string()));
        let armed = armed.expect("events are sent only for watched znodes");
        assert_eq!(self.first_change(path, armed), Some((zxid, event)));
    }

    fn check_no_event_is_late(&self, conn: ConnId, zxid: Zxid) {
        for ((_, path), &armed) in self.watches.iter().filter(|((armed, _), _)| *armed == conn) {
            let change = self.first_change(path, armed);
            assert!(
                change.is_none_or(|(at, _)| at > zxid),
                "{path} is watched since {armed}, but there was no event of {change:?} before \
                 the reply at {zxid}"
            );
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    #[test]
    fn replies_match_those_of_the_model(scene in random_scenario()) {
        let mut play = scene.start();
        while play.play_next() {}
        // Only a request whose connection has ended may stay without a reply.
        for (_, xid) in play.replies.unanswered() {
            let conn = play.senders[&xid].conn;
            prop_assert!(play.clients.iter().all(|client| client.conn != conn));
        }
        prop_assert!(play.harness.server.is_idle());
        let recovered = play.harness.recover();
        prop_assert_eq!(recovered.digest_mismatches, 0);
        prop_assert_eq!(recovered.tree.digest(), play.harness.server.tree().digest());
    }
}
