//! R24: the calls of the job queue's operators do what they return.
//!
//! A transaction can belong to a call if the call's application has sent it during the call. The
//! application's worker uses the same session. So a change that a worker may make too, such as the
//! move of a due job, may or may not count for the call.

use std::collections::BTreeMap;

use zk_model::{NodeState, TreeModel};
use zk_proto::{SessionId, TxnHeader, Xid, Zxid};
use zk_recipes::JobId;
use zk_recipes::job_queue::JobState;

use super::job_pause::{PAUSE_PATH, claim_path};
use crate::apps::workloads::job_operator::OperatorCall;
use crate::schedule::ClientIndex;

#[derive(Debug, Clone, Default)]
pub(super) struct CallChecker {
    calls: Vec<CallHistory>,
    /// The indices of the calls that can still send a write. These are the application's current
    /// call, and the calls that have failed since its last success.
    open_calls: BTreeMap<ClientIndex, Vec<usize>>,
    /// The calls that were open when a write was sent.
    calls_by_write: BTreeMap<(SessionId, Xid), Vec<usize>>,
}

#[derive(Debug, Clone)]
struct CallHistory {
    call: OperatorCall,
    /// The newest transaction before the call.
    begun_after: Zxid,
    /// The jobs that the call must change, unless another client touches them first.
    targets: Vec<WaitingJob>,
    /// The changes that only this call can have made.
    changes_min: usize,
    /// The changes that this call can have made.
    changes_max: usize,
    has_returned: bool,
}

/// A job that is delayed, dead, or ready without an attempt.
#[derive(Debug, Clone)]
pub(super) struct WaitingJob {
    pub(super) path: String,
    /// `None` for a foreign job whose id no client has shown.
    pub(super) id: Option<JobId>,
    pub(super) state: JobState,
    pub(super) has_failed: bool,
}

/// What a transaction has done to a waiting job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JobChange {
    Retry,
    Deletion,
}

impl CallChecker {
    pub(super) fn on_begun(
        &mut self,
        model: &TreeModel,
        app: ClientIndex,
        call: OperatorCall,
        jobs: impl Iterator<Item = WaitingJob>,
    ) {
        let open = self.open_calls.entry(app).or_default();
        open.push(self.calls.len());
        let newest = model.changes.last();
        self.calls.push(CallHistory {
            call,
            begun_after: newest.map_or(Zxid::ZERO, |change| change.zxid),
            targets: jobs.filter(|job| change_of(call, job).is_some()).collect(),
            changes_min: 0,
            changes_max: 0,
            has_returned: false,
        });
    }

    pub(super) fn on_write_sent(&mut self, app: ClientIndex, session: SessionId, xid: Xid) {
        if let Some(open) = self.open_calls.get(&app) {
            self.calls_by_write.insert((session, xid), open.clone());
        }
    }

    pub(super) fn on_app_crashed(&mut self, app: ClientIndex) {
        self.open_calls.remove(&app);
    }

    /// Counts a change for the calls that can have made it. Returns whether there is such a call.
    pub(super) fn attribute_change(
        &mut self,
        model: &TreeModel,
        header: &TxnHeader,
        job: &WaitingJob,
        change: JobChange,
        is_allowed_for_worker: bool,
    ) -> bool {
        let open = self.calls_by_write.get(&(header.session, header.cxid));
        let Some(open) = open else {
            return false;
        };
        let calls = self.calls.iter_mut().enumerate();
        let calls = calls.filter(|(index, _)| open.contains(index));
        let mut calls = Vec::from_iter(calls.map(|(_, call)| call));
        calls.retain(|call| call.may_make(model, job, change));
        let is_certain = calls.len() == 1 && !is_allowed_for_worker;
        for call in &mut calls {
            call.changes_min += usize::from(is_certain);
            call.changes_max += 1;
        }
        !calls.is_empty()
    }

    pub(super) fn on_returned(
        &mut self,
        model: &TreeModel,
        app: ClientIndex,
        changed: usize,
    ) -> Result<(), String> {
        let index = self.open_calls.remove(&app).and_then(|mut open| open.pop());
        let call = index.and_then(|index| self.calls.get_mut(index));
        let call = call.expect("a call begins before it returns");
        call.has_returned = true;
        let checked = call.check_result(model, changed);
        checked.map_err(|what| format!("{:?} of app {app} returns {changed}, {what}", call.call))
    }
}

impl CallHistory {
    /// A deletion cannot know of a claim that comes during the call.
    fn may_make(&self, model: &TreeModel, job: &WaitingJob, change: JobChange) -> bool {
        let claim = model.latest_node(&claim_path(&job.path));
        !self.has_returned
            && change_of(self.call, job) == Some(change)
            && claim.is_none_or(|claim| claim.czxid > self.begun_after)
    }

    fn check_result(&self, model: &TreeModel, changed: usize) -> Result<(), String> {
        let changes = self.changes_min..=self.changes_max;
        if !changes.contains(&changed) {
            return Err(format!("but has changed {changes:?} jobs"));
        }
        let existed = |path: &str| self.states(model, path).iter().any(Option::is_some);
        let was_missing = |path: &str| self.states(model, path).iter().any(Option::is_none);
        // A job never gets the same name twice.
        let is_left =
            |job: &&WaitingJob| !was_missing(&job.path) && !existed(&claim_path(&job.path));
        if let Some(job) = self.targets.iter().find(is_left) {
            return Err(format!("but has left {job:?}"));
        }
        match self.call {
            OperatorCall::Pause if !existed(PAUSE_PATH) => Err("without a pause".into()),
            OperatorCall::Resume if !was_missing(PAUSE_PATH) => Err("but the pause stays".into()),
            _ => Ok(()),
        }
    }

    /// The states of a znode during the call.
    fn states<'a>(&self, model: &'a TreeModel, path: &str) -> Vec<Option<&'a NodeState>> {
        let mut states = vec![model.node_at(path, self.begun_after)];
        let history = model.node_history(path);
        let later = history.filter(|(zxid, _)| *zxid > self.begun_after);
        states.extend(later.map(|(_, state)| state));
        states
    }
}

/// What a call does to a job. `None` if the call does not concern the job.
fn change_of(call: OperatorCall, job: &WaitingJob) -> Option<JobChange> {
    let has_id = |id| job.id == Some(id);
    match call {
        OperatorCall::Retry(id) if has_id(id) && job.state != JobState::Ready => {
            Some(JobChange::Retry)
        }
        OperatorCall::Delete(id) if has_id(id) => Some(JobChange::Deletion),
        OperatorCall::RetryAll(JobState::Delayed) if !job.has_failed => None,
        OperatorCall::RetryAll(state) if state == job.state => Some(JobChange::Retry),
        OperatorCall::Purge(state) if state == job.state => Some(JobChange::Deletion),
        _ => None,
    }
}
