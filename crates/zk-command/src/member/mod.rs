//! `zk member`: a reconfig with checks.
//!
//! ```text
//! read the membership ─> wait for the new server ─> count the voters that serve ─> reconfig
//!                                                        ─> count the voters that serve again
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

use crate::error::{CliError, Result};
use crate::options::GlobalOptions;
use crate::output::{HexId, Printer, TextOrJson};
use crate::parse::parse_duration;
use crate::session::{CONFIG_PATH, CliSession};
use change::{JoiningServer, MemberChange, count_spare_voters};
use readiness::{VoterStates, find_outages, query_voters};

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
        readiness::check_line(options, line).await?;
    }
    let before = query_voters(options, &next).await?;
    let outages = find_outages(&before, joining.map(|server| server.id));
    count_spare_voters(&next, &outages)?;
    let committed = send_reconfig(zk, &next).await?;
    let serving = before.into_keys().filter(|id| !outages.contains_key(id));
    report_result(options, &committed, &serving.collect::<Vec<_>>()).await
}

/// Checks that the `expected` voters serve under the committed membership, and prints the answers.
async fn report_result(
    options: &GlobalOptions,
    committed: &EnsembleConfig,
    expected: &[ServerId],
) -> Result {
    let states = readiness::wait_until_voting(options, committed, expected).await?;
    let outages = find_outages(&states, None);
    if let Some((id, reason)) = outages.iter().find(|(id, _)| expected.contains(id)) {
        return Err(anyhow!(
            "the change is committed, but server {id} has not served as a voter since: {reason}; \
             read its log, and compare its line in /zookeeper/config with its zoo.cfg"
        )
        .into());
    }
    let spare_voters = count_spare_voters(committed, &outages)?;
    print_result(Printer::new(options.json), committed, &states, spare_voters)
}

/// Returns the committed membership. `next` has the version that the reconfig requires.
async fn send_reconfig(zk: &Client, next: &EnsembleConfig) -> Result<EnsembleConfig> {
    // Apache's leader accepts a line without a client port only in a whole membership.
    let servers = next.servers().iter();
    let lines: Vec<_> = servers
        .map(|(id, line)| format!("server.{id}={line}"))
        .collect();
    let reconfig = zk
        .reconfig()
        .members(lines.join(","))
        .version(next.version().0);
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
            "another client has changed the membership; read /zookeeper/config, and try again"
        }
        ErrorCode::NEW_CONFIG_NO_QUORUM => {
            "too few of the new voters follow the leader; read the leader's log"
        }
        ErrorCode::BAD_ARGUMENTS => {
            "two servers would share an address, or only one voter would remain without \
             standaloneEnabled=false"
        }
        ErrorCode::NO_AUTH => {
            "it needs permission to write /zookeeper/config; authenticate as the super user, with \
             --auth-file"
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

fn print_result(
    out: Printer,
    config: &EnsembleConfig,
    states: &VoterStates,
    spare_voters: usize,
) -> Result {
    let mut lines = vec![
        format!("Committed new configuration:\n{config}"),
        "Checked after the change:".to_owned(),
    ];
    let mut voters = Vec::new();
    for (id, state) in states {
        let state = match state {
            Ok(server) => server.mode.to_string(),
            Err(reason) => format!("does not serve ({reason})"),
        };
        lines.push(format!("  server {id}: {state}"));
        voters.push(json!({ "id": id.0, "state": state }));
    }
    lines.push(format!(
        "Voters that can fail without loss of the quorum: {spare_voters}"
    ));
    Ok(out.print(&TextOrJson {
        json: json!({
            "config": config.to_string(),
            "version": HexId(config.version().0),
            "voters": voters,
            "spare_voters": spare_voters,
        }),
        text: lines.join("\n"),
    })?)
}
