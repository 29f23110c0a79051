//! Changes in several systems that are applied everywhere or nowhere.
//!
//! ```text
//!  <path>/txns/<id>          a container; the proposal and, later, the decision
//!  <path>/txns/<id>/<site>   the vote of a site, first empty
//!  <path>/inbox/<site>/<id>  announces the proposal to a site
//!  <path>/sites/<site>       an election; the leader votes for the site
//!
//!  propose ─► sites: prepare, vote ─► all yes ──────────────► commit ─┐
//!                                 └─► one no, or time is over ─► abort ─┴─► sites: carry out, done
//! ```
//!
//! The decision is one conditional write to the proposal. It succeeds only if there is no decision
//! yet, so every client may decide. The proposer decides as soon as the votes allow it. A site
//! decides if there is no decision in time. A site never changes its vote. So a failed proposer
//! blocks no site, unlike in the classic protocol.
//!
//! If a proposal keeps failing on the leader of a site, the leader resigns in favor of a client
//! that stands by.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, try_join};
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::coop::consume_budget;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::task_tracker::TaskTrackerToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::warn;
use zk_client::__private::pipeline;
use zk_client::{AsHandle, Bytes, CodecError, ErrorKind, Handle, IntoData, Node};
use zk_proto::inheritance::AclRole;

use super::guard_stream::{GuardSender, Member, WorkReport, guard_stream, stream_guards};
use crate::cache::znode_cache::{CacheOptions, CacheScope, Change, Snapshot, ZnodeCache};
use crate::error::{Error, LossReason, Result, is_write_conflict};
use crate::guard::held_nodes::HeldNodes;
use crate::guard::term::{Recall, RecallTermOnDrop, Term};
use crate::handler::FAILURES_BEFORE_HANDOVER;
use crate::layout::json::set_fields;
use crate::layout::{
    COMMIT_INBOXES, COMMIT_PROPOSALS, COMMIT_SITES, LockKind, child_path, is_inbox_entry,
};
use crate::lock::lock_queue::LockQueue;
use crate::lock::options::LockOptions;
use crate::resource::Resource;
use crate::support::arguments::{
    DURATION_MAX, check_duration, check_name, check_path, invalid_argument,
};
use crate::support::attempts::RetryExt;
use crate::support::clock::now;
use crate::support::environment::rng;
use crate::support::options::options;

const VOTE_YES: &[u8] = b"yes";
const VOTE_NO: &[u8] = b"no";

/// After this number of failures of a proposal, the leader of a site resigns even if that
/// interrupts other proposals. The backoff between these failures adds up to more than a minute.
const FAILURES_BEFORE_INTERRUPTION: u32 = 15;

options! {
    /// Options of a [`TwoPhaseCommit`].
    CommitOptions {
        /// Sets how long the proposer and each site wait for the votes. If a vote is still missing
        /// then, the change is aborted. `Duration::MAX` means no timeout. Default: `30s`.
        timeout(Duration): Duration = Duration::from_secs(30), as "humantime_serde";
        /// Sets how many unfinished proposals a site may have. The proposer aborts further changes
        /// at once, so the inbox of a stopped site does not grow without end. Default: 10,000.
        max_pending_proposals(u32): u32 = 10_000;
    }
}

/// The outcome of a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Decision {
    /// All sites have voted for the change, and all of them apply it.
    Commit,
    /// No site applies the change.
    Abort,
}

