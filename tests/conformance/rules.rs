//! Rules that hold for all recipes, besides the promise of each.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::{ready, try_join_all};
use futures::{FutureExt, StreamExt};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use tracing::field::Field;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{self, Layer, SubscriberExt};
use zk_client::{Outcome, SessionEnd};
use zk_proto::{Acl, Id, Perms};
use zk_recipes::{ChildrenCache, Error, LockOptions, LossReason, NodeCache, Resource, TreeCache};

use super::Verdict::{self, Empty, Passed};
use super::descriptions::resource_of;
use super::families::next_guard;
use super::run::LifecycleStep::{Check, Prepare, Start, Stop, Work};
use super::run::{CYCLE, SETTLE_TIME, TableCell, TestRun, WAIT_MAX, is_marker, recipe_error};

/// Whatever ends a term wakes everyone who waits for it, with the resource and the true reason.
/// Running work stops (CURATOR-206), and no work begins afterwards.
pub(super) fn a_loss_wakes_every_waiter(cell: &mut TableCell) -> Result<Verdict> {
    let reasons: &[_] = if (cell.describe)().properties().outlives_session {
        &[LossReason::TimedOut, LossReason::Removed]
    } else {
        &[
            LossReason::SessionEnded(SessionEnd::Expired),
            LossReason::SessionEnded(SessionEnd::Closed),
            LossReason::Removed,
            LossReason::LeaseExpired,
        ]
    };
    let resource = resource_of(cell.recipe_type());
    for reason in reasons {
        let has_term = cell.run(async |run| lose_term(run, resource, reason).await);
        if !has_term.with_context(|| format!("{reason:?}"))? {
            return Ok(Empty("the calls leave the caller without a term"));
        }
    }
    Ok(Passed)
}

async fn lose_term(
    mut run: TestRun,
    resource: Option<Resource>,
    reason: &LossReason,
) -> Result<bool> {
    run.steps(&[Prepare, Start]).await?;
    let Some(term) = run.recipe.term() else {
        return Ok(false);
    };
    let [first, second, third] = [(); 3].map(|()| term.observe());
    let waiters = [
        async move { first.lost().await }.boxed(),
        async move { second.ended().await }.boxed(),
        async move { third.run(std::future::pending::<()>()).await.unwrap_err() }.boxed(),
    ];
    let token = term.cancellation_token();
    ensure!(!token.is_cancelled(), "the token is cancelled early");
    let waiters = try_join_all(waiters.map(tokio::spawn));
    sleep(SETTLE_TIME).await;
    let mut deadline = Instant::now();
    match reason {
        LossReason::SessionEnded(SessionEnd::Expired) => run.network.state().expire_subject(),
        LossReason::SessionEnded(_) => drop(run.client.close(Duration::ZERO).await),
        LossReason::Removed => run.admin.delete(term.path()).await?,
        _ => {
            run.network.state().take_subject_offline();
            deadline = term.valid_until();
        }
    }
    let losses = tokio::time::timeout_at(deadline + Duration::from_secs(1), waiters).await;
    let losses = losses.context("a waiter is not woken")??;
    ensure!(token.is_cancelled(), "the token is not cancelled");
    let interrupted_work = Error::from(losses.last().unwrap().clone());
    ensure!(interrupted_work.outcome() == Outcome::Unknown);
    for lost in losses {
        ensure!(Some(lost.resource) == resource, "the wrong name: {lost}");
        ensure!(lost.reason == *reason, "the wrong reason: {lost}");
        ensure!(lost.token == term.token(), "the wrong token: {lost}");
    }
    ensure!(!term.is_held(), "the term is still held");
    let mut has_begun = false;
    let late_work = term.run(async { has_begun = true }).await;
    ensure!(
        late_work.is_err() && !has_begun,
        "work begins after the loss"
    );
    let written = term.commit(run.client.txn().set(&*run.root, "late")).await;
    ensure!(
        matches!(written, Err(Error::Lost(_))),
        "a fenced write returns {written:?}"
    );
    ensure!(written.unwrap_err().outcome() == Outcome::NotApplied);
    Ok(true)
}

