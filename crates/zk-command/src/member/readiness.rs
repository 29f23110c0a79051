//! Finds out whether servers are ready to vote.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::anyhow;
use futures::future::join_all;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use zk_client::HostPort;
use zk_proto::ServerId;
use zk_proto::quorum::{Address, EnsembleConfig, EnsembleServer};

use super::change::JoiningServer;
use super::read_membership;
use crate::args::GlobalOptions;
use crate::ensemble::query_role;
use crate::error::{Result, print_notice};
use crate::output::start_spinner;
use crate::session::CliSession;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until a joining server has all committed transactions of its leader. Returns the
/// membership that the server has received.
pub(super) async fn wait_until_caught_up(
    options: &GlobalOptions,
    joining: &JoiningServer,
    wait_max: Duration,
) -> Result<EnsembleConfig> {
    let address = (joining.line).reachable_client_address(options.connector()?.has_tls());
    let missing = || anyhow!("the line has only a secure client port: connect with --tls-ca");
    let (id, address) = (joining.id, &address.ok_or_else(missing)?);
    let Ok(role) = timeout(wait_max, wait_for_role(options, id, address)).await else {
        return Err(anyhow!(
            "server {id} at {address} has not caught up within {}, so the membership is \
             unchanged; read the server's log, or raise --wait",
            humantime::format_duration(wait_max)
        )
        .into());
    };
    if !is_learner(&role) {
        return Err(anyhow!(
            "the server at {address} is {role}, expected follower or observer; check the \
             address, and the server.N lines in its zoo.cfg"
        )
        .into());
    }
    let options = GlobalOptions {
        server: address.to_string(),
        ..options.clone()
    };
    let session = CliSession::open(&options, mpsc::channel(1).0).await?;
    let membership = read_membership(session.root_handle()).await;
    let session_id = session.root_handle().session().id();
    session.close().await;
    let membership = membership?;
    // The highest byte of a session id is the lowest byte of the id of its server.
    let [myid, ..] = session_id.0.to_be_bytes();
    if myid != id.0.to_le_bytes()[0] {
        return Err(anyhow!(
            "the server at {address} has the id {myid}, expected {id}; check the address and the \
             server's file myid"
        )
        .into());
    }
    Ok(membership)
}

/// Polls until the server serves clients, and prints each new reason why it does not.
async fn wait_for_role(options: &GlobalOptions, id: ServerId, address: &Address) -> String {
    let what = format!("waiting for server {id} at {address} to catch up");
    let spinner = start_spinner(what.clone());
    let mut last_reason = None;
    loop {
        let reason = match query_role(options, address).await {
            Ok(role) => return role,
            Err(reason) => reason,
        };
        if last_reason.as_ref() != Some(&reason) {
            spinner.suspend(|| print_notice(options.json, format_args!("{what}: {reason}")));
            last_reason = Some(reason);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Queries all voters at the same time. Returns the reason for each one that does not serve.
pub(super) async fn find_outages(
    options: &GlobalOptions,
    config: &EnsembleConfig,
) -> Result<BTreeMap<ServerId, String>> {
    let listed = options.servers()?;
    let has_tls = options.connector()?.has_tls();
    let queries = config.participants().map(async |(id, server)| {
        let in_line = server.reachable_client_address(has_tls);
        let listed = listed_address(server, listed.hosts());
        // The ordinary port of a line may have no TLS.
        let address = match server.secure_client_address() {
            None if has_tls => listed.or(in_line),
            _ => in_line.or(listed),
        };
        let Some(address) = address else {
            let reason = "its line has no client port; list the server in --server";
            return Some((id, reason.to_owned()));
        };
        match query_role(options, &address).await {
            Ok(role) if role == "leader" || is_learner(&role) => None,
            Ok(reason) | Err(reason) => Some((id, format!("{address}: {reason}"))),
        }
    });
    Ok(join_all(queries).await.into_iter().flatten().collect())
}

/// The address in `--server` that has the host of `server`, if there is exactly one.
fn listed_address(server: &EnsembleServer, listed: &[HostPort]) -> Option<Address> {
    let host = server.addresses().first()?.host.clone();
    let mut matching = listed.iter().filter(|it| it.host == host.as_str());
    let port = matching.next()?.port;
    matching.next().is_none().then_some(Address { host, port })
}

fn is_learner(role: &str) -> bool {
    matches!(role, "follower" | "observer")
}
