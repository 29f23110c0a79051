//! The members of the ensemble and their metrics.
#![expect(clippy::disallowed_methods, reason = "stats are kept for a moment")]

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use futures::future::{BoxFuture, FutureExt as _, join_all};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use zk_proto::quorum::{Address, ServerRole};
use zk_proto::{ServerId, Zxid};
use zk_survey::{
    EnsembleSurvey, MemberIdentity, ServerAccess, ServerSurvey, SurveyDepth, SurveyPlan,
    SurveyResult, SurveyTarget, UnknownReason, check_answer, parse_samples, send_word,
};

use crate::browser_sessions::BrowserKey;
use crate::{ConsoleState, HostServer};

/// The time limit for an answer. With DNS and TLS, it can need five round trips of 300 ms. After
/// it, the member shows as silent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// All browsers share metrics that are younger than this.
const STATS_CACHE_TTL: Duration = Duration::from_millis(900);

/// The lines of `mntr` that the page shows.
const MNTR_KEYS: [&str; 16] = [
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
    "zk_tree_bytes",
    "zk_tree_limit_bytes",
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
    target: SurveyTarget,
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

    /// Returns the members in the configuration of the ensemble. If the configuration does not list
    /// the client port of a member, this assumes the port of this server.
    pub(crate) async fn list_members(&self) -> Vec<MemberEndpoint> {
        let own_address = Address::parse(&self.server.address());
        let own_address = own_address.expect("the host returns an address with a port");
        let Some((own, ensemble)) = self.server.ensemble().await else {
            return vec![MemberEndpoint {
                id: None,
                target: SurveyTarget::at(own_address),
                is_voter: true,
                is_own: true,
            }];
        };
        let uses_tls = self.server.has_only_tls();
        let targets = SurveyTarget::list_members(&ensemble, own_address.port, uses_tls);
        let members = targets.into_iter().map(|mut target| {
            let is_own = target.id == Some(own);
            // This server answers without a connection.
            target.is_ambiguous &= !is_own;
            let line = target.id.and_then(|id| ensemble.servers().get(&id));
            MemberEndpoint {
                id: target.id,
                is_voter: line.is_some_and(|line| line.role() == ServerRole::Participant),
                is_own,
                target,
            }
        });
        members.collect()
    }

    /// Sends a four-letter word to a member.
    pub(crate) async fn query_member(
        &self,
        member: &MemberEndpoint,
        word: &'static str,
        browser: IpAddr,
    ) -> SurveyResult<String> {
        let access = MemberAccess::new(&*self.server, slice::from_ref(member), browser);
        access.query(&member.target, word).await
    }

    async fn collect_stats(&self, browser: IpAddr) -> Value {
        let members = self.list_members().await;
        let access = MemberAccess::new(&*self.server, &members, browser);
        let plan = SurveyPlan {
            access: &access,
            targets: members.iter().map(|member| member.target.clone()).collect(),
            depth: SurveyDepth::Overview,
        };
        let survey = plan.survey().await;
        let reports = members
            .iter()
            .zip(&survey.servers)
            .map(|(member, server)| MemberReport::new(member, server, &survey));
        let splits: Vec<_> = survey
            .find_splits()
            .iter()
            .map(ToString::to_string)
            .collect();
        json!({ "members": reports.collect::<Vec<_>>(), "splits": splits })
    }
}

/// Reaches the members on behalf of one browser.
struct MemberAccess<'a> {
    server: &'a dyn HostServer,
    /// The member in whose process the console runs.
    own_target: Option<&'a SurveyTarget>,
    browser: IpAddr,
}

impl<'a> MemberAccess<'a> {
    fn new(server: &'a dyn HostServer, members: &'a [MemberEndpoint], browser: IpAddr) -> Self {
        let own = members.iter().find(|member| member.is_own);
        Self {
            server,
            own_target: own.map(|member| &member.target),
            browser,
        }
    }

    async fn query(&self, target: &SurveyTarget, word: &'static str) -> SurveyResult<String> {
        if self.own_target == Some(target) {
            let answering = self.server.answer_four_letter_word(word, self.browser);
            let answer = timeout(ANSWER_TIMEOUT, answering).await;
            check_answer(
                word,
                answer.or(Err(UnknownReason::Timeout(ANSWER_TIMEOUT)))?,
            )
        } else if target.is_ambiguous {
            Err(UnknownReason::NoAddress)
        } else {
            let Address { host, port } = &target.address;
            let connecting = self.server.connect_member(host.as_str(), *port);
            send_word(connecting, word, ANSWER_TIMEOUT).await
        }
    }
}

impl ServerAccess for MemberAccess<'_> {
    fn send_word<'a>(
        &'a self,
        target: &'a SurveyTarget,
        word: &'static str,
    ) -> BoxFuture<'a, SurveyResult<String>> {
        self.query(target, word).boxed()
    }

    fn read_identity<'a>(
        &'a self,
        _: &'a Address,
    ) -> Option<BoxFuture<'a, SurveyResult<MemberIdentity>>> {
        None
    }
}

/// A member in the form in which the page shows it.
#[derive(Debug, Serialize)]
struct MemberReport {
    id: Option<i64>,
    address: String,
    #[serde(rename = "votes")]
    is_voter: bool,
    is_own: bool,
    /// `leader`, `follower`, `observer`, `standalone` or `read-only`.
    role: Option<&'static str>,
    /// Why there are no metrics for this member.
    problem: Option<String>,
    version: Option<String>,
    zxid_text: Option<String>,
    epoch: Option<u32>,
    /// The number of transactions that this member lacks, if it is known.
    #[serde(rename = "behind")]
    txns_behind: Option<i64>,
    /// The known numbers.
    #[serde(rename = "figures")]
    stats: BTreeMap<&'static str, f64>,
}

impl MemberReport {
    fn new(member: &MemberEndpoint, server: &ServerSurvey, survey: &EnsembleSurvey) -> Self {
        let status = server.status.as_ref().ok();
        Self {
            id: member.id.map(|id| id.0),
            address: member.target.address.to_string(),
            is_voter: member.is_voter,
            is_own: member.is_own,
            role: status.map(|status| status.mode.as_str()),
            problem: server.status.as_ref().err().map(ToString::to_string),
            version: status.and_then(|status| status.version.clone()),
            zxid_text: server.zxid().map(|zxid| format!("{:#x}", zxid.0)),
            epoch: server.zxid().map(Zxid::epoch),
            txns_behind: survey.count_missing_txns(server),
            stats: list_figures(server),
        }
    }
}

fn list_figures(server: &ServerSurvey) -> BTreeMap<&'static str, f64> {
    let Ok(status) = &server.status else {
        return BTreeMap::new();
    };
    let to_figure = |count: Option<u64>| count.map(|count| count as f64);
    let of_srvr = [
        ("latency", status.latency_ms),
        ("received", to_figure(status.received)),
        ("connections", to_figure(status.connections)),
        ("outstanding", to_figure(status.outstanding)),
        ("znodes", to_figure(status.node_count)),
    ];
    let of_mntr = MNTR_KEYS.map(|key| (key, server.metric(key.trim_start_matches("zk_")).ok()));
    let all = of_srvr.into_iter().chain(of_mntr);
    all.filter_map(|(name, figure)| Some((name, figure?)))
        .collect()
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
        let answer = answer.unwrap_or_default();
        let samples = parse_samples(&answer);
        json!({ "id": member.id.map(|id| id.0), "samples": samples })
    });
    Json(json!({ "members": join_all(histories).await }))
}
