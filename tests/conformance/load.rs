//! Rules for the load of a service: many tasks on one session, and many idle clients.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::channel::mpsc;
use futures::future::{pending, select_all, try_join_all};
use futures::{FutureExt, StreamExt};
use tokio::task::spawn_local;
use tokio::time::{sleep, timeout};

use super::Verdict::{self, Empty, Passed};
use super::recipe::Actor;
use super::run::{SETTLE_TIME, TableCell, TestRun, WAIT_MAX};

const TASKS: usize = 10;
/// A call starves if the other tasks finish this many calls meanwhile.
const OVERTAKING_CALLS_MAX: usize = 5 * TASKS;

/// Many tasks of one session repeat a call without a pause, at a path that does not exist yet.
pub(super) fn no_call_starves(cell: &mut TableCell) -> Result<Verdict> {
    let properties = (cell.describe)().properties();
    if properties.offers_jobs || cell.recipe_type() == "TimeLease" {
        return Ok(Empty("the recipe does not promise work to each member"));
    }
    cell.check(async |run| {
        // Without a latency, the other tasks would never let a pause end.
        run.network.state().latency = Some(Duration::from_millis(10));
        let finished_calls = Cell::new(0);
        let call_starts = [const { Cell::new(0) }; TASKS];
        let repeat_call = async |(number, start): (usize, &Cell<usize>)| {
            let actor = numbered_actor(&run, number);
            while finished_calls.get() < 2 * OVERTAKING_CALLS_MAX {
                start.set(finished_calls.get());
                run.recipe.begin_use(&actor).await?.await?;
                finished_calls.update(|count| count + 1);
                let oldest_start = call_starts.iter().map(Cell::get).min().unwrap();
                let overtaking_calls = finished_calls.get() - oldest_start;
                ensure!(overtaking_calls < OVERTAKING_CALLS_MAX, "a call starves");
            }
            Ok(())
        };
        let tasks = call_starts.iter().enumerate();
        let tasks = select_all(tasks.map(|task| repeat_call(task).boxed_local()));
        with_observers(&run, TASKS, tasks.map(|(result, ..)| result)).await
    })
}

/// One user leaves and another one comes. Ten times the users or the backlog cost no more bytes.
pub(super) fn the_cost_of_a_call_is_flat(cell: &mut TableCell) -> Result<Verdict> {
    if !cell.has_extensions {
        return Ok(Empty("a server without pages lists all children"));
    }
    let mut costs = STATED_COSTS.iter();
    if let Some((_, source, text)) = costs.find(|(row, ..)| cell.name.starts_with(row)) {
        ensure!(source.contains(text), "the rustdoc lacks {text:?}");
        return Ok(Empty("the rustdoc states a cost that grows"));
    }
    let mut measure = |users| {
        cell.run(async |run| with_observers(&run, users, measure_changes(&run, users)).await)
    };
    let few = measure(TASKS)?;
    let many = measure(10 * TASKS)?;
    ensure!(few > 0, "the calls send no request");
    ensure!(2 * many <= 3 * few, "{many} bytes instead of {few}");
    Ok(Passed)
}

/// Returns the bytes of the replies while a few users are replaced.
async fn measure_changes(run: &TestRun, users: usize) -> Result<usize> {
    const CHANGES: usize = 4;
    const PAUSE: Duration = Duration::from_millis(500);
    run.recipe.add_jobs(&run.actors.subject).await?;
    let (sender, mut uses) = mpsc::unbounded();
    let spawn_user = |number| {
        let sender = sender.clone();
        let begin = run.recipe.begin_use(&numbered_actor(run, number));
        spawn_local(async move { sender.unbounded_send(begin.await).is_ok() });
    };
    for number in 0..users {
        spawn_user(number);
        sleep(Duration::from_millis(1)).await;
        // The limit for a busy loop applies to each user.
        run.network.state().log.clear();
    }
    sleep(SETTLE_TIME).await;

    run.network.state().reply_bytes = 0;
    for number in users..users + CHANGES {
        let end_use = uses.next().await.context("no user is left")??;
        end_use.await?;
        spawn_user(number);
        sleep(PAUSE).await;
    }
    Ok(run.network.state().reply_bytes)
}

/// Runs `work` beside the clients that follow or consume what the users write.
async fn with_observers<T>(
    run: &TestRun,
    count: usize,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    // Each local copy must receive each change, so the cost of one copy counts.
    let count = if run.recipe.properties().only_reads {
        1
    } else {
        count
    };
    let observers = (0..count).filter_map(|_| run.recipe.observe(&run.actors.subject));
    let failure = async {
        try_join_all(observers).await?;
        pending().await
    };
    tokio::select! {
        biased;
        failure = failure => failure,
        result = timeout(WAIT_MAX, work) => result.context("the calls wait forever")?,
    }
}

/// A user on the subject's session. With this duration, a delay queue also gets a backlog.
fn numbered_actor(run: &TestRun, number: usize) -> Actor {
    let mut actor = run.actors.subject.clone();
    actor.name.value = format!("user-{number:03}");
    actor.duration.value = Some(WAIT_MAX);
    actor.node_name.clone_from(&actor.name.value);
    actor
}

macro_rules! recipe_source {
    ($path:literal) => {
        include_str!(concat!("../../recipes/src/", $path))
    };
}

/// The rows whose cost grows, each with its source file and the text in its rustdoc that says so.
/// The text must be within one line of that file.
const STATED_COSTS: &[(&str, &str, &str)] = &[
    (
        "RwLock read",
        recipe_source!("lock/rw.rs"),
        "A reader lists all writers",
    ),
    (
        "RwLock upgrade",
        recipe_source!("lock/rw.rs"),
        "An upgrade lists all contenders",
    ),
    (
        "DoubleBarrier",
        recipe_source!("barrier/double.rs"),
        "lists all members",
    ),
    (
        "WorkerIds",
        recipe_source!("value/worker.rs"),
        "lists the taken ones",
    ),
    (
        "DelayQueue",
        recipe_source!("queue/queues.rs"),
        "Each idle consumer watches the queue",
    ),
    (
        "Config",
        recipe_source!("config/store.rs"),
        "lists the history",
    ),
    (
        "Partitioner",
        recipe_source!("tasks/partitioner.rs"),
        "Every member watches the list of members",
    ),
    (
        "TaskPool worker",
        recipe_source!("tasks/pool.rs"),
        "Every member watches the members",
    ),
    (
        "TaskPool standby",
        recipe_source!("tasks/pool.rs"),
        "Every member watches the members",
    ),
    (
        "TwoPhaseCommit/",
        recipe_source!("tasks/two_phase_commit.rs"),
        "Each client of a site watches",
    ),
    (
        "TimeLease",
        recipe_source!("tasks/lease/mod.rs"),
        "one attempt per second",
    ),
];
