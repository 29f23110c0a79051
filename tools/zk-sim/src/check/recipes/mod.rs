//! Checks of the recipes: they compare the reports of applications with each other and with the
//! model.
//!
//! | check | what must hold |
//! |---|---|
//! | R1 | never more holders than allowed, one holder for each fencing token, and growing tokens |
//! | R2 | a fenced write of an earlier holder never follows one of a later holder |
//! | R3 | a znode that an owner keeps alive exists, with the owner's data |
//! | R4 | a mirror equals the tree at its zxid, or is ahead if the tree keeps changing |
//! | R5 | every update of a value is applied once, and none is lost |
//! | R6 | a recipe fails only with transient errors, or with the end of its session or term |
//! | R7 | after all faults have ended, all operations finish, and no ephemeral znode is left |
//! | R8 | no client passes a barrier that is set; members enter and leave a double one together |
//! | R9 | each item leaves its queue exactly once and not early; in order for a single consumer |
//! | R10 | no id is allocated twice, and the ids of one allocator grow |
//! | R11 | a copy of a value has only valid and published values, and in the end the newest one |
//! | | a wait succeeds only if each instance that it had to count has survived the value |
//! | R12 | a list of members has only announced states, and in the end exactly the live members |
//! | R13 | in the end, all work is divided evenly; a task continues at its last saved position |
//! | R14 | all sites receive the same decision, and a commit needs the votes of all sites |
//! | R15 | a scheduled time is not left out, early or completed twice; attempts are recorded |
//! | R16 | each job is added once, is never doubled, and leaves only if it is done or deleted |
//! | R17 | each failed attempt counts once and stores its error; only the last one kills a job |
//! | R18 | a delayed job has the right time by the ensemble's clock, and is not ready before it |
//! | R19 | after all faults have ended, a good job begins soon, although others fail ahead of it |
//! | R20 | after all faults have ended, each item gets a holder and keeps it; declines expire |
//! | R21 | when no work is left, the recipes send only their periodic writes |
//! | R22 | work that keeps failing or ending has a limited number of starts in a minute |
//! | R23 | each job has one id of its own, in all its states and for all clients |
//! | R24 | an operator's call changes all jobs that it concerns, and returns their number |
//! | R25 | in a paused queue, no job begins whose claim is younger than the pause |
//! | R26 | the workers delete only the oldest dead letters, and none below the limit |

mod barriers;
mod commit;
mod cron;
mod dead_letters;
mod holders;
mod job_calls;
mod job_ids;
mod job_pause;
mod jobs;
mod members;
mod pace;
mod queues;
pub(crate) mod rest;
mod shared_work;
mod values;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, SystemTime};

use zk_client::{Decoder as _, Json};
use zk_model::{NodeState, TreeModel, parent_of};
use zk_proto::{SessionId, TxnHeader, Xid, Zxid};
use zk_recipes::cache::Snapshot;

use super::{CoveragePoint, InvariantChecker};
use crate::apps::workloads::basic::{FENCED_PATH, LOCKS_ROOT, PRESENCE_ROOT, SHARED_LIST_PATH};
use crate::apps::workloads::jobs::JOBS_PATH;
use crate::apps::workloads::shared_work::WorkReport;
use crate::apps::{AppReport, MirrorId};
use crate::schedule::{ClientIndex, SimTime};
use barriers::BarrierChecker;
use commit::CommitChecker;
use cron::CronChecker;
use holders::HolderChecker;
use jobs::JobChecker;
use members::MemberChecker;
use pace::PaceChecker;
use queues::QueueChecker;
use rest::RestChecker;
use shared_work::WorkChecker;
use values::ValueChecker;

/// The number of recent reports that the description of a violation contains.
const RECENT_REPORTS_MAX: usize = 30;
/// After this many rounds of reads, a mirror publishes its state even if the tree has changed
/// during each round.
const MIRROR_READ_ROUNDS_MAX: usize = 4;

