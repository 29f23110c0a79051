//! Situations in which a recipe must keep its promise.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};
use zk_client::{ErrorKind, SessionEnd};
use zk_proto::{Acl, Id, Perms};
use zk_recipes::{Error, LossReason};

use super::Verdict::{self, Empty, Passed};
use super::network::{Fault, REPLY_DELAY};
use super::run::LifecycleStep::{Check, Prepare, Start, Stop, Work};
use super::run::{CYCLE, SETTLE_TIME, TableCell, TestRun, VirtualRuntime, recipe_error};

/// No call fails, except a `try_*` function.
pub(super) fn lose_each_reply(cell: &mut TableCell) -> Result<Verdict> {
    inject_at_each_request(cell, Fault::LostReply, |error| {
        *error == Error::NotConnected
    })
}

/// The reply arrives after the subject's time limit. A call may fail only if it had no effect.
pub(super) fn delay_each_reply(cell: &mut TableCell) -> Result<Verdict> {
    inject_at_each_request(cell, Fault::LateReply, |error| {
        error.kind() == Some(&ErrorKind::Timeout)
    })
}

/// No call fails, and another server serves the subject within two seconds.
pub(super) fn hang_server_at_each_request(cell: &mut TableCell) -> Result<Verdict> {
    inject_at_each_request(cell, Fault::HungServer, |_| false)
}

/// A call may fail with the true reason. The recipe works again in the next session.
pub(super) fn expire_session_at_each_request(cell: &mut TableCell) -> Result<Verdict> {
    inject_at_each_request(cell, Fault::ExpiredSession, |error| {
        error.session_end() == Some(SessionEnd::Expired) || *error == Error::NotConnected
    })
}

fn inject_at_each_request(
    cell: &mut TableCell,
    fault: Fault,
    is_allowed: fn(&Error) -> bool,
) -> Result<Verdict> {
    for request in 0.. {
        let has_occurred = cell.run(async |mut run| {
            if let Fault::LateReply = fault {
                run.actors.subject.zk = run.client.with_timeout(REPLY_DELAY * 2 / 3);
            }
            let has_occurred = run_cycle_with_fault(&mut run, (fault, request), is_allowed).await?;
            let moved = run.network.state().move_duration;
            ensure!(
                moved < Some(Duration::from_secs(2)),
                "the move takes {moved:?}"
            );
            run.check_no_watches().await?;
            Ok(has_occurred)
        });
        if !has_occurred.with_context(|| format!("at request {request}"))? {
            break;
        }
    }
    Ok(Passed)
}

/// Injects the fault after this number of requests. Returns whether the cycle had that many.
pub(super) async fn run_cycle_with_fault(
    run: &mut TestRun,
    fault: (Fault, usize),
    is_allowed: impl Fn(&Error) -> bool,
) -> Result<bool> {
    run.steps(&[Prepare]).await?;
    run.network.state().fault = Some(fault);
    for &step in CYCLE {
        match run.steps(&[step]).await {
            Err(error) if step != Check && recipe_error(&error).is_some_and(&is_allowed) => {
                recover(run).await.context(format!("after {error:#}"))?;
                break;
            }
            result => result?,
        }
    }
    run.check_no_ephemerals()?;
    Ok(run.network.state().fault.take().is_none())
}

/// Each await has two points: the future begins to wait, and it is woken but not yet polled.
/// Other libraries have left znodes at such points (CURATOR-205, kazoo#732).
pub(super) fn drop_future_at_each_await(cell: &mut TableCell) -> Result<Verdict> {
    for point in 0.. {
        let has_dropped = cell.run(async |mut run| {
            run.steps(&[Prepare]).await?;
            let mut points = 0..point;
            let mut steps = run.steps(&[Start, Work, Stop]);
            let mut is_woken = false;
            let finished = poll_fn(move |context| {
                if std::mem::replace(&mut is_woken, true) && points.next().is_none() {
                    return Poll::Ready(None);
                }
                match steps.as_mut().poll(context) {
                    Poll::Pending if points.next().is_none() => Poll::Ready(None),
                    polled => polled.map(Some),
                }
            });
            let has_dropped = finished.await.transpose()?.is_none();
            recover(&mut run).await?;
            run.check_no_ephemerals()?;
            run.check_no_watches().await?;
            Ok(has_dropped)
        });
        if !has_dropped.with_context(|| format!("at point {point}"))? {
            break;
        }
    }
    Ok(Passed)
}