/// Changes several systems together, such as two databases. Either all systems apply the change or
/// none of them (two-phase commit). For changes within ZooKeeper, use a transaction instead.
///
/// Each system is a site. First the site prepares the change, so that it can apply the change even
/// after a failure. Then it votes. If all sites vote for the change, it is committed.
/// [The guide](crate::guide::tasks#two-phase-commit) has a complete site.
///
/// A site can receive a proposal again after it has applied the change. A frozen client can also
/// prepare a change after its successor has finished it. So keep a record for each
/// [id](Proposal::id), write it in the same transaction as the change, and keep it after
/// [`done`](Proposal::done).
///
/// ```
/// # use zk_recipes::{tasks::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let transfers = TwoPhaseCommit::new(&zk, "/transfers");
/// let bank = async |site| {
///     let mut proposals = transfers.join(site);
///     let proposal = proposals.next().await.unwrap()?;
///     let has_locked_the_money = true;
///     match proposal.vote(has_locked_the_money).await? {
///         Decision::Commit => { /* move the money */ }
///         Decision::Abort => { /* unlock it */ }
///     }
///     proposal.done().await
/// };
/// let proposer = transfers.propose("5 EUR from a to b", ["bank-a", "bank-b"]);
/// let (decision, (), ()) = tokio::try_join!(proposer, bank("bank-a"), bank("bank-b"))?;
/// assert_eq!(decision, Decision::Commit);
/// # Ok(()) });
/// ```
///
/// # Guarantees
/// All sites get the same decision, and it is [`Decision::Commit`] only if all sites have voted for
/// the change. A vote cannot be changed. A site receives each proposal at least once, until it
/// calls [`done`](Proposal::done).
///
/// One client at a time answers for a site, and the others stand by. A client that loses its
/// connection answers until [`valid_until`](Term::valid_until), as the holder of a lock does, and
/// [`Term::run`] stops its work at that time. If its session expires, another client answers for
/// the site, and receives the proposals that are not done.
///
/// # Failures
/// If the proposer fails or a site does not vote, each site that has voted decides on its own after
/// the [`timeout`](CommitOptions::timeout). It decides to commit if all sites have voted yes, and
/// otherwise to abort. So a change can commit after [`propose`](Self::propose) has failed, and the
/// [outcome](Error::outcome) of such an error is `Unknown`. Each call of `propose` uses a new id,
/// so put your own idempotency key into the data if you retry.
///
/// If a site has [`max_pending_proposals`](CommitOptions::max_pending_proposals) unfinished
/// proposals, `propose` returns [`Decision::Abort`] at once.
///
/// If a client drops the same proposal three times without calling `done`, it hands its site over
/// to a client that stands by. The handover recalls all its proposals. So the client waits for a
/// moment in which it works on no other proposal, but at most until the 15th failure.
///
/// `done` succeeds even if a quota is full.
///
/// # Znodes
/// ```text
/// <path>/txns/<id>          a container; the proposal and, later, the decision
/// <path>/txns/<id>/<site>   the vote of a site
/// <path>/inbox/<site>/<id>  announces the proposal to a site
/// <path>/sites/<site>       an election; its leader answers for the site
/// ```
///
/// The servers delete a proposal after all sites are done.
///
/// # Cost
/// A decision takes about ten round trips in a row, for up to 256 sites.
///
/// Only the proposer watches the votes. Each client of a site watches the site's inbox, even while
/// it stands by. It also watches the proposals on which it has voted.
///
/// # Compatibility
/// Curator and kazoo have no such recipe.
#[derive(Debug, Clone)]
pub struct TwoPhaseCommit {
    zk: Handle,
    path: String,
    options: CommitOptions,
}

/// The data of a proposal's znode.
#[derive(Debug, Serialize, Deserialize)]
struct ProposalRecord {
    #[serde(with = "crate::layout::payload")]
    data: Bytes,
    sites: BTreeSet<String>,
    decision: Option<Decision>,
}

impl ProposalRecord {
    fn from_node(node: &Node) -> Result<Self> {
        Ok(serde_json::from_slice(&node.data).map_err(CodecError::new)?)
    }
}

impl TwoPhaseCommit {
    /// Returns the proposals at `path`. This sends no request.
    #[must_use]
    pub fn new(zk: &impl AsHandle, path: impl Into<String>) -> Self {
        Self::with_options(zk, path, CommitOptions::default())
    }

