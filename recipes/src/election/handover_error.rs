//! The reasons why a handover fails.

use zk_client::__private::Escaped;
use zk_client::Outcome;

/// Why a [handover](crate::LeaderView::hand_over) has failed. Except for
/// [`Unfinished`](Self::Unfinished) and [`OtherLeader`](Self::OtherLeader), the call has changed
/// nothing, and has no later effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum HandoverError {
    /// Nobody leads at the path.
    #[error("there is no leader")]
    NoLeader,
    /// The leader is the only eligible candidate.
    #[error("no other eligible candidate is waiting")]
    NoOtherCandidate,
    /// The named candidate is absent or ineligible.
    #[error("no eligible candidate has the id {}", Escaped(id))]
    #[non_exhaustive]
    NoCandidate {
        /// The id that the caller has named.
        id: String,
    },
    /// The leader belongs to another recipe, to another library or to an earlier release, or holds
    /// a lease outside of `run`.
    #[error(
        "the leader {} cannot step down on request; stop its process instead",
        Escaped(id)
    )]
    #[non_exhaustive]
    CannotStepDown {
        /// The id of the leader.
        id: String,
    },
    /// The named candidate waits behind one of another library or of an earlier release.
    #[error(
        "the candidate {} comes first, and cannot yield; restart it, or hand over to it",
        Escaped(id)
    )]
    #[non_exhaustive]
    CannotYield {
        /// The id of the candidate that would lead first.
        id: String,
    },
    /// The leader has not accepted the request in time, and the caller has withdrawn it. The
    /// leader may hang, or may already be stepping down for another request.
    #[error("the leader {} has not accepted the request in time", Escaped(id))]
    #[non_exhaustive]
    TimedOut {
        /// The id of the leader.
        id: String,
    },
    /// The leader has accepted the request, but no successor has begun in time. One still can.
    #[error(
        "the leader {} has begun to step down, but no successor leads yet",
        Escaped(id)
    )]
    #[non_exhaustive]
    Unfinished {
        /// The id of the leader.
        id: String,
    },
    /// The leader has stepped down, but the named candidate has left or failed meanwhile.
    #[error("the leader has stepped down, but {} leads now", Escaped(id))]
    #[non_exhaustive]
    OtherLeader {
        /// The id of the new leader.
        id: String,
    },
}

impl HandoverError {
    pub(crate) const fn outcome(&self) -> Outcome {
        match self {
            Self::Unfinished { .. } | Self::OtherLeader { .. } => Outcome::Unknown,
            _ => Outcome::NotApplied,
        }
    }
}
