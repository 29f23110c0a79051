//! Records for a DNS server that resolves the names of registered services.
//!
//! ```text
//!  <base>/web.example.com          "10.0.0.7:80 10.0.0.8:80"      fixed addresses, if any exist
//!  <base>/web.example.com/host-1   {"name":"web.example.com","id":"host-1","address":"10.0.0.1",
//!                                   "port":80,"payload":{"weight":3,"healthy":true}, …}
//! ```
//!
//! A cache follows the tree, and decodes each changed znode into a table of hosts. So a query needs
//! no request, and the names still resolve while no server is reachable.
//!
//! This module contains the records and their order. It does not handle DNS messages, zones or
//! times to live.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use rand::RngExt;
use serde_json::Value;
use tracing::warn;
use zk_client::{AsHandle, Zxid};

use super::host_name::{HostLabels, is_valid_name};
use super::registry::read_instance;
use super::share_of;
use crate::cache::index::{CacheIndex, lock_index};
use crate::cache::node_map::CachedNode;
use crate::cache::znode_cache::{CacheScope, Change, ZnodeCache};
use crate::error::Result;
use crate::layout::ServiceInstance;
use crate::support::arguments::{check_share, invalid_argument};
use crate::support::options::options;

options! {
    /// Options of a [`Ddns`].
    DdnsOptions {
        /// Sets the maximum number of records in an answer. With 1, each answer contains one host,
        /// chosen by weight. So the weights also apply to clients that do not keep the order of the
        /// records. Default: all records.
        max_records(usize): Option<usize> = None;
        /// Sets the largest share of a name's hosts that are left out because they are unhealthy.
        /// If more hosts fail, the health check is probably wrong. Leaving all of them out would
        /// also overload the others. Default: 0.5.
        max_unhealthy_share(f64): f64 = 0.5;
    }
}

/// A type of record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RecordType {
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// Host names with ports.
    Srv,
}

/// A DNS record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Record {
    /// An IPv4 address.
    A(Ipv4Addr),
    /// An IPv6 address.
    Aaaa(Ipv6Addr),
    /// A host and its port, as in RFC 2782.
    #[non_exhaustive]
    Srv {
        /// The priority of the host. Clients use a host with a higher number only if all hosts with
        /// lower numbers fail.
        priority: u16,
        /// The weight of the host among the hosts of the same priority. Clients use a host with a
        /// larger weight more often.
        weight: u16,
        /// The port.
        port: u16,
        /// The name of the host. [`Ddns::lookup`] also resolves this name, unless the instance was
        /// registered with its own host name.
        target: String,
    },
}

/// The services of a [`Registry`](crate::Registry) as DNS names. A DNS server can answer queries
/// from this value without sending a request to ZooKeeper.
/// [The guide](crate::guide::discovery#names-in-dns) shows how to use it.
///
/// A service with the name `web.example.com` has an `A`, `AAAA` or `SRV` record for each instance
/// that is [in service](ServiceInstance::is_in_service). These optional fields of an instance's
/// payload affect the records:
///
/// | Field | Meaning | Default |
/// |---|---|---|
/// | `weight` | how often the host is used, compared with others | 1 |
/// | `priority` | hosts with a higher number are used only if there are no others | 0 |
/// | `healthy` | whether the host works; the host or a health check sets this | `true` |
///
/// This works for every instance that a `Registry`, Curator or Spring Cloud registers. Unhealthy
/// hosts are left out, but never more than
/// [`max_unhealthy_share`](DdnsOptions::max_unhealthy_share) of a service. A crashed instance
/// disappears when its session expires.
///
/// | Query | Answer |
/// |---|---|
/// | `A`, `AAAA` for `web.example.com` | the addresses of its instances |
/// | `SRV` for `web.example.com` or `_http._tcp.web.example.com` | their host names and ports |
/// | `A`, `AAAA` for `host-1.web.example.com` | the address of the instance `host-1` |
///
/// Each instance has a host name of its own. An id is its first label if it consists of at most 63
/// small letters, digits and inner hyphens. Any other id gets hyphens in place of the other
/// characters, and a hash: `Pay_1` becomes `pay-1-` with 16 hexadecimal digits. The short name
/// `pay-1` also resolves while it fits only one instance, but no `SRV` record contains it.
///
/// An `SRV` record has the instance's `port`, or else its `sslPort`. An instance whose address is
/// neither an IP address nor a valid host name is left out with a warning.
///
/// The answers come from [a cache](crate::cache), so they can be a moment behind the registry.
/// Without a connection, the names stay as they are, and they catch up after the reconnect.
///
/// The data of a service's znode can list fixed addresses, such as `10.0.0.7:80 10.0.0.8:80`. They
/// outlast the instances, because a registry creates a persistent znode. If Curator has created the
/// znode, it is a container, which the servers delete after its last instance. Add the fixed hosts
/// of such a service with [`Registry::publish`](crate::Registry::publish) instead.
///
/// ```
/// # use zk_recipes::{discovery::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let web = ServiceInstance::new("web.example.com", "host-1").address("10.0.0.1").port(80);
/// let web = web.payload(serde_json::json!({ "weight": 3 }));
/// Registry::new(&zk, "/ddns").publish(web).await?;
///
/// let names = Ddns::new(&zk, "/ddns");
/// names.ready().await?;
/// let records = names.lookup("web.example.com", RecordType::A);
/// assert_eq!(records, Some(vec![Record::A([10, 0, 0, 1].into())]));
/// # Ok(()) });
/// ```
#[derive(Debug, Clone)]
pub struct Ddns {
    /// The cache, or the error about an invalid option.
    cache: Result<ZnodeCache>,
    options: DdnsOptions,
    names: Arc<Mutex<DnsNames>>,
}

