//! The rule that decides whether a set of servers is a quorum (`QuorumMaj`, `QuorumHierarchical`
//! and `SyncedLearnerTracker`, 3.9.5).
//!
//! Any two quorums of one [`Membership`] have a voter in common. All guarantees of an ensemble
//! depend on this. During a reconfig, every decision needs a quorum of the old membership and one
//! of the new membership.

use alloc::collections::{BTreeMap, BTreeSet};

use zk_proto::quorum::{EnsembleConfig, GroupId};
use zk_proto::{ServerId, Zxid};

/// The voters of one configuration, and their weights.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    voters: BTreeSet<ServerId>,
    rule: QuorumRule,
    version: Zxid,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum QuorumRule {
    /// More than half of the voters.
    Majority,
    /// More than half of the weight in each of more than half of the groups that have weight.
    Hierarchical {
        voters: BTreeMap<ServerId, (GroupId, u64)>,
        /// The total weight of each group, without groups of weight zero. The total includes
        /// observers, which never vote.
        groups: BTreeMap<GroupId, u128>,
    },
}

impl Membership {
    /// The voters of a configuration.
    #[must_use]
    pub fn from_config(config: &EnsembleConfig) -> Self {
        let voters: BTreeSet<_> = config.participants().map(|(id, _)| id).collect();
        Self {
            rule: QuorumRule::from_config(config, &voters),
            voters,
            version: config.version(),
        }
    }

    /// The configuration's version.
    #[must_use]
    pub fn version(&self) -> Zxid {
        self.version
    }

    /// The voters.
    #[must_use]
    pub fn voters(&self) -> &BTreeSet<ServerId> {
        &self.voters
    }

    /// Whether this server is a voter. A voter of weight zero also votes, but its vote does not
    /// count.
    #[must_use]
    pub fn is_voter(&self, id: ServerId) -> bool {
        self.voters.contains(&id)
    }

    /// Whether this server is a voter whose weight is not zero.
    #[must_use]
    pub fn can_lead(&self, id: ServerId) -> bool {
        match &self.rule {
            QuorumRule::Majority => self.is_voter(id),
            QuorumRule::Hierarchical { voters, .. } => {
                voters.get(&id).is_some_and(|&(_, weight)| weight > 0)
            }
        }
    }

    /// Whether these servers are a quorum. Only voters count.
    #[must_use]
    pub fn is_quorum(&self, acks: &BTreeSet<ServerId>) -> bool {
        self.is_quorum_by(|id| acks.contains(&id))
    }

    /// Whether the voters for which `has_acked` returns `true` are a quorum.
    #[must_use]
    pub fn is_quorum_by(&self, has_acked: impl Fn(ServerId) -> bool) -> bool {
        match &self.rule {
            QuorumRule::Majority => {
                let acks = self.voters.iter().filter(|&&id| has_acked(id)).count();
                acks > self.voters.len() / 2
            }
            QuorumRule::Hierarchical { voters, groups } => {
                let mut acked: BTreeMap<GroupId, u128> = BTreeMap::new();
                for (_, &(group, weight)) in voters.iter().filter(|&(&id, _)| has_acked(id)) {
                    *acked.entry(group).or_default() += u128::from(weight);
                }
                let is_won = |(group, &all): (&GroupId, &u128)| {
                    acked.get(group).is_some_and(|&acked| acked > all / 2)
                };
                let won = groups.iter().filter(|&group| is_won(group)).count();
                won > groups.len() / 2
            }
        }
    }

    /// Whether a leader can begin an epoch with the voters for which `takes_part` holds.
    /// `is_covered` holds for those whose data is intact, and is not ahead of the leader's.
    ///
    /// The first must be a quorum, to store the leader's history. The second must overlap every
    /// quorum. Then one of them has acknowledged each commit, so the leader has all commits.
    #[must_use]
    pub fn can_begin_epoch(
        &self,
        takes_part: impl Fn(ServerId) -> bool,
        is_covered: impl Fn(ServerId) -> bool,
    ) -> bool {
        self.is_quorum_by(takes_part) && !self.is_quorum_by(|id| !is_covered(id))
    }
}

