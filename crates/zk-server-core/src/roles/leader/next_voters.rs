//! The leader's check of the voters in a requested membership (ADR 11).
//!
//! Every server opens its ports at the addresses of its line, and the others look for it there. A
//! voter with a wrong line is therefore lost to the ensemble, and the quorum may be lost with it. A
//! server that has started with a line has proved that it can open these ports.
//!
//! | The voter is | Condition |
//! |---|---|
//! | new, or an observer so far | It is synchronized, and has started with the requested line |
//! | new, and Apache's server | It is synchronized. It reports no line |
//! | an observer that may learn from a follower | It keeps its addresses |
//! | a voter already | It keeps its hosts, or has started with the requested line |
//!
//! In addition, the voters that are synchronized and keep their ports must be a quorum.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use zk_proto::ServerId;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer, Host, ServerRole};

use super::{Leader, LearnerHandler};
use crate::ReconfigRefusal;
use crate::quorum::Membership;
use crate::roles::member_state::MemberState;

impl Leader {
    /// Applies the [rules](self) to the voters of `next`.
    pub(super) fn check_next_voters(
        &self,
        member: &MemberState,
        next: &EnsembleConfig,
    ) -> Result<(), ReconfigRefusal> {
        let mut ready = BTreeSet::new();
        for (server, line) in next.participants() {
            let is_ready = match member.membership.active().servers().get(&server) {
                Some(old) if old.role() == ServerRole::Participant => {
                    self.check_current_voter(member, server, old, line)?
                }
                as_observer => self.check_new_voter(member, server, as_observer, line)?,
            };
            if is_ready {
                ready.insert(server);
            }
        }
        if Membership::from_config(next).is_quorum_by(|id| ready.contains(&id)) {
            Ok(())
        } else {
            Err(ReconfigRefusal::NoQuorum)
        }
    }

    /// Checks a server that stays a voter. Returns whether the next quorum can rely on it.
    fn check_current_voter(
        &self,
        member: &MemberState,
        server: ServerId,
        old: &EnsembleServer,
        line: &EnsembleServer,
    ) -> Result<bool, ReconfigRefusal> {
        let own_line = if server == member.id {
            Some(&member.settings.own_line)
        } else {
            let learner = self.synced_learner(server);
            learner.and_then(|learner| learner.own_line.as_ref())
        };
        let is_confirmed = own_line.is_some_and(|own_line| confirms(own_line, line));
        if !is_confirmed && !keeps_hosts(old, line) {
            return Err(ReconfigRefusal::HostChanges { server });
        }
        // The server opens other ports only after the commit, and they may be in use.
        let has_ports = is_confirmed || old.addresses() == line.addresses();
        Ok(has_ports && (server == member.id || self.is_followed_by(server)))
    }

    /// Checks a server that becomes a voter. Returns whether the next quorum can rely on it.
    fn check_new_voter(
        &self,
        member: &MemberState,
        server: ServerId,
        as_observer: Option<&EnsembleServer>,
        line: &EnsembleServer,
    ) -> Result<bool, ReconfigRefusal> {
        let Some(learner) = self.synced_learner(server) else {
            let keeps_addresses = as_observer
                .is_some_and(|old| old.addresses() == line.addresses() && keeps_hosts(old, line));
            return if member.settings.has_observer_masters && keeps_addresses {
                Ok(false)
            } else {
                Err(ReconfigRefusal::NotConnected { server })
            };
        };
        match &learner.own_line {
            // An observer acknowledges no proposal. If the quorum needs it, this leader leaves its
            // role at the next ping. The observer then votes, and the next leader commits the
            // reconfig with its history.
            Some(own_line) if confirms(own_line, line) => Ok(self.counts_in_quorum(learner)),
            Some(own_line) => Err(ReconfigRefusal::OtherLine {
                server,
                own_line: Box::new(own_line.clone()),
            }),
            // Apache's observer does not vote in that election. A server that has just become an
            // observer can still be connected as a follower.
            None => Ok(as_observer.is_none() && !learner.is_observer),
        }
    }

    fn synced_learner(&self, server: ServerId) -> Option<&LearnerHandler> {
        let mut learners = self.learners.values();
        learners.find(|learner| learner.server == Some(server) && learner.is_synced())
    }
}

/// Whether a server that has started with `own_line` is known to work with `line`. The role does
/// not matter. A client port that `own_line` lacks may come from the server's other settings. A
/// wildcard can be opened everywhere, and leads no other server to this one.
fn confirms(own_line: &EnsembleServer, line: &EnsembleServer) -> bool {
    let client_ports = [
        (own_line.client_address(), line.client_address()),
        (
            own_line.secure_client_address(),
            line.secure_client_address(),
        ),
    ];
    let has_same_client_ports = client_ports
        .into_iter()
        .all(|(own, requested)| own.is_none() || own == requested);
    let mut addresses = line.addresses().iter();
    let has_wildcard = addresses.any(|address| address.host.is_wildcard());
    own_line.addresses() == line.addresses() && has_same_client_ports && !has_wildcard
}

/// Whether `line` makes the server open ports only on hosts where it has ports with `old`.
fn keeps_hosts(old: &EnsembleServer, line: &EnsembleServer) -> bool {
    let is_peer_host = |host: &Host| peer_hosts(old).any(|known| known == host);
    let is_client_host = |host: &Host| {
        host.is_wildcard() || is_peer_host(host) || client_hosts(old).any(|known| known == host)
    };
    peer_hosts(line).all(is_peer_host) && client_hosts(line).all(is_client_host)
}

fn peer_hosts(line: &EnsembleServer) -> impl Iterator<Item = &Host> {
    line.addresses().iter().map(|address| &address.host)
}

fn client_hosts(line: &EnsembleServer) -> impl Iterator<Item = &Host> {
    let addresses = [line.client_address(), line.secure_client_address()];
    addresses.into_iter().flatten().map(|address| &address.host)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> EnsembleServer {
        line.parse().unwrap()
    }

    #[test]
    fn a_server_confirms_only_the_addresses_with_which_it_has_started() {
        for (own_line, line, expected) in [
            ("a:1:2:observer;a:3", "a:1:2;a:3", true),
            ("a:1:2", "a:1:2;3", true),
            ("a:1:2;3", "a:1:2;3;4", true),
            ("a:1:2;3;4", "a:1:2;3;5", false),
            ("a:1:2;3", "a:1:2", false),
            ("a:1:2", "a:1:2|b:1:2", false),
            ("0.0.0.0:1:2;3", "a:1:2;3", false),
            ("0.0.0.0:1:2;3", "0.0.0.0:1:2;3", false),
        ] {
            let seen = confirms(&parse(own_line), &parse(line));
            assert_eq!(seen, expected, "{own_line} and {line}");
        }
    }

    #[test]
    fn a_line_keeps_its_hosts_if_only_ports_change() {
        for (old, line, expected) in [
            ("a:1:2;b:3", "a:4:5;b:6;b:7", true),
            ("a:1:2;3", "a:1:2;a:3", true),
            ("a:1:2;a:3", "a:1:2;3", true),
            ("a:1:2;3", "b:1:2;3", false),
            ("a:1:2;3", "0.0.0.0:1:2;3", false),
            ("a:1:2;3", "a:1:2;b:3", false),
            ("a:1:2;3", "a:1:2;3;b:4", false),
        ] {
            let seen = keeps_hosts(&parse(old), &parse(line));
            assert_eq!(seen, expected, "{old} and {line}");
        }
    }
}
