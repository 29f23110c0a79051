//! R10 and R11: ids are unique, and the copies of a value follow what was published.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use zk_model::{NodeState, TreeModel};
use zk_proto::Zxid;

use super::Verdict;
use crate::apps::workloads::config::is_harmful_value;
use crate::apps::workloads::values::{ValueReport, is_valid_value};
use crate::check::CoveragePoint;
use crate::schedule::ClientIndex;

#[derive(Debug, Clone, Default)]
pub(super) struct ValueChecker {
    ids: BTreeSet<i64>,
    copies: BTreeMap<(ClientIndex, &'static str), Option<u64>>,
    /// The name under which each application reports.
    instances: BTreeMap<ClientIndex, u64>,
    /// Each instance with each value that it has survived.
    survivals: BTreeSet<(u64, u64)>,
    leaving_instances: BTreeSet<u64>,
}

impl ValueChecker {
    pub(super) fn on_id_allocated(&mut self, id: i64, previous: Option<i64>) -> Verdict {
        if !self.ids.insert(id) {
            return Err(format!("id {id} was allocated twice"));
        }
        match previous {
            Some(previous) if previous > id => Err(format!("id {id} follows id {previous}")),
            _ => Ok(Some(CoveragePoint::RecipeIdAllocated)),
        }
    }

    pub(super) fn on_report(
        &mut self,
        model: &TreeModel,
        app: ClientIndex,
        path: &'static str,
        report: ValueReport,
    ) -> Verdict {
        let instance = self.instances.get(&app).copied();
        match report {
            ValueReport::Followed => {
                self.copies.insert((app, path), None);
                Ok(None)
            }
            ValueReport::Written(value) => match count_writes(model, path, value, None) {
                1 => Ok(None),
                count => Err(format!("{value} was written to {path} {count} times")),
            },
            ValueReport::Shown(value) => {
                self.copies.insert((app, path), Some(value));
                if !is_valid_value(value) {
                    Err(format!("app {app} uses the invalid value {value}"))
                } else if count_writes(model, path, value, None) > 0 {
                    Ok(Some(CoveragePoint::RecipeValueFollowed))
                } else if count_writes(model, &staged_path(path), value, instance) > 0 {
                    Ok(Some(CoveragePoint::RecipeStagedValueUsed))
                } else {
                    Err(format!(
                        "app {app} uses {value}, which was not published to it"
                    ))
                }
            }
            ValueReport::Numbered(value, number) => {
                match count_writes(
                    model,
                    &format!("{path}/history/v-{number:010}"),
                    value,
                    None,
                ) {
                    0 => Err(format!("app {app} takes {value} for revision {number}")),
                    _ => Ok(None),
                }
            }
            ValueReport::Reporting(instance) => {
                self.instances.insert(app, instance);
                Ok(None)
            }
            ValueReport::Survived { instance, value } => {
                self.survivals.insert((instance, value));
                Ok(None)
            }
            ValueReport::Leaving(instance) => {
                self.leaving_instances.insert(instance);
                Ok(None)
            }
            ValueReport::Accepted { value, since } => self.check_wait(model, path, value, since),
            ValueReport::Rejected(value) if is_valid_value(value) && !is_harmful_value(value) => {
                Err(format!("a wait has found a rejection of the valid {value}"))
            }
            ValueReport::Rejected(_) => Ok(None),
        }
    }