    /// Like [`new`](Self::new), with options.
    #[must_use]
    pub fn with_options(
        zk: &impl AsHandle,
        path: impl Into<String>,
        options: CommitOptions,
    ) -> Self {
        let timeout = options.timeout.min(DURATION_MAX);
        let path = path.into();
        Self {
            zk: zk.as_handle().retrying().for_recipe(&path, AclRole::Record),
            path,
            options: options.timeout(timeout),
        }
    }

    /// Proposes a change to all `sites` and waits for the decision.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if there are no sites, or if a site is not the name of a znode.
    /// [`Error::Client`] if a server refuses a request. After an error, the sites decide without
    /// this client if they have received the proposal. [`ErrorKind::NoNode`] means that all sites
    /// finished before this client could read the decision, for example after a long interruption.
    ///
    /// # Cancel safety
    /// If you drop the future, the sites decide without this client if they have received the
    /// proposal.
    pub async fn propose<S: Into<String>>(
        &self,
        data: impl IntoData,
        sites: impl IntoIterator<Item = S>,
    ) -> Result<Decision> {
        let record = ProposalRecord {
            data: data.into_data(),
            sites: sites.into_iter().map(S::into).collect(),
            decision: None,
        };
        let id = format!("{:032x}", rng().random::<u128>());
        let is_created = self.create_proposal(&id, &record).await?;
        if !is_created {
            return Ok(Decision::Abort);
        }
        self.collect_votes(&id).await.map_err(Error::after_write)
    }

    /// Tries to decide after each change of the proposal or its votes, and at the deadline.
    async fn collect_votes(&self, id: &str) -> Result<Decision> {
        let zk = self.zk.until_answered();
        let mut changes = zk.watch(self.proposal_path(id)).recursive().await?;
        let deadline = now() + self.options.timeout;
        loop {
            let decision = self.try_decide(id, now() >= deadline).await?;
            if let Some(decision) = decision {
                return Ok(decision);
            }
            if let Ok(change) = tokio::time::timeout_at(deadline, changes.next()).await {
                change.ok_or(Error::Stopped)??;
            }
            // The next reads show all changes whose events have arrived.
            while let Some(change) = changes.next().now_or_never() {
                change.ok_or(Error::Stopped)??;
            }
        }
    }

    /// Votes for a site until the returned value is dropped. If several clients join for the same
    /// site, one of them votes and the others stand by.
    pub fn join(&self, site: &str) -> Proposals {
        let (guards, health) = stream_guards(&self.zk, self.start_voter(site));
        Proposals::new(guards, health)
    }

    fn start_voter(&self, site: &str) -> Result<SiteVoter> {
        self.check_arguments(site)?;
        let election = child_path(&child_path(&self.path, COMMIT_SITES), site);
        let inbox = self.inbox_path(site);
        Ok(SiteVoter {
            commit: self.clone(),
            site: site.to_owned(),
            election: LockQueue::new(&self.zk, election, LockOptions::default())
                .for_resource(Resource::Site),
            inbox: ZnodeCache::start(
                &self.zk,
                inbox,
                CacheScope::Children,
                CacheOptions::default(),
            ),
        })
    }

    fn check_arguments(&self, site: &str) -> Result<()> {
        if self.options.max_pending_proposals == 0 {
            return Err(invalid_argument("max_pending_proposals", 0, "at least 1"));
        }
        check_path(&self.path)?;
        check_duration("timeout", self.options.timeout)?;
        check_name("site", site)
    }

    fn proposal_path(&self, id: &str) -> String {
        child_path(&child_path(&self.path, COMMIT_PROPOSALS), id)
    }

    fn inbox_path(&self, site: &str) -> String {
        child_path(&child_path(&self.path, COMMIT_INBOXES), site)
    }

