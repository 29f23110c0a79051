//! The leader and the waiting candidates of an election or a lease, and the choice of a successor.
//!
//! ```text
//!  before   a(1)  b(2)  c(3)  d(3)      one transaction deletes a and b, and writes to c
//!  after    c(3)  d(3)  b(2)  a(1)      a and b have queued again
//! ```
//!
//! The queue stays the only proof of the leadership. The write to the successor's znode ends the
//! choice, so ranks that keep changing cannot prolong it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use zk_client::{ErrorKind, Handle, Node, Txn};

use super::HandoverError;
use super::control::ControlDirectory;
use crate::error::{Error, Result};
use crate::layout::{
    CandidateKind, ChildList, FIRST_LEASE, LEASE_HOLDER, ListedZnode, StoredLease, StoredRank,
    child_path, read_lease_records, read_ranks,
};
use crate::lock::lock_queue::{Participant, list_children, sort_contenders};
use crate::support::arguments::invalid_argument;
use crate::support::clock::wall_clock_now;

/// A leader, a waiting candidate, or a waiting taker of a lease.
#[derive(Debug, Clone)]
pub(crate) struct CandidateState {
    pub(crate) participant: Participant,
    /// The name of a candidate's znode, or the id of a taker.
    pub(crate) key: String,
    /// `None` if it neither answers a handover nor yields its position.
    pub(super) kind: Option<CandidateKind>,
    pub(super) version: i32,
}

impl CandidateState {
    fn of_contender(path: String, name: &str, node: Node, is_first: bool) -> Self {
        let is_holder = is_first && !CandidateKind::is_undecided(&path, &node.stat);
        Self {
            key: name.to_owned(),
            kind: CandidateKind::of_name(name),
            version: node.stat.version,
            participant: Participant::new(path, node, is_holder),
        }
    }

    pub(crate) fn of_taker(record: StoredRank) -> Self {
        Self {
            kind: Some(match record.rank {
                Some(_) => CandidateKind::Ranked,
                None => CandidateKind::Unranked,
            }),
            version: record.stat.version,
            participant: Participant {
                path: record.path,
                id: record.candidate.clone().into(),
                token: record.stat.czxid.into(),
                is_holder: false,
                rank: record.rank,
            },
            key: record.candidate,
        }
    }

    fn of_holder(lease: &StoredLease) -> Option<Self> {
        Some(Self {
            participant: Participant::of_lease(lease, wall_clock_now())?,
            key: lease.holder.clone(),
            kind: lease.is_running.then_some(CandidateKind::Unranked),
            version: 0,
        })
    }

    pub(super) fn id_text(&self) -> String {
        String::from_utf8_lossy(&self.participant.id).into_owned()
    }

    /// Adds a write that keeps the id, and raises the version of the znode.
    pub(super) fn add_write(&self, zk: &Handle, txn: Txn) -> Txn {
        let Participant { path, id, .. } = &self.participant;
        txn.op(zk.set(path, id.clone()).version(self.version))
    }
}

/// The candidates of an election or a lease.
#[derive(Debug)]
pub(crate) struct SuccessionOrder {
    /// `None` while the leadership is free, or the first candidate is undecided.
    pub(super) leader: Option<CandidateState>,
    /// In the order in which they came.
    pub(super) waiting: Vec<CandidateState>,
    /// The ranks of candidates that were passed over, and have not queued again yet.
    pub(super) returning: Vec<StoredRank>,
    pub(super) is_lease: bool,
}

impl SuccessionOrder {
    /// Reads the lease at `path` if it is reserved, and otherwise the election.
    pub(crate) async fn read(zk: &Handle, path: &str) -> Result<Self> {
        let names = list_children(zk, path).await?;
        refuse_counted_lease(zk, path, &names).await?;
        if names.iter().any(|name| name == LEASE_HOLDER) {
            let record_path = child_path(path, LEASE_HOLDER);
            let node = zk.get(&record_path).optional().await?;
            let lease = node.and_then(|node| StoredLease::parse(record_path, &node, false));
            if let Some(lease) = lease.filter(|lease| lease.is_held_at(wall_clock_now())) {
                return Self::read_takers(zk, path, &lease).await;
            }
        }
        Self::read_election(zk, path, names).await
    }

    async fn read_takers(zk: &Handle, path: &str, lease: &StoredLease) -> Result<Self> {
        let mut takers = read_ranks(zk, &ControlDirectory::of_lease(path).path).await?;
        takers.retain(|taker| taker.candidate != lease.holder);
        Ok(Self {
            leader: CandidateState::of_holder(lease),
            waiting: takers.into_iter().map(CandidateState::of_taker).collect(),
            returning: Vec::new(),
            is_lease: true,
        })
    }