impl Ddns {
    /// Starts to follow the services below `base`.
    #[must_use]
    pub fn new(zk: &impl AsHandle, base: impl Into<String>) -> Self {
        Self::with_options(zk, base, DdnsOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(zk: &impl AsHandle, base: impl Into<String>, options: DdnsOptions) -> Self {
        let base = base.into();
        let check = match options.max_records {
            Some(0) => Err(invalid_argument("max_records", 0, "at least 1")),
            _ => check_share("max_unhealthy_share", options.max_unhealthy_share),
        };
        let names = Arc::new(Mutex::new(DnsNames {
            base: base.clone(),
            hosts: BTreeMap::new(),
        }));
        let cache = match check {
            Ok(()) => Ok(ZnodeCache::with_index(
                zk.as_handle(),
                base,
                CacheScope::Tree,
                names.clone(),
            )),
            Err(error) => Err(error),
        };
        Self {
            cache,
            options,
            names,
        }
    }

    /// Waits until the names are complete. Before that, [`lookup`](Self::lookup) can miss hosts.
    ///
    /// # Errors
    /// An invalid argument or option, or as [`TreeCache::ready`](crate::TreeCache::ready).
    ///
    /// # Cancel safety
    /// Yes.
    pub async fn ready(&self) -> Result<()> {
        self.cache.clone()?.wait_until_synced().await.map(drop)
    }

    /// Waits until a service or an instance is added, removed or changed.
    ///
    /// # Errors
    /// An invalid argument or option, or the reason why the cache of the names has ended, such as a
    /// closed client.
    ///
    /// # Cancel safety
    /// If you drop the future, the next call reports the change.
    pub async fn changed(&mut self) -> Result<()> {
        let cache = self.cache.as_mut().map_err(|error| error.clone())?;
        cache.changed().await
    }

    /// Whether the names may be outdated. See [`TreeCache::is_stale`](crate::TreeCache::is_stale).
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.cache.as_ref().map_or(true, ZnodeCache::is_stale)
    }

    /// Returns the records of a name in random order. Hosts with a larger weight come first more
    /// often. Returns `None` if the name does not exist. DNS calls this `NXDOMAIN`.
    ///
    /// The name is not case-sensitive. Prefixes of a service such as `_http._tcp.` are ignored.
    #[must_use]
    pub fn lookup(&self, name: &str, record_type: RecordType) -> Option<Vec<Record>> {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let names = lock_index(&self.names);
        let (service, mut hosts) = names.find_hosts(&name)?;

        exclude_unhealthy_hosts(&mut hosts, self.options.max_unhealthy_share);
        let to_record = |host: &DnsHost| names.to_record(host, record_type, service);
        hosts.retain(|host| to_record(host).is_some());
        if record_type != RecordType::Srv {
            // Only SRV records contain a priority. So other answers contain only the hosts with the
            // best priority.
            let first = hosts.iter().map(|host| host.priority).min();
            hosts.retain(|host| Some(host.priority) == first);
        }
        shuffle_by_weight(&mut hosts);

        // Several instances may have the same address.
        let mut distinct = BTreeSet::new();
        let mut records = Vec::new();
        for record in hosts.into_iter().filter_map(to_record) {
            let is_new = distinct.insert(record.clone());
            if is_new {
                records.push(record);
            }
            if Some(records.len()) == self.options.max_records {
                break;
            }
        }
        Some(records)
    }
}

/// The hosts of all services.
#[derive(Debug)]
struct DnsNames {
    /// The parent of the services.
    base: String,
    /// The hosts in each znode, by the [labels](reverse_labels) of its service and by its path.
    hosts: BTreeMap<(Vec<String>, String), Vec<DnsHost>>,
}

impl CacheIndex for DnsNames {
    fn on_change(&mut self, change: &Change) {
        let (Change::Created(node) | Change::Changed { new: node, .. } | Change::Deleted(node)) =
            change
        else {
            return;
        };
        let below_base = node.path().strip_prefix(&self.base).unwrap_or("");
        let mut names = below_base.split('/').filter(|name| !name.is_empty());
        let Some(service) = names.next() else {
            return;
        };

        let key = (reverse_labels(service), node.path().to_owned());
        if let Change::Deleted(_) = change {
            self.hosts.remove(&key);
            return;
        }
        let depth_below_service = names.count();
        let hosts = match depth_below_service {
            0 => DnsHost::parse_fixed_addresses(node),
            1 => DnsHost::parse_instance(service, node).into_iter().collect(),
            _ => return,
        };
        self.hosts.insert(key, hosts);
    }
}

impl DnsNames {
    /// Finds the service to which a name belongs, and the hosts that have this name.
    fn find_hosts<'a>(&'a self, mut name: &'a str) -> Option<(&'a str, Vec<&'a DnsHost>)> {
        loop {
            if let Some(hosts) = self.service_hosts(name) {
                return Some((name, hosts));
            }
            let (label, parent) = name.split_once('.')?;
            if !label.starts_with('_') {
                let host = find_host_by_label(&self.service_hosts(parent)?, label)?;
                return Some((parent, vec![host]));
            }
            name = parent;
        }
    }

