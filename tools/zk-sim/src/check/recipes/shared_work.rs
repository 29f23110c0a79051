//! R13: all partitions and tasks are divided evenly, and a task continues at its saved position.

use std::collections::{BTreeMap, BTreeSet};

use super::Verdict;
use crate::apps::workloads::shared_work::WorkReport;
use crate::check::CoveragePoint;
use crate::schedule::ClientIndex;

/// Checks one election, one partitioner or one pool.
#[derive(Debug, Clone, Default)]
pub(super) struct WorkChecker {
    names: &'static [&'static str],
    /// The names and the tokens of the work of each member.
    members: BTreeMap<ClientIndex, BTreeSet<(String, i64)>>,
    /// The first and the last position of each worker of each task, by its token.
    positions: BTreeMap<String, BTreeMap<i64, (u64, u64)>>,
}

impl WorkChecker {
    pub(super) fn on_report(&mut self, app: ClientIndex, report: WorkReport) -> Verdict {
        let work = self.members.entry(app).or_default();
        match report {
            WorkReport::Joined(names) => {
                self.names = names;
                Ok(None)
            }
            WorkReport::HandedOver => Ok(Some(CoveragePoint::RecipeHandedOver)),
            WorkReport::Stalled => Ok(Some(CoveragePoint::RecipeLeaderStalled)),
            WorkReport::Began(name, token) => {
                work.insert((name, token));
                Ok(Some(CoveragePoint::RecipeWorkAssigned))
            }
            WorkReport::Ended(name, token) => {
                work.remove(&(name, token));
                Ok(None)
            }
            WorkReport::Loaded(name, token, position) => {
                self.on_position(&name, token, position)?;
                Ok((position > 0).then_some(CoveragePoint::RecipeTaskContinued))
            }
            WorkReport::Saved(name, token, position) => {
                self.on_position(&name, token, position).map(|()| None)
            }
        }
    }

    /// Compares all workers, because the reply to a save can arrive after the next worker began.
    fn on_position(&mut self, name: &str, token: i64, position: u64) -> Result<(), String> {
        let workers = self.positions.entry(name.to_owned()).or_default();
        let (_, last) = workers.entry(token).or_insert((position, position));
        *last = position;
        for ((_, saved), (loaded, _)) in workers.values().zip(workers.values().skip(1)) {
            if loaded < saved {
                return Err(format!(
                    "task {name} continues at {loaded}, but {saved} was saved"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn on_app_crashed(&mut self, app: ClientIndex) {
        self.members.remove(&app);
    }

    pub(super) fn unheld_names(&self) -> impl Iterator<Item = &'static str> {
        let is_held = |name| {
            self.members
                .values()
                .flatten()
                .any(|(held, _)| held == name)
        };
        self.names
            .iter()
            .copied()
            .filter(move |name| !is_held(*name))
    }

    /// A decline can make the division uneven.
    pub(super) fn check_final_state(&self, has_declines: bool) -> Result<(), String> {
        let mut names: Vec<_> = self
            .members
            .values()
            .flatten()
            .map(|(name, _)| name)
            .collect();
        names.sort_unstable();
        let counts = self.members.values().map(BTreeSet::len);
        let is_even = counts.clone().max() <= counts.min().map(|least| least + 1);
        if names == self.names && (is_even || has_declines) {
            return Ok(());
        }
        Err(format!(
            "the apps have not divided {:?} evenly: {:x?}",
            self.names, self.members
        ))
    }
}
