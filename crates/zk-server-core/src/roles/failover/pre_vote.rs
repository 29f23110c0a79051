//! Decides whether to replace the leader, as in Raft's pre-vote (Ongaro, 2014, section 9.6). The
//! decision is a pure function: it knows no clock, and sends nothing.
//!
//! The leader is replaced if this server has a [reason](FailoverReason), and the voters that would
//! elect another leader are a quorum. The first row that applies to a voter decides:
//!
//! | Row | The voter | Counts |
//! |---|---|---|
//! | 1 | is the leader, or does not answer | no |
//! | 2 | cannot vote | no |
//! | 3 | has another leader, or none | yes |
//! | 4 | has a leader that resigns | yes |
//! | 5 | has just become reachable again, so the leader may return too | no |
//! | 6 | opposes the leader | yes |
//! | 7 | supports the leader | no |

use zk_proto::ServerId;
use zk_proto::quorum::PreVoteStance;

use crate::quorum::Quorums;

/// This server's reason to want another leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailoverReason {
    /// This learner suspects its leader, or this leader reaches no quorum.
    Suspicion,
    /// This leader resigns, because it cannot continue without its disk.
    StalledDisk,
}

/// This server's knowledge of a voter that answers.
#[derive(Debug, Clone, Copy)]
pub(super) struct VoterView {
    pub(super) leader: Option<ServerId>,
    pub(super) stance: PreVoteStance,
    pub(super) has_just_returned: bool,
}

/// Applies the table of the [module](self). `view_of` covers this server too.
pub(super) fn should_replace(
    leader: ServerId,
    reason: FailoverReason,
    quorums: &Quorums,
    view_of: impl Fn(ServerId) -> Option<VoterView>,
) -> bool {
    quorums.is_joint_quorum_by(|id| match view_of(id).filter(|_| id != leader) {
        None => false,
        Some(voter) if voter.stance == PreVoteStance::CannotVote => false,
        Some(voter) if voter.leader != Some(leader) => true,
        Some(_) if reason == FailoverReason::StalledDisk => true,
        Some(voter) if voter.has_just_returned => false,
        Some(voter) => voter.stance == PreVoteStance::Opposes,
    })
}

#[cfg(test)]
mod tests {
    use super::FailoverReason::{StalledDisk, Suspicion};
    use super::PreVoteStance::{CannotVote, Opposes, Supports};
    use super::*;

    fn view(
        leader: Option<i64>,
        stance: PreVoteStance,
        has_just_returned: bool,
    ) -> Option<VoterView> {
        Some(VoterView {
            leader: leader.map(ServerId),
            stance,
            has_just_returned,
        })
    }

    /// Server 1 leads. It and server 2 oppose, so server 3 decides.
    #[test]
    fn each_row_decides_whether_a_voter_completes_the_quorum() {
        let config = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2"
            .parse()
            .unwrap();
        let quorums = Quorums::new(&config, None);
        for (row, reason, third, expected) in [
            (1, StalledDisk, None, false),
            (2, StalledDisk, view(None, CannotVote, false), false),
            (3, Suspicion, view(Some(2), Supports, true), true),
            (3, Suspicion, view(None, Opposes, true), true),
            (4, StalledDisk, view(Some(1), Supports, true), true),
            (5, Suspicion, view(Some(1), Opposes, true), false),
            (6, Suspicion, view(Some(1), Opposes, false), true),
            (7, Suspicion, view(Some(1), Supports, false), false),
        ] {
            let view_of = |id| match id {
                ServerId(3) => third,
                _ => view(Some(1), Opposes, false),
            };
            let decision = should_replace(ServerId(1), reason, &quorums, view_of);
            assert_eq!(decision, expected, "row {row}");
        }
    }
}