    /// Returns the hosts of a service, or `None` if the name does not exist.
    ///
    /// If a name does not exist, resolvers conclude that no name below it exists either. So each
    /// parent domain of a service counts as existing, without hosts.
    fn service_hosts(&self, name: &str) -> Option<Vec<&DnsHost>> {
        let labels = reverse_labels(name);
        let nodes = self.hosts.range((labels.clone(), String::new())..);
        let ((first_service, _path), _hosts) = nodes.clone().next()?;
        if !first_service.starts_with(&labels) {
            return None;
        }
        let nodes = nodes.take_while(|((service, _), _)| *service == labels);
        Some(nodes.flat_map(|(_, hosts)| hosts).collect())
    }

    /// Returns the record of a type, or `None` if the host has no such record.
    fn to_record(&self, host: &DnsHost, record_type: RecordType, service: &str) -> Option<Record> {
        match (record_type, host.address.parse::<IpAddr>()) {
            (RecordType::A, Ok(IpAddr::V4(address))) => Some(Record::A(address)),
            (RecordType::Aaaa, Ok(IpAddr::V6(address))) => Some(Record::Aaaa(address)),
            (RecordType::A | RecordType::Aaaa, _) => None,
            (RecordType::Srv, address) => Some(Record::Srv {
                priority: host.priority,
                weight: host.weight,
                port: host.port?,
                target: match address {
                    Ok(_) => self.choose_host_name(&host.labels, service)?,
                    Err(_) => host.address.clone(),
                },
            }),
        }
    }

    /// Returns a valid name that resolves only to this host. A service with the same name would
    /// hide the host.
    fn choose_host_name(&self, labels: &HostLabels, service: &str) -> Option<String> {
        let short = labels.owns_short.then_some(&labels.short);
        let own_labels = short.into_iter().chain([&labels.hashed]);
        own_labels
            .map(|label| format!("{label}.{service}"))
            .find(|name| is_valid_name(name) && self.service_hosts(name).is_none())
    }
}

