//! `zk handover`: makes the leader of an election, or the holder of a lease, step down.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use zk_client::__private::Escaped;
use zk_recipes::LeaderView;

use crate::error::Result;
use crate::output::{Printer, TextOrJson};
use crate::parse::parse_duration;
use crate::session::CliSession;

/// Options of `handover`.
#[derive(Debug, Args)]
pub(crate) struct HandoverArgs {
    /// The id of the candidate that should lead. Without it, the best of the others follows
    #[arg(long, value_name = "ID")]
    to: Option<String>,
    /// How long the leader has to accept. zk then waits for the leader's grace, and for this time
    /// again
    #[arg(long, value_parser = parse_duration, value_name = "D", default_value = "10s")]
    wait: Duration,
    /// The path of the election or the lease
    path: String,
}

pub(crate) async fn hand_over(session: &CliSession, out: Printer, args: HandoverArgs) -> Result {
    let election = LeaderView::new(session.chroot_handle(), args.path);
    let leader = election.hand_over(args.to.as_deref(), args.wait).await?;
    let id = String::from_utf8_lossy(&leader.id);
    Ok(out.print(&TextOrJson {
        text: format!("{} leads, with token {}", Escaped(&id), leader.token),
        json: json!({ "id": id, "token": leader.token.to_string(), "path": leader.path }),
    })?)
}