    /// Creates the proposal, the votes and the inbox entries in one transaction. Returns `false` if
    /// an inbox is full.
    async fn create_proposal(&self, id: &str, record: &ProposalRecord) -> Result<bool> {
        if record.sites.is_empty() {
            return Err(invalid_argument("sites", [""; 0], "at least one site"));
        }
        for site in &record.sites {
            self.check_arguments(site)?;
        }

        let path = self.proposal_path(id);
        let json = serde_json::to_vec(record).map_err(CodecError::new)?;
        let inboxes = Vec::from_iter(record.sites.iter().map(|site| self.prepare_inbox(site)));
        let (has_room, ()) = try_join(
            pipeline(inboxes).try_all(ready),
            self.zk
                .ensure(child_path(&self.path, COMMIT_PROPOSALS))
                .err_into(),
        )
        .await?;
        if !has_room {
            return Ok(false);
        }

        let proposal = self.zk.create(&path, json).container();
        let mut txn = self.zk.txn().op(proposal);
        for site in &record.sites {
            txn = txn.create(child_path(&path, site), "");
            txn = txn.create(child_path(&self.inbox_path(site), id), "");
        }
        // A plain retry could create the proposal again after the sites have finished it.
        txn.commit_once().await?;
        Ok(true)
    }

    /// Creates the inbox of a site if it is missing. Returns `false` if it is full.
    async fn prepare_inbox(&self, site: &str) -> Result<bool> {
        let inbox = self.inbox_path(site);
        let Some(stat) = self.zk.exists(&inbox).await? else {
            self.zk.ensure(&inbox).await?;
            return Ok(true);
        };
        let has_room = stat.num_children.unsigned_abs() < self.options.max_pending_proposals;
        if !has_room {
            warn!(path = inbox, "aborting a change: the inbox is full");
        }
        Ok(has_room)
    }

    /// Returns the decision. If the votes allow a decision and there is none yet, this makes it. If
    /// `is_timed_out` is set, a missing vote counts as a vote against the change.
    async fn try_decide(&self, id: &str, is_timed_out: bool) -> Result<Option<Decision>> {
        let zk = self.zk.until_answered();
        let path = self.proposal_path(id);
        loop {
            let node = zk.get(&*path).await?;
            let record = ProposalRecord::from_node(&node)?;
            if record.decision.is_some() {
                return Ok(record.decision);
            }

            let read_vote = |site: String| {
                let vote = zk.get(child_path(&path, &site)).optional();
                vote.map_ok(|node| node.map(|node| node.data).unwrap_or_default())
            };
            let votes = pipeline(record.sites.into_iter().map(read_vote));
            let votes: Vec<_> = votes.try_collect().await?;
            let decision = if votes.iter().all(|vote| vote == VOTE_YES) {
                Decision::Commit
            } else if is_timed_out || votes.iter().any(|vote| vote == VOTE_NO) {
                Decision::Abort
            } else {
                return Ok(None);
            };

            let json = set_fields(&node.data, &json!({ "decision": decision }))?;
            let decide = zk.set(&*path, json).version(node.stat.version);
            // After a lost reply, the sites may finish the proposal before this client can read it.
            match zk.txn().op(decide).commit_once().await {
                Ok(_) => return Ok(Some(decision)),
                Err(error) => match error.kind() {
                    // The next read shows whether there is a decision.
                    ErrorKind::BadVersion | ErrorKind::SessionEnded(_) => {}
                    _ => return Err(error.into()),
                },
            }
        }
    }
}

guard_stream! {
    /// The proposals that a site has not finished, in the order of their arrival.
    ///
    /// If you drop the stream, the client no longer votes for the site, and the terms of its
    /// proposals end with [`LossReason::Recalled`]. The next client that joins for the site gets
    /// these proposals again.
    ///
    /// ```
    /// # use zk_recipes::{tasks::*, *};
    /// # zk_testkit::run_example(async |zk, _| {
    /// let transfers = TwoPhaseCommit::new(&zk, "/transfers");
    /// let mut proposals: Proposals = transfers.join("bank-a");
    /// tokio::spawn(async move { transfers.propose("5 EUR", ["bank-a"]).await });
    /// assert_eq!(proposals.next().await.unwrap()?.data(), "5 EUR");
    /// # Ok(()) });
    /// ```
    Proposals => Proposal
}