impl QuorumRule {
    fn from_config(config: &EnsembleConfig, voters: &BTreeSet<ServerId>) -> Self {
        let Some(hierarchy) = config.hierarchy() else {
            return Self::Majority;
        };
        let weight_of = |id| hierarchy.weights.get(&id).copied().unwrap_or(0);
        let mut groups: BTreeMap<GroupId, u128> = BTreeMap::new();
        for (&id, &group) in &hierarchy.groups {
            *groups.entry(group).or_default() += u128::from(weight_of(id));
        }
        groups.retain(|_, &mut weight| weight > 0);
        let voter = |&id: &ServerId| Some((id, (*hierarchy.groups.get(&id)?, weight_of(id))));
        Self::Hierarchical {
            voters: voters.iter().filter_map(voter).collect(),
            groups,
        }
    }
}

/// The memberships whose quorums are needed for a decision: the active one and, during a
/// reconfig, the one that was proposed last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorums {
    active: Membership,
    proposed: Option<Membership>,
    /// A membership that other servers announced, but that no leader's history has confirmed. No
    /// decision needs its quorum.
    announced: Option<Membership>,
    voters: BTreeSet<ServerId>,
}

impl Quorums {
    /// Creates the quorums of the active configuration and of the last one seen. The latter only
    /// counts if its version is higher.
    #[must_use]
    pub fn new(current: &EnsembleConfig, latest_config: Option<&EnsembleConfig>) -> Self {
        let next = latest_config.filter(|config| config.version() > current.version());
        let mut quorums = Self {
            active: Membership::from_config(current),
            proposed: next.map(Membership::from_config),
            announced: None,
            voters: BTreeSet::new(),
        };
        quorums.set_announced(None);
        quorums
    }

    /// Sets the membership that other servers announced. This server also sends its vote to the
    /// voters of this membership. If a quorum of them names a leader, this server may follow it.
    pub fn set_announced(&mut self, membership: Option<&EnsembleConfig>) {
        self.announced = membership.map(Membership::from_config);
        self.voters = self.all().flat_map(Membership::voters).copied().collect();
    }

    /// The active membership.
    #[must_use]
    pub fn active(&self) -> &Membership {
        &self.active
    }

    /// The voters of all memberships, including the announced one.
    #[must_use]
    pub fn voters(&self) -> &BTreeSet<ServerId> {
        &self.voters
    }

    /// Whether this server is a voter in any membership.
    #[must_use]
    pub fn is_voter(&self, id: ServerId) -> bool {
        self.voters.contains(&id)
    }

    /// The membership that other servers announced.
    #[must_use]
    pub fn announced(&self) -> Option<&Membership> {
        self.announced.as_ref()
    }

    /// Whether a server can lead. If it votes in the active membership, that one decides, otherwise
    /// the proposed one. The announced one does not count.
    #[must_use]
    pub fn can_lead(&self, id: ServerId) -> bool {
        let votes_in = self
            .active_and_proposed()
            .find(|members| members.is_voter(id));
        votes_in.is_some_and(|membership| membership.can_lead(id))
    }

    /// Whether the voters for which `has_acked` returns `true` contain a quorum of every
    /// membership. The announced one does not count.
    #[must_use]
    pub fn is_joint_quorum_by(&self, has_acked: impl Fn(ServerId) -> bool) -> bool {
        self.active_and_proposed()
            .all(|membership| membership.is_quorum_by(&has_acked))
    }

    /// Whether the voters for which `has_acked` returns `true` contain a quorum of some membership.
    /// The announced one does not count.
    #[must_use]
    pub fn is_either_quorum_by(&self, has_acked: impl Fn(ServerId) -> bool) -> bool {
        self.active_and_proposed()
            .any(|membership| membership.is_quorum_by(&has_acked))
    }

    /// Like [`Membership::can_begin_epoch`], for every membership. An earlier leader that did not
    /// know the reconfig needed a quorum of only one. The announced one does not count.
    #[must_use]
    pub fn can_begin_epoch(
        &self,
        takes_part: impl Fn(ServerId) -> bool,
        is_covered: impl Fn(ServerId) -> bool,
    ) -> bool {
        self.active_and_proposed()
            .all(|membership| membership.can_begin_epoch(&takes_part, &is_covered))
    }

    /// The active, the proposed and the announced membership.
    pub fn all(&self) -> impl Iterator<Item = &Membership> {
        self.active_and_proposed().chain(&self.announced)
    }