/// The promise holds after an interrupted step, and the subject can begin again.
async fn recover(run: &mut TestRun) -> Result<()> {
    run.steps(&[Check, Stop]).await?;
    run.steps(&[Start, Stop, Check])
        .await
        .context("in the next cycle")
}

/// The runtime of the client ends. Code in another runtime learns of that, and no call waits. The
/// session is closed as soon as the application has no guard.
pub(super) fn end_runtime(cell: &mut TableCell) -> Result<Verdict> {
    let (ending, other) = (VirtualRuntime::new(), VirtualRuntime::new());
    let mut run = ending.block_on(Box::pin(cell.begin_run()))?;
    ending.block_on(run.steps(&[Prepare, Start]))?;
    let session = run.client.session().id();
    // A recipe that runs a handler owns the guard, and releases it when the runtime ends.
    let has_handler = run.recipe.properties().spawns_handler;
    let waiter = other.block_on(Box::pin(async {
        let waiter = run
            .recipe
            .term()
            .filter(|_| !has_handler)
            .map(|term| tokio::spawn(async move { term.lost().await }));
        sleep(SETTLE_TIME).await;
        Ok(waiter)
    }))?;
    let term = run
        .recipe
        .term()
        .filter(|_| !run.recipe.properties().outlives_session);
    drop(ending);
    let network = run.network.clone();
    let is_closed = || network.state().closed_sessions.contains(&session);
    ensure!(
        term.is_none_or(|term| !is_closed() || has_handler && !term.is_held()),
        "the session ends before its guard"
    );
    other.block_on(Box::pin(async move {
        if let Some(waiter) = waiter {
            let (lost, reason) = if run.recipe.properties().outlives_session {
                (waiter.await?, LossReason::TimedOut)
            } else {
                let lost = timeout(SETTLE_TIME, waiter)
                    .await
                    .context("lost() waits")??;
                (lost, LossReason::SessionEnded(SessionEnd::Closed))
            };
            ensure!(
                [reason, LossReason::Stopped].contains(&lost.reason),
                "the wrong reason: {lost}"
            );
        }
        ensure!(
            run.recipe.is_stale() != Some(false),
            "the recipe is not stale"
        );
        for step in [Work, Check, Stop, Start] {
            match run.steps(&[step]).await {
                Err(error) if error.is::<Elapsed>() => return Err(error),
                _ => {}
            }
        }
        drop(run);
        ensure!(is_closed(), "the session is open");
        Ok(Passed)
    }))
}

/// The clients have rights only in their chroot, and then only on the path of the recipe.
pub(super) fn run_as_tenant(cell: &mut TableCell) -> Result<Verdict> {
    for owns_chroot in [true, false] {
        if !owns_chroot {
            cell.marker_directory = "/app/recipe/.zk-markers";
        }
        let result = cell.run(async |mut run| {
            let (chroot, no_rights) = (
                format!("{}/tenant", run.root),
                [Acl::new(Perms::ADMIN, Id::anyone())],
            );
            run.admin.create(&*chroot, "").await?;
            if !owns_chroot {
                run.admin.ensure(format!("{chroot}/app/recipe")).await?;
                run.admin
                    .set_acl(format!("{chroot}/app"), no_rights.clone())
                    .await?;
                run.admin.set_acl(&*chroot, no_rights.clone()).await?;
            }
            run.admin.set_acl(&*run.root, no_rights).await?;
            move_to_chroot(&mut run, &chroot, "/app/recipe")?;
            run.run_cycle().await
        });
        result.with_context(|| format!("with rights on the chroot: {owns_chroot}"))?;
    }
    Ok(Passed)
}

