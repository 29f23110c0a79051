//! The links between the servers.

use zk_proto::TxnHeader;
use zk_proto::quorum::{Packet, split_packet};

use super::*;

const PACKET_BYTES_MAX: usize = 1 << 20;

/// Data in flight on a link.
pub(super) enum LinkData {
    Packets(Bytes),
    Snapshot(Vec<LoggedTxn>),
    /// The other end closed the link.
    Close,
}

impl CoreEnsemble {
    pub(super) fn can_reach(&self, from: ServerId, to: ServerId) -> bool {
        let partition = &self.faults.partition;
        self.is_up(from) && self.is_up(to) && partition.contains(&from) == partition.contains(&to)
    }

    /// Breaks every link of a server, and its connections to the election ports of the others.
    pub(super) fn break_links(&mut self, id: ServerId) {
        self.votes.retain(|(from, to, _)| *from != id && *to != id);
        for other in self.ids_except(id) {
            if self.is_up(other) {
                self.handle_quorum_input(other, QuorumInput::VoterDisconnected(id));
                self.handle_quorum_input(other, QuorumInput::VoterUnreachable(id));
                self.handle_quorum_input(id, QuorumInput::VoterDisconnected(other));
                self.handle_quorum_input(id, QuorumInput::VoterUnreachable(other));
            }
        }
        let broken: Vec<_> = self
            .links
            .iter()
            .filter_map(|(&link, &(learner, leader))| {
                [learner, leader].contains(&id).then_some(link)
            })
            .collect();
        for link in broken {
            self.break_link(link);
        }
    }

    pub(super) fn break_link(&mut self, link: QuorumLink) {
        let Some((learner, leader)) = self.links.remove(&link) else {
            return;
        };
        self.in_flight.retain(|(on, _, _)| *on != link);
        for end in [learner, leader] {
            self.handle_quorum_input(end, QuorumInput::Closed(link));
        }
    }

    /// Cuts a server off from all others. It continues to run.
    pub(super) fn isolate(&mut self, id: ServerId) {
        self.break_links(id);
        self.faults.isolated.insert(id);
    }

    /// Ends the isolation of a server.
    pub(super) fn rejoin(&mut self, id: ServerId) {
        self.faults.isolated.remove(&id);
        self.faults.partition.remove(&id);
        self.connect_election_links(id);
    }

    /// Connects the election port of a server with those of all servers that it reaches.
    pub(super) fn connect_election_links(&mut self, id: ServerId) {
        for other in self.ids_except(id) {
            if self.can_reach(id, other) {
                self.handle_quorum_input(id, QuorumInput::VoterConnected(other));
                self.handle_quorum_input(other, QuorumInput::VoterConnected(id));
            }
        }
    }

    pub(super) fn send_vote(&mut self, from: ServerId, to: ServerId, notification: Notification) {
        let members = notification.config.as_ref().unwrap();
        if let Some(active_config) = &self.disk(from).config {
            assert_eq!(*members, active_config.to_string(), "the active membership");
        }
        if self.can_reach(from, to) {
            self.votes
                .push_back((from, to, ElectionMessage::Vote(notification)));
        }
    }

    /// Opens a link from a learner to a leader, if the network allows it.
    pub(super) fn dial(
        &mut self,
        learner: ServerId,
        to: ServerId,
        port: LearnerPort,
        attempt: u64,
    ) {
        if self.faults.drops_dials == Some(to) {
            return;
        }
        if self.can_reach(learner, to) && self.faults.unreachable != Some(to) {
            let link = self.new_link(learner, to);
            self.handle_quorum_input(learner, QuorumInput::Dialled { attempt, link });
            self.handle_quorum_input(to, QuorumInput::Accepted { link, port });
        } else {
            self.handle_quorum_input(learner, QuorumInput::DialFailed { attempt });
        }
    }

    pub(super) fn new_link(&mut self, learner: ServerId, leader: ServerId) -> QuorumLink {
        self.last_id += 1;
        let link = QuorumLink(self.last_id);
        self.links.insert(link, (learner, leader));
        link
    }

    /// The link on which a server learns.
    pub(super) fn link_of(&self, learner: ServerId) -> QuorumLink {
        let mut links = self.links.iter();
        let link = links.find_map(|(link, (of, _))| (*of == learner).then_some(*link));
        link.expect("the server has a link to its leader")
    }