/// A task that may not access its znodes warns with the path, is stale, and keeps trying.
pub(super) fn a_failing_task_warns_and_recovers(cell: &mut TableCell) -> Result<Verdict> {
    if !(cell.describe)().properties().has_background_task {
        return Ok(Empty(
            "no task works in the background, so the caller gets every error",
        ));
    }
    cell.check(async |mut run| {
        let has_warned = Arc::new(AtomicBool::new(false));
        let detector = WarningDetector {
            path: run.root.clone(),
            has_warned: Arc::clone(&has_warned),
        };
        // If only one dispatcher exists, a thread without it disables log lines for all threads.
        let _second = Dispatch::new(NoSubscriber::new());
        let subscriber = tracing_subscriber::registry()
            .with(LevelFilter::WARN)
            .with(detector);
        let _default = tracing::subscriber::set_default(subscriber);

        run.steps(&[Prepare]).await?;
        let mut guards = run.recipe.guards(&run.actors.subject);
        let guard = match &mut guards {
            Some(guards) => Some(next_guard(guards).await?),
            None => run.steps(&[Start]).await.map(|()| None)?,
        };
        run.network.state().denies_access = true;
        run.network.state().expire_subject();
        drop(guard);
        sleep(Duration::from_secs(60)).await;
        ensure!(
            has_warned.load(Ordering::Relaxed),
            "no warning names the path"
        );
        ensure!(
            run.recipe.is_stale() != Some(false),
            "the recipe is not stale"
        );

        run.network.state().denies_access = false;
        sleep(Duration::from_secs(60)).await;
        ensure!(
            run.recipe.is_stale() != Some(true),
            "the recipe stays stale"
        );
        match guards {
            Some(guards) => {
                // A stream may also report the failures.
                let mut guards = guards.filter(|guard| ready(guard.is_ok())).boxed_local();
                timeout(WAIT_MAX, next_guard(&mut guards)).await?.map(drop)
            }
            None => run.steps(&[Check, Work, Check, Stop, Check]).await,
        }
    })
}

struct WarningDetector {
    path: String,
    has_warned: Arc<AtomicBool>,
}

impl<S: Subscriber> Layer<S> for WarningDetector {
    fn on_event(&self, event: &Event<'_>, _: layer::Context<'_, S>) {
        event.record(&mut |_: &Field, value: &dyn Debug| {
            let has_path = format!("{value:?}").contains(&self.path);
            self.has_warned.fetch_or(has_path, Ordering::Relaxed);
        });
    }
}

/// The path is the container of another recipe, and empty containers are deleted after each step.
pub(super) fn data_outlives_containers(cell: &mut TableCell) -> Result<Verdict> {
    cell.check(async |mut run| {
        let (path, child) = (&*run.actors.peer.path, run.actors.peer.child("lock"));
        run.admin.create(path, "").container().await?;
        run.admin.txn().create(&*child, "").delete(&*child).await?;
        run.steps(&[Prepare]).await?;
        for step in CYCLE.repeat(2) {
            run.steps(&[step]).await?;
            run.delete_empty_containers().await?;
        }
        Ok(())
    })
}

/// No task of a recipe keeps the session after the application has dropped everything.
pub(super) fn the_last_handle_closes_the_session(cell: &mut TableCell) -> Result<Verdict> {
    cell.check(async |mut run| {
        run.steps(&[Prepare, Start, Work]).await?;
        let session = run.client.session().id();
        drop((run.recipe, run.actors, run.client));
        sleep(Duration::from_millis(10)).await;
        ensure!(
            run.network.state().closed_sessions.contains(&session),
            "the session is open"
        );
        Ok(())
    })
}

