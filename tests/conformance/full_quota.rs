//! The rule for a hard quota that covers the whole chroot of the clients.

use anyhow::{Context, Result};
use tokio::time::{sleep, timeout};

use super::Verdict::{self, Empty, Passed};
use super::recipe::FullQuota;
use super::run::LifecycleStep::{Check, Prepare, Start, Stop};
use super::run::{SETTLE_TIME, TableCell, TestRun, WAIT_MAX};
use super::situations::move_to_chroot;

/// Consuming, removing, releasing and leaving succeed although the quota refuses all growth.
pub(super) fn freeing_space_needs_no_space(cell: &mut TableCell) -> Result<Verdict> {
    for quota in [FullQuota::Znodes, FullQuota::Bytes] {
        let frees_space = cell.run(async |run| free_space(run, quota).await);
        if !frees_space.with_context(|| format!("without room for {quota:?}"))? {
            return Ok(Empty("the first call leaves nothing to release or remove"));
        }
    }
    Ok(Passed)
}

/// Returns `false` if the recipe has nothing to delete.
async fn free_space(mut run: TestRun, quota: FullQuota) -> Result<bool> {
    let chroot = run.root.clone();
    move_to_chroot(&mut run, &chroot, "/recipe")?;
    run.steps(&[Prepare, Start]).await?;

    let has_ephemerals = run.check_no_ephemerals().is_err();
    if run.recipe.properties().removes_data {
        // The next session has no idempotency key, like a process that has just started.
        run.network.state().expire_subject();
        sleep(SETTLE_TIME).await;
    } else if !has_ephemerals && run.recipe.term().is_none() {
        return Ok(false);
    }

    // With a limit of zero, not even a deletion makes room.
    let limits = match quota {
        FullQuota::Znodes => "count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=0",
        FullQuota::Bytes => "count=-1,bytes=-1=;byteHardLimit=0;countHardLimit=-1",
    };
    let directory = format!("/zookeeper/quota{chroot}");
    let limits_path = format!("{directory}/zookeeper_limits");
    let stats_path = format!("{directory}/zookeeper_stats");
    run.admin.create(&directory, "").await?;
    run.admin.create(&limits_path, limits).await?;
    run.admin.create(stats_path, "count=0,bytes=0").await?;
    let probe = run.admin.create(format!("{chroot}/probe"), "data").await;
    probe.err().context("the server does not enforce quotas")?;

    let removal = timeout(WAIT_MAX, run.recipe.remove_data(&run.actors, quota)).await;
    removal.context("the removal waits forever")??;
    run.steps(&[Stop]).await?;

    run.admin.set(limits_path, "count=-1,bytes=-1").await?;
    run.steps(&[Check]).await?;
    run.check_no_ephemerals()?;
    Ok(true)
}