    /// Sends data from one end of a link to the other.
    pub(super) fn send_on_link(&mut self, link: QuorumLink, from: ServerId, data: LinkData) {
        if let Some(&(learner, leader)) = self.links.get(&link) {
            let to = if learner == from { leader } else { learner };
            self.in_flight.push_back((link, to, data));
        }
    }

    /// Sends a learner the leader's transactions up to this one as a snapshot.
    pub(super) fn send_snapshot(&mut self, leader: ServerId, link: QuorumLink, last: Zxid) {
        let disk = self.disk(leader);
        let mut txns = disk.history();
        txns.extend(disk.unflushed.iter().cloned());
        txns.retain(|(zxid, _)| *zxid <= last);
        let mut repeated = BytesMut::new();
        let first = txns.len().saturating_sub(self.faults.repeated_txns);
        for (zxid, record) in txns.iter().skip(first).cloned() {
            FromLeader::Proposal { zxid, record }.encode(&mut repeated);
            FromLeader::Commit { zxid }.encode(&mut repeated);
        }
        self.send_on_link(link, leader, LinkData::Snapshot(txns));
        self.send_on_link(link, leader, LinkData::Packets(repeated.freeze()));
    }

    /// Sends a follower the proposal and the commit of this transaction, as if its leader had made
    /// the transaction from a client's request.
    pub(super) fn inject_committed_txn(
        &mut self,
        client: &EnsembleClient,
        xid: Xid,
        op: OpCode,
        txn: Txn,
    ) {
        let zxid = self.core(client.server).last_zxid().next();
        let header = TxnHeader {
            session: client.session,
            cxid: xid,
            zxid,
            time_ms: self.now.wall_ms,
            op,
        };
        let digest = None;
        let made = TxnRecord {
            header,
            txn,
            digest,
        };
        let record = made.to_bytes();
        let link = self.link_of(client.server);
        let packets = vec![
            FromLeader::Proposal { zxid, record },
            FromLeader::Commit { zxid },
        ];
        self.handle_quorum_input(client.server, QuorumInput::FromLeader { link, packets });
    }

    pub(super) fn close_link(&mut self, link: QuorumLink, by: ServerId) {
        if self.links.contains_key(&link) {
            // This end no longer reads the packets in flight to it.
            self.in_flight
                .retain(|(on, to, _)| *on != link || *to != by);
            self.send_on_link(link, by, LinkData::Close);
            self.handle_quorum_input(by, QuorumInput::Closed(link));
        }
    }

    /// Ends the loss of packets.
    pub(super) fn heal_routes(&mut self) {
        self.faults.lossy_routes.clear();
        self.faults.stuck_sender = None;
        self.in_flight.extend(self.faults.lost_data.drain(..));
    }

    /// Delivers the next vote or packet. Returns whether there was one.
    pub(super) fn deliver_next(&mut self) -> bool {
        if let Some((from, to, message)) = self.votes.pop_front() {
            if self.can_reach(from, to) && !self.faults.lossy_routes.contains(&(from, to)) {
                self.deliver_to_election_port(from, to, message);
            }
            return true;
        }
        let is_overtaking = |(link, ..): &(QuorumLink, ServerId, LinkData)| {
            self.links
                .get(link)
                .is_some_and(|&(learner, _)| Some(learner) == self.faults.fastest_learner)
        };
        let next = self.in_flight.iter().position(is_overtaking).unwrap_or(0);
        let Some((link, to, data)) = self.in_flight.remove(next) else {
            return false;
        };
        let is_lost = |&(learner, leader): &(ServerId, ServerId)| {
            let from = if learner == to { leader } else { learner };
            self.faults.lossy_routes.contains(&(from, to)) || self.faults.stuck_sender == Some(from)
        };
        match data {
            _ if self.links.get(&link).is_some_and(is_lost) => {
                self.faults.lost_data.push((link, to, data))
            }
            LinkData::Packets(bytes) => self.deliver(link, to, &bytes),
            LinkData::Snapshot(_) if self.faults.delays_snapshots => {
                self.delayed_snapshots.push((link, to, data));
            }
            LinkData::Snapshot(txns) => self.install_snapshot(to, txns),
            LinkData::Close => {
                self.links.remove(&link);
                self.handle_quorum_input(to, QuorumInput::Closed(link));
            }
        }
        true
    }

    /// Delivers votes and packets until the next one is a learner's ACKEPOCH.
    pub(super) fn deliver_until_ack_epoch(&mut self) {
        let is_ack = |packet: &FromLearner| matches!(packet, FromLearner::AckEpoch { .. });
        loop {
            if let Some((link, to, LinkData::Packets(bytes))) = self.in_flight.front()
                && self.votes.is_empty()
                && self.links.get(link).is_some_and(|(_, master)| master == to)
                && split_packets(bytes).iter().any(is_ack)
            {
                return;
            }
            assert!(self.deliver_next(), "a learner acknowledges the epoch");
        }
    }

