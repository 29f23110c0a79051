//! The members of the ensemble and their metrics.
#![expect(
    clippy::disallowed_methods,
    reason = "four-letter words go over sockets, and stats are kept for a moment"
)]

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures::future::join_all;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use zk_proto::quorum::{EnsembleConfig, EnsembleServer, ServerRole};
use zk_proto::{ServerId, Zxid};

use crate::browser_sessions::BrowserKey;
use crate::{ConsoleState, HostServer};

/// The time limit for an answer. A server that serves clients answers much faster.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The console rejects answers that are longer than this.
const ANSWER_BYTES_MAX: usize = 8 << 20;
/// All browsers share metrics that are younger than this.
const STATS_CACHE_TTL: Duration = Duration::from_millis(900);

/// The lines of `mntr` that the page shows.
const MNTR_KEYS: [&str; 14] = [
    "zk_approximate_data_size",
    "zk_cnt_readlatency",
    "zk_cnt_updatelatency",
    "zk_ephemerals_count",
    "zk_followers",
    "zk_global_sessions",
    "zk_packets_received",
    "zk_process_resident_memory_bytes",
    "zk_sum_readlatency",
    "zk_sum_updatelatency",
    "zk_synced_followers",
    "zk_synced_observers",
    "zk_uptime",
    "zk_watch_count",
];

pub(crate) struct EnsembleMonitor {
    server: Arc<dyn HostServer>,
    cached_stats: Mutex<Option<(Instant, Value)>>,
}

/// A member and the address for its four-letter words.
pub(crate) struct MemberEndpoint {
    /// `None` if the server is not a member of an ensemble.
    pub(crate) id: Option<ServerId>,
    pub(crate) address: String,
    is_voter: bool,
    /// Whether the console runs in the process of this server.
    pub(crate) is_own: bool,
}

impl MemberEndpoint {
    /// The name of the member in messages to the user.
    pub(crate) fn name(&self) -> String {
        match self.id {
            Some(id) => format!("Server {}", id.0),
            None => "The server".to_owned(),
        }
    }
}

impl EnsembleMonitor {
    pub(crate) fn new(server: Arc<dyn HostServer>) -> Self {
        Self {
            server,
            cached_stats: Mutex::default(),
        }
    }

    /// Returns the members in the configuration of the ensemble.
    pub(crate) async fn list_members(&self) -> Vec<MemberEndpoint> {
        let own_address = self.server.address();
        let Some((own, ensemble)) = self.server.ensemble().await else {
            return vec![MemberEndpoint {
                id: None,
                address: own_address,
                is_voter: true,
                is_own: true,
            }];
        };
        member_endpoints(own, &ensemble, &own_address, self.server.has_only_tls())
    }

    /// Sends a four-letter word to a member.
    pub(crate) async fn query_member(
        &self,
        member: &MemberEndpoint,
        word: &'static str,
        browser: IpAddr,
    ) -> Result<String, String> {
        let answer = async {
            if member.is_own {
                Ok(self.server.answer_four_letter_word(word, browser).await)
            } else {
                send_four_letter_word(&*self.server, &member.address, word).await
            }
        };
        match timeout(ANSWER_TIMEOUT, answer).await {
            Ok(Ok(text))
                if text.len() > ANSWER_BYTES_MAX || text.starts_with("The answer is too") =>
            {
                Err("the list is too long".to_owned())
            }
            Ok(Ok(text)) => match parse_refusal(word, &text) {
                Some(reason) => Err(reason.to_owned()),
                None => Ok(text),
            },
            Ok(Err(error)) => Err(format!("no connection: {error}")),
            Err(_) => Err(format!("no answer within {ANSWER_TIMEOUT:?}")),
        }
    }

    async fn collect_stats(&self, browser: IpAddr) -> Value {
        let members = self.list_members().await;
        let report = join_all(
            members
                .iter()
                .map(|member| self.fetch_report(member, browser)),
        )
        .await;
        json!({ "members": with_lag(report) })
    }

    async fn fetch_report(&self, member: &MemberEndpoint, browser: IpAddr) -> MemberReport {
        let (srvr, mntr) = futures::join!(
            self.query_member(member, "srvr", browser),
            self.query_member(member, "mntr", browser)
        );
        let mut report = MemberReport {
            id: member.id.map(|id| id.0),
            address: member.address.clone(),
            is_voter: member.is_voter,
            is_own: member.is_own,
            ..MemberReport::default()
        };
        match srvr {
            Ok(srvr) => report.parse_answers(&srvr, &mntr.unwrap_or_default()),
            Err(problem) => report.problem = Some(problem),
        }
        report
    }
}

/// Returns the reason, if `answer` is the refusal of a four-letter word.
fn parse_refusal<'a>(word: &str, answer: &'a str) -> Option<&'a str> {
    let rest = answer.strip_prefix(word)?;
    Some(rest.strip_prefix(" is not executed because ")?.trim_end())
}