/// A change on which a site should vote. It dereferences to a [`Term`], which ends when another
/// client may vote for the site. That client gets the proposal again, unless it is
/// [`done`](Self::done). If you drop the proposal, the stream returns it again after a backoff. Use
/// [`Term::run`] for work that two clients must not do at the same time.
///
/// ```
/// # use zk_recipes::{tasks::*, *};
/// # zk_testkit::run_example(async |zk, _| {
/// let transfers = TwoPhaseCommit::new(&zk, "/transfers");
/// let mut proposals: Proposals = transfers.join("bank-a");
/// tokio::spawn(async move { transfers.propose("5 EUR", ["bank-a"]).await });
/// let proposal: Proposal = proposals.next().await.unwrap()?;
/// assert_eq!(proposal.vote(false).await?, Decision::Abort);
/// proposal.done().await?;
/// # Ok(()) });
/// ```
#[derive(Debug)]
#[must_use = "the other sites wait for the vote"]
pub struct Proposal {
    commit: TwoPhaseCommit,
    term: Term,
    site: String,
    id: String,
    data: Bytes,
    /// Wakes the background task that offers the proposal again.
    _signal_drop: DropGuard,
    _open_offer: TaskTrackerToken,
    /// Keeps the leadership of the site while this proposal exists, even after the application has
    /// dropped the stream.
    _elected: Arc<HeldNodes>,
}

impl Proposal {
    /// The unique id of the proposal. If the site gets the same proposal again after a failure, the
    /// id stays the same.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The description of the change.
    #[must_use]
    pub const fn data(&self) -> &Bytes {
        &self.data
    }

    /// Votes for or against the change and waits for the decision. Vote for the change only after
    /// the site has saved everything that it needs to apply the change, even after a failure. If
    /// the site has already voted before a failure, the earlier vote counts.
    ///
    /// # Errors
    /// [`Error::Lost`] if another client may vote for the site. The vote may still count.
    /// [`Error::Client`] if a server refuses a request.
    ///
    /// # Cancel safety
    /// If you drop the future, the vote may count. Call this again to get the decision.
    pub async fn vote(&self, accepts: bool) -> Result<Decision> {
        let deciding = async {
            self.cast_vote(accepts).await?;
            self.wait_for_decision().await.map_err(Error::after_write)
        };
        self.try_run(deciding).await
    }

    /// Writes the vote, unless the site has already voted.
    async fn cast_vote(&self, accepts: bool) -> Result<()> {
        let zk = &self.commit.zk;
        let vote = self.vote_path();
        loop {
            let Some(node) = zk.get(&*vote).optional().await? else {
                return Err(self.rejected_write_loss().into());
            };
            if !node.data.is_empty() {
                return Ok(());
            }

            let set = zk.set(&*vote, if accepts { VOTE_YES } else { VOTE_NO });
            let set = set.version(node.stat.version);
            match self.term.commit(zk.txn().op(set)).await {
                // The next read shows which vote counts.
                Err(Error::Client(error)) if is_write_conflict(&error) => {}
                cast => return cast.map(drop),
            }
        }
    }

    /// Removes the proposal from the site's inbox. Call this after the site has acted on the
    /// decision.
    ///
    /// # Errors
    /// [`Error::Lost`] if another client may vote for the site. It gets this proposal again.
    /// [`Error::Client`] if a server refuses a request, or if the session ends before the reply.
    ///
    /// # Cancel safety
    /// If you drop the future, the site may get the proposal again.
    pub async fn done(self) -> Result<()> {
        let zk = &self.commit.zk;
        let inbox = child_path(&self.commit.inbox_path(&self.site), &self.id);
        let txn = zk.txn().delete(self.vote_path()).delete(inbox);
        self.term.commit(txn).await.map(drop)
    }

