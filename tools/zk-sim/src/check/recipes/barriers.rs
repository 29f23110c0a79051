//! R8: a barrier stops a client for as long as it must, and no longer.

use std::collections::BTreeSet;

use zk_model::{TreeModel, parent_of};
use zk_proto::Zxid;

use super::Verdict;
use crate::apps::workloads::barriers::{
    BARRIER_PATH, BarrierReport, DOUBLE_BARRIER_MEMBERS, DOUBLE_BARRIER_PATH,
};
use crate::check::CoveragePoint;
use crate::schedule::ClientIndex;

#[derive(Debug, Clone, Default)]
pub(super) struct BarrierChecker {
    /// The applications that wait to enter the double barrier.
    waiting_apps: BTreeSet<ClientIndex>,
}

impl BarrierChecker {
    pub(super) fn on_report(
        &mut self,
        model: &TreeModel,
        app: ClientIndex,
        report: BarrierReport,
    ) -> Verdict {
        match report {
            BarrierReport::Passed(seen) => match model.latest_node(BARRIER_PATH) {
                Some(barrier) if barrier.czxid <= seen => Err(format!(
                    "app {app} passed a barrier that is set since {}",
                    barrier.czxid
                )),
                _ => Ok(Some(CoveragePoint::RecipeBarrierPassed)),
            },
            BarrierReport::Arrived => {
                self.waiting_apps.insert(app);
                Ok(None)
            }
            BarrierReport::GaveUp => {
                self.waiting_apps.remove(&app);
                Ok(None)
            }
            BarrierReport::Entered(czxid) => {
                self.waiting_apps.remove(&app);
                // A member may give up after another one has counted it.
                let arrivals = model
                    .changes
                    .iter()
                    .rev()
                    .take_while(|change| change.zxid >= czxid);
                let mut arrivals = arrivals.filter(|change| is_member(&change.path));
                if arrivals
                    .any(|change| members_at(model, change.zxid).count() >= DOUBLE_BARRIER_MEMBERS)
                {
                    Ok(None)
                } else {
                    Err(format!("app {app} entered before all members had arrived"))
                }
            }
            BarrierReport::Left(czxid) => {
                let ready = format!("{DOUBLE_BARRIER_PATH}/ready");
                let mut rounds = model
                    .node_history(&ready)
                    .filter_map(|(_, state)| Some(state?.czxid));
                let began = rounds
                    .find(|&began| began > czxid)
                    .ok_or("no round has begun")?;
                match members_at(model, began).find(|path| model.latest_node(path).is_some()) {
                    Some(member) => Err(format!("app {app} left before {member}")),
                    None => Ok(Some(CoveragePoint::RecipeRoundEnded)),
                }
            }
        }
    }

    pub(super) fn on_app_crashed(&mut self, app: ClientIndex) {
        self.waiting_apps.remove(&app);
    }

    pub(super) fn check_final_state(&self) -> Result<(), String> {
        if self.waiting_apps.len() < DOUBLE_BARRIER_MEMBERS {
            return Ok(());
        }
        Err(format!(
            "apps {:?} are enough for a round, but still wait",
            self.waiting_apps
        ))
    }
}

fn members_at(model: &TreeModel, zxid: Zxid) -> impl Iterator<Item = &str> {
    model
        .nodes_at(zxid)
        .map(|(path, _)| path)
        .filter(|path| is_member(path))
}

fn is_member(path: &str) -> bool {
    parent_of(path) == DOUBLE_BARRIER_PATH && path.ends_with("member")
}
