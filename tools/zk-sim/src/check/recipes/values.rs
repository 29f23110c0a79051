//! R10 and R11: ids are unique, and the copies of a value follow what was published.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use zk_model::{NodeState, TreeModel};

use super::Verdict;
use crate::apps::workloads::values::{ValueReport, is_valid_value};
use crate::check::CoveragePoint;
use crate::schedule::ClientIndex;

#[derive(Debug, Clone, Default)]
pub(super) struct ValueChecker {
    ids: BTreeSet<i64>,
    copies: BTreeMap<(ClientIndex, &'static str), Option<u64>>,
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
        match report {
            ValueReport::Followed => {
                self.copies.insert((app, path), None);
                Ok(None)
            }
            ValueReport::Written(value) => match count_writes(model, path, value) {
                1 => Ok(None),
                count => Err(format!("{value} was written to {path} {count} times")),
            },
            ValueReport::Shown(value) => {
                self.copies.insert((app, path), Some(value));
                if !is_valid_value(value) {
                    Err(format!("app {app} uses the invalid value {value}"))
                } else if count_writes(model, path, value) > 0 {
                    Ok(Some(CoveragePoint::RecipeValueFollowed))
                } else if count_writes(model, &staged_path(path), value) > 0 {
                    Ok(Some(CoveragePoint::RecipeStagedValueUsed))
                } else {
                    Err(format!(
                        "app {app} uses {value}, which was not published to it"
                    ))
                }
            }
            ValueReport::Numbered(value, number) => {
                match count_writes(model, &format!("{path}/history/v-{number:010}"), value) {
                    0 => Err(format!("app {app} takes {value} for revision {number}")),
                    _ => Ok(None),
                }
            }
            ValueReport::Accepted(value) if !is_valid_value(value) => Err(format!(
                "a wait has succeeded for the invalid value {value}"
            )),
            ValueReport::Rejected(value) if is_valid_value(value) => {
                Err(format!("a wait has found a rejection of the valid {value}"))
            }
            ValueReport::Accepted(_) | ValueReport::Rejected(_) => Ok(None),
        }
    }

    pub(super) fn on_app_crashed(&mut self, app: ClientIndex) {
        self.copies.retain(|(owner, _), _| *owner != app);
    }

    /// Checks that each copy has the newest value. If that is invalid, any earlier one may remain.
    pub(super) fn check_final_state(&self, model: &TreeModel) -> Result<(), String> {
        let valid_value =
            |path: &str| value_of(model.latest_node(path)?).filter(|value| is_valid_value(*value));
        for ((app, path), &copy) in &self.copies {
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
fn count_writes(model: &TreeModel, path: &str, value: u64) -> usize {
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
        .filter(|state| value_of(state) == Some(value))
        .count()
}

/// The value in a znode, unless it is staged for no client.
fn value_of(state: &NodeState) -> Option<u64> {
    let json: Value = serde_json::from_slice(state.data.as_deref()?).ok()?;
    match json.get("share") {
        None => json.as_u64(),
        Some(share) if share.as_f64()? > 0.0 => json.get("value")?.as_u64(),
        Some(_) => None,
    }
}