/// A `try_*` function waits neither for a holder, nor for a waiting client, nor for a connection.
pub(super) fn a_try_never_waits(cell: &mut TableCell) -> Result<Verdict> {
    cell.run(async |mut run| {
        if run.recipe.try_acquire(&run.actors.subject).is_none() {
            return Ok(Empty("the calls have no try_* form"));
        }
        let try_acquire = async |run: &TestRun| {
            let call = run.recipe.try_acquire(&run.actors.subject).unwrap();
            timeout(Duration::from_millis(10), call)
                .await
                .context("the call waits")?
        };
        run.steps(&[Prepare]).await?;
        let mut waiter = run.recipe.guards(&run.actors.peer).unwrap();
        let second = timeout(Duration::from_millis(10), waiter.next()).await;
        let has_guard = try_acquire(&run).await?;
        ensure!(
            !has_guard || second.is_ok(),
            "the call overtakes a waiting client"
        );
        drop((waiter, second));
        sleep(SETTLE_TIME).await;
        run.check_no_ephemerals()?;

        run.network.state().take_subject_offline();
        // The client notices the cut during the first call.
        for _ in 0..2 {
            match try_acquire(&run).await {
                Err(error) if recipe_error(&error) == Some(&Error::NotConnected) => {}
                other => bail!("without a connection, the call returns {other:?}"),
            }
        }
        Ok(Passed)
    })
}

/// Without a server, leaving and releasing return when the session is over.
pub(super) fn leaving_ends_with_the_session(cell: &mut TableCell) -> Result<Verdict> {
    for is_session_over in [false, true] {
        let result = cell.run(async |mut run| {
            run.steps(&[Prepare, Start, Work]).await?;
            let session = run.client.session();
            run.network.state().take_subject_offline();
            if is_session_over {
                session.ended().await;
            }
            let stopped = tokio::select! {
                biased;
                stopped = run.recipe.stop(&run.actors) => stopped,
                () = session.ended().then(|_| sleep(SETTLE_TIME)) => bail!("the call waits"),
            };
            match stopped {
                Err(error) if recipe_error(&error).and_then(Error::session_end).is_some() => Ok(()),
                stopped => stopped,
            }
        });
        result.with_context(|| format!("called after the end: {is_session_over}"))?;
    }
    Ok(Passed)
}

/// The ACL of the handle, or that of the options, is on every znode that the recipe creates.
pub(super) fn the_acl_protects_every_znode(cell: &mut TableCell) -> Result<Verdict> {
    let acl = vec![Acl::new(Perms::ALL, Id::new("ip", "127.0.0.0/8"))];
    for is_in_options in [false, true] {
        let has_options = cell.run(async |mut run| {
            // With one client, the subject also creates the directories.
            let zk = run.actors.subject.zk.clone();
            for actor in run.both_actors() {
                actor.path = actor.child("below/parents");
                if is_in_options {
                    actor.zk = zk.clone();
                    actor.options.value = LockOptions::default().acl(acl.clone());
                } else {
                    actor.zk = zk.with_acl(acl.clone());
                }
            }
            run.steps(&[Prepare, Start, Work, Stop]).await?;
            let state = run.network.state();
            for (path, actual) in &state.created {
                // Markers belong to the session, which does not know the options.
                ensure!(
                    state.is_same_acl(path, actual, &acl) || is_in_options && is_marker(path),
                    "{path} has {actual:?}"
                );
            }
            Ok(run.actors.subject.options.is_used())
        });
        if !has_options.with_context(|| format!("ACL in the options: {is_in_options}"))? {
            break;
        }
    }
    Ok(Passed)
}

