//! R22: work that keeps failing or ending starts only a limited number of times in a minute.
//!
//! The check counts the handlers that return by themselves, for each member and item. A handler
//! that loses its work or is stopped does not count, because the faults set that pace.

use std::collections::{BTreeMap, VecDeque};

use crate::apps::workloads::handlers::{PACE_WINDOW, ReturnReport};
use crate::schedule::SimTime;

#[derive(Debug, Clone, Default)]
pub(super) struct PaceChecker {
    /// The times of the returns in the last minute, by the item and the id of the member.
    returns: BTreeMap<(String, String), VecDeque<SimTime>>,
}

impl PaceChecker {
    pub(super) fn on_return(&mut self, now: SimTime, report: &ReturnReport) -> Result<(), String> {
        let key = (report.item.clone(), report.member.clone());
        let times = self.returns.entry(key).or_default();
        times.drain(..times.partition_point(|time| *time + PACE_WINDOW <= now));
        times.push_back(now);
        match times.front() {
            Some(first) if times.len() as u128 > report.starts_max => Err(format!(
                "{} has started {} more than {} times since {first}",
                report.member, report.item, report.starts_max
            )),
            _ => Ok(()),
        }
    }
}
