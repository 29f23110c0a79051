//! Looks up servers in SRV records.

use std::io;
use std::net::SocketAddr;

use futures::future::join_all;
use hickory_resolver::TokioResolver;
use hickory_resolver::proto::rr::RData;
use tracing::debug;

/// Returns the addresses of all servers in the SRV records of a name. The client ignores priorities
/// and weights, because it spreads over all servers.
pub(super) async fn resolve_srv(name: &str) -> io::Result<Vec<SocketAddr>> {
    let resolver = TokioResolver::builder_tokio().map_err(io::Error::other)?;
    resolve_srv_with(&resolver.build().map_err(io::Error::other)?, name).await
}

/// Leaves out a server without an address. The name of a stopped pod has none, for example, and the
/// other servers still work.
async fn resolve_srv_with(resolver: &TokioResolver, name: &str) -> io::Result<Vec<SocketAddr>> {
    let records = resolver.srv_lookup(name).await.map_err(io::Error::other)?;
    let services = records
        .answers()
        .iter()
        .filter_map(|record| match &record.data {
            RData::SRV(service) => Some((service.target.clone(), service.port)),
            _ => None,
        });
    let (hosts, ports): (Vec<_>, Vec<_>) = services.unzip();
    let found = join_all(hosts.into_iter().map(|host| resolver.lookup_ip(host))).await;

    let mut addresses = Vec::new();
    for (found, port) in found.into_iter().zip(ports) {
        match found {
            Ok(found) => addresses.extend(found.iter().map(|ip| SocketAddr::new(ip, port))),
            Err(error) => debug!(name, %error, "a server in the SRV records has no address"),
        }
    }
    Ok(addresses)
}

#[cfg(test)]
mod tests {
    use hickory_resolver::config::{NameServerConfig, ResolverConfig};
    use hickory_resolver::net::runtime::TokioRuntimeProvider;
    use hickory_resolver::proto::op::Message;
    use hickory_resolver::proto::rr::rdata::{A, SRV};
    use hickory_resolver::proto::rr::{Record, RecordType};
    use tokio::net::UdpSocket;

    use super::*;

    /// A name server with two SRV records. Only the second one's host has an address.
    async fn serve_dns(socket: UdpSocket) {
        let service = |port, host: &str| RData::SRV(SRV::new(0, 0, port, host.parse().unwrap()));
        let mut buffer = [0; 512];
        loop {
            let (length, peer) = socket.recv_from(&mut buffer).await.unwrap();
            let request = Message::from_vec(buffer.split_at(length).0).unwrap();
            let query = request.queries.first().unwrap().clone();
            let answers = match (query.query_type, &*query.name.to_ascii()) {
                (RecordType::SRV, _) => vec![service(1, "down.zk."), service(2, "up.zk.")],
                (RecordType::A, "up.zk.") => vec![RData::A(A::new(127, 0, 0, 2))],
                _ => Vec::new(),
            };
            let record = |data| Record::from_rdata(query.name.clone(), 60, data);
            let mut reply = request.into_response();
            reply.add_answers(answers.into_iter().map(record));
            let reply = reply.to_vec().unwrap();
            socket.send_to(&reply, peer).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_server_without_an_address_does_not_hide_the_others() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        tokio::spawn(serve_dns(socket));
        let mut server = NameServerConfig::udp(address.ip());
        server.connections.first_mut().unwrap().port = address.port();
        let config = ResolverConfig::from_name_servers(vec![server]);
        let resolver = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
        let resolver = resolver.build().unwrap();
        let found = resolve_srv_with(&resolver, "_zookeeper._tcp.zk.").await;
        assert_eq!(found.unwrap(), ["127.0.0.2:2".parse().unwrap()]);
    }
}