    fn deliver_to_election_port(&mut self, from: ServerId, to: ServerId, message: ElectionMessage) {
        match message {
            ElectionMessage::Vote(mut notification) => {
                if self.faults.omits_membership {
                    notification.config = None;
                }
                if self.faults.poses_as_apache == Some(from) {
                    notification.history = None;
                }
                self.handle_quorum_input(to, QuorumInput::Vote { from, notification });
            }
            ElectionMessage::Heartbeat(_) if self.faults.drops_heartbeats => {}
            ElectionMessage::Heartbeat(mut heartbeat) => {
                heartbeat.sent_bytes = u64::from(self.faults.stuck_sender == Some(from));
                let input = Input::Heartbeat {
                    from,
                    heartbeat,
                    received_bytes: self.core(to).link_to(from).map(|_| 0),
                };
                self.handle_input(to, input);
            }
        }
    }

    fn deliver(&mut self, link: QuorumLink, to: ServerId, bytes: &Bytes) {
        let Some(&(learner, leader)) = self.links.get(&link) else {
            return;
        };
        let silent = &self.faults.silent;
        if silent.contains(&learner) || silent.contains(&leader) {
            return;
        }
        let input = if learner == to {
            let mut packets = split_packets(bytes);
            self.assert_commits_were_proposed(link, &packets);
            self.apply_faults(to, &mut packets);
            QuorumInput::FromLeader { link, packets }
        } else {
            let mut packets = split_packets(bytes);
            if let Some(
                FromLearner::FollowerInfo {
                    info: Some(info), ..
                }
                | FromLearner::ObserverInfo {
                    info: Some(info), ..
                },
            ) = packets.first_mut()
                && [
                    self.faults.omits_history_report,
                    self.faults.poses_as_apache,
                ]
                .contains(&Some(learner))
            {
                info.history = None;
            }
            QuorumInput::FromLearner { link, packets }
        };
        self.handle_quorum_input(to, input);
    }

    /// Changes the packets for a learner as the faults demand.
    fn apply_faults(&self, learner: ServerId, packets: &mut Vec<FromLeader>) {
        match packets.first_mut() {
            Some(FromLeader::LeaderInfo { has_extensions, .. }) => {
                *has_extensions &= !self.faults.lacks_extensions;
            }
            Some(
                FromLeader::Diff { active_config, .. }
                | FromLeader::Trunc { active_config, .. }
                | FromLeader::Snap { active_config, .. },
            ) if self.faults.omits_active_config => *active_config = None,
            _ => {}
        }
        if self.faults.stalled_syncs.contains(&learner) {
            packets.retain(|packet| matches!(packet, FromLeader::LeaderInfo { .. }));
        }
        if self.faults.never_up_to_date == Some(learner) {
            packets.retain(|packet| *packet != FromLeader::UpToDate);
        }
    }

    /// Checks that each transaction that is committed between NEWLEADER and UPTODATE was also
    /// proposed there.
    fn assert_commits_were_proposed(&mut self, link: QuorumLink, packets: &[FromLeader]) {
        for packet in packets {
            let proposed = self.proposed.get_mut(&link);
            match (packet, proposed) {
                (FromLeader::NewLeader { .. }, _) => {
                    self.proposed.insert(link, BTreeSet::new());
                }
                (FromLeader::UpToDate, _) => {
                    self.proposed.remove(&link);
                }
                (FromLeader::Proposal { zxid, .. }, Some(proposed)) => {
                    proposed.insert(*zxid);
                }
                (FromLeader::Commit { zxid }, Some(proposed)) => {
                    let is_proposed = proposed.contains(zxid);
                    assert!(is_proposed, "{zxid} was not proposed since NEWLEADER");
                }
                _ => {}
            }
        }
    }
}

/// Splits packets that were sent together.
pub(super) fn split_packets<P: Packet>(bytes: &Bytes) -> Vec<P> {
    let mut stream = BytesMut::from(&bytes[..]);
    let mut packets = Vec::new();
    while let Some(packet) = split_packet(&mut stream, PACKET_BYTES_MAX).unwrap() {
        packets.push(packet);
    }
    assert!(stream.is_empty(), "packets are sent whole");
    packets
}
