//! Queries the named servers, and then the members that they list.
//!
//! All servers are queried at the same time, so a server that hangs does not delay the others. The
//! answers still come from different moments. An election or a reconfig between them looks like a
//! split, so a split counts only if later rounds show one too.

use std::str::FromStr;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::sleep;
use zk_proto::quorum::{Address, EnsembleConfig, EnsembleServer};
use zk_proto::{ServerId, Zxid};

use crate::answer::{MemberIdentity, ReportedValues, ServerMode, ServerStatus, TreeDigests};
use crate::split::describe_roles;
use crate::target::SurveyTarget;
use crate::word::{SurveyResult, UnknownReason};

/// The number of further rounds that must show a split.
const CONFIRMING_ROUNDS: usize = 2;
/// The pause before a further round.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// A survey queries at most this many members besides the named servers.
const DISCOVERED_MEMBERS_MAX: usize = 255;

/// The caller's way to the servers. Each call must end within a time limit.
pub trait ServerAccess: Sync {
    /// Sends a word, usually with [`send_word`](crate::send_word).
    fn send_word<'a>(
        &'a self,
        target: &'a SurveyTarget,
        word: &'static str,
    ) -> BoxFuture<'a, SurveyResult<String>>;

    /// Reads id and membership through a session, for a member that refuses `conf`. `None` if the
    /// caller opens no sessions.
    fn read_identity<'a>(
        &'a self,
        address: &'a Address,
    ) -> Option<BoxFuture<'a, SurveyResult<MemberIdentity>>>;
}

/// How much a survey finds out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SurveyDepth {
    /// Only the targets.
    Overview,
    /// Also the members that the targets list.
    Complete {
        /// Whether connections have TLS. It selects the port in a server line.
        uses_tls: bool,
    },
}

/// The servers to survey, and the way to them.
pub struct SurveyPlan<'a> {
    /// Opens the connections.
    pub access: &'a dyn ServerAccess,
    /// The named servers.
    pub targets: Vec<SurveyTarget>,
    /// How much to find out.
    pub depth: SurveyDepth,
}

/// The answers of all servers.
#[derive(Debug, Clone, Default)]
pub struct EnsembleSurvey {
    /// The named servers, and then the discovered ones.
    pub servers: Vec<ServerSurvey>,
}

/// The answers of one server. If it does not serve, each field has that reason.
#[derive(Debug, Clone)]
pub struct ServerSurvey {
    /// The server.
    pub target: SurveyTarget,
    /// From `srvr`.
    pub status: SurveyResult<ServerStatus>,
    /// From `mntr`.
    pub metrics: SurveyResult<ReportedValues>,
    /// From `conf`.
    pub settings: SurveyResult<ReportedValues>,
    /// From `conf`, or else from a session.
    pub identity: SurveyResult<MemberIdentity>,
    /// From `hash`.
    pub digests: SurveyResult<TreeDigests>,
}

impl SurveyPlan<'_> {
    /// Surveys the servers.
    pub async fn survey(&self) -> EnsembleSurvey {
        self.survey_until_confirmed(&EnsembleSurvey::default())
            .await
    }

    /// Surveys the servers a second after `earlier`. It does not wait again for those that hung.
    pub async fn survey_again(&self, earlier: &EnsembleSurvey) -> EnsembleSurvey {
        sleep(ROUND_PAUSE).await;
        self.survey_until_confirmed(earlier).await
    }

    async fn survey_until_confirmed(&self, earlier: &EnsembleSurvey) -> EnsembleSurvey {
        let mut survey = self.run_round(earlier).await;
        for _ in 0..CONFIRMING_ROUNDS {
            if survey.find_splits().is_empty() {
                break;
            }
            sleep(ROUND_PAUSE).await;
            survey = self.run_round(&survey).await;
        }
        survey
    }

    async fn run_round(&self, earlier: &EnsembleSurvey) -> EnsembleSurvey {
        let mut servers = self.query_servers(&self.targets, earlier).await;
        if let SurveyDepth::Complete { uses_tls } = self.depth {
            servers = remove_second_names(servers);
            let others = list_other_members(&servers, uses_tls);
            for member in self.query_servers(&others, earlier).await {
                add_member(&mut servers, member);
            }
            add_unreached_members(&mut servers);
        }
        EnsembleSurvey { servers }
    }

    async fn query_servers(
        &self,
        targets: &[SurveyTarget],
        earlier: &EnsembleSurvey,
    ) -> Vec<ServerSurvey> {
        let queries = targets
            .iter()
            .map(|target| self.query_server(target, earlier));
        join_all(queries).await
    }

    /// Sends one word after the other, because a server limits the connections of an address.
    async fn query_server(&self, target: &SurveyTarget, earlier: &EnsembleSurvey) -> ServerSurvey {
        let before = earlier
            .servers
            .iter()
            .find(|server| server.target == *target);
        let answer = match before.map(|server| &server.status) {
            _ if target.is_ambiguous => Err(UnknownReason::NoAddress),
            Some(Err(reason @ UnknownReason::Timeout(_))) => Err(reason.clone()),
            _ => self.access.send_word(target, "srvr").await,
        };
        let status = match answer.and_then(|answer| ServerStatus::parse(&answer)) {
            Ok(status) => status,
            Err(reason) => return ServerSurvey::without_answers(target.clone(), reason),
        };
        let mntr = self.access.send_word(target, "mntr").await;
        let conf = self.access.send_word(target, "conf").await;
        let hash = self.access.send_word(target, "hash").await;
        let mut identity = conf
            .clone()
            .and_then(|conf| MemberIdentity::parse_conf(&conf));
        if identity.is_err()
            && (status.mode == ServerMode::Leader || status.mode.is_learner())
            && let Some(reading) = self.access.read_identity(&target.address)
        {
            identity = reading.await;
        }
        ServerSurvey {
            target: target.clone(),
            status: Ok(status),
            metrics: mntr.map(|answer| ReportedValues::parse_mntr(&answer)),
            settings: conf.map(|answer| ReportedValues::parse_conf(&answer)),
            identity,
            digests: hash.map(|answer| TreeDigests::parse(&answer)),
        }
    }
}