    /// The memberships of which each decision needs a quorum.
    pub fn active_and_proposed(&self) -> impl Iterator<Item = &Membership> {
        core::iter::once(&self.active).chain(&self.proposed)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::String;
    use alloc::vec::Vec;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn config(text: &str) -> EnsembleConfig {
        text.parse().unwrap()
    }

    fn participant_lines(ids: &[i64]) -> String {
        ids.iter()
            .map(|id| alloc::format!("server.{id}=host{id}:2888:3888\n"))
            .collect()
    }

    fn server_ids(ids: &[i64]) -> BTreeSet<ServerId> {
        ids.iter().copied().map(ServerId).collect()
    }

    #[test]
    fn a_quorum_is_a_majority_of_the_voters_without_observers() {
        let text = participant_lines(&[1, 2, 3, 4]) + "server.9=o:1:2:observer";
        let membership = Membership::from_config(&config(&text));
        for (acks, is_quorum) in [
            (&[][..], false),
            (&[1, 2], false),
            (&[1, 2, 9], false),
            (&[1, 2, 77], false),
            (&[1, 2, 3], true),
            (&[1, 2, 3, 4], true),
        ] {
            let acks = server_ids(acks);
            assert_eq!(membership.is_quorum(&acks), is_quorum, "{acks:?}");
        }
        assert!(membership.can_lead(ServerId(1)));
        assert!(!membership.can_lead(ServerId(9)));
    }

    #[test]
    fn an_epoch_needs_a_quorum_whose_intact_voters_overlap_every_quorum() {
        for (voters, intact, incomplete, can_begin) in [
            (2, 1, 1, true),
            (2, 1, 0, false),
            (3, 1, 2, false),
            (3, 2, 0, true),
            (4, 2, 1, true),
            (4, 2, 0, false),
            (4, 1, 3, false),
            (5, 2, 3, false),
        ] {
            let ids: Vec<i64> = (1..=voters).collect();
            let membership = Membership::from_config(&config(&participant_lines(&ids)));
            let takes_part = |id: ServerId| id.0 <= intact + incomplete;
            let seen = membership.can_begin_epoch(takes_part, |id| id.0 <= intact);
            assert_eq!(seen, can_begin, "{intact} and {incomplete} of {voters}");
        }
    }

    #[test]
    fn an_empty_membership_has_no_quorum() {
        assert!(!Membership::from_config(&config("version=0")).is_quorum(&server_ids(&[1])));
    }

    #[test]
    fn a_hierarchical_quorum_is_a_majority_of_weight_in_a_majority_of_groups() {
        let text = participant_lines(&[1, 2, 3, 4, 5, 6, 7, 8, 9])
            + "group.1=1:2:3\ngroup.2=4:5:6\ngroup.3=7:8:9\n";
        let membership = Membership::from_config(&config(&text));
        for (acks, is_quorum) in [
            (&[1, 2, 4, 5][..], true),
            (&[1, 2, 3, 4, 7], false),
            (&[1, 4, 7], false),
            (&[1, 2, 3, 4, 5, 6], true),
            (&[1, 2, 3], false),
            (&[2, 3, 8, 9], true),
        ] {
            let acks = server_ids(acks);
            assert_eq!(membership.is_quorum(&acks), is_quorum, "{acks:?}");
        }
    }

    #[test]
    fn servers_and_groups_of_weight_zero_do_not_count() {
        let text = participant_lines(&[1, 2, 3, 4, 5, 6])
            + "group.1=1:2:3\ngroup.2=4:5\ngroup.3=6\n\
               weight.3=0\nweight.4=0\nweight.5=0\nweight.6=3\n";
        let membership = Membership::from_config(&config(&text));
        for (acks, is_quorum) in [
            (&[1, 2][..], false),
            (&[1, 2, 6], true),
            (&[1, 2, 3, 4, 5], false),
            (&[1, 3, 6], false),
        ] {
            let acks = server_ids(acks);
            assert_eq!(membership.is_quorum(&acks), is_quorum, "{acks:?}");
        }
        assert!(!membership.can_lead(ServerId(3)));
        assert!(membership.can_lead(ServerId(6)));
    }

    #[test]
    fn a_membership_without_weight_has_no_quorum() {
        let text = participant_lines(&[1, 2]) + "group.1=1:2\nweight.1=0\nweight.2=0";
        assert!(!Membership::from_config(&config(&text)).is_quorum(&server_ids(&[1, 2])));
    }

    #[test]
    fn a_reconfig_in_progress_needs_both_quorums() {
        let current = config(&participant_lines(&[1, 2, 3]));
        let next = config(&(participant_lines(&[3, 4, 5]) + "version=5"));
        let quorums = Quorums::new(&current, Some(&next));
        assert!(!quorums.is_joint_quorum_by(|id| [1, 2, 3].contains(&id.0)));
        assert!(!quorums.is_joint_quorum_by(|id| [3, 4, 5].contains(&id.0)));
        assert!(quorums.is_joint_quorum_by(|id| [1, 3, 4].contains(&id.0)));
        assert_eq!(quorums.voters(), &server_ids(&[1, 2, 3, 4, 5]));
        assert!(quorums.is_voter(ServerId(1)) && quorums.is_voter(ServerId(5)));
        assert!(quorums.can_lead(ServerId(5)));
        assert!(!quorums.can_lead(ServerId(6)));
    }

    #[test]
    fn no_decision_needs_an_announced_membership() {
        let mut quorums = Quorums::new(&config(&participant_lines(&[1, 2, 3])), None);
        quorums.set_announced(Some(&config(&(participant_lines(&[1]) + "version=5"))));
        assert!(
            !quorums.is_joint_quorum_by(|id| [1].contains(&id.0))
                && !quorums.is_either_quorum_by(|id| id == ServerId(1))
        );
        assert!(quorums.announced().unwrap().is_quorum(&server_ids(&[1])));
        quorums.set_announced(Some(&config(&participant_lines(&[4]))));
        assert_eq!(quorums.voters(), &server_ids(&[1, 2, 3, 4]));
        assert!(quorums.is_joint_quorum_by(|id| [1, 2].contains(&id.0)));
        quorums.set_announced(None);
        assert_eq!(quorums.voters(), &server_ids(&[1, 2, 3]));
    }

    #[test]
    fn a_last_seen_configuration_counts_only_if_it_is_newer() {
        let current = config(&(participant_lines(&[1, 2, 3]) + "version=5"));
        for version in ["version=5", "version=4"] {
            let seen = config(&(participant_lines(&[4]) + version));
            let quorums = Quorums::new(&current, Some(&seen));
            assert_eq!(quorums, Quorums::new(&current, None));
            assert!(quorums.is_joint_quorum_by(|id| [1, 2].contains(&id.0)));
        }
    }

    /// A configuration of up to nine servers with groups and weights, and two random sets of its
    /// servers.
    fn any_hierarchy() -> impl Strategy<Value = (String, [BTreeSet<ServerId>; 2])> {
        let servers = btree_map(1..10_i64, (1..4_i64, 0..4_u64), 1..9);
        (servers, vec(any::<bool>(), 20)).prop_map(|(servers, picks)| {
            let ids: Vec<i64> = servers.keys().copied().collect();
            let mut text = participant_lines(&ids);
            for group in 1..4 {
                let members = servers.iter().filter(|(_, (of, _))| *of == group);
                let members: Vec<String> = members.map(|(id, _)| alloc::format!("{id}")).collect();
                if !members.is_empty() {
                    text += &alloc::format!("group.{group}={}\n", members.join(":"));
                }
            }
            for (id, (_, weight)) in &servers {
                text += &alloc::format!("weight.{id}={weight}\n");
            }
            let pick = |offset: usize| {
                let picked = ids.iter().zip(picks.iter().skip(offset));
                picked
                    .filter(|(_, is_in)| **is_in)
                    .map(|(&id, _)| ServerId(id))
                    .collect()
            };
            (text, [pick(0), pick(10)])
        })
    }

    proptest! {
        #[test]
        fn two_quorums_share_a_server_with_weight((text, [left, right]) in any_hierarchy()) {
            let membership = Membership::from_config(&config(&text));
            if membership.is_quorum(&left) && membership.is_quorum(&right) {
                let shared = left.intersection(&right).any(|&id| membership.can_lead(id));
                prop_assert!(shared, "{text} {left:?} {right:?}");
            }
        }

        #[test]
        fn a_quorum_with_more_servers_is_still_a_quorum((text, [left, right]) in any_hierarchy()) {
            let membership = Membership::from_config(&config(&text));
            let both = left.union(&right).copied().collect();
            prop_assert!(!membership.is_quorum(&left) || membership.is_quorum(&both));
        }
    }
}
