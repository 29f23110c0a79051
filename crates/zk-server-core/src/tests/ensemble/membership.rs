//! Members of the ensemble, and requests to change them.

use zk_proto::quorum::{EnsembleServer, LearnerInfo, PROTOCOL_VERSION};

use super::*;

/// The line of a voter in a membership.
pub(super) fn participant_line(id: ServerId) -> String {
    server_line(id, "participant")
}

/// The line of an observer in a membership.
pub(super) fn observer_line(id: ServerId) -> String {
    server_line(id, "observer")
}

/// The line with which a server starts.
pub(super) fn own_line(id: ServerId) -> EnsembleServer {
    let line = participant_line(id);
    line.split_once('=').unwrap().1.parse().unwrap()
}

fn server_line(id: ServerId, role: &str) -> String {
    let ports = [2000, 3000, 4000].map(|base| base + id.0);
    let [quorum, election, client] = ports;
    format!("server.{id}=127.0.0.1:{quorum}:{election}:{role};{client}")
}

/// The description with which a learner introduces itself to a leader.
pub(super) fn learner_info(server: ServerId) -> LearnerInfo {
    LearnerInfo {
        history: None,
        has_clients: false,
        own_line: None,
        server,
        protocol_version: PROTOCOL_VERSION,
        config_version: Zxid::ZERO,
    }
}

pub(super) fn add_voter_request(id: ServerId) -> Request {
    reconfig_request(Some(&participant_line(id)), None)
}

pub(super) fn remove_server_request(id: ServerId) -> Request {
    reconfig_request(None, Some(&id.to_string()))
}

/// An ensemble in which every client may change the membership.
pub(super) fn with_reconfig_enabled(voters: i64, observers: i64) -> CoreEnsemble {
    let mut ensemble = CoreEnsemble::new(voters, observers);
    ensemble.core_config.reconfig_enabled = true;
    ensemble.core_config.skip_acl = true;
    ensemble.restart_all();
    ensemble
}

impl CoreEnsemble {
    /// Checks that these servers are the voters in the memberships of all running servers, and that
    /// they can commit a write.
    pub(super) fn assert_voters(&mut self, ids: &[i64]) {
        let leader = self.leader();
        let mut client = self.connect(leader);
        let path = format!("/written-by-{}", self.last_id);
        self.create(&mut client, &path);
        self.assert_converged();
        for id in self.ids().into_iter().filter(|&id| self.is_up(id)) {
            let config = self.disk(id).config.as_ref().unwrap();
            let voters: Vec<_> = config.participants().map(|(id, _)| id.0).collect();
            assert_eq!(voters, ids, "{id}");
            let text = self.core(id).tree().get("/zookeeper/config").unwrap();
            assert_eq!(text.data(), Some(config.to_string().as_bytes()), "{id}");
        }
    }

    /// Like [`assert_voters`](Self::assert_voters), for all servers but one.
    pub(super) fn assert_voters_without(&mut self, removed: ServerId) {
        let rest: Vec<_> = self.ids_except(removed).iter().map(|id| id.0).collect();
        self.assert_voters(&rest);
    }
}
