//! `zk ensemble`: compares the states that the servers report.
//!
//! The command sends the four-letter words `srvr` and `mntr` to every server. A server answers
//! `mntr` only if its whitelist allows it. All servers are queried at the same time, so a server
//! that hangs does not delay the others.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use futures::future::join_all;
use serde::Serialize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use zk_proto::Zxid;
use zk_proto::quorum::Address;

use crate::args::GlobalOptions;
use crate::error::{CliError, Result, print_notice};
use crate::output::{HexId, Printable, Printer};
use crate::probe::{TLS_ALERT_START, TLS_EXPECTED};
use crate::security::Connector;

/// The answers to four-letter words are much shorter than this.
const ANSWER_BYTES_MAX: u64 = 1 << 20;

/// The highest time limit for a server. A working server answers at once, and the user wants to
/// know soon which server does not.
pub(crate) const QUERY_TIMEOUT_MAX: Duration = Duration::from_secs(5);

/// Queries every server of `--server` and prints a row for each.
pub(crate) async fn print_status(options: &GlobalOptions) -> Result {
    let servers = options.servers()?;
    let wait_max = options.timeout.min(QUERY_TIMEOUT_MAX);
    let connector = options.connector()?;
    let asked = servers.hosts().iter().map(|host| {
        let server = host.to_string();
        query_server(&connector, server, (host.host.clone(), host.port), wait_max)
    });
    let mut members = join_all(asked).await;
    compute_lag(&mut members);
    let none_serves = !members.iter().any(ServerStatus::is_serving);
    let is_one_of_several = matches!(&*members, [member] if member.is_in_ensemble());
    let silent = members.iter().filter(|member| member.is_mntr_disabled());
    let silent: Vec<_> = silent.map(|member| member.server.clone()).collect();
    Printer::new(options.json).print(&EnsembleStatus { members })?;
    if !silent.is_empty() {
        let what = "to see sessions and learners, allow mntr in 4lw.commands.whitelist of";
        print_notice(options.json, format_args!("{what} {}", silent.join(", ")));
    }
    if is_one_of_several {
        let what = "this server is part of an ensemble: list all servers in --server or ZK_SERVER \
            to compare them";
        print_notice(options.json, format_args!("{what}"));
    }
    if none_serves {
        Err(CliError::NoServingServer)
    } else {
        Ok(())
    }
}

/// The answer to `srvr` of a server that accepts writes.
#[derive(Debug, Clone)]
pub(crate) struct ServingServer {
    /// `leader`, `follower`, `observer` or `standalone`.
    pub(crate) role: String,
    /// Whether it is `zk-server`, and not Apache's server.
    pub(crate) is_ours: bool,
}

/// Queries a server. The error is the reason why it accepts no writes.
pub(crate) async fn query_serving_server(
    options: &GlobalOptions,
    address: &Address,
) -> std::result::Result<ServingServer, String> {
    let socket_address = (address.host.as_str().to_owned(), address.port);
    let wait_max = options.timeout.min(QUERY_TIMEOUT_MAX);
    let connector = options.connector().map_err(|error| error.to_string())?;
    let status = query_server(&connector, address.to_string(), socket_address, wait_max).await;
    if !status.is_serving() || status.role == "read-only" {
        return Err(status.role);
    }
    let version = status.version.unwrap_or_default();
    Ok(ServingServer {
        role: status.role,
        is_ours: version.contains("-zk-server."),
    })
}

/// The state that a server reports. Missing values are `None`.
#[derive(Debug, Default, PartialEq, Serialize)]
struct ServerStatus {
    server: String,
    /// `leader`, `follower`, `observer`, `standalone` or `read-only`. If the server does not serve
    /// clients, this is the reason.
    role: String,
    version: Option<String>,
    #[serde(serialize_with = "serialize_zxid")]
    zxid: Option<Zxid>,
    epoch: Option<u32>,
    /// The number of transactions that the server lacks, compared with the newest transaction of
    /// all servers. `None` if the server is in an older epoch, or if it is a learner and no other
    /// server serves clients.
    behind: Option<i64>,
    connections: Option<u64>,
    sessions: Option<u64>,
    /// Always `true` for a learner, because a learner serves clients only after it has the leader's
    /// history.
    synced: Option<bool>,
    /// The number of synced followers of a leader.
    synced_followers: Option<u64>,
    /// The number of synced observers that learn from this server.
    synced_observers: Option<u64>,
}