    /// Waits for the decision. If there is no decision in time, this site decides.
    async fn wait_for_decision(&self) -> Result<Decision> {
        let path = self.commit.proposal_path(&self.id);
        let deadline = now() + self.commit.options.timeout;
        loop {
            let (node, watch) = self.commit.zk.get(&*path).watched().await?;
            if let Some(decision) = ProposalRecord::from_node(&node)?.decision {
                return Ok(decision);
            }
            let is_timed_out = tokio::time::timeout_at(deadline, watch).await.is_err();
            if !is_timed_out {
                continue;
            }
            let decision = self.commit.try_decide(&self.id, true).await?;
            if let Some(decision) = decision {
                return Ok(decision);
            }
        }
    }

    fn vote_path(&self) -> String {
        child_path(&self.commit.proposal_path(&self.id), &self.site)
    }
}

impl Deref for Proposal {
    type Target = Term;

    fn deref(&self) -> &Term {
        &self.term
    }
}

/// The state of the background task that votes for a site.
#[derive(Clone)]
struct SiteVoter {
    commit: TwoPhaseCommit,
    site: String,
    election: LockQueue,
    inbox: ZnodeCache,
}

impl Member for SiteVoter {
    type Guard = Proposal;

    fn staleness_check(&self) -> impl Fn() -> bool + Send + Sync + 'static {
        let inbox = self.inbox.clone();
        move || inbox.is_stale()
    }

    async fn run(self, sender: Arc<GuardSender<Proposal>>) -> Error {
        let attempt = || self.clone().lead_site(Arc::clone(&sender));
        sender.repeat(&self.election.directory, None, attempt).await;
        Error::Stopped
    }
}

impl SiteVoter {
    /// Wins the election of the site, and offers its proposals for one term.
    async fn lead_site(mut self, sender: Arc<GuardSender<Proposal>>) -> Result<WorkReport> {
        let elected = Arc::new(self.election.acquire(LockKind::Latch).await?);
        let started_at = now();
        let recall = RecallTermOnDrop::new(elected.term(), Recall::EndTerm);
        self.commit.zk = elected.session().until_answered();
        let leader = Arc::new(SiteLeader {
            voter: self,
            elected: Arc::clone(&elected),
            sender,
            open_offers: TaskTracker::new(),
            resignation: CancellationToken::new(),
        });
        match elected.term().run(leader.deliver_proposals()).await {
            Ok(resigned) => resigned?,
            Err(lost) => return Ok(WorkReport::of_term(&lost.reason, started_at)),
        }

        // No other client may get a recalled proposal before the application has dropped it.
        drop(recall);
        leader.open_offers.close();
        let session_end = elected.session().ended_token();
        session_end
            .run_until_cancelled(leader.open_offers.wait())
            .await;
        Ok(WorkReport::of_term(&LossReason::Released, started_at))
    }
}

/// The state that the background tasks of a site share during one term.
struct SiteLeader {
    voter: SiteVoter,
    elected: Arc<HeldNodes>,
    sender: Arc<GuardSender<Proposal>>,
    /// Counts the proposals that the application has not dropped yet.
    open_offers: TaskTracker,
    /// Cancelled when another client should vote for the site.
    resignation: CancellationToken,
}

