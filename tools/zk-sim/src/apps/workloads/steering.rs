//! An election and a lease with ranks, handovers and watchdogs.
//!
//! The ranks of the election keep changing until the end of the simulation, so it must come to rest
//! although they do. Some of its leaders hang for ever, and never drop their guards.

use std::future::pending;
use std::time::Duration;

use tokio::time::sleep;
use zk_recipes::election::{ElectionOptions, LeaderGuard};
use zk_recipes::tasks::{TimeLeaseGuard, TimeLeaseOptions};
use zk_recipes::{Error, JobError, LeaderLatch, LeaderView, LossReason, Term, TimeLease};

use super::handlers::{StopBehaviour, draw_grace};
use super::shared_work::{LEADERSHIP, WorkReport, report_holding};
use crate::apps::task::AppTask;
use crate::apps::{AppReport, CLOCK_SKEW_MAX, HeldResource};

const ELECTION_PATH: &str = "/steered";
/// The election publishes its ranks here.
const CONTROL_PATH: &str = "/.zk-election-steered";
const LEASE_PATH: &str = "/held/running-lease";

/// The time between two ranks of one candidate.
const RANK_INTERVAL: Duration = Duration::from_secs(2);
/// No simulation has more applications.
const CANDIDATES_MAX: usize = 8;
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn start_election(task: &mut AppTask) {
    let joined = WorkReport::Joined(&[LEADERSHIP]);
    task.report(AppReport::Work(ELECTION_PATH, joined));
    task.report(AppReport::PeriodicWrites {
        path: CONTROL_PATH,
        count: CANDIDATES_MAX,
        period: RANK_INTERVAL,
    });
    let options = ElectionOptions::default()
        .shutdown_grace(draw_grace(&mut task.common_random))
        .watchdog(WATCHDOG_TIMEOUT);
    let latch = LeaderLatch::with_options(&task.zk, ELECTION_PATH, task.app.to_string(), options);
    // In some simulations, one candidate leads in its turn among the ranked ones.
    if task.common_random.chance(700) || task.app != 0 {
        let ranked = latch.clone();
        task.spawn_background(|task| change_ranks(task, move |rank| ranked.set_rank(rank)));
    }
    task.spawn(|task| request_handovers(task, ELECTION_PATH));
    match task.random.chance(500) {
        true => task.spawn_background(|task| run_candidate(task, latch)),
        false => task.spawn_background(|task| campaign_and_hang(task, latch)),
    }
}

/// Raises the rank like the position in a log. The candidate is ineligible now and then.
async fn change_ranks(mut task: AppTask, set_rank: impl Fn(Option<u64>)) {
    let mut position = 0;
    loop {
        position += task.random.between(0, 3);
        set_rank((!task.draw_mishap(100)).then_some(position));
        sleep(RANK_INTERVAL).await;
    }
}

async fn request_handovers(mut task: AppTask, path: &'static str) {
    let view = LeaderView::new(&task.zk, path);
    task.think_time *= 3;
    while task.wait_think_time().await {
        let id = task.random.index(4).to_string();
        let to = task.random.chance(700).then_some(&*id);
        let timeout = Duration::from_millis(task.random.log_uniform(10, 3_000));
        match view.hand_over(to, timeout).await {
            Err(Error::Handover(_)) => {}
            Ok(leader) if to.is_some_and(|id| leader.id != id) => {
                let what = format!("a handover to {id} has returned {leader:?}");
                task.report(AppReport::Failed(what));
            }
            result => {
                // Without a name, a success proves that another term has begun.
                if task.allow_loss("handover", result).is_some() && to.is_none() {
                    task.report(AppReport::Work(path, WorkReport::HandedOver));
                }
            }
        }
    }
}

async fn run_candidate(mut task: AppTask, latch: LeaderLatch) {
    loop {
        let shutdown = task.fork().wait_for_mishap(50);
        let handler = |leader: LeaderGuard| {
            let mut task = task.fork();
            async move {
                let stop = StopBehaviour::draw(&mut task.random);
                stop.run_until_stop(&leader, lead(task, &leader)).await;
                Ok(())
            }
        };
        if let Err(error) = latch.run(shutdown, handler).await {
            return task.report_failure("steered election", &error);
        }
    }
}

/// Leaks the guard of each term that ends without a handover, as a deadlocked task would.
async fn campaign_and_hang(mut task: AppTask, latch: LeaderLatch) {
    loop {
        let won = latch.campaign().await;
        let Some(leader) = task.allow_transient("campaign", won) else {
            continue;
        };
        tokio::select! {
            biased;
            () = lead(task.fork(), &leader) => {}
            () = leader.stopping() => {}
        }
        if let Some(lost) = leader.loss() {
            if lost.reason == LossReason::Stalled {
                task.report(AppReport::Work(ELECTION_PATH, WorkReport::Stalled));
            }
            tokio::spawn(async move {
                let _leaked = leader;
                pending::<()>().await;
            });
        }
    }
}

/// Reports the term until it ends. After a mishap, the leader shows no further progress.
async fn lead(mut task: AppTask, leader: &Term) {
    let hang = task.fork().wait_for_mishap(100);
    let progress = async {
        tokio::select! {
            biased;
            () = hang => pending().await,
            () = show_progress(leader) => {}
        }
    };
    tokio::select! {
        biased;
        () = report_holding(task, ELECTION_PATH, LEADERSHIP, leader) => {}
        () = progress => {}
    }
}

async fn show_progress(term: &Term) {
    while term.is_held() {
        term.watchdog(WATCHDOG_TIMEOUT);
        sleep(WATCHDOG_TIMEOUT / 4).await;
    }
}

pub(super) fn start_lease(task: &mut AppTask) {
    let duration = Duration::from_millis(task.common_random.log_uniform(500, 6_000));
    let options = TimeLeaseOptions::default()
        .skew(CLOCK_SKEW_MAX)
        .shutdown_grace(draw_grace(&mut task.common_random))
        .keep_on_shutdown(task.random.chance(500));
    let id = task.app.to_string();
    let lease = TimeLease::with_options(&task.zk, LEASE_PATH, id, duration, options);
    if task.common_random.chance(700) {
        let ranked = lease.clone();
        task.spawn_background(|task| change_ranks(task, move |rank| ranked.set_rank(rank)));
    }
    task.spawn(|task| request_handovers(task, LEASE_PATH));
    task.spawn(|task| run_lease(task, lease));
}

async fn run_lease(mut task: AppTask, lease: TimeLease) {
    while task.wait_think_time().await {
        let mut operator = task.fork();
        let shutdown =
            async move { while operator.wait_think_time().await && operator.random.chance(850) {} };
        let mut holder = task.fork();
        let ran = lease.run(shutdown, move |guard| hold_lease(holder.fork(), guard));
        if let Err(error) = ran.await {
            return task.report_failure("running lease", &error);
        }
    }
}

async fn hold_lease(mut task: AppTask, guard: TimeLeaseGuard) -> Result<(), JobError> {
    let stop = StopBehaviour::draw(&mut task.random);
    let resource = [HeldResource::exclusive(LEASE_PATH, guard.token())];
    let work = async {
        while !task.draw_mishap(50) {
            if task.random.chance(200) {
                guard.watchdog(task.think_time * 4);
            }
            task.hold(&resource, &guard).await;
            sleep(RANK_INTERVAL / 10).await;
        }
    };
    stop.run_until_stop(&guard, work).await;
    Ok(())
}