/// Another process stores bytes in every directory, and adds a field to every JSON object. The
/// recipe still works, and keeps what it does not change.
pub(super) fn foreign_data_stays(cell: &mut TableCell) -> Result<Verdict> {
    const BYTES: &[u8] = b"\xff\0foreign";
    cell.check(async |mut run| {
        run.steps(&[Prepare, Start]).await?;
        let (mut directories, mut objects) = (Vec::new(), Vec::new());
        let held_path = run.recipe.term().map(|term| term.path().to_owned());
        for path in run.paths() {
            let Some(node) = run.admin.get(&*path).optional().await? else {
                continue;
            };
            if node.data.is_empty() && node.stat.num_children > 0 {
                if run.network.state().containers.contains(&path) {
                    // The containers of Curator and kazoo take data.
                    let open = [Acl::new(Perms::ALL, Id::anyone())];
                    run.admin.set_acl(&*path, open).await?;
                }
                run.admin.set(&*path, BYTES).await?;
                directories.push(path);
            } else if let Ok(Value::Object(mut object)) = serde_json::from_slice(&node.data)
                && held_path.as_ref() != Some(&path)
            {
                object.insert("foreign".to_owned(), Value::from(-1));
                run.admin.set(&*path, serde_json::to_vec(&object)?).await?;
                objects.push(path);
            }
        }
        run.steps(&[Work, Check]).await?;
        if run.recipe.properties().edits_json {
            let path = objects.first().context("the recipe has no JSON object")?;
            let object: Value = serde_json::from_slice(&run.admin.get(&**path).await?.data)?;
            ensure!(object.get("foreign").is_some(), "{path} has lost a field");
        }
        run.steps(&[Stop, Check]).await?;
        for path in directories {
            let node = run.admin.get(&*path).optional().await?;
            ensure!(
                node.is_none_or(|node| node.data == BYTES),
                "{path} is overwritten"
            );
        }
        Ok(())
    })
}

/// A job whose guard is dropped returns after a growing pause, and does not block another job.
pub(super) fn failed_work_returns_after_a_pause(cell: &mut TableCell) -> Result<Verdict> {
    if !(cell.describe)().properties().offers_jobs {
        return Ok(Empty("the calls offer no work that can fail and return"));
    }
    cell.check(async |mut run| {
        for actor in run.both_actors() {
            actor.jobs = &["first", "second"];
        }
        run.steps(&[Prepare]).await?;
        sleep(SETTLE_TIME).await;
        let mut guards = run.recipe.guards(&run.actors.subject).unwrap();
        let failing_job = next_guard(&mut guards).await?.resource;
        let (mut other_job, mut pauses, mut failed_at) = (None, Vec::new(), Instant::now());
        while pauses.len() < 6 {
            let guard = timeout(WAIT_MAX, next_guard(&mut guards)).await;
            let guard = guard.context("the job does not return")??;
            if guard.resource == failing_job {
                pauses.push(std::mem::replace(&mut failed_at, Instant::now()).elapsed());
            } else {
                other_job = Some(guard);
            }
        }
        ensure!(
            other_job.is_some_and(|job| job.term.is_held()),
            "the other job is blocked"
        );
        let (first, last) = (*pauses.first().unwrap(), *pauses.last().unwrap());
        ensure!(
            first >= Duration::from_millis(10) && last >= 2 * first,
            "the pauses are {pauses:?}"
        );
        Ok(())
    })
}

/// A job that always fails on one client moves to the other one, and stays there. It moves back if
/// it begins to fail there instead.
pub(super) fn failing_work_is_offered_to_others(cell: &mut TableCell) -> Result<Verdict> {
    if !(cell.describe)().properties().offers_jobs {
        return Ok(Empty("the calls offer no work that can fail and return"));
    }
    cell.check(async |mut run| {
        run.steps(&[Prepare]).await?;
        sleep(SETTLE_TIME).await;
        let mut failing = run.recipe.guards(&run.actors.subject).unwrap();
        let mut healthy = run.recipe.guards(&run.actors.peer).unwrap();

        // The healthy client may have the job from the start, so the first round proves nothing.
        for round in 0..4 {
            let fail = async {
                loop {
                    if let Err(error) = next_guard(&mut failing).await {
                        return error;
                    }
                }
            };
            let work = async {
                // Until the job has moved, the failing client may still get it back.
                loop {
                    let guard = next_guard(&mut healthy).await?;
                    let worked = guard.term.run(sleep(Duration::from_secs(60))).await;
                    if worked.is_ok() {
                        return anyhow::Ok(());
                    }
                }
            };
            tokio::select! {
                biased;
                error = fail => return Err(error),
                worked = timeout(WAIT_MAX, work) => {
                    worked.with_context(|| format!("the job does not move in round {round}"))??;
                }
            }
            std::mem::swap(&mut failing, &mut healthy);
        }
        Ok(())
    })
}

