//! `zk member`: a reconfig with checks.
//!
//! ```text
//! read the membership ─> wait for the new server ─> count the voters that serve ─> reconfig
//! ```
//!
//! The reconfig requires the version that was read first, so the checks apply to the membership
//! that it changes. The command uses only requests that Apache's server also answers.

mod change;
mod readiness;

use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::{Args, Subcommand};
use serde_json::json;
use tokio::sync::mpsc;
use zk_client::{Client, ErrorCode, Outcome, RetryPolicy};
use zk_proto::ServerId;
use zk_proto::quorum::EnsembleConfig;

use crate::args::{GlobalOptions, parse_duration};
use crate::error::{CliError, Result, print_notice};
use crate::output::{Printer, TextOrJson};
use crate::session::CliSession;
use change::{JoiningServer, MemberChange, count_spare_voters};

/// The znode that contains the membership.
pub(crate) const CONFIG_PATH: &str = "/zookeeper/config";

/// The subcommands of `member`.
#[derive(Debug, Subcommand)]
pub(crate) enum MemberVerb {
    /// Wait until a new server has caught up, then add it
    Add(JoinArgs),
    /// Remove a server, if the remaining voters have a quorum
    Remove {
        /// The id of the server, as in its file myid
        id: i64,
    },
    /// Wait until a new server has caught up, then add it and remove another one in one step
    Replace {
        /// The id of the server to remove
        id: i64,
        #[command(flatten)]
        join: JoinArgs,
    },
}

/// Options for a server that joins.
#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// The line of the new server, such as 'server.4=zk4:2888:3888;2181'
    line: JoiningServer,
    /// How long to wait for the new server
    #[arg(long, default_value = "10m", value_parser = parse_duration, value_name = "D")]
    wait: Duration,
}

/// Changes the membership and prints the result.
pub(crate) async fn run(options: &GlobalOptions, verb: &MemberVerb) -> Result {
    let session = CliSession::open(options, mpsc::channel(1).0).await?;
    let result = change_membership(options, session.root_handle(), verb).await;
    session.close().await;
    result
}

async fn change_membership(options: &GlobalOptions, zk: &Client, verb: &MemberVerb) -> Result {
    let (join, leaving) = match verb {
        MemberVerb::Add(join) => (Some(join), None),
        MemberVerb::Remove { id } => (None, Some(ServerId(*id))),
        MemberVerb::Replace { id, join } => (Some(join), Some(ServerId(*id))),
    };
    let joining = join.map(|join| &join.line);
    let change = MemberChange { joining, leaving };
    let current = read_membership(zk).await?;
    let next = change.apply_to(&current)?;
    if let Some(JoinArgs { line, wait }) = join {
        let received = readiness::wait_until_caught_up(options, line, *wait).await?;
        // If our own membership has changed too, the leader rejects the reconfig.
        if received != current && read_membership(zk).await? == current {
            return Err(anyhow!(
                "server {} follows the leader of another ensemble; check the server.N lines in \
                 its zoo.cfg",
                line.id
            )
            .into());
        }
    }
    let outages = readiness::find_outages(options, &next).await?;
    let spare_voters = count_spare_voters(&next, &outages)?;
    let committed = send_reconfig(zk, &change, &next).await?;
    for (id, reason) in outages {
        print_notice(
            options.json,
            format_args!("server {id} does not serve: {reason}"),
        );
    }
    print_result(Printer::new(options.json), &committed, spare_voters)
}

/// Returns the committed membership. `next` has the version that the reconfig requires.
async fn send_reconfig(
    zk: &Client,
    change: &MemberChange<'_>,
    next: &EnsembleConfig,
) -> Result<EnsembleConfig> {
    let mut reconfig = zk.reconfig().from_config(next.version().0);
    if let Some(server) = change.joining {
        reconfig = reconfig.joining(server.to_string());
    }
    if let Some(id) = change.leaving {
        reconfig = reconfig.leaving(id.to_string());
    }
    match reconfig.await {
        Ok(node) => parse_membership(&node.data),
        // A reconfig that causes an election can close the connection before the reply.
        Err(error) if error.outcome() == Outcome::Unknown => match read_membership(zk).await {
            Ok(config) if config.servers() == next.servers() => Ok(config),
            Ok(_) | Err(_) => Err(error.into()),
        },
        Err(error) => Err(explain_refusal(error)),
    }
}

fn explain_refusal(error: zk_client::Error) -> CliError {
    let reason = match error.kind().code() {
        ErrorCode::BAD_VERSION | ErrorCode::RECONFIG_IN_PROGRESS => {
            "another client has changed the membership; check it with zk config, and try again"
        }
        ErrorCode::NEW_CONFIG_NO_QUORUM => {
            "too few of the new voters follow it; check them with zk ensemble"
        }
        ErrorCode::BAD_ARGUMENTS => {
            "two servers would share an address, or only one voter would remain without \
             standaloneEnabled=false"
        }
        ErrorCode::NO_AUTH => {
            "it needs permission to write /zookeeper/config; log in with --auth \
             digest:super:PASSWORD"
        }
        _ => return error.into(),
    };
    anyhow!("the leader rejected the change: {reason}").into()
}

/// Reads the membership after the connected server has applied all committed transactions.
pub(crate) async fn read_membership(zk: &Client) -> Result<EnsembleConfig> {
    let zk = zk.with_retry(RetryPolicy::default());
    zk.sync(CONFIG_PATH).await?;
    parse_membership(&zk.get(CONFIG_PATH).await?.data)
}

fn parse_membership(data: &[u8]) -> Result<EnsembleConfig> {
    let config = String::from_utf8_lossy(data).parse();
    Ok(config.context("/zookeeper/config is not valid")?)
}

fn print_result(out: Printer, config: &EnsembleConfig, spare_voters: usize) -> Result {
    Ok(out.print(&TextOrJson {
        json: json!({
            "config": config.to_string(),
            "version": config.version().0,
            "spare_voters": spare_voters,
        }),
        text: format!(
            "Committed new configuration:\n{config}\n\
             Voters that can fail without loss of the quorum: {spare_voters}"
        ),
    })?)
}
