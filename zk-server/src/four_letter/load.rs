//! The word `load`, which Apache's server does not have: the clients that cause the most load.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;

use super::{AnswerError, query_if_serving};
use crate::clients::ConnectionHandle;
use crate::context::ServerContext;

/// The answer has this many clients with the most work, and as many with the most memory.
const ROWS_PER_ORDER: usize = 50;
/// Each address is a time series in Prometheus.
const ADDRESSES_MAX: usize = 10;

/// A line of column names, and then a line for each client. Tabs separate the fields.
pub(super) async fn render(server: &ServerContext) -> Result<String, AnswerError> {
    let mut rows = query_loads(server).await?;
    rows.sort_unstable_by_key(|&(work, ..)| Reverse(work));
    let others = rows.get_mut(ROWS_PER_ORDER..).unwrap_or_default();
    others.sort_unstable_by_key(|&(_, bytes, _)| Reverse(bytes));
    let mut text = "client\tsession\twork_us_per_second\tmemory_bytes\n".to_owned();
    for (work, bytes, handle) in rows.iter().take(2 * ROWS_PER_ORDER) {
        _ = writeln!(
            text,
            "{}\t..{:06x}\t{work}\t{bytes}",
            handle.peer,
            handle.session().0.suffix().0
        );
    }
    Ok(text)
}

/// The addresses whose connections cause most work, with that work in µs per second.
pub(crate) async fn busiest_addresses(server: &ServerContext) -> Vec<(IpAddr, u64)> {
    let mut sums = BTreeMap::new();
    for (work, _, handle) in query_loads(server).await.unwrap_or_default() {
        *sums.entry(handle.peer.ip()).or_default() += work;
    }
    let mut sums = Vec::from_iter(sums);
    sums.sort_unstable_by_key(|&(_, work)| Reverse(work));
    sums.truncate(ADDRESSES_MAX);
    sums
}

/// The work in µs per second and the retained bytes of each connection.
async fn query_loads(
    server: &ServerContext,
) -> Result<Vec<(u64, usize, Arc<ConnectionHandle>)>, AnswerError> {
    let handles = server.registry.handles();
    query_if_serving(server, move |core| {
        let loads = handles.into_iter().filter_map(|handle| {
            let load = core.client_load(handle.id)?;
            let bytes = load.retained_bytes + handle.retained_bytes();
            Some((load.work_us_per_second, bytes, handle))
        });
        loads.collect()
    })
    .await
}
