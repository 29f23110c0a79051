//! When an ensemble begins, and which pod joins, leaves or is ready. This module does no I/O.
//!
//! A pod that does not answer may have data, and so may a PVC that no pod mounts.

use std::slice;

use zk_proto::quorum::{EnsembleConfig, Host};

use super::names::{ChartNames, PodId, PodIds, list_ids};
use super::report::{PodReports, PodState};

/// A pod looks for the PVCs of this many voters. The chart's Role lists the same PVCs.
const CHECKED_PVCS: u8 = 9;

/// The content of the volumes of a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum VolumeContent {
    Empty,
    /// A membership. The server checks the data itself.
    Member,
    /// The files of a restore that has not ended.
    Restoring,
    /// The snapshots and logs of a server of another chart, in the directories that this server
    /// uses.
    EarlierServer,
    /// Snapshots without logs. A start would lose the writes after the last snapshot.
    OnlySnapshots,
    /// A file or directory with this path, which may contain data.
    Unknown(String),
}

/// The facts for the start of a pod.
#[derive(Debug)]
pub(super) struct StartFacts {
    pub(super) own_id: PodId,
    pub(super) volumes: VolumeContent,
    /// The value `awaitRestore`.
    pub(super) awaits_restore: bool,
    /// The value `takeOverServers`.
    pub(super) earlier_servers: u8,
    /// The reports of all other wanted pods.
    pub(super) reports: PodReports,
    /// Those of [`Self::podless_ids`] that have a PVC. `None` until a decision needs them.
    pub(super) pvcs: Option<PodIds>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum StartStep {
    /// Run the server with the membership that it has.
    Run,
    /// Copy the membership of one of these servers. Without data, follow without a vote.
    Join(PodIds),
    /// Begin a history, as its only member.
    Begin,
    /// Continue the history of another chart, with these members.
    TakeOver(PodIds),
    /// Decide again with [`StartFacts::pvcs`].
    ReadPvcs,
    Wait(WaitReason),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum WaitReason {
    Restore,
    FirstPod,
    EarlierEnsemble,
    SilentPod(PodId),
    PodWithData(PodId),
    UnusedPvc(PodId),
    NoTakeOver,
    MissingLogs,
    UnknownFile(String),
    NoRestore,
    /// The volume stores this host for this member, and the chart gives it another host.
    HostMismatch(PodId, Host),
    /// The same for the servers that this pod would join.
    EnsembleHostMismatch(PodId, Host),
}

impl StartFacts {
    /// The voters that the replicas do not include.
    pub(super) fn podless_ids(&self) -> PodIds {
        let mut ids = list_ids(CHECKED_PVCS, 0);
        ids.retain(|id| *id != self.own_id && !self.reports.contains_key(id));
        ids
    }

    /// Returns `step` only if no server outside of `members` may have data.
    fn require_no_other_data(&self, members: &PodIds, step: StartStep) -> StartStep {
        let others = self.reports.iter().filter(|(id, _)| !members.contains(id));
        for (&id, report) in others {
            match report.map(|report| report.state) {
                Some(PodState::Empty) => {}
                Some(_) => return StartStep::Wait(WaitReason::PodWithData(id)),
                None => return StartStep::Wait(WaitReason::SilentPod(id)),
            }
        }
        let Some(pvcs) = &self.pvcs else {
            return StartStep::ReadPvcs;
        };
        match pvcs.difference(members).next() {
            Some(&id) => StartStep::Wait(WaitReason::UnusedPvc(id)),
            None => step,
        }
    }
}

pub(super) fn decide_start(facts: &StartFacts) -> StartStep {
    let serving = list_serving(&facts.reports);
    let earlier = list_ids(facts.earlier_servers, 0);
    let reason = match &facts.volumes {
        VolumeContent::Member => return StartStep::Run,
        VolumeContent::Restoring => WaitReason::Restore,
        VolumeContent::OnlySnapshots => WaitReason::MissingLogs,
        VolumeContent::Unknown(path) => WaitReason::UnknownFile(path.clone()),
        VolumeContent::EarlierServer if !earlier.contains(&facts.own_id) => WaitReason::NoTakeOver,
        // The ensemble may have grown, so the earlier members could be a second quorum.
        VolumeContent::EarlierServer | VolumeContent::Empty if !serving.is_empty() => {
            return StartStep::Join(serving);
        }
        // With too few members, a quorum could lack acknowledged writes.
        VolumeContent::EarlierServer => {
            return facts.require_no_other_data(&earlier, StartStep::TakeOver(earlier.clone()));
        }
        VolumeContent::Empty if facts.awaits_restore => WaitReason::Restore,
        VolumeContent::Empty if !earlier.is_empty() => WaitReason::EarlierEnsemble,
        VolumeContent::Empty if facts.own_id != PodId::FIRST => WaitReason::FirstPod,
        VolumeContent::Empty => {
            return facts.require_no_other_data(&PodIds::new(), StartStep::Begin);
        }
    };
    StartStep::Wait(reason)
}

/// [`StartStep::Begin`] allows a restore. A restore that was interrupted can be repeated.
pub(super) fn decide_restore(facts: &StartFacts) -> StartStep {
    let is_empty = matches!(
        facts.volumes,
        VolumeContent::Empty | VolumeContent::Restoring
    );
    if is_empty && facts.awaits_restore && facts.own_id == PodId::FIRST {
        facts.require_no_other_data(&PodIds::new(), StartStep::Begin)
    } else {
        StartStep::Wait(WaitReason::NoRestore)
    }
}

/// Compares the stored hosts with the chart's names. With a copied volume, the server would connect
/// to the original ensemble under the id of one of its members, and cause a split brain.
///
/// All members with the id of a pod count, because a removed server has no line of its own.
pub(super) fn check_hosts(
    names: &ChartNames,
    memberships: &[EnsembleConfig],
) -> Result<(), WaitReason> {
    match find_host_mismatch(names, memberships) {
        Some((id, host)) => Err(WaitReason::HostMismatch(id, host)),
        None => Ok(()),
    }
}

/// A pod that joins stores the hosts of the ensemble. With a wrong host, it could never restart.
pub(super) fn check_ensemble_hosts(
    names: &ChartNames,
    config: &EnsembleConfig,
) -> Result<(), WaitReason> {
    match find_host_mismatch(names, slice::from_ref(config)) {
        Some((id, host)) => Err(WaitReason::EnsembleHostMismatch(id, host)),
        None => Ok(()),
    }
}

fn find_host_mismatch(names: &ChartNames, memberships: &[EnsembleConfig]) -> Option<(PodId, Host)> {
    for (id, server) in memberships.iter().flat_map(EnsembleConfig::servers) {
        let Some(id) = PodId::new(id.0) else { continue };
        let mut hosts = server.addresses().iter().map(|address| &address.host);
        if let Some(host) = hosts.find(|host| !names.is_host_of(id, host.as_str())) {
            return Some((id, host.clone()));
        }
    }
    None
}

/// Whether the memberships list no other server. The pod's server then connects to nobody, so it
/// cannot reach another ensemble under any host.
pub(super) fn is_lone_member(own_id: PodId, memberships: &[EnsembleConfig]) -> bool {
    let mut servers = memberships.iter().flat_map(EnsembleConfig::servers);
    servers.all(|(id, _)| PodId::new(id.0) == Some(own_id))
}

/// [`StartStep::Run`] allows a lone member to store the chart's host. If other pods have data, the
/// volume may be a wrong one, and its server would lead beside their ensemble.
pub(super) fn decide_host_change(facts: &StartFacts) -> StartStep {
    facts.require_no_other_data(&[facts.own_id].into(), StartStep::Run)
}

/// Returns the next members, if they differ. Surplus servers leave. A wanted server joins once it
/// serves, because it has then copied the data.
pub(super) fn plan_members(
    members: &PodIds,
    wanted: &PodIds,
    reports: &PodReports,
) -> Option<PodIds> {
    let next = wanted & &(members | &list_serving(reports));
    let has_voter = next.iter().any(|id| id.is_voter());
    (has_voter && next != *members).then_some(next)
}

/// Why the other voters cannot rely on a pod yet.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum JoinObstacle {
    NoMember,
    /// This voter still finds the address of an earlier pod under the name.
    Unresolved(PodId),
}

/// `reports` come from the voters. A voter that does not answer is not ready itself, so it stops a
/// rolling restart too.
pub(super) fn check_joined(
    own_id: PodId,
    members: &PodIds,
    reports: &PodReports,
) -> Result<(), JoinObstacle> {
    if !members.contains(&own_id) {
        return Err(JoinObstacle::NoMember);
    }
    let mut answers = reports.values().flatten();
    match answers.find(|report| !report.finds_caller) {
        Some(report) => Err(JoinObstacle::Unresolved(report.id)),
        None => Ok(()),
    }
}

/// Whether a pod that is ending must first leave the ensemble, because it will not return.
pub(super) fn must_leave(own_id: PodId, members: &PodIds, wanted: &PodIds) -> bool {
    members.contains(&own_id) && !wanted.contains(&own_id) && !wanted.is_empty()
}

/// The servers that the ensemble should have. Without voters, this is empty, and no member leaves:
/// a stopped ensemble keeps its members.
pub(super) fn list_wanted(voters: u8, observers: u8) -> PodIds {
    list_ids(voters, if voters == 0 { 0 } else { observers })
}

fn list_serving(reports: &PodReports) -> PodIds {
    let answers = reports.values().flatten();
    let serving = answers.filter(|report| report.state == PodState::Serving);
    serving.map(|report| report.id).collect()
}

impl WaitReason {
    pub(super) fn explain(&self, names: &ChartNames) -> String {
        match self {
            Self::Restore => "no server serves, and the ensemble awaits a restore".to_owned(),
            Self::FirstPod => "no server serves yet".to_owned(),
            Self::EarlierEnsemble => "no server serves yet, and takeOverServers forbids a new \
                ensemble; if all pods are empty, check the names of the PVCs"
                .to_owned(),
            Self::SilentPod(id) => {
                format!("{} does not answer, and may have data", names.pod(*id))
            }
            Self::PodWithData(id) => format!(
                "{} has data, and does not serve; read its log",
                names.pod(*id)
            ),
            Self::UnusedPvc(id) => format!(
                "the PVC {} may have data; return to the number of servers that ran last, or \
                 delete the PVC if its server was removed earlier",
                names.pvc(*id)
            ),
            Self::NoTakeOver => "the volume has the data of another chart, and takeOverServers \
                does not include this pod; set it to the number of servers that ran last, or \
                delete the PVCs of this pod if its server was removed earlier"
                .to_owned(),
            Self::MissingLogs => "the volumes have snapshots and no transaction log; mount the \
                former dataLogDir, or delete the PVCs of this pod if the other servers serve"
                .to_owned(),
            Self::UnknownFile(path) => format!(
                "{path} may contain data that the server would not read; mount the directory that \
                 contains version-2, or delete the PVCs of this pod"
            ),
            Self::NoRestore => format!(
                "a restore needs the pod {} with empty volumes, and awaitRestore=true",
                names.pod(PodId::FIRST)
            ),
            Self::HostMismatch(id, stored) => format!(
                "the volume stores server.{id} as {stored}, but the chart names it {}, so the \
                 server could join another ensemble; in docs/operators/kubernetes.md, follow \
                 \"Start from copied volumes\" if the volume is a copy, or \"Repair a changed \
                 host\" after a reconfig; otherwise return to the former namespace, name and \
                 clusterDomain",
                names.host(*id)
            ),
            Self::EnsembleHostMismatch(id, stored) => format!(
                "the ensemble has server.{id} as {stored}, but the chart names it {}; in \
                 docs/operators/kubernetes.md, follow \"Correct the cluster domain\", or \"Repair \
                 a changed host\" after a reconfig",
                names.host(*id)
            ),
        }
    }
}

#[cfg(test)]
mod tests;
