//! The election port: the shell around the core's
//! [`ElectionLinks`](zk_server_core::election::links::ElectionLinks).

use bytes::{Bytes, BytesMut};
use zk_proto::quorum::{
    Address, ElectionMessage, Host, InitialMessage, InitialMessageFormat, NOTIFICATION_BYTES_MAX,
    Notification,
};
use zk_proto::{ServerId, split_frame};
use zk_server_core::election::links::{AcceptDecision, DialDecision, LinkEffect, LinkId};
use zk_server_core::{Input, QuorumInput};

use super::SimServer;
use super::process::RemotePeer;
use crate::context::SimContext;
use crate::net::{ConnNumber, ConnPurpose, ConnSide};
use crate::schedule::take_due_wakeup;

impl SimServer {
    fn election_address(&self) -> Address {
        let host = format!("10.0.0.{}", self.id.0);
        Address {
            host: Host::parse(&host).expect("an IP address"),
            port: 3888,
        }
    }

    /// Carries out the effects of the links.
    pub(super) fn apply_link_effects(&mut self, ctx: &mut SimContext) {
        loop {
            let Some(process) = &mut self.process else {
                return;
            };
            let Some(effect) = process.links.next_effect() else {
                return;
            };
            match effect {
                LinkEffect::Dial { peer, .. } => {
                    let machine = usize::try_from(peer.0 - 1).expect("an id of the ensemble");
                    let conn = ctx.dial(
                        self.index.into(),
                        machine,
                        ConnPurpose::Election { to: peer.0 },
                    );
                    process
                        .connections
                        .insert(conn, RemotePeer::ElectionOutbound { peer });
                }
                LinkEffect::Write {
                    peer,
                    link,
                    message,
                } => {
                    if let ElectionMessage::Vote(vote) = &message {
                        ctx.trace_server(self.index, || describe_vote(peer, vote));
                    }
                    let mut frame = BytesMut::new();
                    message.encode_frame(&mut frame);
                    process.queue_bytes(conn_of_link(link), &frame);
                    process.links.on_written(peer, link);
                }
                LinkEffect::Close { link } => {
                    let conn = conn_of_link(link);
                    if let Some(end) = process.connections.remove(&conn) {
                        ctx.close(conn, end.side(), false);
                    }
                }
                LinkEffect::Up { peer } => {
                    self.handle_input(ctx, Input::Quorum(QuorumInput::VoterConnected(peer)));
                }
                LinkEffect::Down { peer } => {
                    self.handle_input(ctx, Input::Quorum(QuorumInput::VoterDisconnected(peer)));
                }
                LinkEffect::Unreachable { peer } => {
                    self.handle_input(ctx, Input::Quorum(QuorumInput::VoterUnreachable(peer)));
                }
            }
        }
    }

    pub(crate) fn on_links_tick(&mut self, ctx: &mut SimContext) {
        let process = self.process.as_mut().expect("it is up");
        if !take_due_wakeup(&mut process.links_tick_at, ctx.now) {
            return;
        }
        let now = self.clock.now(ctx.now).monotonic;
        process.links.on_tick(now);
        self.finish_input_handling(ctx);
    }

    pub(super) fn on_vote_link_dialled(&mut self, ctx: &mut SimContext, conn: ConnNumber, to: i64) {
        let now = self.clock.now(ctx.now).monotonic;
        let address = self.election_address();
        let Some(process) = &mut self.process else {
            return;
        };
        let dialled = process
            .links
            .on_dialled(now, ServerId(to), LinkId(conn.into()));
        let initial = || {
            let mut bytes = BytesMut::new();
            let message = InitialMessage {
                form: InitialMessageFormat::V1,
                server: self.id,
                addresses: vec![address],
            };
            message.encode(&mut bytes);
            bytes.freeze()
        };
        match dialled {
            DialDecision::Keep => ctx.send(conn, ConnSide::Dialler, initial()),
            DialDecision::Announce => {
                ctx.send(conn, ConnSide::Dialler, initial());
                process.connections.remove(&conn);
                ctx.close(conn, ConnSide::Dialler, true);
            }
            DialDecision::Drop => {
                process.connections.remove(&conn);
                ctx.close(conn, ConnSide::Dialler, true);
            }
        }
        self.finish_input_handling(ctx);
    }

