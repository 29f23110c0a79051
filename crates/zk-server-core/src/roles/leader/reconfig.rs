//! The membership that a client's reconfig requests (`PrepRequestProcessor`, 3.9.5).

use alloc::collections::BTreeMap;
use alloc::string::String;

use zk_proto::quorum::{Address, EnsembleConfig, EnsembleServer, Host};
use zk_proto::{ErrorCode, Reconfig, ServerId, Zxid};

/// Returns the membership that `request` makes from `latest_config`. Its version is `zxid`, the
/// zxid of the reconfig's transaction.
///
/// # Errors
/// - BADVERSION if the client expects another version than that of `latest_config`.
/// - BADARGUMENTS if the request is invalid, or leaves fewer than `voters_min` voters.
pub(super) fn next_config(
    latest_config: &EnsembleConfig,
    request: &Reconfig,
    zxid: Zxid,
    voters_min: usize,
) -> Result<EnsembleConfig, ErrorCode> {
    if request.current_config != Zxid(-1) && request.current_config != latest_config.version() {
        return Err(ErrorCode::BAD_VERSION);
    }
    let next = match &request.new_members {
        Some(members) => members.replace(',', "\n").parse().map_err(bad_arguments)?,
        None => apply_incremental(latest_config, request)?,
    };
    let next: EnsembleConfig = next;
    if next.participants().count() < voters_min.max(1) {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    if has_address_conflict(latest_config, &next) {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    Ok(next.with_version(zxid))
}

/// Removes the leaving servers, then adds the joining ones. If the membership has groups and
/// weights, the client must send a complete new membership instead.
fn apply_incremental(
    latest_config: &EnsembleConfig,
    request: &Reconfig,
) -> Result<EnsembleConfig, ErrorCode> {
    if latest_config.hierarchy().is_some() {
        return Err(ErrorCode::BAD_ARGUMENTS);
    }
    let mut servers = latest_config.servers().clone();
    // A shell cuts a line without quotes before its client port. But the lines of an ensemble that
    // serves only TLS have no such port.
    let has_client_ports = servers
        .values()
        .any(|server| server.client_address().is_some());
    for leaving in split_list(request.leaving.as_ref()) {
        servers.remove(&ServerId(leaving.parse().map_err(bad_arguments)?));
    }
    for joining in split_list(request.joining.as_ref()) {
        let (key, line) = joining.split_once('=').ok_or(ErrorCode::BAD_ARGUMENTS)?;
        let id = key.rsplit('.').next().unwrap_or(key).trim();
        let id = ServerId(id.parse().map_err(bad_arguments)?);
        let server: EnsembleServer = line.trim().parse().map_err(bad_arguments)?;
        if has_client_ports && server.client_address().is_none() {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        servers.insert(id, server);
    }
    EnsembleConfig::new(servers, None, latest_config.version()).map_err(bad_arguments)
}

fn split_list(list: Option<&String>) -> impl Iterator<Item = &str> {
    let parts = list.map_or("", String::as_str).split(',').map(str::trim);
    parts.filter(|part| !part.is_empty())
}

/// Whether a new or changed line of `next` has an address that another line of `next` has too.
fn has_address_conflict(latest_config: &EnsembleConfig, next: &EnsembleConfig) -> bool {
    let is_unchanged = |id, server| latest_config.servers().get(id) == Some(server);
    let mut owners = BTreeMap::new();
    for (id, server) in next.servers() {
        for address in exclusive_addresses(server) {
            let earlier = owners.insert(address, (id, server));
            if let Some((other_id, other)) = earlier
                && other_id != id
                && !(is_unchanged(id, server) && is_unchanged(other_id, other))
            {
                return true;
            }
        }
    }
    false
}

/// The addresses of a server that no other server may use
/// (`QuorumServer.excludedSpecialAddresses`). Wildcard addresses do not count, and neither do
/// client addresses on loopback: each machine has its own. Quorum and election addresses on
/// loopback do count, because such servers run on the same machine and share its ports.
fn exclusive_addresses(server: &EnsembleServer) -> impl Iterator<Item = (String, u16)> + '_ {
    let peers = server
        .addresses()
        .iter()
        .flat_map(|address| [address.quorum_address(), address.election_address()]);
    let client = server
        .client_address()
        .filter(|address| !is_loopback(&address.host));
    let all = peers.chain(client.cloned());
    all.filter(|address: &Address| !address.host.is_wildcard())
        .map(|address| (address.host.as_str().into(), address.port))
}

pub(super) fn is_loopback(host: &Host) -> bool {
    let is_address = host.ip().is_some_and(|address| address.is_loopback());
    is_address || host.as_str().eq_ignore_ascii_case("localhost")
}

fn bad_arguments<E>(_: E) -> ErrorCode {
    ErrorCode::BAD_ARGUMENTS
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;
    use alloc::string::ToString as _;
    use alloc::vec::Vec;

    fn server_line(id: i64) -> String {
        format!("server.{id}=h{id}:2888:3888:participant;2181")
    }

    fn current_config() -> EnsembleConfig {
        let lines: Vec<_> = (1..=3).map(server_line).collect();
        format!("{}\nversion=100000000", lines.join("\n"))
            .parse()
            .unwrap()
    }

    fn reconfig_request(
        joining: Option<&str>,
        leaving: Option<&str>,
        members: Option<&str>,
    ) -> Reconfig {
        Reconfig {
            joining: joining.map(String::from),
            leaving: leaving.map(String::from),
            new_members: members.map(String::from),
            current_config: Zxid(-1),
        }
    }

    fn resulting_ids(request: &Reconfig) -> Result<Vec<i64>, ErrorCode> {
        let next = next_config(&current_config(), request, Zxid(0x1_0000_0009), 2)?;
        assert!(next.to_string().ends_with("version=100000009"));
        Ok(next.servers().keys().map(|id| id.0).collect())
    }

    #[test]
    fn servers_join_and_leave() {
        assert_eq!(
            resulting_ids(&reconfig_request(Some(&server_line(4)), None, None)),
            Ok([1, 2, 3, 4].into())
        );
        assert_eq!(
            resulting_ids(&reconfig_request(None, Some("2"), None)),
            Ok([1, 3].into())
        );
        let both = reconfig_request(Some("server.5=h2:2888:3888;2181"), Some("2, 3"), None);
        assert_eq!(resulting_ids(&both), Ok([1, 5].into()));
    }

    #[test]
    fn servers_may_all_listen_for_clients_on_their_own_loopback() {
        for host in ["127.0.0.1", "localhost", "[::1]"] {
            let line = |id| format!("server.{id}=h{id}:2888:3888;{host}:2181");
            let both = reconfig_request(Some(&format!("{},{}", line(3), line(4))), None, None);
            assert_eq!(resulting_ids(&both), Ok([1, 2, 3, 4].into()), "{host}");
        }
    }

    #[test]
    fn a_client_can_send_a_complete_membership() {
        let members = format!("{},{}", server_line(2), server_line(7));
        assert_eq!(
            resulting_ids(&reconfig_request(None, None, Some(&members))),
            Ok([2, 7].into())
        );
    }

    #[test]
    fn invalid_memberships_are_refused() {
        for bad in [
            reconfig_request(Some("server.4=h4:2888:3888"), None, None),
            reconfig_request(Some("server.4"), None, None),
            reconfig_request(Some("server.x=h4:2888:3888;2181"), None, None),
            reconfig_request(Some("server.4=h1:2888:3888;2181"), None, None),
            reconfig_request(None, Some("two"), None),
            reconfig_request(None, Some("1,2"), None),
            reconfig_request(None, None, Some("server.1=nonsense")),
            reconfig_request(None, None, Some(&server_line(1))),
            reconfig_request(None, None, Some("server.1=h1:1:2,server.2=h1:3:2")),
        ] {
            assert_eq!(
                resulting_ids(&bad),
                Err(ErrorCode::BAD_ARGUMENTS),
                "{bad:?}"
            );
        }
    }

    #[test]
    fn a_client_can_require_a_version_of_the_current_membership() {
        let of = |version| Reconfig {
            current_config: Zxid(version),
            ..reconfig_request(None, Some("3"), None)
        };
        assert_eq!(resulting_ids(&of(0x1_0000_0000)), Ok([1, 2].into()));
        assert_eq!(resulting_ids(&of(7)), Err(ErrorCode::BAD_VERSION));
    }

    #[test]
    fn a_membership_with_groups_can_only_be_replaced_as_a_whole() {
        let lines: Vec<_> = (1..=3).map(server_line).collect();
        let text = format!("{}\ngroup.1=1:2:3\nversion=1", lines.join("\n"));
        let grouped: EnsembleConfig = text.parse().unwrap();
        let next = next_config(
            &grouped,
            &reconfig_request(None, Some("3"), None),
            Zxid(9),
            2,
        );
        assert_eq!(next, Err(ErrorCode::BAD_ARGUMENTS));
    }
}
