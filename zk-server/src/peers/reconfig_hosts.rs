//! Resolves the hosts of a reconfig, so that the leader recognizes two names of one machine.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::timeout;
use tracing::warn;
use zk_proto::Zxid;
use zk_proto::quorum::Host;
use zk_server_core::ResolvedHosts;

use super::{FromPeer, PeerContext};

/// The time limit for all look-ups together. Writes wait meanwhile.
const LOOKUPS_TIMEOUT: Duration = Duration::from_millis(500);
/// Each look-up occupies a thread.
const PARALLEL_LOOKUPS_MAX: usize = 16;

impl PeerContext {
    /// Resolves the hosts in the background, and sends the result to the loop.
    pub(crate) fn resolve_reconfig_hosts(self: &Arc<Self>, zxid: Zxid, hosts: BTreeSet<Host>) {
        let peers = Arc::clone(self);
        self.spawn(async move {
            let mut resolved = ResolvedHosts::none(zxid);
            // A certificate or a principal may lack the other name of its machine.
            if !peers.authenticates_host_names() {
                let lookups = peers.resolve_into(&mut resolved, hosts);
                if timeout(LOOKUPS_TIMEOUT, lookups).await.is_err() {
                    warn!(
                        "DNS has not resolved all hosts of a reconfig within {LOOKUPS_TIMEOUT:?}"
                    );
                }
            }
            // The loop reads only this channel while writes wait. It may have ended.
            _ = peers
                .from_election
                .send(FromPeer::HostsResolved(resolved))
                .await;
        });
    }

    async fn resolve_into(&self, resolved: &mut ResolvedHosts, hosts: BTreeSet<Host>) {
        let mut lookups = futures::stream::iter(hosts)
            .map(|host| async { (self.resolver.resolve(host.as_str()).await, host) })
            .buffer_unordered(PARALLEL_LOOKUPS_MAX);
        while let Some((result, host)) = lookups.next().await {
            match result {
                Ok(addresses) => {
                    let first = addresses.first().map(|address| (host, address.ip()));
                    resolved.addresses.extend(first);
                }
                Err(error) => warn!(%host, %error, "cannot resolve a host of a reconfig"),
            }
        }
    }
}