impl ServerStatus {
    fn is_serving(&self) -> bool {
        self.zxid.is_some()
    }

    fn is_mntr_disabled(&self) -> bool {
        self.is_serving() && self.sessions.is_none()
    }

    fn is_in_ensemble(&self) -> bool {
        self.role == "leader" || self.is_learner()
    }

    fn is_learner(&self) -> bool {
        self.synced.is_some()
    }
}

fn serialize_zxid<S: serde::Serializer>(
    zxid: &Option<Zxid>,
    serializer: S,
) -> std::result::Result<S::Ok, S::Error> {
    zxid.map(|zxid| HexId(zxid.0)).serialize(serializer)
}

/// Calculates how many transactions each server lacks. If a leader has not created a transaction
/// yet, its zxid is only the start of its epoch. No server can lack this zxid.
fn compute_lag(members: &mut [ServerStatus]) {
    let reported = members.iter().filter_map(|member| member.zxid);
    let newest = reported.filter(|zxid| zxid.counter() != 0).max();
    let newest = newest.unwrap_or(Zxid::ZERO);
    let is_one = members.iter().filter(|member| member.is_serving()).count() == 1;
    for member in members {
        member.behind = member.zxid.and_then(|zxid| {
            if zxid < newest {
                (zxid.epoch() == newest.epoch()).then_some(newest.0 - zxid.0)
            } else if is_one && member.is_learner() {
                None
            } else {
                Some(0)
            }
        });
    }
}

async fn query_server(
    connector: &Connector,
    server: String,
    address: (String, u16),
    wait_max: Duration,
) -> ServerStatus {
    let send = |word| query_word(connector, &address, word, wait_max);
    match send(b"srvr").await {
        // The whitelist often does not contain `mntr`. The row then has fewer values.
        Ok(srvr) => parse_status(server, &srvr, &send(b"mntr").await.unwrap_or_default()),
        Err(reason) => parse_status(server, &reason, ""),
    }
}

/// Returns the answer to a four-letter word, or the reason why there is none.
pub(crate) async fn query_word(
    connector: &Connector,
    address: &(String, u16),
    word: &[u8; 4],
    wait_max: Duration,
) -> std::result::Result<String, String> {
    match timeout(wait_max, send_four_letter_word(connector, address, word)).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no answer within {wait_max:?}")),
    }
}

async fn send_four_letter_word(
    connector: &Connector,
    address: &(String, u16),
    word: &[u8; 4],
) -> io::Result<String> {
    let mut socket = connector.connect(&address.0, address.1).await?;
    socket.write_all(word).await?;
    socket.flush().await?;
    let mut text = String::new();
    match socket
        .take(ANSWER_BYTES_MAX)
        .read_to_string(&mut text)
        .await
    {
        // Some servers close a connection without the last message of TLS.
        Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(zk_tls::explain(error)),
        _ if text.starts_with(TLS_ALERT_START) => Err(io::Error::other(TLS_EXPECTED)),
        _ => Ok(text),
    }
}

fn parse_status(server: String, srvr: &str, mntr: &str) -> ServerStatus {
    let (reported, counted) = (parse_lines(srvr, ": "), parse_lines(mntr, "\t"));
    let count = |key: &str| counted.get(key)?.parse().ok();
    let zxid = reported
        .get("Zxid")
        .and_then(|text| parse_hex(text))
        .map(Zxid);
    let Some(&role) = reported.get("Mode") else {
        return ServerStatus {
            server,
            role: srvr.trim().to_owned(),
            ..ServerStatus::default()
        };
    };
    ServerStatus {
        server,
        role: role.to_owned(),
        version: reported.get("Zookeeper version").map(ToString::to_string),
        zxid,
        epoch: zxid.map(Zxid::epoch),
        behind: None,
        connections: reported
            .get("Connections")
            .and_then(|text| text.parse().ok()),
        sessions: count("zk_global_sessions"),
        synced: matches!(role, "follower" | "observer").then_some(true),
        synced_followers: count("zk_synced_followers"),
        synced_observers: count("zk_synced_observers"),
    }
}

/// The names and values in an answer to a four-letter word.
pub(crate) fn parse_lines<'a>(answer: &'a str, separator: &str) -> BTreeMap<&'a str, &'a str> {
    let lines = answer.lines();
    lines.filter_map(|it| it.split_once(separator)).collect()
}

fn parse_hex(text: &str) -> Option<i64> {
    i64::from_str_radix(text.strip_prefix("0x")?, 16).ok()
}

