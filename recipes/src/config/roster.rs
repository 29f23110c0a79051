//! Records which instances have tried a staged value, so that another process can promote it.

use std::collections::BTreeSet;

use zk_client::Stat;

use super::ConfigStore;
use super::publication::ConfigNodes;
use super::report::{Report, Reports};
use crate::error::Result;
use crate::layout::config::{FormerRejection, InstanceRoster, StagedValue, parse_report_name};

impl<T, C> ConfigStore<T, C> {
    /// Reads the roster of the staged value with this Stat. It is empty if there is none.
    pub(super) async fn read_roster(&self, staged: &Stat) -> Result<InstanceRoster> {
        let node = self.zk.get(self.roster_path()).optional().await?;
        let node = node.filter(|node| node.stat.mzxid == staged.mzxid);
        let roster = node.and_then(|node| InstanceRoster::from_node(&node.data, &node.stat));
        Ok(roster.unwrap_or_default())
    }

    /// Returns the roster for `new`. If its value is already staged, the roster keeps the earlier
    /// canaries. Otherwise a change of the canaries would hide their failures.
    pub(super) async fn prepare_roster(
        &self,
        new: &StagedValue,
        reports: &Reports,
        nodes: &ConfigNodes,
    ) -> Result<InstanceRoster> {
        let to_entry = |(name, report): (&String, &Report)| (name.clone(), report.record.id_hash);
        let mut roster = InstanceRoster {
            reports: reports.iter().map(to_entry).collect(),
            ..InstanceRoster::default()
        };
        let Some((old, stat)) = nodes
            .decode_staged()
            .filter(|(old, _)| old.data == new.data)
        else {
            return Ok(roster);
        };
        let old_roster = self.read_roster(&stat).await?;
        roster.former_canaries = find_canaries(&old_roster, &old, &stat);

        let id = nodes.revision_id();
        let rejection = reports.values().find_map(|report| {
            let rejection = report.record.rejection.as_ref()?;
            let stays_canary = new.selects(stat.czxid, Some(&report.name), report.record.id_hash);
            (rejection.is_staged && report.has_seen(id) && !stays_canary).then(|| FormerRejection {
                instance: report.name.clone(),
                reason: rejection.reason.clone(),
            })
        });
        roster.former_rejection = old_roster.former_rejection.or(rejection);
        Ok(roster)
    }
}

/// The reports of those instances in the roster that may have got the staged value.
pub(super) fn find_canaries(
    roster: &InstanceRoster,
    staged: &StagedValue,
    stat: &Stat,
) -> BTreeSet<String> {
    let mut canaries = roster.former_canaries.clone();
    for (node_name, id_hash) in &roster.reports {
        if staged.selects(
            stat.czxid,
            parse_report_name(node_name).as_deref(),
            *id_hash,
        ) {
            canaries.insert(node_name.clone());
        }
    }
    canaries
}
