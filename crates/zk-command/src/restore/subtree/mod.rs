//! Creates subtrees of a backup or a dump in a running ensemble, with ordinary requests.
//!
//! ```text
//! compare the source with the ensemble ─> print the plan ─> refuse conflicts ─> write
//! ```
//!
//! Clients may write all the time. So each write requires the state that the plan has seen, and the
//! command fails if a client has changed it. It never deletes or renames a znode of the ensemble.

pub(crate) mod load;
mod plan;
pub(super) mod sequence;
mod temporary_acl;
mod txn_limit;
mod writer;

use std::collections::BTreeSet;

use anyhow::anyhow;
use clap::{Args, ValueEnum};
use tokio::sync::mpsc;
use zk_client::Handle;
use zk_server_core::tree::Tree;

use crate::error::{CliError, Result, print_notice};
use crate::options::GlobalOptions;
use crate::output::Printer;
use crate::session::{CliSession, retry_throttled_requests};
use crate::signals::TerminationSignals;
use plan::RestorePlan;

/// The options of `--subtree`.
#[derive(Debug, Args)]
#[group(conflicts_with_all = ["config", "output"])]
pub(super) struct SubtreeArgs {
    /// What to do with znodes of --subtree that exist
    #[arg(long, default_value = "fail")]
    existing: ExistingNodePolicy,
    /// Give sequential znodes of --subtree new numbers, if newer znodes have their old ones
    #[arg(long)]
    renumber: bool,
    /// Only print the plan for --subtree
    #[arg(long)]
    dry_run: bool,
    /// A dump does not identify its znodes, so a znode with the same path counts as the same.
    #[arg(skip)]
    is_from_dump: bool,
}

/// The action for a znode that exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ExistingNodePolicy {
    /// Stop with an error
    Fail,
    /// Leave the znode unchanged
    Keep,
    /// Replace its data and ACL
    Overwrite,
}

pub(super) async fn restore(
    options: &GlobalOptions,
    tree: &Tree,
    top: &str,
    args: &SubtreeArgs,
) -> Result {
    let session = CliSession::open(options, mpsc::channel(1).0).await?;
    let tops = BTreeSet::from([session.prepend_chroot(top)]);
    let restore = plan_and_write(&session, session.root_handle(), tree, &tops, args);
    let restored = run_to_completion(&session, restore).await;
    session.close().await;
    restored
}

/// Reports lost connections meanwhile. A restore is not cancel-safe, so it handles ^C itself.
async fn run_to_completion(session: &CliSession, restore: impl Future<Output = Result>) -> Result {
    tokio::select! {
        restored = restore => restored,
        never = session.report_outages() => match never {},
    }
}

/// `zk` is one of the handles of the session.
async fn plan_and_write(
    session: &CliSession,
    zk: &Handle,
    tree: &Tree,
    tops: &BTreeSet<String>,
    args: &SubtreeArgs,
) -> Result {
    let zk = &retry_throttled_requests(zk);
    let json = session.options().json;
    if let Some(top) = tops.iter().find(|top| tree.get(top).is_none()) {
        let zxid = tree.last_zxid();
        let error = anyhow!("the source has no znode {top} at zxid {zxid}: use an earlier state");
        return Err(error.into());
    }
    let out = Printer::new(json);
    let mut signals = TerminationSignals::listen()?;
    let compare = async {
        zk.sync("/").await?;
        RestorePlan::compare(zk, tree, tops, args).await
    };
    let plan = tokio::select! {
        plan = compare => plan?,
        _ = signals.next() => return Err(CliError::Interrupted),
    };
    out.print(&plan)?;
    plan.check_conflicts()?;
    if let Some(warning) = plan.warning() {
        print_notice(json, format_args!("{warning}"));
    }
    if args.dry_run {
        return Ok(());
    }
    tokio::select! {
        login = temporary_acl::ensure_login(session, tree, plan.actions()) => login?,
        _ = signals.next() => return Err(CliError::Interrupted),
    }
    writer::write_actions(zk, tree, plan.actions(), out, signals).await
}
