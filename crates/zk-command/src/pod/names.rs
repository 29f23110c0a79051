//! The ids and names of the pods. This module does no I/O.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context as _, Result};
use zk_proto::quorum::EnsembleConfig;

/// The highest id of a voter.
const VOTER_ID_MAX: u8 = 100;

/// The id of the server in a pod. Pod N of the voters is server N+1, and pod N of the observers is
/// server N+101.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PodId(u8);

pub(super) type PodIds = BTreeSet<PodId>;

impl PodId {
    /// The only pod that can begin an ensemble.
    pub(super) const FIRST: Self = Self(1);

    pub(super) fn new(id: i64) -> Option<Self> {
        let id = u8::try_from(id).ok()?;
        (1..=2 * VOTER_ID_MAX).contains(&id).then_some(Self(id))
    }

    pub(super) const fn is_voter(self) -> bool {
        self.0 <= VOTER_ID_MAX
    }
}

impl fmt::Display for PodId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The ids of StatefulSets with these replicas.
pub(super) fn list_ids(voters: u8, observers: u8) -> PodIds {
    let observers = (1..=observers.min(VOTER_ID_MAX)).map(|number| VOTER_ID_MAX + number);
    let voters = 1..=voters.min(VOTER_ID_MAX);
    voters.chain(observers).map(PodId).collect()
}

/// The ids in a membership. Its hosts are never used, because it may come from an attacker.
pub(super) fn list_members(config: &EnsembleConfig) -> PodIds {
    let ids = config.servers().keys();
    ids.filter_map(|id| PodId::new(id.0)).collect()
}

/// The names that the chart has chosen.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct ChartNames {
    /// The StatefulSet of the voters
    #[arg(long, env = "NAME")]
    pub(super) voter_set: String,
    /// The domain of the pods
    #[arg(long, env = "DOMAIN")]
    pub(super) domain: String,
}

impl ChartNames {
    pub(super) fn observer_set(&self) -> String {
        format!("{}-observer", self.voter_set)
    }

    pub(super) fn pod(&self, id: PodId) -> String {
        if id.is_voter() {
            format!("{}-{}", self.voter_set, id.0 - 1)
        } else {
            format!("{}-{}", self.observer_set(), id.0 - 1 - VOTER_ID_MAX)
        }
    }

    pub(super) fn host(&self, id: PodId) -> String {
        format!("{}.{}", self.pod(id), self.domain)
    }

    /// As in DNS, case and a trailing dot do not count.
    pub(super) fn is_host_of(&self, id: PodId, host: &str) -> bool {
        let expected = self.host(id);
        let expected = expected.trim_end_matches('.');
        host.trim_end_matches('.').eq_ignore_ascii_case(expected)
    }

    /// The PVC of the volume with the pod's `dataDir`.
    pub(super) fn pvc(&self, id: PodId) -> String {
        format!("data-{}", self.pod(id))
    }

    pub(super) fn find_id(&self, pod: &str) -> Result<PodId> {
        let mut ids = list_ids(VOTER_ID_MAX, VOTER_ID_MAX).into_iter();
        let found = ids.find(|id| self.pod(*id) == pod);
        found.with_context(|| format!("{pod} is not a pod of {}", self.voter_set))
    }

    /// The `server.N` lines of these members.
    pub(super) fn server_lines(&self, members: &PodIds) -> Vec<String> {
        let format_line = |id: &PodId| {
            let role = if id.is_voter() {
                "participant"
            } else {
                "observer"
            };
            format!("server.{id}={}:2888:3888:{role}", self.host(*id))
        };
        members.iter().map(format_line).collect()
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(in crate::pod) fn names() -> ChartNames {
        ChartNames {
            voter_set: "zk".to_owned(),
            domain: "test".to_owned(),
        }
    }

    pub(in crate::pod) fn ids(ids: &[u8]) -> PodIds {
        ids.iter().copied().map(PodId).collect()
    }

    #[test]
    fn the_name_of_a_pod_gives_its_id() {
        for (pod, id) in [
            ("zk-0", Some(1)),
            ("zk-98", Some(99)),
            ("zk-observer-0", Some(101)),
            ("zk-100", None),
            ("other-0", None),
        ] {
            assert_eq!(names().find_id(pod).ok(), id.map(PodId), "{pod}");
        }
        assert_eq!(list_ids(2, 1), ids(&[1, 2, 101]));
    }

    #[test]
    fn only_the_ids_of_a_membership_reach_the_server_lines() {
        let forged = "server.2=stranger:1:2\nserver.101=stranger:3:4\nserver.999=stranger:5:6";
        assert_eq!(
            names().server_lines(&list_members(&forged.parse().unwrap())),
            [
                "server.2=zk-1.test:2888:3888:participant",
                "server.101=zk-observer-0.test:2888:3888:observer"
            ]
        );
    }
}
