//! Both kinds of barriers.

use zk_proto::Zxid;
use zk_recipes::{Barrier, DoubleBarrier};

use crate::apps::AppReport;
use crate::apps::task::AppTask;

pub(crate) const BARRIER_PATH: &str = "/barrier";
pub(crate) const DOUBLE_BARRIER_PATH: &str = "/double-barrier";
pub(crate) const DOUBLE_BARRIER_MEMBERS: usize = 2;

#[derive(Debug, Clone, Copy)]
pub(crate) enum BarrierReport {
    /// A wait at the barrier has returned. Before the wait, its session had seen this zxid.
    Passed(Zxid),
    /// The application begins to wait at the double barrier.
    Arrived,
    /// The application has stopped waiting at the double barrier.
    GaveUp,
    /// The member with this czxid has entered the double barrier.
    Entered(Zxid),
    /// The member with this czxid has left, and has waited for the other members.
    Left(Zxid),
}

pub(super) fn start_barrier(task: &mut AppTask) {
    task.spawn_background(set_and_remove_barrier);
    task.spawn(wait_at_barrier);
}

/// Never stops removing the barrier, because a late request can set it again.
async fn set_and_remove_barrier(mut task: AppTask) {
    let barrier = Barrier::new(&task.zk, BARRIER_PATH);
    loop {
        let changed = if task.wait_think_time().await && task.random.chance(600) {
            barrier.set().await
        } else {
            barrier.remove().await
        };
        task.allow_loss("change of the barrier", changed);
    }
}

async fn wait_at_barrier(mut task: AppTask) {
    let barrier = Barrier::new(&task.zk, BARRIER_PATH);
    while task.wait_think_time().await {
        let session = task.zk.session();
        let Ok((_, seen)) = session.exists("/").into_future().with_zxid().await else {
            continue;
        };
        // The next session may see an older state than this one.
        if task
            .wait_or_give_up("barrier", barrier.wait())
            .await
            .is_some()
            && session.end().is_none()
        {
            task.report(AppReport::Barrier(BarrierReport::Passed(seen)));
        }
    }
}

/// The last application that arrives may wait until the end of the simulation.
pub(super) async fn use_double_barrier(mut task: AppTask) {
    let barrier = DoubleBarrier::new(&task.zk, DOUBLE_BARRIER_PATH, DOUBLE_BARRIER_MEMBERS);
    while task.wait_think_time().await {
        task.report(AppReport::Barrier(BarrierReport::Arrived));
        let Some(guard) = task.wait_or_give_up("enter", barrier.enter()).await else {
            task.report(AppReport::Barrier(BarrierReport::GaveUp));
            continue;
        };
        let _work = task.journal.begin_work();
        let czxid = Zxid(guard.token().get());
        task.report(AppReport::Barrier(BarrierReport::Entered(czxid)));
        task.wait_think_time().await;
        if task.draw_mishap(200) {
            drop(guard);
        } else if task.allow_loss("leave", guard.leave().await).is_some() {
            task.report(AppReport::Barrier(BarrierReport::Left(czxid)));
        }
    }
}
