//! Follows the members of the ensemble, as its configuration lists them.

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use tracing::Span;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer};
use zk_proto::{Request, Response};

use crate::command::{DriverCommand, EventSender, ReplySender};
use crate::error::Result;
use crate::net::connect_string::HostPort;
use crate::session::{Reply, SubmittedRequest, WatcherId};

/// The znode with the membership of the ensemble. Its path does not depend on the root of a handle.
pub(crate) const CONFIG_PATH: &str = "/zookeeper/config";

/// The result of one read of the configuration.
pub(crate) enum MembershipUpdate {
    /// The servers with their client ports, and the future of the next change.
    Servers(Vec<HostPort>, BoxFuture<'static, Self>),
    Changed,
    /// The configuration is not available.
    Unavailable,
}

/// The request for the members, and the future of its reply.
pub(crate) fn membership_request(
    uses_tls: bool,
) -> (DriverCommand, BoxFuture<'static, MembershipUpdate>) {
    let (result_sender, reply) = oneshot::channel();
    let (event_sender, event) = oneshot::channel();
    let request = Request::GetData {
        path: CONFIG_PATH.to_owned(),
        watch: true,
    };
    let submission = SubmittedRequest {
        token: ReplySender {
            result_sender,
            cost: 0,
            span: Span::none(),
            timer: None,
        },
        request,
        pinned_generation: None,
        timeout: None,
        watcher: Some(WatcherId::INTERNAL),
        cost: 0,
    };
    let changed = event.map(|event| match event {
        Ok(Ok(_)) => MembershipUpdate::Changed,
        Ok(Err(_)) | Err(_) => MembershipUpdate::Unavailable,
    });
    let known =
        reply.map(
            move |reply| match reply.ok().and_then(|it| parse_members(it, uses_tls)) {
                Some(servers) => MembershipUpdate::Servers(servers, changed.boxed()),
                None => MembershipUpdate::Unavailable,
            },
        );
    let event_sender = Some(EventSender::Once(event_sender));
    (
        DriverCommand::Submit {
            submission,
            event_sender,
        },
        known.boxed(),
    )
}

/// Returns the client ports of all members. Returns `None` if one of them has no client port.
fn parse_members(reply: Result<Reply>, uses_tls: bool) -> Option<Vec<HostPort>> {
    let Response::Data(Some(text), _) = reply.ok()?.response else {
        return None;
    };
    let config = std::str::from_utf8(&text).ok()?.parse::<EnsembleConfig>();
    config
        .ok()?
        .servers()
        .values()
        .map(|server| client_address(server, uses_tls))
        .collect()
}

fn client_address(server: &EnsembleServer, uses_tls: bool) -> Option<HostPort> {
    let client = server.reachable_client_address(uses_tls)?;
    Some(HostPort {
        host: client.host.as_str().trim_matches(['[', ']']).to_owned(),
        port: client.port,
    })
}

#[cfg(test)]
mod tests {
    use zk_proto::{Stat, Xid, Zxid};

    use super::*;

    fn parse_server_list(text: &'static str) -> Option<Vec<String>> {
        let reply = Reply {
            response: Response::Data(Some(text.into()), Stat::default()),
            xid: Xid(1),
            zxid: Zxid(1),
        };
        let servers = parse_members(Ok(reply), false)?;
        Some(servers.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn members_are_listed_with_their_client_ports() {
        let text = "server.1=a:2888:3888:participant;0.0.0.0:2181\n\
                    server.2=[::2]:2888:3888:observer;[::3]:2182\nversion=100000000";
        let expected = ["a:2181", "[0:0:0:0:0:0:0:3]:2182"].map(str::to_owned);
        assert_eq!(parse_server_list(text), Some(expected.to_vec()));
        let without_port = "server.1=a:2888:3888:participant\nversion=0";
        assert_eq!(parse_server_list(without_port), None);
    }
}
