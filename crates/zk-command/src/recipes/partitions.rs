//! `zk holders` for a partitioner: prints the member that has each item.

use std::io::{self, Write};

use serde::Serialize;
use zk_client::Handle;
use zk_recipes::PartitionView;

use crate::error::Result;
use crate::output::{HexId, Printable, format_date};

#[derive(Debug, Serialize)]
pub(super) struct PartitionsReport {
    path: String,
    kind: &'static str,
    members: usize,
    holders: Vec<ItemHolder>,
}

#[derive(Debug, Serialize)]
struct ItemHolder {
    item: String,
    /// `None` if the holder is no longer a member.
    id: Option<String>,
    session: HexId,
    /// When the member has queued for the item.
    since_ms: i64,
    path: String,
}

pub(super) async fn read_partitions(zk: &Handle, path: &str) -> Result<PartitionsReport> {
    let view = PartitionView::new(zk, path);
    view.ready().await?;
    let holders = view.holders().into_iter();
    let holders = Vec::from_iter(holders.map(|(item, id, node)| ItemHolder {
        item,
        id,
        session: HexId(node.stat().ephemeral_owner),
        since_ms: node.stat().ctime,
        path: node.path().to_owned(),
    }));
    Ok(PartitionsReport {
        path: path.to_owned(),
        kind: "partitioner",
        members: view.member_count(),
        holders,
    })
}

impl Printable for PartitionsReport {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let path = &self.path;
        let members = self.members;
        let held = self.holders.len();
        writeln!(
            out,
            "partitioner {path}: members {members}, held items {held}"
        )?;
        for holder in &self.holders {
            let id = holder.id.as_deref().unwrap_or("(no longer a member)");
            let since = format_date(holder.since_ms);
            writeln!(out, "{}\t{id}\t{}\t{since}", holder.item, holder.session)?;
        }
        Ok(())
    }
}
