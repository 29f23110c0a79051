//! Debian's installer writes `127.0.1.1 NAME` into `/etc/hosts`. A member with that name then
//! listens where no other machine can reach it.

use std::net::IpAddr;

use zk_proto::quorum::EnsembleServer;

use crate::config::Config;
use crate::net::resolve;

/// Returns a warning if this member listens on loopback, and another member does not.
pub(crate) async fn find_loopback_name(config: &Config) -> Option<String> {
    let membership = config
        .membership
        .as_ref()
        .filter(|_| !config.quorum.listens_on_all)?;
    let own = first_address(membership.own_server())
        .await
        .filter(IpAddr::is_loopback)?;
    for member in membership.ensemble.servers().values() {
        if first_address(member)
            .await
            .is_some_and(|address| !address.is_loopback())
        {
            return Some(format!(
                "the host of server.{} is the loopback address {own} here, so other members cannot \
                 reach it: set quorumListenOnAllIPs=true, or correct /etc/hosts",
                membership.id
            ));
        }
    }
    None
}

async fn first_address(member: &EnsembleServer) -> Option<IpAddr> {
    let host = &member.addresses().first()?.host;
    let addresses = resolve(host.as_str(), 0).await.ok()?;
    Some(addresses.first()?.ip())
}