/// The recipe creates nothing outside the chroot, even if its path is the root.
pub(super) fn run_in_chroot(cell: &mut TableCell) -> Result<Verdict> {
    for path in ["/", "/recipe"] {
        let result = cell.run(async |mut run| {
            let chroot = run.root.clone();
            move_to_chroot(&mut run, &chroot, path)?;
            run.run_cycle().await?;
            for (path, _) in &run.network.state().created {
                ensure!(path.starts_with(&format!("{chroot}/")), "{path} is outside");
            }
            Ok(())
        });
        result.with_context(|| format!("at {path}"))?;
    }
    Ok(Passed)
}

pub(super) fn move_to_chroot(run: &mut TestRun, chroot: &str, path: &str) -> Result<()> {
    for actor in run.both_actors() {
        (actor.zk, actor.path) = (actor.zk.chroot(chroot)?, path.to_owned());
    }
    Ok(())
}

/// An invalid path is refused, and every valid path works.
pub(super) fn pass_hostile_paths(cell: &mut TableCell) -> Result<Verdict> {
    cell.run(async |mut run| {
        for path in ["", "relative", "/a/", "/a//b", "/a/../b", "/a\0"] {
            run.actors.subject.path = path.to_owned();
            expect_refusal(&mut run)
                .await
                .with_context(|| format!("at {path:?}"))?;
        }
        Ok(())
    })?;
    cell.check(async |mut run| {
        for actor in run.both_actors() {
            actor.path = actor.child(&format!("{}/ready", UNUSUAL_NAMES.join("/")));
        }
        run.run_cycle().await
    })
}

/// An invalid name is refused, and every valid name works.
pub(super) fn pass_hostile_names(cell: &mut TableCell) -> Result<Verdict> {
    for name in UNUSUAL_NAMES {
        let is_used = cell.run(async |mut run| {
            run.actors.subject.name.value = name.to_owned();
            run.run_cycle().await?;
            Ok(run.actors.subject.name.is_used())
        });
        if !is_used.with_context(|| format!("as {name:?}"))? {
            return Ok(Empty("no argument becomes the name of a znode"));
        }
    }
    cell.check(async |mut run| {
        for name in ["", "prod/host-2", "/a", ".", "..", "a\0", ".zk-markers"] {
            run.actors.subject.name.value = name.to_owned();
            expect_refusal(&mut run)
                .await
                .with_context(|| format!("as {name:?}"))?;
        }
        Ok(())
    })
}

async fn expect_refusal(run: &mut TestRun) -> Result<()> {
    match run.steps(&[Start]).await {
        Ok(()) => bail!("the argument is accepted"),
        Err(error) if is_invalid_argument(&error) => {}
        Err(error) => return Err(error),
    }
    let created = &run.network.state().created;
    ensure!(created.is_empty(), "the subject has created {created:?}");
    Ok(())
}

/// A long duration works or is refused. A short one may be over before any work is done, so it only
/// must cause neither a panic nor a busy loop.
pub(super) fn pass_hostile_durations(cell: &mut TableCell) -> Result<Verdict> {
    let decades = Duration::from_secs(99 * 365 * 86_400);
    for duration in [Duration::MAX, decades, Duration::ZERO] {
        let is_used = cell.run(async |mut run| {
            run.actors.subject.duration.value = Some(duration);
            match run.run_cycle().await {
                // A recipe may pause for as long as its options say.
                Err(error) if duration == decades && error.is::<Elapsed>() => Ok(true),
                Err(error) if !duration.is_zero() && !is_invalid_argument(&error) => Err(error),
                _ => Ok(run.actors.subject.duration.is_used()),
            }
        });
        if !is_used.with_context(|| format!("with {duration:?}"))? {
            return Ok(Empty("the calls take no duration"));
        }
    }
    Ok(Passed)
}

fn is_invalid_argument(error: &anyhow::Error) -> bool {
    matches!(recipe_error(error), Some(Error::InvalidArgument { .. }))
}

/// Valid names, some of which look like the znodes of a recipe.
const UNUSUAL_NAMES: [&str; 3] = ["größe 10%:\"a\\b\"", "_c_x-lock-0000000001", "..."];
