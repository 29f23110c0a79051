//! The word `load`, which Apache's server does not have: the clients that cause the most load.

use std::cmp::Reverse;
use std::fmt::Write as _;

use super::{AnswerError, query_if_serving};
use crate::context::ServerContext;

/// The answer has this many clients with the most work, and as many with the most memory.
const ROWS_PER_ORDER: usize = 50;

/// A line of column names, and then a line for each client. Tabs separate the fields.
pub(super) async fn render(server: &ServerContext) -> Result<String, AnswerError> {
    let links = server.registry.links();
    let mut rows = query_if_serving(server, move |core| {
        let loads = links.into_iter().filter_map(|link| {
            let load = core.client_load(link.id)?;
            Some((
                load.work_us_per_second,
                load.held_bytes + link.held_bytes(),
                link,
            ))
        });
        loads.collect::<Vec<_>>()
    })
    .await?;
    rows.sort_unstable_by_key(|&(work, ..)| Reverse(work));
    let others = rows.get_mut(ROWS_PER_ORDER..).unwrap_or_default();
    others.sort_unstable_by_key(|&(_, bytes, _)| Reverse(bytes));
    let mut text = "client\tsession\twork_us_per_second\tmemory_bytes\n".to_owned();
    for (work, bytes, link) in rows.iter().take(2 * ROWS_PER_ORDER) {
        _ = writeln!(text, "{}\t{}\t{work}\t{bytes}", link.peer, link.session().0);
    }
    Ok(text)
}