impl SiteLeader {
    /// Runs a background task for each entry of the inbox, until this leader resigns. Each task
    /// begins after the first offer of the task before it, which keeps the proposals in order.
    async fn deliver_proposals(self: &Arc<Self>) -> Result<()> {
        let mut inbox = self.voter.inbox.clone();
        let mut seen = Snapshot::default();
        let mut deliveries = BTreeMap::new();
        // The next task begins when this token is cancelled.
        let mut next_start = CancellationToken::new();
        next_start.cancel();
        loop {
            let older = std::mem::replace(&mut seen, inbox.snapshot());
            let mut arrivals = BTreeSet::new();
            let mut changes = seen.changes_since(&older);
            while let Some(change) = changes.next().await {
                match change {
                    Change::Created(node) if is_inbox_entry(node.name(), node.stat()) => {
                        arrivals.insert((node.stat().czxid, node.name().to_owned()));
                    }
                    Change::Deleted(node) => _ = deliveries.remove(node.name()),
                    _ => {}
                }
            }

            for (_, id) in arrivals {
                let start = std::mem::take(&mut next_start);
                let start_next = next_start.clone().drop_guard();
                let delivery = Arc::clone(self).deliver_proposal(id.clone(), start, start_next);
                deliveries.insert(id, AbortOnDropHandle::new(tokio::spawn(delivery)));
                consume_budget().await;
            }

            tokio::select! {
                biased;
                () = self.resignation.cancelled() => return Ok(()),
                changed = inbox.changed() => changed?,
            }
        }
    }

    /// Offers one proposal, and offers it again whenever the application drops it unfinished.
    async fn deliver_proposal(
        self: Arc<Self>,
        id: String,
        start: CancellationToken,
        start_next: DropGuard,
    ) {
        start.cancelled().await;
        let mut start_next = Some(start_next);
        let mut failures = 0;
        let attempt = || {
            let offer = self.offer_proposal(&id, failures, start_next.take());
            failures = failures.saturating_add(1);
            offer
        };
        let path = self.voter.commit.proposal_path(&id);
        let _lost = self
            .elected
            .term()
            .run(self.sender.repeat(&path, None, attempt))
            .await;
    }

    /// Offers a proposal unless it is done, and waits until the application drops it.
    async fn offer_proposal(
        &self,
        id: &str,
        failures: u32,
        start_next: Option<DropGuard>,
    ) -> Result<WorkReport> {
        let started_at = now();
        let SiteVoter { commit, site, .. } = &self.voter;
        let zk = &commit.zk;
        let path = commit.proposal_path(id);
        // If a read fails, return its error only after `should_resign`. A client on standby may
        // have the permissions that this client lacks, so a failing read must lead to a handover
        // too.
        let vote = zk.exists(child_path(&path, site)).into_future();
        let (vote, node) = join(vote, zk.get(&path).into_future()).await;
        if vote == Ok(None) {
            let entry = child_path(&commit.inbox_path(site), id);
            if zk.exists(&entry).await?.is_some() {
                zk.delete(entry).optional().await?;
                warn!(path, "ignoring a proposal that was deleted");
            }
            return Ok(WorkReport::of_term(&LossReason::Released, started_at));
        }

        if self.should_resign(failures).await? {
            warn!(
                path,
                site, "the proposal keeps failing; leaving the site to another client"
            );
            self.resignation.cancel();
            return Ok(WorkReport::of_term(&LossReason::Released, started_at));
        }

        vote?;
        let record = ProposalRecord::from_node(&node?)?;
        let dropped = CancellationToken::new();
        let proposal = Proposal {
            commit: commit.clone(),
            term: self.elected.term().observe(),
            _elected: Arc::clone(&self.elected),
            site: site.clone(),
            id: id.to_owned(),
            data: record.data,
            _signal_drop: dropped.clone().drop_guard(),
            _open_offer: self.open_offers.token(),
        };
        let _slot = self.sender.offer(proposal).await;
        drop(start_next);
        dropped.cancelled().await;
        Ok(WorkReport::of_term(&LossReason::Released, started_at))
    }

    /// Whether to hand the site over to a client on standby. That recalls all proposals, so the
    /// leader prefers a moment without other work. Otherwise a proposal that fails everywhere would
    /// keep interrupting the healthy ones.
    async fn should_resign(&self, failures: u32) -> Result<bool> {
        if failures < FAILURES_BEFORE_HANDOVER {
            return Ok(false);
        }
        let has_standby = self.voter.election.read_queue().await?.len() > 1;
        let is_idle = self.open_offers.is_empty();
        Ok(has_standby && (is_idle || failures >= FAILURES_BEFORE_INTERRUPTION))
    }
}