/// The number of znodes stops growing, a burst leaves few znodes, and other entries do not make a
/// change more expensive.
pub(super) fn znodes_and_costs_are_limited(cell: &mut TableCell) -> Result<Verdict> {
    const CYCLES_MAX: usize = 150;
    const LOAD: usize = 80;
    cell.run(async |mut run| {
        run.steps(&[Prepare]).await?;
        let mut counts = Vec::new();
        while !matches!(counts[..], [.., earlier, _, last] if last <= earlier) {
            ensure!(
                counts.len() < CYCLES_MAX,
                "the znodes keep growing: {:?}",
                run.paths().last()
            );
            run.steps(&[Start, Work, Stop, Check]).await?;
            run.delete_empty_containers().await?;
            counts.push(run.network.state().znodes.len());
        }
        Ok(())
    })?;
    cell.check(async |mut run| {
        run.steps(&[Prepare]).await?;
        let mut costs = [0; 2];
        for (load, cost) in [0, LOAD].into_iter().zip(&mut costs) {
            run.steps(&[Start]).await?;
            run.recipe.add_load(&run.actors, load).await?;
            sleep(SETTLE_TIME).await;
            run.network.state().reply_bytes = 0;
            run.steps(&[Work, Check]).await?;
            *cost = run.network.state().reply_bytes;
            run.steps(&[Stop, Check]).await?;
        }
        let [alone, loaded] = costs;
        ensure!(
            loaded <= 2 * alone + 4 * LOAD,
            "a change costs {loaded} bytes instead of {alone}"
        );
        let markers = run
            .network
            .state()
            .znodes
            .keys()
            .filter(|path| is_marker(path))
            .count();
        ensure!(markers < LOAD, "a burst has left {markers} markers");
        Ok(())
    })
}

/// Both actors and caches of every kind use one session. No watch replaces or removes another.
pub(super) fn recipes_share_a_session(cell: &mut TableCell) -> Result<Verdict> {
    cell.check(async |mut run| {
        run.actors.peer.zk = run.actors.subject.zk.clone();
        let (zk, path) = (run.client.clone(), run.actors.peer.path.clone());
        let tree = TreeCache::new(&zk, &*path);
        tree.ready().await?;
        run.steps(&[Prepare]).await?;
        for &step in CYCLE {
            let paths = run.paths();
            let watch_briefly = async {
                // The step has set its watches by now.
                sleep(Duration::from_millis(10)).await;
                for path in paths.iter().skip(1).filter(|_| step != Check) {
                    NodeCache::new(&zk, path).ready().await?;
                    ChildrenCache::new(&zk, path).ready().await?;
                    drop(zk.watch(&**path).await?);
                }
                Ok(())
            };
            let steps = [step];
            tokio::try_join!(run.steps(&steps), watch_briefly)?;
            sleep(Duration::from_millis(10)).await;
            let mut cached =
                Vec::from_iter(tree.current().iter().map(|node| node.path().to_owned()));
            let mut stored = run.paths();
            stored.retain(|other| {
                format!("{other}/").starts_with(&format!("{path}/")) && !other.contains("/.zk-")
            });
            cached.sort();
            ensure!(
                cached == stored,
                "after {step:?}, a cache has {cached:?} instead of {stored:?}"
            );
        }
        Ok(())
    })
}
