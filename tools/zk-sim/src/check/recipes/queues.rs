//! R9: each item of a queue leaves it exactly once, and not before its time.
//!
//! One exception exists. If a session ends just after it has removed an item, its consumer may
//! never receive the reply. With deliveries, a consumer must still have processed the item.

use std::collections::BTreeMap;

use zk_model::{NodeChangeKind, TreeModel};
use zk_proto::Zxid;

use super::Verdict;
use crate::apps::CLOCK_SKEW_MAX;
use crate::apps::workloads::queues::{ConsumerKind, ItemReport, QUEUES_ROOT};
use crate::check::CoveragePoint;
use crate::schedule::SimTime;

#[derive(Debug, Clone, Default)]
pub(super) struct QueueChecker {
    items: BTreeMap<String, ItemState>,
}

#[derive(Debug, Clone, Default)]
struct ItemState {
    due_at: SimTime,
    /// `None` while the producer does not know the outcome.
    is_added: Option<bool>,
    deliveries: u32,
    /// Whether the item must stay in the queue, because no consumer has processed its delivery.
    needs_processing: bool,
    is_removed: bool,
}

impl QueueChecker {
    pub(super) fn on_report(&mut self, now: SimTime, item: &str, report: ItemReport) -> Verdict {
        if let ItemReport::Offered(..) = report {
            self.items.insert(item.to_owned(), ItemState::default());
        }
        let state = self
            .items
            .get_mut(item)
            .ok_or_else(|| format!("no producer has added {item}"))?;
        let mut coverage = None;
        match report {
            ItemReport::Offered(consumer, delay) => {
                state.due_at = now + delay;
                state.needs_processing = consumer == ConsumerKind::Deliveries;
            }
            ItemReport::Added => state.is_added = Some(true),
            ItemReport::NotAdded => state.is_added = Some(false),
            ItemReport::Delivered | ItemReport::Removed if state.is_removed => {
                return Err(format!("a consumer got {item} again after its removal"));
            }
            ItemReport::Delivered | ItemReport::Removed if now + CLOCK_SKEW_MAX < state.due_at => {
                return Err(format!("a consumer got {item} before {}", state.due_at));
            }
            ItemReport::Delivered => {
                state.deliveries += 1;
                coverage = (state.deliveries > 1).then_some(CoveragePoint::RecipeItemRedelivered);
            }
            ItemReport::Processed => state.needs_processing = false,
            ItemReport::Removed => {
                state.is_removed = true;
                coverage = Some(CoveragePoint::RecipeItemRemoved);
            }
        }
        if state.is_added == Some(false) && (state.is_removed || state.deliveries > 0) {
            return Err(format!("a consumer got {item}, but its put failed"));
        }
        Ok(coverage)
    }

    /// Checks that no item is left or lost. Returns the item and a description otherwise.
    pub(super) fn check_final_state(
        &self,
        model: &TreeModel,
        is_write_of_ended_session: impl Fn(Zxid) -> bool,
    ) -> Result<(), (&str, String)> {
        for (item, state) in self.items.iter().filter(|(_, state)| !state.is_removed) {
            let what = match last_znode_of(model, item) {
                None if state.is_added == Some(true) => format!("{item} was never in the queue"),
                None => continue,
                Some((path, None)) => format!("{item} is still in the queue, at {path}"),
                Some((_, Some(zxid)))
                    if !state.needs_processing && is_write_of_ended_session(zxid) =>
                {
                    continue;
                }
                Some((path, Some(zxid))) => format!("{item} is lost: {zxid} deleted {path}"),
            };
            return Err((item, what));
        }
        Ok(())
    }
}

/// The path of the last znode that was created for an item, and the zxid of its deletion.
fn last_znode_of<'a>(model: &'a TreeModel, item: &str) -> Option<(&'a str, Option<Zxid>)> {
    let created = model.changes.iter().rfind(|change| {
        let data = || model.node_at(&change.path, change.zxid)?.data.as_deref();
        change.kind == NodeChangeKind::Created
            && change.path.starts_with(QUEUES_ROOT)
            && data().is_some_and(|data| String::from_utf8_lossy(data).contains(item))
    })?;
    let deleted = model
        .node_history(&created.path)
        .find(|(zxid, state)| *zxid > created.zxid && state.is_none());
    Some((&created.path, deleted.map(|(zxid, _)| zxid)))
}
