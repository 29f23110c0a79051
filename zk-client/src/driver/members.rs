//! Follows the members of the ensemble, as its configuration lists them.

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::oneshot;
use zk_proto::quorum::{EnsembleConfig, EnsembleServer};
use zk_proto::{Request, Response};

use crate::command::{DriverCommand, EventSender, ReplySender};
use crate::error::{ErrorKind, Result};
use crate::escape::Escaped;
use crate::net::connect_string::HostPort;
use crate::session::{Reply, SubmittedRequest, WatcherId};

/// The znode with the membership of the ensemble. Its path does not depend on the root of a handle.
pub(crate) const CONFIG_PATH: &str = "/zookeeper/config";

/// The result of one read of the configuration.
pub(crate) enum MembershipUpdate {
    /// The servers with their client ports, and the future of the next change.
    Servers(Vec<HostPort>, BoxFuture<'static, Self>),
    /// The client must read the configuration again.
    Changed,
    /// The client stops following the members, and keeps the servers that it knows.
    Unavailable,
}

/// The request for the members, and the future of its reply. A membership contains no TLS ports, so
/// all members are expected at `tls_port`, if there is one.
pub(crate) fn membership_request(
    tls_port: Option<u16>,
) -> (DriverCommand, BoxFuture<'static, MembershipUpdate>) {
    let (result_sender, reply) = oneshot::channel();
    let (event_sender, event) = oneshot::channel();
    let request = Request::GetData {
        path: CONFIG_PATH.to_owned(),
        watch: true,
    };
    let submission = SubmittedRequest {
        token: ReplySender::unmetered(result_sender),
        request: request.into(),
        pinned_generation: None,
        timeout: None,
        watcher: Some(WatcherId::INTERNAL),
        cost: 0,
        is_recoverable: false,
    };
    let command = DriverCommand::Submit {
        submission,
        event_sender: Some(EventSender::Once(event_sender)),
    };

    let changed = event.map(|event| match event {
        Ok(Ok(_)) => MembershipUpdate::Changed,
        Ok(Err(_)) | Err(_) => MembershipUpdate::Unavailable,
    });
    let update = async move {
        let members = match reply.await {
            Ok(Ok(reply)) => parse_members(reply, tls_port),
            Ok(Err(error)) if error.kind() != ErrorKind::Closed => Err(error.to_string()),
            Ok(Err(_)) | Err(_) => return MembershipUpdate::Unavailable,
        };
        match members {
            Ok(servers) => MembershipUpdate::Servers(servers, changed.boxed()),
            Err(reason) => {
                tracing::warn!(
                    target: "zk_client", reason = %Escaped(reason),
                    "cannot follow the members in {CONFIG_PATH}; keeping the known servers"
                );
                MembershipUpdate::Unavailable
            }
        }
    };
    (command, update.boxed())
}

/// Returns the client ports of all members. The error is a text for the operator.
fn parse_members(reply: Reply, tls_port: Option<u16>) -> Result<Vec<HostPort>, String> {
    let Response::Data(Some(data), _) = reply.response else {
        return Err("the znode has no data".to_owned());
    };
    let config = String::from_utf8_lossy(&data).parse::<EnsembleConfig>();
    let config = config.map_err(|error| error.to_string())?;

    let mut members = Vec::new();
    for (id, server) in config.servers() {
        match client_address(server, tls_port) {
            Some(address) => members.push(address),
            None => return Err(format!("server.{id} lists no port for this client")),
        }
    }
    Ok(members)
}

fn client_address(server: &EnsembleServer, tls_port: Option<u16>) -> Option<HostPort> {
    let client = match tls_port {
        Some(port) => server.address_with_port(port),
        None => server.reachable_client_address()?,
    };
    Some(HostPort {
        host: client.host.as_str().trim_matches(['[', ']']).to_owned(),
        port: client.port,
    })
}

#[cfg(test)]
mod tests {
    use zk_proto::{Stat, Xid, Zxid};

    use super::*;

    fn parse_server_list(text: &'static str, tls_port: Option<u16>) -> Option<Vec<String>> {
        let reply = Reply {
            response: Response::Data(Some(text.into()), Stat::default()),
            xid: Xid(1),
            zxid: Zxid(1),
        };
        let servers = parse_members(reply, tls_port).ok()?;
        Some(servers.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn members_are_listed_with_their_client_ports() {
        let text = "server.1=a:2888:3888:participant;0.0.0.0:2181\n\
                    server.2=[::2]:2888:3888:observer;[::3]:2182\nversion=100000000";
        let expected = ["a:2181", "[0:0:0:0:0:0:0:3]:2182"].map(str::to_owned);
        assert_eq!(parse_server_list(text, None), Some(expected.to_vec()));
        let without_port = "server.1=a:2888:3888:participant\nversion=0";
        assert_eq!(parse_server_list(without_port, None), None);
        assert_eq!(
            parse_server_list(without_port, Some(2281)).unwrap(),
            ["a:2281"]
        );
    }
}
