//! Lets empty members notice a server with data that cannot vote yet, because it is loading its
//! data or still runs standalone. This happens when one server grows into an ensemble (ADR 14).

use std::num::NonZeroU32;
use std::time::Duration;

use futures::future::join_all;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tracing::warn;
use zk_proto::quorum::Address;
use zk_proto::{ServerId, Zxid};
use zk_survey::ServerMode;
use zk_tls::TlsContext;

use super::socket;
use crate::config::{ClientPortConfig, Config, ListenAddress, Membership};
use crate::monitoring::probe::query_status;

/// The time limit for looking up the own host.
const BIND_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens the election port for the time in which this server loads its data. Returns `None` on a
/// failure, which the server reports when it opens the port to vote.
pub(crate) async fn occupy_election_port(config: &Config) -> Option<Vec<TcpListener>> {
    let membership = config.membership.as_ref()?;
    let own = membership
        .ensemble
        .servers()
        .get(&membership.id)?
        .addresses();
    let addresses: Vec<_> = own
        .iter()
        .map(|address| address.election_address())
        .collect();
    let bound = socket::bind(
        &addresses,
        config.quorum.listens_on_all,
        Some(NonZeroU32::MIN),
    );
    timeout(BIND_TIMEOUT, bound).await.ok()?.ok()
}

/// Another voter that is a standalone server with data. A voter whose `server.N` line has no
/// client port is expected on the ports of this server.
pub(crate) async fn find_standalone_voter(
    membership: &Membership,
    own: &ClientPortConfig,
) -> Option<ServerId> {
    let secure = own
        .secure
        .as_ref()
        .filter(|_| own.address == ListenAddress::Nowhere);
    // The start has loaded these stores a moment ago.
    let tls = secure.and_then(|_| TlsContext::load(own.tls.for_accepting()).ok());
    let default_port = secure.map_or(own.port, |secure| secure.port);
    let others = membership
        .ensemble
        .participants()
        .filter(|&(id, _)| id != membership.id);
    let probes = others.map(async |(id, server)| {
        let in_line = server.reachable_client_address();
        let Address { host, port } =
            in_line.unwrap_or_else(|| server.address_with_port(default_port));
        let status = query_status(host.as_str(), port, tls.as_ref()).await.ok()?;
        (status.mode == ServerMode::Standalone && status.zxid != Zxid::ZERO).then_some(id)
    });
    let found = join_all(probes).await.into_iter().flatten().next();
    if let Some(id) = found {
        warn!(
            "server {id} runs standalone and has data, so this empty server waits for it: restart \
             server {id} with the server.N lines of the ensemble"
        );
    }
    found
}
