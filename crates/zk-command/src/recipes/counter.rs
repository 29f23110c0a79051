//! `zk counter`: reads or changes a shared number.

use serde_json::json;
use zk_recipes::AtomicLong;

use crate::error::Result;
use crate::output::{Printer, TextOrJson};
use crate::session::CliSession;

pub(crate) async fn run_counter_verb(
    session: &CliSession,
    out: Printer,
    path: String,
    add: Option<i64>,
    set: Option<i64>,
) -> Result {
    let counter = AtomicLong::new(session.chroot_handle(), path);
    let number = match (add, set) {
        (Some(number), _) => counter.add(number).await?,
        (None, Some(number)) => {
            counter.set(&number).await?;
            number
        }
        (None, None) => counter.get().await?.unwrap_or(0),
    };
    Ok(out.print(&TextOrJson {
        text: number.to_string(),
        json: json!({ "counter": number }),
    })?)
}