    /// A wait must count each instance whose report has existed from `since` to the write.
    fn check_wait(&self, model: &TreeModel, path: &str, value: u64, since: Zxid) -> Verdict {
        if !is_valid_value(value) {
            return Err(format!(
                "a wait has succeeded for the invalid value {value}"
            ));
        }
        let staged = staged_path(path);
        let states = model.node_history(&staged).chain(model.node_history(path));
        let mut states = states
            .filter(|(zxid, _)| *zxid > since)
            .filter_map(|(_, state)| state);
        let write = states.find(|state| written_value(state) == Some(value));
        let write =
            write.ok_or_else(|| format!("a wait has succeeded for the unwritten {value}"))?;

        let prefix = format!("{path}/instances/");
        let mut coverage = None;
        for (report, state) in model.nodes_at(write.mzxid) {
            let name = report
                .strip_prefix(&prefix)
                .and_then(|name| name.split_once('-'));
            let Some(instance) = name.and_then(|(name, _)| name.parse().ok()) else {
                continue;
            };
            let must_survive = state.czxid <= since
                && value_of(write, Some(instance)).is_some()
                && !self.leaving_instances.contains(&instance);
            if must_survive && !self.survivals.contains(&(instance, value)) {
                return Err(format!(
                    "a wait has succeeded, but {instance} has not survived {value}"
                ));
            }
            coverage = coverage.or(must_survive.then_some(CoveragePoint::RecipeValueConfirmed));
        }
        Ok(coverage)
    }

    pub(super) fn on_app_crashed(&mut self, app: ClientIndex) {
        self.copies.retain(|(owner, _), _| *owner != app);
    }

    /// Checks that each copy has the newest value. If that is invalid, any earlier one may remain.
    pub(super) fn check_final_state(&self, model: &TreeModel) -> Result<(), String> {
        for ((app, path), &copy) in &self.copies {
            let valid_value = |path: &str| {
                let value = value_of(model.latest_node(path)?, self.instances.get(app).copied());
                value.filter(|value| is_valid_value(*value))
            };
            let expected = valid_value(&staged_path(path)).or_else(|| valid_value(path));
            if expected.is_some() && copy != expected {
                return Err(format!(
                    "app {app} uses {copy:?} for {path}, expected {expected:?}"
                ));
            }
        }
        Ok(())
    }
}

fn staged_path(path: &str) -> String {
    format!("{path}/staged")
}

/// A withdrawal writes the value again to wake the subscribers. That is no publication.
fn count_writes(model: &TreeModel, path: &str, value: u64, instance: Option<u64>) -> usize {
    let staged = staged_path(path);
    let staged_deletions = model
        .node_history(&staged)
        .filter(|(_, state)| state.is_none());
    let staged_deletions = BTreeSet::from_iter(staged_deletions.map(|(zxid, _)| zxid));
    let mut previous_data = None;
    let states = model.node_history(path).filter_map(|(zxid, state)| {
        let is_unchanged = previous_data == state.map(|state| &state.data);
        previous_data = state.map(|state| &state.data);
        let is_withdrawal = is_unchanged && staged_deletions.contains(&zxid);
        state.filter(|state| state.mzxid == zxid && !is_withdrawal)
    });
    // Searching the text first saves most of the parsing.
    let text = value.to_string();
    let states = states.filter(|state| {
        String::from_utf8_lossy(state.data.as_deref().unwrap_or_default()).contains(&text)
    });
    states
        .filter(|state| value_of(state, instance) == Some(value))
        .count()
}

/// The value in a znode, unless it is staged for other clients than this instance.
fn value_of(state: &NodeState, instance: Option<u64>) -> Option<u64> {
    let json = parse_json(state)?;
    let canaries = json.get("canaries").and_then(Value::as_array);
    let name = instance.map(|instance| Value::from(instance.to_string()));
    let is_canary = canaries
        .zip(name)
        .is_some_and(|(canaries, name)| canaries.contains(&name));
    let is_for_all = json
        .get("share")
        .is_none_or(|share| share.as_f64() > Some(0.0));
    written_value(state).filter(|_| is_canary || is_for_all)
}

/// The published or staged value in a znode.
fn written_value(state: &NodeState) -> Option<u64> {
    let json = parse_json(state)?;
    json.get("value").unwrap_or(&json).as_u64()
}

fn parse_json(state: &NodeState) -> Option<Value> {
    serde_json::from_slice(state.data.as_deref()?).ok()
}
