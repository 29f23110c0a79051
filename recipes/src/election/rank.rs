//! The rank that an application gives its candidate, and the record that publishes it.

use std::convert::Infallible;

use tokio::sync::watch;
use zk_client::{Handle, OwnedNode, SessionRef};

use super::control::{ControlDirectory, encode_record};
use crate::error::Result;
use crate::layout::{RANK_LABEL, RankRecord};
use crate::support::attempts::wait_for_close;

/// How a candidate takes part when the leadership is free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum CandidateEligibility {
    #[default]
    Unranked,
    Ranked(u64),
    Ineligible,
}

impl CandidateEligibility {
    pub(crate) const fn rank(self) -> Option<u64> {
        match self {
            Self::Ranked(rank) => Some(rank),
            Self::Unranked | Self::Ineligible => None,
        }
    }
}

/// The eligibility of a candidate. All clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct SharedEligibility(watch::Sender<CandidateEligibility>);

impl SharedEligibility {
    pub(crate) fn set_rank(&self, rank: Option<u64>) {
        let new = rank.map_or(
            CandidateEligibility::Ineligible,
            CandidateEligibility::Ranked,
        );
        self.0
            .send_if_modified(|current| std::mem::replace(current, new) != new);
    }

    pub(crate) fn get(&self) -> CandidateEligibility {
        *self.0.borrow()
    }

    pub(crate) fn is_eligible(&self) -> bool {
        self.get() != CandidateEligibility::Ineligible
    }

    /// Waits until the candidate is eligible. Fails if the client is closed meanwhile.
    pub(crate) async fn wait_until_eligible(&self, zk: &Handle) -> Result<()> {
        tokio::select! {
            biased;
            () = self.wait_for(|current| current != CandidateEligibility::Ineligible) => Ok(()),
            error = wait_for_close(zk) => Err(error),
        }
    }

    pub(crate) async fn wait_until_ineligible(&self) {
        let is_ineligible = |current| current == CandidateEligibility::Ineligible;
        self.wait_for(is_ineligible).await;
    }

    /// Waits until the application has called `set_rank`, with or without a rank.
    pub(crate) async fn wait_for_first_rank(&self) {
        let is_set = |current| current != CandidateEligibility::Unranked;
        self.wait_for(is_set).await;
    }

    async fn wait_for(&self, is_met: impl Fn(CandidateEligibility) -> bool) {
        let mut changes = self.0.subscribe();
        // The channel cannot be closed, because this value owns a sender.
        let _met = changes.wait_for(|current| is_met(*current)).await;
    }
}

/// The record of one candidate. Dropping this value deletes it.
#[derive(Debug)]
pub(crate) struct PublishedRank {
    node: OwnedNode,
    eligibility: SharedEligibility,
    record: RankRecord,
    /// Whether a write was cancelled, so that the znode may have another rank than `record`.
    is_uncertain: bool,
}

impl PublishedRank {
    /// `candidate` is the name of a candidate's znode, or the id of a taker.
    pub(crate) async fn create(
        session: &SessionRef,
        directory: &ControlDirectory,
        candidate: &str,
        eligibility: &SharedEligibility,
    ) -> Result<Self> {
        let record = RankRecord {
            candidate: candidate.to_owned(),
            rank: eligibility.get().rank(),
        };
        Ok(Self {
            node: directory
                .create_record(session, RANK_LABEL, &record)
                .await?,
            eligibility: eligibility.clone(),
            record,
            is_uncertain: false,
        })
    }

    pub(crate) const fn node(&self) -> &OwnedNode {
        &self.node
    }

    /// Writes the current rank, unless it is published.
    pub(crate) async fn update(&mut self) -> Result<()> {
        let rank = self.eligibility.get().rank();
        if rank == self.record.rank && !self.is_uncertain {
            return Ok(());
        }
        self.record.rank = rank;
        self.is_uncertain = true;
        let data = encode_record(&self.record)?;
        self.node.session().set(self.node.path(), data).await?;
        self.is_uncertain = false;
        Ok(())
    }

    /// Publishes each change, until a write fails. Changes during a write share the next one.
    pub(crate) async fn keep_updated(&mut self) -> Result<Infallible> {
        loop {
            self.update().await?;
            let published = self.record.rank;
            let change = self.eligibility.wait_for(|state| state.rank() != published);
            change.await;
        }
    }
}