/// Returns the labels in lower case and from the right, so that longer names follow their parent.
fn reverse_labels(name: &str) -> Vec<String> {
    name.trim_end_matches('.')
        .rsplit('.')
        .map(str::to_ascii_lowercase)
        .collect()
}

/// A host that offers a service.
#[derive(Debug)]
struct DnsHost {
    labels: HostLabels,
    /// An IP address or a host name.
    address: String,
    port: Option<u16>,
    weight: u16,
    priority: u16,
    is_healthy: bool,
    /// The zxid of the transaction that last wrote the instance.
    modified_zxid: Zxid,
}

impl DnsHost {
    /// Parses the fixed addresses in the data of a service.
    fn parse_fixed_addresses(node: &CachedNode) -> Vec<Self> {
        let text = String::from_utf8_lossy(node.data());
        let parts = text.split([' ', ',', '\n']).filter(|part| !part.is_empty());
        let mut hosts = Vec::new();
        for (index, part) in parts.enumerate() {
            let Ok(address) = part.parse::<SocketAddr>() else {
                warn!(
                    path = node.path(),
                    position = index + 1,
                    "ignoring a fixed address that is not an IP address with a port"
                );
                continue;
            };
            hosts.push(Self {
                labels: HostLabels::of_fixed_address(part),
                address: address.ip().to_string(),
                port: Some(address.port()),
                weight: 1,
                priority: 0,
                is_healthy: true,
                modified_zxid: node.stat().mzxid,
            });
        }
        hosts
    }

    /// Parses a registered instance. Returns `None` if it is not in service or has no valid
    /// address.
    fn parse_instance(service: &str, node: &CachedNode) -> Option<Self> {
        let instance =
            read_instance(node.path(), node.data()).filter(ServiceInstance::is_in_service)?;
        let address = instance.address?.trim_matches(['[', ']']).to_owned();
        if address.parse::<IpAddr>().is_err() && !is_valid_name(&address) {
            warn!(
                path = node.path(),
                "ignoring an instance whose address is no IP address and no valid host name"
            );
            return None;
        }
        let payload = instance.payload.unwrap_or_default();
        let number = |field: &str, default| {
            let number = payload.get(field).and_then(Value::as_u64);
            number.map_or(default, |number| u16::try_from(number).unwrap_or(u16::MAX))
        };
        Some(Self {
            labels: HostLabels::of_instance(service, node.name(), &instance.id),
            address,
            port: instance.port.or(instance.ssl_port),
            weight: number("weight", 1),
            priority: number("priority", 0),
            is_healthy: payload.get("healthy") != Some(&Value::Bool(false)),
            modified_zxid: node.stat().mzxid,
        })
    }
}

/// Finds the owner of a label, or else the only host that has it as its short label.
fn find_host_by_label<'a>(hosts: &[&'a DnsHost], label: &str) -> Option<&'a DnsHost> {
    if let Some(owner) = hosts.iter().find(|host| host.labels.is_own(label)) {
        return Some(owner);
    }
    let mut similar = hosts.iter().filter(|host| host.labels.short == label);
    let first = similar.next()?;
    // A list of fixed addresses can repeat one.
    let is_only_host = similar.all(|host| host.labels.hashed == first.labels.hashed);
    is_only_host.then_some(first)
}

/// Leaves out unhealthy hosts, beginning with the one that was written last. At least one host
/// stays.
fn exclude_unhealthy_hosts(hosts: &mut Vec<&DnsHost>, share_max: f64) {
    let left_out_max = share_of(hosts.len(), share_max);
    let unhealthy = hosts.iter().filter(|host| !host.is_healthy).count();
    hosts.sort_by_key(|host| (!host.is_healthy, host.modified_zxid));
    hosts.truncate((hosts.len() - unhealthy.min(left_out_max)).max(1));
}

/// Sorts the hosts in random order. The probability that a host comes first is its share of the
/// total weight.
fn shuffle_by_weight(hosts: &mut [&DnsHost]) {
    // Each host gets a random time from an exponential distribution whose rate is its weight. The
    // smallest time comes first.
    let mut random = rand::rng();
    hosts.sort_by_cached_key(|host| {
        let time = -random.random::<f64>().ln() / f64::from(host.weight);
        // Positive floating-point numbers have the same order as their bits.
        time.abs().to_bits()
    });
}
