//! R20 and R21: after the last fault, the applications come to rest.
//!
//! This is TigerBeetle's liveness mode. It begins when the simulation requests the applications to
//! finish. From then on they add no work, and no handler fails or returns by itself.
//!
//! ```text
//!  request ─► REST_TIMEOUT ─► each item has a holder, and keeps it
//!  a decline expires ─► REST_TIMEOUT, in which its item may move once
//!  no decline is left ─► QUIET_TIME with only the periodic writes ─► the simulation ends
//! ```
//!
//! The bound for writes applies to each workload, and is zero unless the workload reports
//! `PeriodicWrites`. The items are those of the workloads that send a `WorkReport`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde_json::Value;
use zk_model::{NodeChange, NodeChangeKind, TreeModel};
use zk_proto::TxnHeader;

use super::job_pause::is_paused;
use crate::apps::MARKERS_ROOT;
use crate::apps::workloads::jobs::{METRICS_INTERVAL, METRICS_WRITES_MAX};
use crate::schedule::SimTime;

/// The time until each item has its last holder. The session of a crashed member lasts up to 10 s,
/// and so does a backoff. Each of two moves can then take `settle` and the grace, together 7 s.
pub(crate) const REST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for which the writes are counted. It is as long as the longest backoff of a handler.
pub(crate) const QUIET_TIME: Duration = Duration::from_secs(10);
/// A decline ends at most this much later than the failures have lasted.
const FIRST_DECLINE_TIME: Duration = Duration::from_secs(90);

#[derive(Debug, Clone, Default)]
pub(super) struct RestChecker {
    /// When the liveness mode has begun.
    since: Option<SimTime>,
    /// The items that each member has declined, by the path of the member's znode.
    declines: BTreeMap<String, BTreeSet<String>>,
    expired_declines: Vec<ExpiredDecline>,
    /// The time and the first path of each transaction in the last [`QUIET_TIME`].
    writes: VecDeque<(SimTime, String)>,
    /// The writes that may occur in [`QUIET_TIME`], by the top znode of their workload.
    writes_max: BTreeMap<&'static str, usize>,
}

#[derive(Debug, Clone)]
struct ExpiredDecline {
    item: String,
    at: SimTime,
    has_moved_item: bool,
}

impl ExpiredDecline {
    fn may_move(&self, now: SimTime, item: &str) -> bool {
        self.item == item && now <= self.at + REST_TIMEOUT
    }
}

impl RestChecker {
    pub(super) const fn begin(&mut self, now: SimTime) {
        self.since = Some(now);
    }

    /// Allows a workload this number of writes in each period. The first and the last period can
    /// lie partly in the [`QUIET_TIME`].
    pub(super) fn allow_writes(&mut self, path: &'static str, count: usize, period: Duration) {
        let periods = QUIET_TIME.as_millis().div_ceil(period.as_millis()) + 1;
        let periods = usize::try_from(periods).expect("few periods");
        self.writes_max.insert(top_znode(path), count * periods);
    }

    /// Follows the newest transaction of the model.
    pub(super) fn on_txn(&mut self, now: SimTime, model: &TreeModel, header: &TxnHeader) {
        let changes = model.changes.iter().rev();
        let changes = changes.take_while(|change| change.zxid == header.zxid);
        for change in changes.clone() {
            if change.path.contains("/party/") || change.path.contains("/members/") {
                self.on_member_changed(now, model, change);
            }
        }
        // An operator that crashes during its pause also leaves the queue paused.
        if self.since.is_some() && is_paused(model) {
            self.allow_writes(MARKERS_ROOT, METRICS_WRITES_MAX, METRICS_INTERVAL);
        }
        // The servers themselves delete empty containers, and the znodes of an ended session.
        if self.since.is_some()
            && model.sessions.contains_key(&header.session)
            && let Some(change) = changes.min_by_key(|change| change.path.starts_with(MARKERS_ROOT))
        {
            self.writes.retain(|(at, _)| now <= *at + QUIET_TIME);
            self.writes.push_back((now, change.path.clone()));
        }
    }

    /// Checks that the holder of an item may end now.
    pub(super) fn on_holder_ended(&mut self, now: SimTime, item: &str) -> Result<(), String> {
        let Some(since) = self.since.filter(|since| now > *since + REST_TIMEOUT) else {
            return Ok(());
        };
        let mut declines = self.expired_declines.iter_mut();
        let cause = declines.find(|decline| decline.may_move(now, item) && !decline.has_moved_item);
        let cause = cause
            .ok_or_else(|| format!("{item} loses its holder, without a fault since {since}"))?;
        cause.has_moved_item = true;
        Ok(())
    }

    /// Checks that an item may lack a holder now.
    pub(super) fn check_unheld_item(&self, now: SimTime, item: &str) -> Result<(), String> {
        let mut declines = self.expired_declines.iter();
        let may_move = declines.any(|decline| decline.may_move(now, item));
        match self.since {
            Some(since) if now > since + REST_TIMEOUT && !may_move => Err(format!(
                "{item} has no holder, without a fault since {since}"
            )),
            _ => Ok(()),
        }
    }

    /// Checks that no decline lasts too long. Handlers can fail from the start of the simulation.
    pub(super) fn check_declines(&self, now: SimTime) -> Result<(), String> {
        let deadline = |since: SimTime| since + since.since(SimTime(0)) + FIRST_DECLINE_TIME;
        match self.since {
            Some(since) if self.has_declines() && now > deadline(since) + REST_TIMEOUT => {
                Err(format!("these declines do not expire: {:?}", self.declines))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn has_declines(&self) -> bool {
        !self.declines.is_empty()
    }

    /// Checks that the last [`QUIET_TIME`] has had only the periodic writes.
    pub(super) fn check_writes(&self, now: SimTime) -> Result<(), String> {
        if self.since.is_none_or(|since| now < since + QUIET_TIME) {
            return Err(format!("the last fault is less than {QUIET_TIME:?} ago"));
        }
        let mut counts = BTreeMap::<&str, usize>::new();
        for (_, path) in self.writes.iter().filter(|(at, _)| now <= *at + QUIET_TIME) {
            let top = top_znode(path);
            let count = counts.entry(top).or_default();
            *count += 1;
            let count_max = self.writes_max.get(top).copied().unwrap_or(0);
            if *count > count_max {
                return Err(format!(
                    "/{top} still gets more than {count_max} writes in {QUIET_TIME:?}, such as to \
                     {path}"
                ));
            }
        }
        Ok(())
    }

    fn on_member_changed(&mut self, now: SimTime, model: &TreeModel, change: &NodeChange) {
        let before = self.declines.remove(&change.path).unwrap_or_default();
        if change.kind == NodeChangeKind::Deleted {
            return;
        }
        let after = read_declines(model, &change.path).unwrap_or_default();
        let expired = before.difference(&after).map(|item| ExpiredDecline {
            item: item.clone(),
            at: now,
            has_moved_item: false,
        });
        self.expired_declines.extend(expired);
        if !after.is_empty() {
            self.declines.insert(change.path.clone(), after);
        }
    }
}

/// Returns the items that a member has declined, each with the path of its recipe.
fn read_declines(model: &TreeModel, member_path: &str) -> Option<BTreeSet<String>> {
    let data = model.latest_node(member_path)?.data.as_deref()?;
    let record: Value = serde_json::from_slice(data).ok()?;
    let names = record.get("declined")?.as_object()?.keys();
    let top = top_znode(member_path);
    Some(names.map(|name| format!("/{top}/{name}")).collect())
}

fn top_znode(path: &str) -> &str {
    path.split('/').nth(1).unwrap_or_default()
}