    /// Reads an election whose directory has recently had these children.
    pub(super) async fn read_election(
        zk: &Handle,
        path: &str,
        mut names: Vec<String>,
    ) -> Result<Self> {
        let mut ranks = BTreeMap::new();
        let is_ranked = |name: &String| CandidateKind::of_name(name) == Some(CandidateKind::Ranked);
        if names.iter().any(is_ranked) {
            let records = read_ranks(zk, &ControlDirectory::of_election(path)?.path).await?;
            ranks.extend(
                records
                    .into_iter()
                    .map(|record| (record.candidate.clone(), record)),
            );
            // A record follows its contender. So only a later list proves that a contender is gone.
            names = list_children(zk, path).await?;
        }

        let queue = sort_contenders(zk, path, &names).await?;
        let names = Vec::from_iter(queue.contenders().iter().map(|contender| contender.name()));
        let paths = Vec::from_iter(names.iter().map(|name| child_path(path, name)));
        let replies = zk.get_all(&paths).await;
        let mut waiting = Vec::new();
        for ((name, path), reply) in names.into_iter().zip(paths).zip(replies) {
            let node = match reply {
                Err(error) if error.kind() == ErrorKind::NoNode => continue,
                Ok((node, _)) if node.stat.ephemeral_owner == 0 => continue,
                reply => reply?.0,
            };
            let is_first = queue.first() == Some(name);
            let mut candidate = CandidateState::of_contender(path, name, node, is_first);
            candidate.participant.rank = ranks.remove(name).and_then(|record| record.rank);
            waiting.push(candidate);
        }
        let has_leader = waiting
            .first()
            .is_some_and(|candidate| candidate.participant.is_holder);
        Ok(Self {
            leader: has_leader.then(|| waiting.remove(0)),
            waiting,
            returning: ranks.into_values().collect(),
            is_lease: false,
        })
    }

    pub(super) fn into_participants(self) -> Vec<Participant> {
        let candidates = self.leader.into_iter().chain(self.waiting);
        candidates.map(|candidate| candidate.participant).collect()
    }

    pub(super) fn control_directory(&self, path: &str) -> Result<ControlDirectory> {
        match self.is_lease {
            true => Ok(ControlDirectory::of_lease(path)),
            false => ControlDirectory::of_election(path),
        }
    }

    /// Returns the first of the waiting candidates with the best rank. A candidate without ranks
    /// leads in its turn, so no rank passes it.
    pub(super) fn choose(&self) -> Option<&CandidateState> {
        let best = find_best(&self.waiting).map(|best| &best.participant.path);
        self.waiting.iter().find(|candidate| {
            candidate.kind != Some(CandidateKind::Ranked)
                || Some(&candidate.participant.path) == best
        })
    }

    /// Returns the candidate that gets the leadership in a handover to the id `to`.
    pub(super) fn find_successor(
        &self,
        to: Option<&str>,
    ) -> Result<&CandidateState, HandoverError> {
        let Some(id) = to else {
            return self.choose().ok_or(HandoverError::NoOtherCandidate);
        };
        // After a crash and a restart, the older znode with this id is that of the dead process.
        let newest = self
            .waiting
            .iter()
            .rfind(|candidate| candidate.participant.id == id);
        let successor = newest.ok_or_else(|| HandoverError::NoCandidate { id: id.to_owned() })?;
        match self
            .predecessors(successor)
            .find(|candidate| candidate.kind.is_none())
        {
            None => Ok(successor),
            Some(blocker) => Err(HandoverError::CannotYield {
                id: blocker.id_text(),
            }),
        }
    }

    /// Adds the operations that make `successor` the next leader of an election. The transaction
    /// must also prove that none of its predecessors leads.
    pub(super) fn add_succession(
        &self,
        zk: &Handle,
        mut txn: Txn,
        successor: &CandidateState,
    ) -> Txn {
        if !self.is_lease {
            for predecessor in self.predecessors(successor) {
                txn = txn.delete(&predecessor.participant.path);
            }
            if successor.kind == Some(CandidateKind::Ranked) {
                return successor.add_write(zk, txn);
            }
        }
        txn.check(&successor.participant.path, None)
    }

    fn predecessors(&self, successor: &CandidateState) -> impl Iterator<Item = &CandidateState> {
        let path = &successor.participant.path;
        self.waiting
            .iter()
            .take_while(move |candidate| candidate.participant.path != *path)
    }
}

/// Returns the first of the candidates with the highest rank.
pub(crate) fn find_best(candidates: &[CandidateState]) -> Option<&CandidateState> {
    let ranked = candidates
        .iter()
        .filter(|candidate| candidate.participant.rank.is_some());
    ranked.min_by_key(|candidate| Reverse(candidate.participant.rank))
}

/// Fails if the children of `path` are several leases, because these have no single leader.
pub(super) async fn refuse_counted_lease(zk: &Handle, path: &str, names: &[String]) -> Result<()> {
    if !names.iter().any(|name| name == FIRST_LEASE) {
        return Ok(());
    }
    let children = &ChildList::from(names.to_vec());
    let zk = &zk;
    let leases = read_lease_records(ListedZnode { zk, path, children }).await?;
    let is_held = |lease: &StoredLease| lease.is_counted && lease.is_held_at(wall_clock_now());
    match leases.iter().any(is_held) {
        true => Err(counted_lease_error(path)),
        false => Ok(()),
    }
}

fn counted_lease_error(path: &str) -> Error {
    let expected = "an election or a lease without a count; TimeLease::participants shows the \
                    holders of a lease with a count";
    invalid_argument("path", path, expected)
}
