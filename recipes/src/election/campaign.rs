//! One wait for the leadership, and the task that then serves the term.
//!
//! ```text
//!  eligible ─► queue ─► publish the rank ─► first? ─► elected? ─► lead
//!      ▲                                                 │ no
//!      └─── ineligible, or passed over ◄─── elect the best candidate
//! ```
//!
//! A candidate without a rank only queues, and leads as soon as it is first.

use futures::future::{OptionFuture, join};
use tracing::warn;
use zk_client::{ErrorKind, OwnedNode, SessionRef};

use super::candidacy::Candidacy;
use super::control::ControlDirectory;
use super::rank::{CandidateEligibility, PublishedRank};
use super::step_down::HandoverListener;
use super::succession::SuccessionOrder;
use crate::error::{Result, is_applied};
use crate::guard::held_nodes::{HeldNodes, delete_owned_node};
use crate::guard::term::Term;
use crate::layout::CandidateKind;
use crate::lock::lock_queue::{LockQueue, LockWaiter, WaiterPosition, wait_for_removal};
use crate::support::arguments::check_duration;
use crate::support::attempts::{Attempt, repeat};

pub(super) struct ElectionCampaign {
    candidacy: Candidacy,
    /// Outlasts a znode that was passed over, so that the others wait for the candidate's return.
    rank: Option<PublishedRank>,
}

/// The state of the first candidate after it has compared the ranks.
enum ElectionVerdict {
    Elected,
    /// Its znode is gone.
    PassedOver,
    /// A better candidate is about to queue again. This is the path of its rank.
    WaitFor(String),
}

impl ElectionCampaign {
    pub(super) const fn new(candidacy: Candidacy) -> Self {
        Self {
            candidacy,
            rank: None,
        }
    }

    /// See [`Candidacy::win`].
    pub(super) async fn win(
        mut self,
        mut node: Option<OwnedNode>,
        on_queued: impl Fn(),
    ) -> Result<HeldNodes> {
        if let Some(timeout) = self.candidacy.watchdog {
            check_duration("watchdog", timeout)?;
        }
        let eligibility = self.candidacy.eligibility.clone();
        loop {
            if !eligibility.is_eligible() {
                node = None;
                self.rank = None;
                let zk = &self.candidacy.lock_queue.zk;
                eligibility.wait_until_eligible(zk).await?;
            }
            let (kind, lock_queue) = self.choose_kind();
            let has_kind = |node: &OwnedNode| CandidateKind::of_name(node.created().name()) == kind;
            let waiter = match node.take().filter(has_kind) {
                Some(node) => LockWaiter::new(&lock_queue, node),
                None => lock_queue.enqueue(self.candidacy.kind).await?,
            };
            on_queued();
            let won = match kind {
                Some(CandidateKind::Ranked) => Box::pin(self.contend(waiter, true)).await?,
                _ => tokio::select! {
                    biased;
                    () = eligibility.wait_for_first_rank() => None,
                    won = waiter.acquire() => won?,
                },
            };
            if let Some(held) = won {
                return Ok(self.begin_term(held));
            }
        }
    }

    /// Returns `None` instead of waiting for another candidate.
    pub(super) async fn try_win(mut self) -> Result<Option<HeldNodes>> {
        let (kind, lock_queue) = self.choose_kind();
        let won = match kind {
            _ if !self.candidacy.eligibility.is_eligible() => None,
            Some(CandidateKind::Ranked) => {
                let waiter = lock_queue.enqueue(self.candidacy.kind).await?;
                self.contend(waiter, false).await?
            }
            _ => lock_queue.try_acquire(self.candidacy.kind).await?,
        };
        Ok(won.map(|held| self.begin_term(held)))
    }

    /// Returns the mark for the candidate's next znode, and the queue that creates such znodes.
    fn choose_kind(&self) -> (Option<CandidateKind>, LockQueue) {
        let lock_queue = self.candidacy.lock_queue.clone();
        let kind = match self.candidacy.eligibility.get() {
            _ if !self.candidacy.has_handovers => return (None, lock_queue),
            CandidateEligibility::Unranked => CandidateKind::Unranked,
            CandidateEligibility::Ranked(_) | CandidateEligibility::Ineligible => {
                CandidateKind::Ranked
            }
        };
        (Some(kind), lock_queue.for_candidate(kind))
    }

    /// Contends with a rank. Returns `None` if the candidate has left the queue.
    async fn contend(
        &mut self,
        mut waiter: LockWaiter<'_>,
        may_wait: bool,
    ) -> Result<Option<HeldNodes>> {
        let session = waiter.node().session().clone();
        let candidacy = &self.candidacy;
        let eligibility = &candidacy.eligibility;
        let directory = ControlDirectory::of_election(&candidacy.lock_queue.directory)?;
        let name = waiter.node().created().name().to_owned();
        let election = async {
            let rank = PublishedRank::create(&session, &directory, &name, eligibility).await?;
            tokio::select! {
                biased;
                () = eligibility.wait_until_ineligible() => Ok(false),
                failed = self.rank.insert(rank).keep_updated() => failed.map(|_| false),
                elected = wait_until_elected(candidacy, &mut waiter, may_wait) => elected,
            }
        };
        let is_elected = match election.await {
            // Another client has deleted a znode, or the session has ended. The next one is new.
            Err(error) if error.kind() == Some(&ErrorKind::NoNode) => false,
            Err(_) if session.end().is_some() => false,
            elected => elected?,
        };
        if is_elected && eligibility.is_eligible() {
            return Ok(Some(waiter.into_held_nodes()));
        }
        delete_owned_node(waiter.into_node()).await?;
        Ok(None)
    }

