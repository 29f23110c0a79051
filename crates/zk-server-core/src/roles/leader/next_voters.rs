//! The leader's check that a requested membership has a quorum (ADR 11).
//!
//! Every server opens its ports on the hosts of its line, and the others look for it there. A voter
//! with a wrong host is therefore lost to the ensemble. The leader accepts a membership if these
//! voters are a quorum of it:
//!
//! | The voter is | It counts if it is synchronized, and |
//! |---|---|
//! | a voter already | keeps its hosts, or has started with the requested hosts |
//! | a follower without a vote | has started with the requested hosts |
//! | the same, and Apache's server | always, because it reports no line |
//! | an observer | has started with the requested hosts and ports |
//!
//! Two hosts are the same if their names are equal, or resolve to the same address.

use alloc::collections::BTreeSet;
use alloc::string::ToString as _;
use alloc::vec::Vec;

use zk_proto::quorum::{EnsembleConfig, EnsembleServer, Host, ServerAddress, ServerRole};
use zk_proto::{ErrorCode, ServerId};

use super::reconfig::is_loopback;
use super::{Leader, LeaderStage, LearnerHandler};
use crate::quorum::Membership;
use crate::roles::context::RoleContext;
use crate::roles::member_state::MemberState;
use crate::{QuorumEffect, QuorumWarning, ResolvedHosts};

impl Leader {
    /// Decides about the reconfig that waits in the sequencer, unless the decision needs DNS.
    pub(super) fn check_reconfig(&mut self, ctx: &mut RoleContext<'_>) {
        let Some(next) = self.unchecked_reconfig() else {
            return;
        };
        let mut hosts = BTreeSet::new();
        let possible = self.proven_voters(ctx.member, next, |known, requested| {
            if known != requested {
                hosts.extend([known.clone(), requested.clone()]);
            }
            true
        });
        let certain = self.proven_voters(ctx.member, next, Host::eq);
        let zxid = next.version();
        if is_quorum(next, &possible) && !is_quorum(next, &certain) {
            ctx.push_effect(QuorumEffect::ResolveHosts { zxid, hosts });
        } else {
            self.finish_reconfig_check(ctx, &ResolvedHosts::none(zxid));
        }
    }

    /// Makes the transaction of the reconfig that waits in the sequencer, or of its refusal.
    pub(crate) fn finish_reconfig_check(
        &mut self,
        ctx: &mut RoleContext<'_>,
        hosts: &ResolvedHosts,
    ) {
        let next = self.unchecked_reconfig();
        let Some(next) = next.filter(|next| next.version() == hosts.zxid).cloned() else {
            return;
        };
        let voters = self.proven_voters(ctx.member, &next, |known, requested| {
            hosts.are_same(known, requested)
        });
        let LeaderStage::Broadcast(broadcast) = &mut self.stage else {
            unreachable!("only a leader in Broadcast has a sequencer");
        };
        let result = if is_quorum(&next, &voters) {
            let text = next.to_string();
            broadcast.reconfig = Some((next.version(), next));
            Ok(text)
        } else {
            // A reply has only a code, so the reason goes to the log.
            let all = next.participants().map(|(server, _)| server);
            let unproven = all.filter(|server| !voters.contains(server));
            let warning = QuorumWarning::ReconfigRefused(unproven.map(|server| server.0).collect());
            ctx.push_effect(QuorumEffect::Warn(warning));
            Err(ErrorCode::NEW_CONFIG_NO_QUORUM)
        };
        broadcast
            .sequencer
            .finish_reconfig(ctx.replica, result, ctx.now);
    }

    pub(crate) fn unchecked_reconfig(&self) -> Option<&EnsembleConfig> {
        self.sequencer()?.unchecked_reconfig()
    }

