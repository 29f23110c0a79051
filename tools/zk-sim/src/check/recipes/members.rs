//! R12: a list of members shows only what members have announced, and in the end all live members.

use std::collections::{BTreeMap, BTreeSet};

use zk_recipes::group::FleetEvent;

use super::Verdict;
use crate::apps::workloads::members::{FLEET_VIEW, MemberKind, MemberReport, MemberStates};
use crate::check::CoveragePoint;
use crate::schedule::ClientIndex;

#[derive(Debug, Clone, Default)]
pub(super) struct MemberChecker {
    /// Every pair of an id and a state that was ever announced.
    announcements: BTreeSet<(String, String)>,
    leaving_ids: BTreeSet<String>,
    live_members: BTreeMap<(ClientIndex, MemberKind), (String, String)>,
    views: BTreeMap<(ClientIndex, MemberKind, &'static str), MemberStates>,
}

impl MemberChecker {
    pub(super) fn on_report(
        &mut self,
        app: ClientIndex,
        kind: MemberKind,
        report: MemberReport,
    ) -> Verdict {
        match report {
            MemberReport::Announced { id, state } => {
                self.announcements.insert((id.clone(), state.clone()));
                self.live_members.insert((app, kind), (id, state));
                Ok(None)
            }
            MemberReport::Leaving(id) => {
                self.leaving_ids.insert(id);
                Ok(None)
            }
            MemberReport::Shown(recipe, states) => {
                states
                    .iter()
                    .try_for_each(|(id, state)| self.check_announced(id, state))?;
                let coverage = (!states.is_empty()).then_some(CoveragePoint::RecipeMembersShown);
                self.views.insert((app, kind, recipe), states);
                Ok(coverage)
            }
            MemberReport::Event(event) => self.on_fleet_event(app, &event),
        }
    }

    /// Checks that each agent comes online, changes and goes offline in this order.
    fn on_fleet_event(&mut self, app: ClientIndex, event: &FleetEvent) -> Verdict {
        let (FleetEvent::Online { id, state, .. }
        | FleetEvent::Updated { id, state, .. }
        | FleetEvent::Offline { id, state, .. }) = event
        else {
            return Err(format!("the check does not know {event:?}"));
        };
        let state = String::from_utf8_lossy(state).into_owned();
        self.check_announced(id, &state)?;
        let view = self
            .views
            .entry((app, MemberKind::Fleet, FLEET_VIEW))
            .or_default();
        let was_online = view.insert(id.clone(), state).is_some();
        if was_online == matches!(event, FleetEvent::Online { .. }) {
            return Err(format!("app {app} received {event:?} out of order"));
        }
        let FleetEvent::Offline { has_left, .. } = *event else {
            return Ok(None);
        };
        view.remove(id);
        if has_left && !self.leaving_ids.contains(id) {
            return Err(format!("{id} has failed, but counts as stopped on purpose"));
        }
        Ok(has_left.then_some(CoveragePoint::RecipeAgentLeft))
    }

    fn check_announced(&self, id: &str, state: &str) -> Result<(), String> {
        if self
            .announcements
            .contains(&(id.to_owned(), state.to_owned()))
        {
            return Ok(());
        }
        Err(format!("{id} has never announced the state {state:?}"))
    }

    pub(super) fn on_app_crashed(&mut self, app: ClientIndex) {
        self.live_members.retain(|(owner, _), _| *owner != app);
        self.views.retain(|(owner, ..), _| *owner != app);
    }

    pub(super) fn check_final_state(&self) -> Result<(), String> {
        for ((app, kind, recipe), shown) in &self.views {
            let live = self
                .live_members
                .iter()
                .filter(|((_, other), _)| other == kind);
            let live: MemberStates = live.map(|(_, member)| member.clone()).collect();
            if *shown != live {
                return Err(format!(
                    "{recipe} of app {app} shows {shown:?}, expected {live:?}"
                ));
            }
        }
        Ok(())
    }
}