    pub(super) fn on_vote_link_failed(&mut self, ctx: &mut SimContext, to: i64) {
        let now = self.clock.now(ctx.now).monotonic;
        let process = self.process.as_mut().expect("it is up");
        process.links.on_dial_failed(now, ServerId(to));
        self.finish_input_handling(ctx);
    }

    pub(super) fn on_vote_link_ended(
        &mut self,
        ctx: &mut SimContext,
        conn: ConnNumber,
        peer: Option<ServerId>,
    ) {
        let now = self.clock.now(ctx.now).monotonic;
        let process = self.process.as_mut().expect("it is up");
        if let Some(peer) = peer {
            process.links.on_closed(now, peer, LinkId(conn.into()));
        }
        self.finish_input_handling(ctx);
    }

    pub(super) fn read_votes(&mut self, ctx: &mut SimContext, conn: ConnNumber) {
        loop {
            let Some(process) = &self.process else {
                return;
            };
            let Some(&end) = process.connections.get(&conn) else {
                return;
            };
            let (RemotePeer::ElectionOutbound { peer }
            | RemotePeer::ElectionInbound { peer: Some(peer) }) = end
            else {
                if self.read_initial_message(ctx, conn) {
                    continue;
                }
                return;
            };
            let Some(input) = ctx.net.unread_bytes(conn, end.side()) else {
                return;
            };
            let frame = split_frame(input, NOTIFICATION_BYTES_MAX);
            let Some(frame) = frame.expect("servers send well-formed frames") else {
                return;
            };
            self.on_frame(ctx, conn, peer, &frame);
        }
    }

    fn on_frame(&mut self, ctx: &mut SimContext, conn: ConnNumber, from: ServerId, frame: &Bytes) {
        let process = self.process.as_ref().expect("it is up");
        if !process.links.is_current(from, LinkId(conn.into())) {
            return;
        }
        let input = match ElectionMessage::decode(frame).expect("servers send valid frames") {
            ElectionMessage::Vote(notification) => {
                Input::Quorum(QuorumInput::Vote { from, notification })
            }
            ElectionMessage::Heartbeat(heartbeat) => {
                let end = process.end_of(process.core.link_to(from));
                Input::Heartbeat {
                    from,
                    heartbeat,
                    received_bytes: end.map(|(conn, side)| ctx.net.received_bytes(conn, side)),
                }
            }
        };
        self.handle_input(ctx, input);
    }

    /// Reads the first message of a peer that has connected. Returns whether the peer has
    /// identified itself and the connection is kept.
    fn read_initial_message(&mut self, ctx: &mut SimContext, conn: ConnNumber) -> bool {
        let now = self.clock.now(ctx.now).monotonic;
        let Some(input) = ctx.net.unread_bytes(conn, ConnSide::Acceptor) else {
            return false;
        };
        let initial = InitialMessage::split_from(input);
        let Some(initial) = initial.expect("servers send well-formed messages") else {
            return false;
        };
        let process = self.process.as_mut().expect("it is up");
        let link = LinkId(conn.into());
        let accepted = process
            .links
            .on_accepted(now, link, initial.server, initial.addresses);
        let is_kept = match accepted {
            AcceptDecision::Keep(peer) => {
                process
                    .connections
                    .insert(conn, RemotePeer::ElectionInbound { peer: Some(peer) });
                true
            }
            AcceptDecision::CallBack | AcceptDecision::Refuse(_) => {
                process.connections.remove(&conn);
                ctx.close(conn, ConnSide::Acceptor, true);
                false
            }
        };
        self.finish_input_handling(ctx);
        is_kept
    }
}

fn describe_vote(to: ServerId, vote: &Notification) -> String {
    let (state, leader, zxid) = (vote.state, vote.leader, vote.zxid);
    let (epoch, round) = (vote.peer_epoch, vote.round);
    format!("  votes to {to}: {state:?} {leader} {zxid} epoch {epoch} round {round}")
}

fn conn_of_link(link: LinkId) -> ConnNumber {
    ConnNumber::try_from(link.0).expect("links are numbered in 32 bits")
}
