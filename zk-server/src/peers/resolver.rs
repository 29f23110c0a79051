//! The last known addresses of the members, so that a leader change does not need DNS.
//!
//! Each use of a name begins a look-up in the background, because a member may have moved. If the
//! look-up fails or is slow, the caller continues with the previous result.

#![expect(
    clippy::disallowed_methods,
    reason = "this is where look-ups run in the background"
)]

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hashbrown::{HashMap, HashSet};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::mutex::lock;
use crate::net::resolve;

/// How long a caller waits for a look-up if the host has known addresses.
const LOOKUP_WAIT: Duration = Duration::from_millis(50);
/// Minimum time between two look-ups of a host, so that unknown callers cannot cause one each.
const LOOKUP_INTERVAL_MIN: Duration = Duration::from_millis(250);

type LookupFunction = fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

/// Resolves the hosts of the members. At most one look-up runs for each.
#[derive(Debug)]
pub(super) struct MemberResolver {
    look_up: LookupFunction,
    hosts: Mutex<HashMap<String, MemberHost>>,
}

#[derive(Debug, Default)]
struct MemberHost {
    state: watch::Sender<LookupState>,
    /// The start and the task of the last look-up.
    last_lookup: Option<(Instant, AbortOnDropHandle<()>)>,
}

#[derive(Debug, Default)]
struct LookupState {
    is_running: bool,
    /// The result of the last successful look-up, with port 0.
    addresses: Vec<SocketAddr>,
    last_error: String,
}

impl Default for MemberResolver {
    fn default() -> Self {
        Self {
            look_up: |host| async move { resolve(&host, 0).await }.boxed(),
            hosts: Mutex::default(),
        }
    }
}

impl MemberResolver {
    /// Forgets all other hosts, and begins a look-up of each of these.
    pub(super) fn refresh(&self, hosts: HashSet<String>) {
        let mut known = lock(&self.hosts);
        known.retain(|name, _| hosts.contains(name));
        for name in hosts {
            let host = known.entry(name.clone()).or_default();
            self.begin_lookup(name, host);
        }
    }

    /// Whether a member's host is this address, or had it at its last successful look-up.
    pub(super) fn is_known(&self, address: IpAddr) -> bool {
        lock(&self.hosts).iter().any(|(name, host)| {
            name.parse() == Ok(address) || contains_ip(&host.state.borrow().addresses, address)
        })
    }

    /// The addresses of a host with port 0, at least one. This waits for the whole look-up only if
    /// none has succeeded before, or if the host is no member's. It is cancel safe.
    pub(super) async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        let state = lock(&self.hosts).get_mut(name).map(|host| {
            self.begin_lookup(name.to_owned(), host);
            host.state.subscribe()
        });
        let Some(mut state) = state else {
            return (self.look_up)(name.to_owned()).await;
        };
        let is_known = !state.borrow().addresses.is_empty();
        let wait = if is_known { LOOKUP_WAIT } else { Duration::MAX };
        // After a timeout, or if the host was removed meanwhile, the previous state counts.
        _ = timeout(wait, state.wait_for(|state| !state.is_running)).await;
        let state = state.borrow();
        if state.addresses.is_empty() {
            return Err(io::Error::other(state.last_error.clone()));
        }
        Ok(state.addresses.clone())
    }

    fn begin_lookup(&self, name: String, host: &mut MemberHost) {
        let last_start = host.last_lookup.as_ref().map(|(start, _)| start);
        let is_recent = last_start.is_some_and(|start| start.elapsed() < LOOKUP_INTERVAL_MIN);
        if is_recent || host.state.borrow().is_running {
            return;
        }
        host.state.send_modify(|state| state.is_running = true);
        let state = host.state.clone();
        let lookup = (self.look_up)(name);
        let task = tokio::spawn(async move {
            let result = lookup.await;
            state.send_modify(|state| {
                state.is_running = false;
                match result {
                    Ok(addresses) => state.addresses = addresses,
                    Err(error) => state.last_error = error.to_string(),
                }
            });
        });
        host.last_lookup = Some((Instant::now(), AbortOnDropHandle::new(task)));
    }
}

pub(super) fn contains_ip(addresses: &[SocketAddr], ip: IpAddr) -> bool {
    addresses
        .iter()
        .any(|address| address.ip().to_canonical() == ip)
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SLOW_LOOKUP: Duration = Duration::from_secs(5);

    async fn answer_after(delay: Duration, last_byte: u8) -> io::Result<Vec<SocketAddr>> {
        sleep(delay).await;
        Ok(vec![([10, 0, 0, last_byte], 0).into()])
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_keeps_its_last_address_while_look_ups_fail_or_are_slow() {
        let fail: LookupFunction = |_| async { Err(io::Error::other("no DNS")) }.boxed();
        let mut resolver = MemberResolver {
            look_up: fail,
            hosts: Mutex::default(),
        };
        resolver.refresh(["zk1".to_owned()].into());
        let steps: [(LookupFunction, _, _); _] = [
            (fail, "no DNS", Duration::ZERO),
            (
                |_| answer_after(SLOW_LOOKUP, 1).boxed(),
                "10.0.0.1:0",
                SLOW_LOOKUP,
            ),
            (fail, "10.0.0.1:0", Duration::ZERO),
            (
                |_| answer_after(SLOW_LOOKUP, 2).boxed(),
                "10.0.0.1:0",
                LOOKUP_WAIT,
            ),
            (fail, "10.0.0.2:0", Duration::ZERO),
            (
                |_| answer_after(Duration::ZERO, 3).boxed(),
                "10.0.0.3:0",
                Duration::ZERO,
            ),
        ];
        for (look_up, expected, expected_wait) in steps {
            resolver.look_up = look_up;
            let start = Instant::now();
            let seen = match resolver.resolve("zk1").await {
                Ok(addresses) => addresses[0].to_string(),
                Err(error) => error.to_string(),
            };
            assert_eq!((seen.as_str(), start.elapsed()), (expected, expected_wait));
            sleep(SLOW_LOOKUP).await;
        }
        let is_known = |last_byte| resolver.is_known([10, 0, 0, last_byte].into());
        assert!(is_known(3) && !is_known(2));
        resolver.refresh(HashSet::new());
        assert!(!is_known(3));
    }
}