/// Keeps one entry for a server that has several names, which would look like a second leader or a
/// further follower. The name in the membership wins, because the other can be a load balancer.
fn remove_second_names(named: Vec<ServerSurvey>) -> Vec<ServerSurvey> {
    let mut servers: Vec<ServerSurvey> = Vec::new();
    for server in named {
        let is_same = |other: &ServerSurvey| other.is_same_process(&server) == Some(true);
        match servers.iter_mut().find(|other| is_same(other)) {
            Some(other) if server.has_host_of_its_line() => *other = server,
            Some(_) => {}
            None => servers.push(server),
        }
    }
    servers
}

/// The members to query after the named servers.
///
/// The names in a membership may be unknown on this machine. So the list is empty if the named
/// servers can be all members. It is also empty if a member could appear twice unnoticed.
fn list_other_members(named: &[ServerSurvey], uses_tls: bool) -> Vec<SurveyTarget> {
    let mut members: Vec<SurveyTarget> = Vec::new();
    let mut seen_roles = Vec::new();
    for server in named {
        let Ok(identity) = &server.identity else {
            continue;
        };
        // Servers can have different names for the same member.
        let roles = describe_roles(&identity.membership);
        if !seen_roles.contains(&roles) {
            seen_roles.push(roles);
            let port = server.target.address.port;
            members.extend(SurveyTarget::list_members(
                &identity.membership,
                port,
                uses_tls,
            ));
        }
    }
    members.retain(|member| !member.address.host.is_wildcard());
    members.sort_by_key(|member| (member.id, member.address.clone()));
    members.dedup();

    let has_address = |member: &SurveyTarget, server: &ServerSurvey| {
        !member.is_ambiguous && member.address == server.target.address
    };
    let attackers: Vec<_> = named
        .iter()
        .filter(|server| server.identity.is_err())
        .filter(|server| server.mode() != Some(ServerMode::Standalone))
        .filter(|server| !members.iter().any(|member| has_address(member, server)))
        .collect();
    members.retain(|member| !named.iter().any(|server| has_address(member, server)));
    let is_named = |member: &SurveyTarget| named.iter().any(|server| server.id() == member.id);
    let missing = members.iter().filter(|member| !is_named(member)).count();
    let may_be_complete = missing <= attackers.len() && !has_unrelated_memberships(named);
    if may_be_complete || attackers.iter().any(|server| server.accepts_writes()) {
        return Vec::new();
    }
    members.truncate(DISCOVERED_MEMBERS_MAX);
    members
}

/// Whether two servers have no `server.N` line in common. They may belong to two ensembles with
/// the same ids.
fn has_unrelated_memberships(servers: &[ServerSurvey]) -> bool {
    let identities = servers
        .iter()
        .filter_map(|server| server.identity.as_ref().ok());
    let mut memberships = identities.map(|identity| identity.membership.servers());
    let Some(first) = memberships.next() else {
        return false;
    };
    memberships.any(|other| first.iter().all(|(id, line)| other.get(id) != Some(line)))
}

/// Adds a discovered member. It replaces a named server that is the same member, because that name
/// can be a load balancer, which sends each word to another member.
fn add_member(servers: &mut Vec<ServerSurvey>, member: ServerSurvey) {
    let is_same = |server: &ServerSurvey| {
        server
            .is_same_process(&member)
            .unwrap_or_else(|| server.identity == member.identity)
    };
    if member.identity.is_err() {
        if servers.iter().all(|server| server.id() != member.id()) {
            servers.push(member);
        }
    } else if let Some(server) = servers.iter_mut().find(|server| is_same(server)) {
        *server = member;
    } else {
        servers.push(member);
    }
}

