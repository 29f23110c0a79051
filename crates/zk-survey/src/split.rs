//! Finds evidence that servers are not one ensemble. This module does no I/O.

use std::collections::BTreeMap;

use zk_proto::Zxid;
use zk_proto::quorum::EnsembleConfig;

use crate::answer::ServerMode;
use crate::survey::{EnsembleSurvey, ServerSurvey};

/// Evidence that the servers are not one ensemble. The texts name the servers.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EnsembleSplit {
    /// Servers run alone, although the survey has several servers.
    #[error("a standalone server shares no data with the others: {0}")]
    Standalone(String),
    /// Several servers lead.
    #[error("there are several leaders: {0}")]
    Leaders(String),
    /// More servers follow than the only known leader has.
    #[error("{following} servers follow, but the leader {leader} has only {synced} of them")]
    Followers {
        /// The name of the leader.
        leader: String,
        /// The number of servers that report this role.
        following: usize,
        /// The number of followers that the leader reports.
        synced: usize,
    },
    /// The cluster ids differ.
    #[error("the servers have different histories: {0}")]
    Histories(String),
    /// The ids or roles of the members differ.
    #[error("the servers have different memberships: {0}")]
    Memberships(String),
    /// Two trees differ after the same transaction.
    #[error("the digests of {servers} differ at zxid {zxid}")]
    Digests {
        /// The names of both servers.
        servers: String,
        /// The newest transaction for which both have a digest.
        zxid: Zxid,
    },
}

impl EnsembleSurvey {
    /// All evidence of a split. Unknown values are no evidence. Only servers that accept writes
    /// count, because the others may have missed changes.
    #[must_use]
    pub fn find_splits(&self) -> Vec<EnsembleSplit> {
        let histories = self
            .writable_servers()
            .filter_map(|server| Some((server, server.setting("clusterId").ok()?)));
        let memberships = self.writable_servers().filter_map(|server| {
            let identity = server.identity.as_ref().ok()?;
            Some((server, describe_roles(&identity.membership)))
        });
        let splits = [
            self.find_standalone_servers(),
            self.find_second_leader(),
            describe_differences(histories).map(EnsembleSplit::Histories),
            describe_differences(memberships).map(EnsembleSplit::Memberships),
            self.find_digest_mismatch(),
        ];
        splits.into_iter().flatten().collect()
    }

    fn find_standalone_servers(&self) -> Option<EnsembleSplit> {
        let alone = self.servers_in(ServerMode::Standalone);
        let names: Vec<_> = alone.map(ServerSurvey::name).collect();
        let is_split = !names.is_empty() && self.servers.len() > 1;
        is_split.then(|| EnsembleSplit::Standalone(names.join(", ")))
    }

    fn find_second_leader(&self) -> Option<EnsembleSplit> {
        let leaders: Vec<_> = self.servers_in(ServerMode::Leader).collect();
        if leaders.len() > 1 {
            let names: Vec<_> = leaders.into_iter().map(ServerSurvey::name).collect();
            return Some(EnsembleSplit::Leaders(names.join(", ")));
        }
        let leader = leaders.first()?;
        // The metric includes the followers that do not vote yet.
        let synced: usize = leader.metric("synced_followers").ok()?;
        let following = self.servers_in(ServerMode::Follower).count();
        (following > synced).then(|| EnsembleSplit::Followers {
            leader: leader.name(),
            following,
            synced,
        })
    }

    fn find_digest_mismatch(&self) -> Option<EnsembleSplit> {
        let known = self
            .writable_servers()
            .filter_map(|server| Some((server, server.digests.as_ref().ok()?)));
        let known: Vec<_> = known.collect();
        for (index, (server, digests)) in known.iter().enumerate() {
            for (other, other_digests) in known.iter().skip(index + 1) {
                if let Some(zxid) = digests.find_mismatch(other_digests) {
                    let servers = format!("{} and {}", server.name(), other.name());
                    return Some(EnsembleSplit::Digests { servers, zxid });
                }
            }
        }
        None
    }
}

/// Lists each value with its servers. Returns `None` if the servers agree.
#[must_use]
pub fn describe_differences<'a>(
    values: impl IntoIterator<Item = (&'a ServerSurvey, String)>,
) -> Option<String> {
    let mut names_by_value: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (server, value) in values {
        names_by_value.entry(value).or_default().push(server.name());
    }
    let parts = names_by_value.iter();
    let parts = parts.map(|(value, names)| format!("{value} at {}", names.join(", ")));
    (names_by_value.len() > 1).then(|| parts.collect::<Vec<_>>().join("; "))
}

/// The part of a membership that decides about quorums, such as `voters 1 2 3`. Addresses are left
/// out, because each server can have its own names for the members.
pub(crate) fn describe_roles(membership: &EnsembleConfig) -> String {
    let mut words = vec!["voters".to_owned()];
    words.extend(membership.participants().map(|(id, _)| id.to_string()));
    if membership.observers().next().is_some() {
        words.push("and observers".to_owned());
        words.extend(membership.observers().map(|(id, _)| id.to_string()));
    }
    let text = membership.to_string();
    let is_hierarchy = |line: &&str| line.starts_with("group.") || line.starts_with("weight.");
    words.extend(text.lines().filter(is_hierarchy).map(str::to_owned));
    words.join(" ")
}