#[derive(Debug, Serialize)]
struct EnsembleStatus {
    members: Vec<ServerStatus>,
}

impl Printable for EnsembleStatus {
    fn write_text(&self, out: &mut dyn Write) -> io::Result<()> {
        let width = |of: fn(&ServerStatus) -> usize, least| {
            self.members.iter().map(of).max().unwrap_or(0).max(least)
        };
        let server = width(|member| member.server.len(), "server".len());
        let role = width(|member| member.role.len(), "role".len());
        writeln!(
            out,
            "{:server$}  {:role$}  {:>5}  {:>18}  {:>8}  {:>11}  {:>8}  synced",
            "server", "role", "epoch", "zxid", "behind", "connections", "sessions"
        )?;
        for member in &self.members {
            let counts = [
                (member.synced_followers, "followers"),
                (
                    member.synced_observers.filter(|&count| count > 0),
                    "observers",
                ),
            ];
            let counts = counts.into_iter();
            let counts = counts.filter_map(|(count, of)| Some(format!("{} {of}", count?)));
            let itself = member.synced.map(|_| "yes".to_owned()).into_iter();
            let synced = itself.chain(counts).collect::<Vec<_>>().join(", ");
            let line = format!(
                "{:server$}  {:role$}  {:>5}  {:>18}  {:>8}  {:>11}  {:>8}  {synced}",
                member.server,
                member.role,
                format_or_dash(member.epoch),
                format_or_dash(member.zxid),
                format_or_dash(member.behind),
                format_or_dash(member.connections),
                format_or_dash(member.sessions),
            );
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

fn format_or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SRVR_REPLY: &str = "Zookeeper version: 3.9.5-1, built on 2026\n\
        Latency min/avg/max: 0/0.5/9\n\
        Received: 10\nSent: 9\nConnections: 3\nOutstanding: 0\nZxid: 0x30000000a\nMode: leader\n\
        Node count: 5\nProposal sizes last/min/max: 1/1/1\n";

    #[test]
    fn no_server_lacks_the_start_of_an_epoch() {
        let behind = |zxids: &[i64]| {
            let member = |&zxid| ServerStatus {
                zxid: Some(Zxid(zxid)),
                ..ServerStatus::default()
            };
            let mut members: Vec<_> = zxids.iter().map(member).collect();
            compute_lag(&mut members);
            members
                .iter()
                .map(|member| member.behind)
                .collect::<Vec<_>>()
        };
        let begun = 0x4_0000_0000;
        let last = 0x3_0000_0009;
        assert_eq!(
            behind(&[begun, last, last - 2]),
            [Some(0), Some(0), Some(2)]
        );
        assert_eq!(
            behind(&[begun + 3, begun + 1, last]),
            [Some(0), Some(2), None]
        );
        assert_eq!(behind(&[begun, 0, 0]), [Some(0), Some(0), Some(0)]);
    }

    #[test]
    fn the_number_of_missing_transactions_of_a_single_follower_is_unknown() {
        let srvr = SRVR_REPLY.replace("leader", "follower");
        let follower = || parse_status("b:2181".into(), &srvr, "");
        let mut alone = [follower()];
        compute_lag(&mut alone);
        assert_eq!(alone.map(|member| member.behind), [None]);
        let mut both = [parse_status("a:2181".into(), SRVR_REPLY, ""), follower()];
        compute_lag(&mut both);
        assert_eq!(both.map(|member| member.behind), [Some(0), Some(0)]);
    }

    #[test]
    fn the_state_of_a_server_is_read_from_its_answers() {
        let mntr = "zk_global_sessions\t7\nzk_synced_followers\t2\nzk_synced_observers\t1\n";
        let member = parse_status("a:2181".into(), SRVR_REPLY, mntr);
        assert_eq!(member.role, "leader");
        assert_eq!(member.zxid, Some(Zxid(0x3_0000_000a)));
        assert_eq!((member.epoch, member.connections), (Some(3), Some(3)));
        assert_eq!(member.sessions, Some(7));
        assert_eq!(member.synced_followers, Some(2));
        assert_eq!(member.synced_observers, Some(1));
    }

    #[test]
    fn the_role_contains_the_reason_if_a_server_does_not_serve_clients() {
        let text = "This ZooKeeper instance is not currently serving requests\n";
        let member = parse_status("a:2181".into(), text, "");
        assert_eq!(member.role, text.trim());
        assert!(!member.is_serving());
    }
}
