//! The operator of an ensemble: adds and removes servers, and makes them voters or observers.

use std::collections::BTreeMap;

use bytes::Bytes;
use zk_model::CONFIG_NODE;
use zk_proto::quorum::{EnsembleConfig, GroupId, Hierarchy, ServerRole};
use zk_proto::{Auth, Reconfig, Request, ServerId, Zxid};

use crate::plan::{server_id_of, server_line};
use crate::random::Random;
use crate::server::SUPER_USER;

/// Authenticates the operator as the super user.
pub(super) fn super_user_auth() -> Request {
    Request::Auth(Auth {
        kind: 0,
        scheme: "digest".into(),
        auth: Bytes::from_static(SUPER_USER.as_bytes()),
    })
}

/// Draws the next request. `members` is the current membership, `servers` the number of all
/// servers.
pub(super) fn draw_request(
    members: &EnsembleConfig,
    servers: usize,
    random: &mut Random,
) -> Request {
    let watch = random.chance(500);
    let mut any = || server_id_of(random.index(servers));
    let (one, other) = (any(), any());
    let mut request = Reconfig {
        joining: None,
        leaving: None,
        new_members: None,
        current_config: Zxid(-1),
    };
    let joins = |id: ServerId, role| Some(format!("server.{id}={}", server_line(id, role)));
    match random.index(12) {
        0..3 => {
            let path = CONFIG_NODE.into();
            return Request::GetData { path, watch };
        }
        3 => return Request::Sync { path: "/".into() },
        4 | 5 => request.leaving = Some(one.to_string()),
        6 | 7 => request.joining = joins(one, ServerRole::Participant),
        8 => request.joining = joins(one, ServerRole::Observer),
        9 => {
            request.leaving = Some(one.to_string());
            request.joining = joins(other, ServerRole::Participant);
        }
        _ => request.new_members = Some(draw_members(servers, random)),
    }
    if random.chance(200) {
        request.current_config = members.version();
    }
    Request::Reconfig(request)
}

/// Draws a membership, as the lines of a configuration.
fn draw_members(servers: usize, random: &mut Random) -> String {
    let (mut members, mut weights) = (BTreeMap::new(), BTreeMap::new());
    for id in (0..servers).map(server_id_of) {
        let (role, weight) = match random.index(10) {
            0 => continue,
            1 => (ServerRole::Observer, 1),
            2..5 => (ServerRole::Participant, 0),
            5 => (ServerRole::Participant, 2),
            _ => (ServerRole::Participant, 1),
        };
        members.insert(id, server_line(id, role));
        weights.insert(id, weight);
    }
    let voters = members
        .values()
        .filter(|server| server.role() == ServerRole::Participant);
    if voters.count() == 0 {
        let first = server_id_of(0);
        members.insert(first, server_line(first, ServerRole::Participant));
        weights.insert(first, 1);
    }
    let hierarchy = random.chance(200).then(|| Hierarchy {
        groups: members.keys().map(|&id| (id, GroupId(id.0 % 3))).collect(),
        weights,
    });
    let config = EnsembleConfig::new(members, hierarchy, Zxid::ZERO).expect("there is a voter");
    let text = config.to_string();
    let lines: Vec<_> = text
        .lines()
        .filter(|line| !line.starts_with("version"))
        .collect();
    lines.join(",")
}
