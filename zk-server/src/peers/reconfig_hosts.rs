//! Resolves the hosts of a reconfig, so that the leader recognizes two names of one machine.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use tokio::time::timeout;
use zk_proto::Zxid;
use zk_proto::quorum::Host;
use zk_server_core::ResolvedHosts;

use super::{FromPeer, PeerContext};
use crate::limits::log_limit::warn_limited;
use crate::mutex::lock;

/// The time limit for all look-ups of one period. Writes and pings wait meanwhile. After the limit,
/// the leader compares only the names.
const LOOKUPS_TIMEOUT: Duration = Duration::from_millis(500);
const BUDGET_PERIOD: Duration = Duration::from_secs(2);
/// Each look-up occupies a thread.
const PARALLEL_LOOKUPS_MAX: usize = 16;

/// Keeps a series of reconfigs from stalling the leader while DNS is slow.
#[derive(Debug, Default)]
pub(super) struct LookupBudget {
    period_end: Duration,
    spent: Duration,
}

impl LookupBudget {
    fn remaining(&mut self, now: Duration) -> Duration {
        if now >= self.period_end {
            self.period_end = now + BUDGET_PERIOD;
            self.spent = Duration::ZERO;
        }
        LOOKUPS_TIMEOUT.saturating_sub(self.spent)
    }
}

impl PeerContext {
    /// Resolves the hosts in the background, and sends the result to the loop.
    pub(crate) fn resolve_reconfig_hosts(self: &Arc<Self>, zxid: Zxid, hosts: BTreeSet<Host>) {
        let peers = Arc::clone(self);
        self.spawn(async move {
            let mut resolved = ResolvedHosts::none(zxid);
            // A certificate or a principal may lack the other name of its machine.
            if !peers.authenticates_host_names() {
                let start = peers.clock.elapsed();
                let limit = lock(&peers.lookup_budget).remaining(start);
                let lookups = peers.resolve_into(&mut resolved, hosts);
                if limit.is_zero() || timeout(limit, lookups).await.is_err() {
                    warn_limited!("DNS is too slow to compare the hosts of a reconfig");
                }
                lock(&peers.lookup_budget).spent += peers.clock.elapsed() - start;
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
                Err(error) => warn_limited!(%host, %error, "cannot resolve a host of a reconfig"),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_lookups_take_only_a_part_of_each_period() {
        let mut budget = LookupBudget::default();
        budget.spent = budget.remaining(Duration::ZERO);
        assert_eq!(budget.remaining(LOOKUPS_TIMEOUT), Duration::ZERO);
        assert_eq!(budget.remaining(BUDGET_PERIOD), LOOKUPS_TIMEOUT);
    }
}