/// Returns the members with their client addresses. If the configuration does not list the client
/// port of a member, this assumes the port of this server.
fn member_endpoints(
    own: ServerId,
    ensemble: &EnsembleConfig,
    own_address: &str,
    uses_tls: bool,
) -> Vec<MemberEndpoint> {
    let own_port = own_address
        .rsplit_once(':')
        .map_or("2181", |(_, port)| port);
    let address = |server: &EnsembleServer| {
        let host = server
            .addresses()
            .first()
            .map_or("", |address| address.host.as_str());
        match server.reachable_client_address(uses_tls) {
            Some(client) => format_host_port(client.host.as_str(), client.port),
            None => format_host_port(host, own_port),
        }
    };
    let members = ensemble
        .servers()
        .iter()
        .map(|(&id, server)| MemberEndpoint {
            id: Some(id),
            address: address(server),
            is_voter: server.role() == ServerRole::Participant,
            is_own: id == own,
        });
    members.collect()
}

fn format_host_port(host: &str, port: impl std::fmt::Display) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

async fn send_four_letter_word(
    server: &dyn HostServer,
    address: &str,
    word: &str,
) -> std::io::Result<String> {
    let (host, port) = address.rsplit_once(':').expect("an address has a port");
    let port = port.parse().map_err(std::io::Error::other)?;
    let mut socket = server
        .connect_member(host.trim_matches(['[', ']']), port)
        .await?;
    socket.write_all(word.as_bytes()).await?;
    socket.flush().await?;
    let mut text = Vec::new();
    socket
        .take(ANSWER_BYTES_MAX as u64 + 1)
        .read_to_end(&mut text)
        .await?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

/// A member in the form in which the page shows it.
#[derive(Debug, Default, Serialize)]
struct MemberReport {
    id: Option<i64>,
    address: String,
    #[serde(rename = "votes")]
    is_voter: bool,
    is_own: bool,
    /// `leader`, `follower`, `observer`, `standalone` or `read-only`.
    role: Option<String>,
    /// Why there are no metrics for this member.
    problem: Option<String>,
    version: Option<String>,
    #[serde(skip)]
    zxid: Option<Zxid>,
    zxid_text: Option<String>,
    epoch: Option<u32>,
    /// The number of transactions by which this member is behind the newest member. `None` if this
    /// member is in an older epoch.
    #[serde(rename = "behind")]
    txns_behind: Option<i64>,
    #[serde(rename = "figures")]
    stats: BTreeMap<&'static str, f64>,
}

impl MemberReport {
    fn parse_answers(&mut self, srvr: &str, mntr: &str) {
        let reported: BTreeMap<&str, &str> = srvr
            .lines()
            .filter_map(|line| line.split_once(": "))
            .collect();
        let Some(&role) = reported.get("Mode") else {
            self.problem = Some(srvr.trim().to_owned());
            return;
        };
        let zxid = reported
            .get("Zxid")
            .and_then(|text| text.strip_prefix("0x"));
        let zxid = zxid.and_then(|digits| i64::from_str_radix(digits, 16).ok());
        self.role = Some(role.to_owned());
        self.version = reported.get("Zookeeper version").map(ToString::to_string);
        self.zxid = zxid.map(Zxid);
        self.zxid_text = zxid.map(|zxid| format!("{zxid:#x}"));
        self.epoch = self.zxid.map(Zxid::epoch);
        let latency = reported
            .get("Latency min/avg/max")
            .and_then(|text| text.split('/').nth(1));
        let of_srvr = [
            ("latency", latency),
            ("received", reported.get("Received").copied()),
            ("connections", reported.get("Connections").copied()),
            ("outstanding", reported.get("Outstanding").copied()),
            ("znodes", reported.get("Node count").copied()),
        ];
        let of_mntr: BTreeMap<&str, &str> = mntr
            .lines()
            .filter_map(|line| line.split_once('\t'))
            .collect();
        let of_mntr = MNTR_KEYS.map(|name| (name, of_mntr.get(name).copied()));
        let all = of_srvr.into_iter().chain(of_mntr);
        let numbers = all.filter_map(|(name, value)| Some((name, value?.parse().ok()?)));
        self.stats = numbers.collect();
    }
}

/// Computes how far each member is behind the newest one. A leader without a transaction in its
/// epoch reports the first zxid of the epoch. No member can be behind this zxid, so it does not
/// count.
fn with_lag(mut members: Vec<MemberReport>) -> Vec<MemberReport> {
    let zxids = members.iter().filter_map(|member| member.zxid);
    let newest = zxids
        .filter(|zxid| zxid.counter() != 0)
        .max()
        .unwrap_or(Zxid::ZERO);
    for member in &mut members {
        member.txns_behind = member.zxid.and_then(|zxid| {
            if zxid >= newest {
                Some(0)
            } else {
                (zxid.epoch() == newest.epoch()).then_some(newest.0 - zxid.0)
            }
        });
    }
    members
}

pub(crate) async fn get_ensemble(
    State(console): State<Arc<ConsoleState>>,
    key: BrowserKey,
) -> Json<Value> {
    // Other requests wait here, and then find the result of this one.
    let mut cached = console.members.cached_stats.lock().await;
    if let Some((at, stats)) = &*cached
        && at.elapsed() < STATS_CACHE_TTL
    {
        return Json(stats.clone());
    }
    let stats = console.members.collect_stats(key.browser).await;
    *cached = Some((Instant::now(), stats.clone()));
    Json(stats)
}

/// Returns the samples that each member has taken in the last minutes. Apache's servers have none.
pub(crate) async fn get_history(
    State(console): State<Arc<ConsoleState>>,
    key: BrowserKey,
) -> Json<Value> {
    let monitor = &console.members;
    let members = monitor.list_members().await;
    let histories = members.iter().map(async |member| {
        let answer = monitor.query_member(member, "hist", key.browser).await;
        let samples = parse_samples(&answer.unwrap_or_default());
        json!({ "id": member.id.map(|id| id.0), "samples": samples })
    });
    Json(json!({ "members": join_all(histories).await }))
}

/// Reads a table whose first line has the names of the columns.
fn parse_samples(table: &str) -> Vec<Value> {
    let mut lines = table.lines().map(|line| line.split('\t'));
    let names: Vec<_> = lines.next().into_iter().flatten().collect();
    let samples = lines.map(|fields| {
        let numbers = fields.map(|field| field.parse::<u64>().ok());
        names.iter().copied().zip(numbers).collect()
    });
    samples.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SRVR_REPLY: &str = "Zookeeper version: 3.9.5-1, built on 2026\n\
        Latency min/avg/max: 0/0.5/9\n\
        Received: 10\nSent: 9\nConnections: 3\nOutstanding: 0\nZxid: 0x30000000a\nMode: leader\n\
        Node count: 5\n";

    #[test]
    fn a_refusal_for_any_reason_is_no_list() {
        for reason in ["it is not in the whitelist.", "clients must log in."] {
            let answer = format!("wchc is not executed because {reason}\n");
            assert_eq!(parse_refusal("wchc", &answer), Some(reason));
        }
        let list = "0x1\n\t/wchc is not executed because\n";
        assert_eq!(parse_refusal("wchc", list), None);
    }

    #[test]
    fn four_letter_words_go_to_the_client_ports_of_members() {
        let lines = [
            ("server.1", "a:2888:3888:participant;0.0.0.0:2281"),
            ("server.2", "b:2888:3888:participant;10.0.0.2:2182"),
            ("server.3", "[::3]:2888:3888:observer"),
        ];
        let ensemble = EnsembleConfig::from_entries(lines).unwrap();
        let members = member_endpoints(ServerId(1), &ensemble, "127.0.0.1:2181", false);
        let addresses: Vec<_> = members.iter().map(|member| &*member.address).collect();
        assert_eq!(
            addresses,
            ["a:2281", "10.0.0.2:2182", "[0:0:0:0:0:0:0:3]:2181"]
        );
        assert!(members[0].is_own && members[0].is_voter && !members[2].is_voter);
    }

    #[test]
    fn a_member_is_parsed_from_its_four_letter_words() {
        let mut member = MemberReport::default();
        member.parse_answers(
            SRVR_REPLY,
            "zk_global_sessions\t7\nzk_server_state\tleader\n",
        );
        assert_eq!(member.role.as_deref(), Some("leader"));
        assert_eq!(member.epoch, Some(3));
        assert_eq!(member.stats["latency"], 0.5);
        assert_eq!(member.stats["zk_global_sessions"], 7.0);
    }

    #[test]
    fn a_member_that_does_not_serve_shows_the_reason() {
        let mut member = MemberReport::default();
        member.parse_answers(
            "This ZooKeeper instance is not currently serving requests\n",
            "",
        );
        assert!(member.role.is_none());
        assert!(member.problem.unwrap().contains("not currently serving"));
    }

    #[test]
    fn lag_counts_transactions_of_the_newest_epoch() {
        let members = [0x3_0000_000a, 0x3_0000_0007, 0x2_0000_0001, 0x4_0000_0000].map(|zxid| {
            let zxid = Some(Zxid(zxid));
            MemberReport {
                zxid,
                ..MemberReport::default()
            }
        });
        let members = with_lag(members.into());
        let lag: Vec<_> = members.iter().map(|member| member.txns_behind).collect();
        assert_eq!(lag, [Some(0), Some(3), None, Some(0)]);
    }
}