/// Adds the members at whose addresses another member has answered. The survey would look complete
/// without them.
fn add_unreached_members(servers: &mut Vec<ServerSurvey>) {
    // A server without an id can be any member.
    if servers.iter().any(|server| server.id().is_none()) {
        return;
    }
    let members = servers.iter().find_map(|server| {
        let membership = &server.identity.as_ref().ok()?.membership;
        let port = server.target.address.port;
        Some(SurveyTarget::list_members(membership, port, false))
    });
    for mut target in members.unwrap_or_default() {
        if servers.iter().all(|server| server.id() != target.id) {
            target.is_ambiguous = true;
            servers.push(ServerSurvey::without_answers(
                target,
                UnknownReason::NoAddress,
            ));
        }
    }
}

impl EnsembleSurvey {
    /// The servers that accept writes.
    pub fn writable_servers(&self) -> impl Iterator<Item = &ServerSurvey> {
        self.servers.iter().filter(|server| server.accepts_writes())
    }

    /// The servers with this role.
    pub fn servers_in(&self, mode: ServerMode) -> impl Iterator<Item = &ServerSurvey> {
        self.servers
            .iter()
            .filter(move |server| server.mode() == Some(mode))
    }

    /// The membership of the leader, or else of another server.
    #[must_use]
    pub fn membership(&self) -> Option<&EnsembleConfig> {
        let mut servers = self.servers_in(ServerMode::Leader).chain(&self.servers);
        servers.find_map(|server| Some(&server.identity.as_ref().ok()?.membership))
    }

    /// The newest transaction of all servers. The start of an epoch is no transaction.
    #[must_use]
    pub fn newest_zxid(&self) -> Zxid {
        let zxids = self.servers.iter().filter_map(ServerSurvey::zxid);
        let newest = zxids.filter(|zxid| zxid.counter() != 0).max();
        newest.unwrap_or(Zxid::ZERO)
    }

    /// The number of transactions that `server` lacks. `None` if the server is in an older epoch,
    /// or is a learner without another server to compare with, or if the ensemble is split.
    #[must_use]
    pub fn count_missing_txns(&self, server: &ServerSurvey) -> Option<i64> {
        let status = server.status.as_ref().ok()?;
        let newest = self.newest_zxid();
        let is_alone = self.servers.iter().filter_map(ServerSurvey::zxid).count() == 1;
        if (is_alone && status.mode.is_learner()) || !self.find_splits().is_empty() {
            None
        } else if status.zxid >= newest {
            Some(0)
        } else {
            (status.zxid.epoch() == newest.epoch()).then(|| newest.0 - status.zxid.0)
        }
    }
}

impl ServerSurvey {
    /// A server about which nothing is known.
    #[must_use]
    pub fn without_answers(target: SurveyTarget, reason: UnknownReason) -> Self {
        Self {
            target,
            status: Err(reason.clone()),
            metrics: Err(reason.clone()),
            settings: Err(reason.clone()),
            identity: Err(reason.clone()),
            digests: Err(reason),
        }
    }

    /// The name of the server in messages.
    #[must_use]
    pub fn name(&self) -> String {
        match self.target.id {
            Some(id) if self.target.is_ambiguous => format!("server.{id}"),
            _ => self.target.address.to_string(),
        }
    }

    /// The id that the server reports, or else the id that the membership has for its address.
    #[must_use]
    pub fn id(&self) -> Option<ServerId> {
        let reported = self.identity.as_ref().ok().map(|identity| identity.id);
        reported.or(self.target.id)
    }

    /// The role, if the server serves clients.
    #[must_use]
    pub fn mode(&self) -> Option<ServerMode> {
        Some(self.status.as_ref().ok()?.mode)
    }

    /// The zxid, if the server serves clients.
    #[must_use]
    pub fn zxid(&self) -> Option<Zxid> {
        Some(self.status.as_ref().ok()?.zxid)
    }

    /// Whether the server serves clients, and is not read-only.
    #[must_use]
    pub fn accepts_writes(&self) -> bool {
        self.mode().is_some_and(|mode| mode != ServerMode::ReadOnly)
    }

    /// A value of `mntr`, whose name has no prefix.
    ///
    /// # Errors
    /// If the value is unknown.
    pub fn metric<T: FromStr>(&self, name: &str) -> SurveyResult<T> {
        self.metrics.as_ref().map_err(Clone::clone)?.value(name)
    }

    /// A value of `conf`, whose name has no prefix.
    ///
    /// # Errors
    /// If the value is unknown.
    pub fn setting<T: FromStr>(&self, name: &str) -> SurveyResult<T> {
        self.settings.as_ref().map_err(Clone::clone)?.value(name)
    }

    /// `None` unless both servers report an instance id, which Apache's server lacks.
    fn is_same_process(&self, other: &Self) -> Option<bool> {
        let read_id = |server: &Self| server.setting::<u64>("instanceId").ok();
        Some(read_id(self)? == read_id(other)?)
    }

    fn has_host_of_its_line(&self) -> bool {
        let identity = self.identity.as_ref().ok();
        let line = identity.and_then(|own| own.membership.servers().get(&own.id));
        let mut addresses = line.into_iter().flat_map(EnsembleServer::addresses);
        addresses.any(|address| address.host == self.target.address.host)
    }
}