    /// The voters of `next` that count, by the [table](self). `is_same_host` receives every pair of
    /// a known and a requested host.
    fn proven_voters(
        &self,
        member: &MemberState,
        next: &EnsembleConfig,
        mut is_same_host: impl FnMut(&Host, &Host) -> bool,
    ) -> BTreeSet<ServerId> {
        let mut voters = BTreeSet::new();
        for (server, line) in next.participants() {
            let Some(known) = self.working_hosts(member, server, line) else {
                continue;
            };
            let mut is_among = |known: &[&Host], requested: &Host| {
                let same = known.iter().filter(|known| is_same_host(known, requested));
                same.count() > 0
            };
            let keeps_peer_hosts = peer_hosts(line).all(|host| is_among(&known.for_peers, host));
            // A server does not restart with a client port on a foreign host.
            let keeps_client_host = client_host(line).is_none_or(|host| {
                host.is_wildcard() || is_loopback(host) || is_among(&known.for_clients, host)
            });
            if keeps_peer_hosts && keeps_client_host {
                voters.insert(server);
            }
        }
        voters
    }

    /// The hosts on which a server is known to work. `None` if it cannot count at all.
    fn working_hosts<'a>(
        &'a self,
        member: &'a MemberState,
        server: ServerId,
        requested: &'a EnsembleServer,
    ) -> Option<WorkingHosts<'a>> {
        let listed = member.membership.active().servers().get(&server);
        let as_voter = listed.filter(|line| line.role() == ServerRole::Participant);
        let own_line = if server == member.id {
            Some(&member.settings.own_line)
        } else {
            let learner = self.synced_learner(server)?;
            // A server that has just become an observer can still be connected as a follower.
            let is_observer = learner.is_observer || listed != as_voter;
            match &learner.own_line {
                _ if !self.counts_in_quorum(learner) => return None,
                // An observer acknowledges no proposal. If the quorum needs it, this leader leaves
                // its role at the next ping. The observer then votes on the ports that it has, and
                // the next leader commits the reconfig. Apache's observer does not vote.
                Some(own_line) if is_observer && !has_same_ports(own_line, requested) => {
                    return None;
                }
                None if is_observer => return None,
                None if as_voter.is_none() => Some(requested),
                own_line => own_line.as_ref(),
            }
        };
        // A running server has bound the addresses in its own line, so it works on those hosts. A
        // wildcard such as 0.0.0.0 does not count, because binding it succeeds on any machine.
        let opened = own_line.into_iter().flat_map(peer_hosts);
        let mut for_peers: Vec<_> = opened.filter(|host| !host.is_wildcard()).collect();
        for_peers.extend(as_voter.into_iter().flat_map(peer_hosts));
        let mut for_clients = for_peers.clone();
        for_clients.extend(own_line.into_iter().chain(as_voter).filter_map(client_host));
        Some(WorkingHosts {
            for_peers,
            for_clients,
        })
    }

    fn synced_learner(&self, server: ServerId) -> Option<&LearnerHandler> {
        let mut learners = self.learners.values();
        learners.find(|learner| learner.server == Some(server) && learner.is_synced())
    }
}

struct WorkingHosts<'a> {
    for_peers: Vec<&'a Host>,
    for_clients: Vec<&'a Host>,
}

fn peer_hosts(line: &EnsembleServer) -> impl Iterator<Item = &Host> {
    line.addresses().iter().map(|address| &address.host)
}

fn client_host(line: &EnsembleServer) -> Option<&Host> {
    line.client_address().map(|address| &address.host)
}

fn is_quorum(config: &EnsembleConfig, voters: &BTreeSet<ServerId>) -> bool {
    Membership::from_config(config).is_quorum_by(|server| voters.contains(&server))
}

fn has_same_ports(first: &EnsembleServer, second: &EnsembleServer) -> bool {
    let ports = |address: &ServerAddress| (address.quorum_port, address.election_port);
    let first_ports = first.addresses().iter().map(ports);
    first_ports.eq(second.addresses().iter().map(ports))
}
