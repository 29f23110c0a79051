//! Looking up the addresses of servers.

use std::net::SocketAddr;
use std::{fmt, io};

use async_trait::async_trait;

use crate::net::connect_string::HostPort;

/// Looks up the addresses of a server. The client does this for every attempt to connect, so that
/// servers can move. It tries the addresses in random order, but silent ones last.
///
/// The client uses the system's resolver unless
/// [`ClientBuilder::resolver`](crate::ClientBuilder::resolver) sets another one, for example for a
/// service registry.
///
/// ```
/// # use zk_client::*;
/// use std::{io, net::SocketAddr};
///
/// /// Finds every server on this machine.
/// #[derive(Debug)]
/// struct Loopback;
///
/// #[async_trait]
/// impl Resolve for Loopback {
///     async fn resolve(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
///         Ok(vec![SocketAddr::from(([127, 0, 0, 1], host.port))])
///     }
/// }
///
/// let builder = Client::builder().servers("zk1:2181,zk2:2182").resolver(Loopback);
/// ```
#[async_trait]
pub trait Resolve: fmt::Debug + Send + Sync + 'static {
    /// Returns the present addresses of a host name. After an error or an empty list, the client
    /// uses the previous addresses. Without any, the attempt has failed. A slow lookup continues
    /// while the client tries other addresses. The client drops the future after 30 s.
    async fn resolve(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>>;
}

/// The system's resolver. With the feature `srv`, it looks up SRV records for `dns-srv://` names,
/// and for names that begin with an underscore, such as `_zookeeper._tcp.example.com`.
#[derive(Debug)]
pub(crate) struct SystemResolver;

#[async_trait]
impl Resolve for SystemResolver {
    async fn resolve(&self, host: &HostPort) -> io::Result<Vec<SocketAddr>> {
        let HostPort { host, port } = host.clone();
        #[cfg(feature = "srv")]
        if port == 0 || host.starts_with('_') {
            return super::srv::resolve_srv(&host).await;
        }
        let found = tokio::net::lookup_host((host, port)).await?;
        Ok(found.collect())
    }
}