    /// Starts the watchdog, and the task that publishes the rank and answers handovers.
    fn begin_term(self, held: HeldNodes) -> HeldNodes {
        let Self { candidacy, rank } = self;
        if let Some(timeout) = candidacy.watchdog {
            held.term().watchdog(timeout);
        }
        if candidacy.has_handovers {
            let term = held.term().observe();
            let session = held.session().clone();
            held.session().session_runtime().spawn(async move {
                let publisher = OptionFuture::from(rank.map(publish_while_leading));
                let listener = listen_for_handover(&candidacy, &session, &term);
                let _ended = term.run(join(publisher, listener)).await;
            });
        }
        held
    }
}

/// Returns `false` if the candidate has lost its znode, or if it may not wait.
async fn wait_until_elected(
    candidacy: &Candidacy,
    waiter: &mut LockWaiter<'_>,
    may_wait: bool,
) -> Result<bool> {
    loop {
        match waiter.read_confirmed_position().await? {
            WaiterPosition::Behind(path) if may_wait => waiter.wait_for_predecessor(&path).await?,
            WaiterPosition::Behind(_) | WaiterPosition::NodeDeleted => return Ok(false),
            WaiterPosition::First => {
                let node = waiter.node();
                match repeat(node.session(), || try_elect(candidacy, node)).await? {
                    ElectionVerdict::Elected => return Ok(true),
                    ElectionVerdict::WaitFor(path) if may_wait => {
                        wait_for_removal(node.session(), &path).await?;
                    }
                    ElectionVerdict::WaitFor(_) | ElectionVerdict::PassedOver => return Ok(false),
                }
            }
        }
    }
}

/// Elects the best candidate, unless the first one is elected already. `own` is the first znode.
async fn try_elect(candidacy: &Candidacy, own: &OwnedNode) -> Result<Attempt<ElectionVerdict>> {
    let zk = own.session();
    match zk.exists(own.path()).await? {
        None => return Ok(Attempt::Done(ElectionVerdict::PassedOver)),
        Some(stat) if stat.version != 0 => return Ok(Attempt::Done(ElectionVerdict::Elected)),
        Some(_) => {}
    }
    let own_name = own.created().name();
    let path = &candidacy.lock_queue.directory;
    let mut succession =
        SuccessionOrder::read_election(zk, path, vec![own_name.to_owned()]).await?;
    match succession.waiting.first_mut() {
        Some(first) if first.key == own_name => {
            first.participant.rank = candidacy.eligibility.get().rank();
        }
        _ => return Ok(Attempt::Conflict),
    }
    let Some(successor) = succession.choose() else {
        return Ok(Attempt::Conflict);
    };
    if let Some(rank) = successor.participant.rank
        && let Some(better) = succession
            .returning
            .iter()
            .find(|record| record.rank > Some(rank))
    {
        return Ok(Attempt::Done(ElectionVerdict::WaitFor(better.path.clone())));
    }

    // The transaction deletes or writes the first znode, so no later candidate leads yet.
    let is_chosen = is_applied(succession.add_succession(zk, zk.txn(), successor).await)?;
    Ok(match is_chosen {
        true if successor.key == own_name => Attempt::Done(ElectionVerdict::Elected),
        true => Attempt::Done(ElectionVerdict::PassedOver),
        false => Attempt::Conflict,
    })
}

/// Keeps the leader's rank current for operators. No election depends on it.
async fn publish_while_leading(mut rank: PublishedRank) {
    let Err(error) = rank.keep_updated().await;
    if rank.node().session().end().is_none() {
        warn!(path = rank.node().path(), %error, "cannot publish the rank of the leader");
    }
}

/// Looks for requests each time that another client has written to the leader's znode.
async fn listen_for_handover(candidacy: &Candidacy, zk: &SessionRef, term: &Term) {
    let path = &candidacy.lock_queue.directory;
    // An election at the root has no place for requests.
    let Ok(directory) = ControlDirectory::of_election(path) else {
        return;
    };
    let listener = HandoverListener {
        zk,
        path,
        directory,
        term,
        grace: candidacy.shutdown_grace,
    };
    let mut version = 0;
    loop {
        version = term.first_part().wait_for_other_version(version).await;
        match listener.answer_requests().await {
            Ok(Some(_)) => break,
            Err(error) if zk.end().is_none() => {
                warn!(path, %error, "cannot answer the requests for a handover");
            }
            _ => {}
        }
    }
    term.first_part().plan_handover();
}