/// The reports of the applications.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecipeChecker {
    holders: HolderChecker,
    barriers: BarrierChecker,
    queues: QueueChecker,
    jobs: JobChecker,
    values: ValueChecker,
    members: MemberChecker,
    work: BTreeMap<&'static str, WorkChecker>,
    commits: CommitChecker,
    rest: RestChecker,
    pace: PaceChecker,
    cron: CronChecker,
    /// The time of day of the applications when the simulation began, since 1970.
    apps_start_time: Duration,
    /// The last reports about each path, as text.
    recent_reports: BTreeMap<String, VecDeque<String>>,
    wanted_nodes: BTreeMap<String, (ClientIndex, String)>,
    /// The czxid of each owner's znode, as last reported.
    present_nodes: BTreeMap<(ClientIndex, String), Zxid>,
    mirrors: BTreeMap<(ClientIndex, MirrorId), Snapshot>,
    added_numbers: BTreeSet<u64>,
    rejected_numbers: BTreeSet<u64>,
}

/// The state that a report shows the simulation to have reached, or the description of a violation.
type Verdict = Result<Option<CoveragePoint>, String>;

/// The violated check, and a description.
type FailedCheck = (&'static str, String);

impl InvariantChecker {
    /// Checks a report of an application.
    pub(crate) fn on_report(&mut self, now: SimTime, app: ClientIndex, report: AppReport) {
        let path = report.subject().to_owned();
        let line = format!("{now} app {app} {report}");
        self.recipes.remember_report(&path, line);
        match self.recipes.check_report(now, &self.model, app, report) {
            Ok(None) => {}
            Ok(Some(state)) => self.record_coverage(state),
            Err((check, what)) => {
                let reports = self.recipes.recent_reports(&path);
                self.fail_check(now, check, format!("{what}{reports}"));
            }
        }
    }

    /// Checks what the newest transaction of the model has done to the recipes.
    pub(in crate::check) fn check_recipe_txn(&mut self, now: SimTime, header: &TxnHeader) {
        self.recipes.rest.on_txn(now, &self.model, header);
        let app_time =
            SystemTime::UNIX_EPOCH + self.recipes.apps_start_time + now.since(SimTime(0));
        match self.recipes.cron.on_txn(&self.model, header.zxid, app_time) {
            Ok(None) => {}
            Ok(Some(state)) => self.record_coverage(state),
            Err(what) => self.fail_check(now, "R15", format!("at {}, {what}", header.zxid)),
        }
        match self.recipes.jobs.on_txn(now, &self.model, header) {
            Ok(states) => states
                .into_iter()
                .for_each(|state| self.record_coverage(state)),
            Err((job, (check, what))) => {
                let reports = self.recipes.recent_reports(&job);
                let calls = self.recipes.recent_reports(JOBS_PATH);
                self.fail_check(now, check, what + &reports + &calls);
            }
        }
    }

    /// Checks that no good job has waited for too long since the end of all faults.
    pub(crate) fn check_job_waits(&mut self, now: SimTime) {
        if let Some(since) = self.fault_free_since
            && let Err((job, what)) = self.recipes.jobs.check_waits(now, &self.model, since)
        {
            let reports = self.recipes.recent_reports(job);
            self.fail_check(now, "R19", what + &reports);
        }
    }

    /// Checks that each item has a holder and that the declines expire, if the time is over.
    pub(crate) fn check_holders_at_rest(&mut self, now: SimTime) {
        if let Err(what) = self.recipes.check_holders_at_rest(now) {
            self.fail_check(now, "R20", what);
        }
    }

    /// Checks what must hold once all applications have finished.
    pub(crate) fn check_final_recipe_state(&self) -> Result<(), FailedCheck> {
        let (recipes, model) = (&self.recipes, &self.model);
        recipes.check_final_tree(model)?;
        named("R8", recipes.barriers.check_final_state())?;
        let items = recipes
            .queues
            .check_final_state(model, |zxid| self.is_write_of_ended_session(zxid));
        items.map_err(|(item, what)| ("R9", what + &recipes.recent_reports(item)))?;
        named("R11", recipes.values.check_final_state(model))?;
        named("R12", recipes.members.check_final_state())?;
        for (path, work) in &recipes.work {
            work.check_final_state(recipes.rest.has_declines())
                .map_err(|what| ("R13", format!("{path}: {what}")))?;
        }
        named("R14", recipes.commits.check_final_state())?;
        let jobs = recipes.jobs.check_final_state(model);
        jobs.map_err(|(job, what)| ("R16", what + &recipes.recent_reports(job)))
    }

    fn is_write_of_ended_session(&self, zxid: Zxid) -> bool {
        self.sent_writes.iter().any(|((session, _), write)| {
            matches!(write.outcome, Some((applied, _)) if applied == zxid)
                && !self.model.sessions.contains_key(session)
        })
    }
}

impl RecipeChecker {
    pub(crate) const fn set_apps_start_time(&mut self, since_unix_epoch: Duration) {
        self.apps_start_time = since_unix_epoch;
    }

    /// Begins the liveness mode, or begins its times again.
    pub(crate) const fn begin_rest(&mut self, now: SimTime) {
        self.rest.begin(now);
    }

    pub(crate) fn has_declines(&self) -> bool {
        self.rest.has_declines()
    }

    /// Checks that the recipes have sent only their periodic writes for some time.
    pub(crate) fn check_writes_at_rest(&self, now: SimTime) -> Result<(), FailedCheck> {
        named("R21", self.rest.check_writes(now))
    }

    pub(crate) fn on_write_sent(&mut self, app: ClientIndex, session: SessionId, xid: Xid) {
        self.jobs.calls.on_write_sent(app, session, xid);
    }

    /// Forgets the wishes and the mirrors of an application that crashed.
    pub(crate) fn on_app_crashed(&mut self, app: ClientIndex) {
        self.wanted_nodes.retain(|_, (owner, _)| *owner != app);
        self.mirrors.retain(|(owner, _), _| *owner != app);
        self.barriers.on_app_crashed(app);
        self.jobs.calls.on_app_crashed(app);
        self.values.on_app_crashed(app);
        self.members.on_app_crashed(app);
        self.work
            .values_mut()
            .for_each(|work| work.on_app_crashed(app));
    }

    /// Checks a report. Returns the state that it shows the simulation to have reached.
    fn check_report(
        &mut self,
        now: SimTime,
        model: &TreeModel,
        app: ClientIndex,
        report: AppReport,
    ) -> Result<Option<CoveragePoint>, FailedCheck> {
        match report {
            AppReport::Holding(resource) => {
                let held = self.holders.on_holding(app, resource);
                held.map(|()| Some(CoveragePoint::RecipeHeld))
                    .map_err(|what| ("R1", what))
            }
            AppReport::HoldLost(_) => Ok(Some(CoveragePoint::RecipeLost)),
            AppReport::MirrorState(id, snapshot) => {
                let before = self.mirrors.get(&(app, id));
                let state = check_mirror(model, id, before, &snapshot);
                self.mirrors.insert((app, id), snapshot);
                state.map(Some).map_err(|what| ("R4", what))
            }
            AppReport::NumberAdded(number, list) => {
                let added = self.on_number_added(model, number, &list);
                added
                    .map(|()| Some(CoveragePoint::RecipeValueUpdated))
                    .map_err(|what| ("R5", what))
            }
            AppReport::NumberNotAdded(number) => {
                self.rejected_numbers.insert(number);
                Ok(None)
            }
            AppReport::NodeWanted(path, data) => {
                self.wanted_nodes.insert(path, (app, data));
                Ok(None)
            }
            AppReport::NodePresent(path, stat) => {
                let made = model.node_at(&path, stat.czxid);
                if made.is_none_or(|made| made.owner != stat.ephemeral_owner) {
                    return Err(("R3", format!("{path} never existed with this owner")));
                }
                let before = self.present_nodes.insert((app, path), stat.czxid);
                let is_again = before.is_some_and(|before| before != stat.czxid);
                Ok(is_again.then_some(CoveragePoint::RecipeNodeRecreated))
            }
            AppReport::Barrier(report) => named("R8", self.barriers.on_report(model, app, report)),
            AppReport::Item(item, report) => named("R9", self.queues.on_report(now, &item, report)),
            AppReport::NextItem { expected, taken } if expected != taken => {
                Err(("R9", format!("app {app} took {taken} before {expected}")))
            }
            AppReport::NextItem { .. } => Ok(Some(CoveragePoint::RecipeItemInOrder)),
            AppReport::IdAllocated { id, previous } => {
                named("R10", self.values.on_id_allocated(id, previous))
            }
            AppReport::Value(path, report) => {
                named("R11", self.values.on_report(model, app, path, report))
            }
            AppReport::Member(kind, report) => {
                named("R12", self.members.on_report(app, kind, report))
            }
            AppReport::Work(path, report) => {
                if let WorkReport::Ended(name, _) = &report {
                    let item = format!("{path}/{name}");
                    named("R20", self.rest.on_holder_ended(now, &item))?;
                }
                let work = self.work.entry(path).or_default();
                named("R13", work.on_report(app, report))
            }
            AppReport::PeriodicWrites {
                path,
                count,
                period,
            } => {
                self.rest.allow_writes(path, count, period);
                Ok(None)
            }
            AppReport::Proposal(change, report) => {
                named("R14", self.commits.on_report(&change, report))
            }
            AppReport::Run(report) => named("R15", cron::check_report(model, report)),
            AppReport::StartingDeadline(deadline) => {
                self.cron.starting_deadline = Some(deadline);
                Ok(None)
            }
            AppReport::Job(name, report) => self.jobs.on_report(&name, report),
            AppReport::JobCall(report) => {
                named("R24", self.jobs.on_call_report(model, app, report)).map(|()| None)
            }
            AppReport::Returned(report) => {
                named("R22", self.pace.on_return(now, &report)).map(|()| None)
            }
            AppReport::Failed(what) => Err(("R6", format!("app {app}: {what}"))),
        }
    }

    fn check_holders_at_rest(&self, now: SimTime) -> Result<(), String> {
        for (path, work) in &self.work {
            for name in work.unheld_names() {
                let checked = self.rest.check_unheld_item(now, &format!("{path}/{name}"));
                checked.map_err(|what| what + &self.recent_reports(path))?;
            }
        }
        self.rest.check_declines(now)
    }

    /// Keeps a report about a path, to describe a violation.
    fn remember_report(&mut self, path: &str, line: String) {
        let reports = self.recent_reports.entry(path.to_owned()).or_default();
        if reports.len() == RECENT_REPORTS_MAX {
            reports.pop_front();
        }
        reports.push_back(line);
    }

    fn on_number_added(
        &mut self,
        model: &TreeModel,
        number: u64,
        list: &[u64],
    ) -> Result<(), String> {
        if list.last() != Some(&number) {
            return Err(format!("the updated list does not end with {number}"));
        }
        self.added_numbers.insert(number);
        self.check_shared_list(model)
    }

    /// Checks that the list has every added number exactly once.
    fn check_shared_list(&self, model: &TreeModel) -> Result<(), String> {
        let Some(state) = model.latest_node(SHARED_LIST_PATH) else {
            return if self.added_numbers.is_empty() {
                Ok(())
            } else {
                Err("the list is gone".into())
            };
        };
        let data = state.data.as_deref().unwrap_or_default();
        let list: Vec<u64> = Json.decode(data).map_err(|error| error.to_string())?;
        let once: BTreeSet<_> = list.iter().copied().collect();
        if once.len() < list.len() {
            return Err(format!("a number was added twice: {list:?}"));
        }
        if let Some(number) = self.rejected_numbers.intersection(&once).next() {
            return Err(format!("{number} is in the list, but its update failed"));
        }
        match self.added_numbers.difference(&once).next() {
            Some(lost) => Err(format!("the update that added {lost} is lost: {list:?}")),
            None => Ok(()),
        }
    }

    /// Checks the tree and the mirrors once all applications have finished.
    fn check_final_tree(&self, model: &TreeModel) -> Result<(), FailedCheck> {
        check_fencing_tokens(model)?;
        self.check_shared_list(model).map_err(|what| ("R5", what))?;
        let is_held = |(path, state): &(&str, &NodeState)| {
            path.starts_with(LOCKS_ROOT) && state.stat().ephemeral_owner != 0
        };
        if let Some((path, _)) = model.client_nodes().find(is_held) {
            return Err((
                "R7",
                format!("{path} is left although all applications have finished"),
            ));
        }
        for (path, (app, data)) in &self.wanted_nodes {
            let state = model
                .latest_node(path)
                .and_then(|state| state.data.as_deref());
            if state != Some(data.as_bytes()) {
                let what =
                    format!("app {app} keeps {path} with {data:?}, but the tree has {state:?}");
                return Err(("R3", format!("{what}{}", self.recent_reports(path))));
            }
        }
        let present = model
            .client_nodes()
            .filter(|(path, _)| parent_of(path) == PRESENCE_ROOT);
        for (path, _) in present {
            if !self.wanted_nodes.contains_key(path) {
                return Err(("R3", format!("{path} has outlived its owner")));
            }
        }
        for ((app, id), snapshot) in &self.mirrors {
            let newest = Zxid(i64::MAX);
            if let Some((path, what)) = mirror_differences(model, *id, snapshot, newest).next() {
                let what = format!("the mirror of app {app} is out of date: {path} is {what}");
                return Err(("R4", format!("{what}{}", self.recent_reports(id.path))));
            }
        }
        Ok(())
    }

    fn recent_reports(&self, path: &str) -> String {
        let reports = self.recent_reports.get(path).into_iter().flatten();
        reports.map(|line| format!("\n    {line}")).collect()
    }
}

/// Adds the name of the check to the description of a violation.
fn named<T>(check: &'static str, result: Result<T, String>) -> Result<T, FailedCheck> {
    result.map_err(|what| (check, what))
}

/// Checks that the tokens which holders write never decrease.
fn check_fencing_tokens(model: &TreeModel) -> Result<(), FailedCheck> {
    let mut newest = 0;
    for (zxid, state) in model.node_history(FENCED_PATH) {
        let data = state
            .and_then(|state| state.data.as_deref())
            .unwrap_or_default();
        let token = std::str::from_utf8(data)
            .ok()
            .and_then(|text| text.parse::<i64>().ok());
        let token = token.unwrap_or_default();
        if token < newest {
            let what = format!("{FENCED_PATH} gets token {token:#x} at {zxid}, after {newest:#x}");
            return Err(("R2", what));
        }
        newest = token;
    }
    Ok(())
}

/// Checks that a snapshot equals the tree at its zxid. The snapshot may also show later changes if
/// the tree has not rested since the previous snapshot.
fn check_mirror(
    model: &TreeModel,
    id: MirrorId,
    before: Option<&Snapshot>,
    snapshot: &Snapshot,
) -> Result<CoveragePoint, String> {
    let zxid = snapshot.zxid();
    let Some((path, what)) = mirror_differences(model, id, snapshot, zxid).next() else {
        return Ok(CoveragePoint::RecipeMirrored);
    };
    let published = before.map_or(Zxid::ZERO, Snapshot::zxid);
    let changes = model.changes.iter().rev();
    let changes = changes.take_while(|change| change.zxid > published);
    // A mirror of the children also reads again after a change of their parent.
    let changes = changes.filter(|change| id.contains(&change.path) || change.path == id.path);
    let is_restless = changes.count() >= MIRROR_READ_ROUNDS_MAX;
    let is_later = |path: &str| {
        let shown = snapshot
            .get(path)
            .map(|node| (node.stat().czxid, node.stat().mzxid));
        let mut later = model.node_history(path).filter(|&(since, _)| since > zxid);
        later.any(|(_, state)| state.map(|state| (state.czxid, state.mzxid)) == shown)
    };
    let mut paths = mirror_differences(model, id, snapshot, zxid).map(|(path, _)| path);
    if is_restless && paths.all(|path| is_later(&path)) {
        Ok(CoveragePoint::RecipeMirrorAhead)
    } else {
        Err(format!(
            "the mirror differs from the tree at {zxid}: {path} is {what}"
        ))
    }
}

/// The differences between a snapshot and the tree at a zxid.
fn mirror_differences(
    model: &TreeModel,
    id: MirrorId,
    snapshot: &Snapshot,
    zxid: Zxid,
) -> impl Iterator<Item = (String, String)> {
    let there = model.nodes_at(zxid).filter(|(path, _)| id.contains(path));
    let there: BTreeMap<_, _> = there
        .map(|(path, state)| (path.to_owned(), (state.czxid, state.mzxid)))
        .collect();
    let shown = snapshot.iter().map(|node| {
        let stat = node.stat();
        (node.path().to_owned(), (stat.czxid, stat.mzxid))
    });
    let shown: BTreeMap<_, _> = shown.collect();
    let paths: BTreeSet<_> = there.keys().chain(shown.keys()).cloned().collect();
    paths.into_iter().filter_map(move |path| {
        let (there, shown) = (there.get(&path), shown.get(&path));
        let what = format!("{there:?} in the tree, {shown:?} in the mirror");
        (there != shown).then_some((path, what))
    })
}
