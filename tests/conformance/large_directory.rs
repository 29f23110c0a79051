//! The rule for recipes that follow many znodes.
//!
//! The rule counts the cached znodes that a recipe handles, and the bytes that it receives. Neither
//! number depends on the speed of the machine.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::poll_immediate;
use tokio::time::{advance, sleep};
use zk_proto::{OpCode, Request};
use zk_recipes::simulation::take_znode_visits;

use super::Verdict::{self, Empty, Passed};
use super::network::Role;
use super::run::LifecycleStep::{Prepare, Start, Stop};
use super::run::{SETTLE_TIME, TableCell, TestRun};

const ENTRY_COUNT: usize = 1500;
/// Long names make a list of all names stand out from the other replies.
const NAME_BYTES: usize = 100;
/// A recipe lets other tasks run after this many znodes.
const VISITS_WITHOUT_YIELD_MAX: u64 = 500;

/// A recipe shares its thread while it loads, compares and removes many entries. After a reconnect
/// with one deletion, it receives only a small part of the names.
pub(super) fn many_entries_block_no_thread(cell: &mut TableCell) -> Result<Verdict> {
    // A fleet reports only ephemeral znodes. In a pool, such members would take all the work.
    let is_fleet = cell.name.starts_with("Fleet");
    cell.run(async |mut run| {
        run.steps(&[Prepare, Start]).await?;
        // Short-lived znodes, such as the votes on a proposal, are no entries.
        sleep(SETTLE_TIME).await;
        let Some(entry) = find_followed_entry(&run) else {
            return Ok(Empty("the calls follow no directory of named entries"));
        };
        let data = run.admin.get(&entry).await?.data;
        run.steps(&[Stop]).await?;

        let mut paths: Vec<_> = (0..ENTRY_COUNT)
            .map(|number| format!("{entry}-{number:x<NAME_BYTES$}"))
            .collect();
        let mut creations = run.admin.txn();
        for path in &paths {
            let create = run.admin.create(path, &data);
            creations = creations.op(if is_fleet { create.ephemeral() } else { create });
        }
        creations.await?;
        expect_yields(run.steps(&[Start]))
            .await
            .context("at the start")?;

        let middle = paths.remove(ENTRY_COUNT / 2);
        run.network.state().reply_bytes = 0;
        let deletion = delete_during_outage(&run, vec![middle]);
        expect_yields(deletion)
            .await
            .context("after one deletion")?;
        check_reply_bytes(&run)?;

        let deletion = delete_during_outage(&run, paths);
        expect_yields(deletion)
            .await
            .context("after all deletions")?;
        ensure!(
            run.recipe.is_stale() != Some(true),
            "the recipe stays stale"
        );
        Ok(Passed)
    })
}

/// Finds a znode that has the name of an actor, and is below a persistent watch of the subject.
fn find_followed_entry(run: &TestRun) -> Option<String> {
    let mut watched_prefixes = Vec::new();
    for (role, request, _) in &run.network.state().log {
        if let (Role::Subject, Request::AddWatch(watch)) = (role, request) {
            watched_prefixes.push(format!("{}/", watch.path));
        }
    }
    run.paths().into_iter().find(|path| {
        let is_entry = path.ends_with("/peer") || path.ends_with("/subject");
        is_entry
            && watched_prefixes
                .iter()
                .any(|prefix| path.starts_with(prefix))
    })
}

async fn delete_during_outage(run: &TestRun, paths: Vec<String>) -> Result<()> {
    let mut deletions = run.admin.txn();
    for path in paths {
        deletions = deletions.delete(path);
    }
    // The transaction is sent at once, so it precedes the next connection of the subject.
    let deletions = deletions.into_future();
    run.network.state().cut_subject();
    deletions.await?;
    Ok(())
}

/// Runs `action` and the work that follows it. Counts the work in each round of the runtime.
async fn expect_yields(action: impl Future<Output = Result<()>>) -> Result<()> {
    let mut work = pin!(async {
        action.await?;
        sleep(SETTLE_TIME).await;
        anyhow::Ok(())
    });
    let _earlier_visits = take_znode_visits();
    let mut all_visits = 0;
    while poll_immediate(&mut work).await.transpose()?.is_none() {
        // This also yields once to all other tasks.
        advance(Duration::from_millis(5)).await;
        let visits = take_znode_visits();
        ensure!(
            visits <= VISITS_WITHOUT_YIELD_MAX,
            "the recipe handles {visits} znodes without a yield"
        );
        all_visits += visits;
    }
    ensure!(
        all_visits >= ENTRY_COUNT as u64,
        "the recipe has not handled the entries"
    );
    Ok(())
}

/// Apache's server has no pages. It cannot leave out the unchanged entries.
fn check_reply_bytes(run: &TestRun) -> Result<()> {
    let state = run.network.state();
    let has_pages = state
        .log
        .iter()
        .any(|(_, request, _)| request.op() == OpCode::PAGE);
    let bytes = state.reply_bytes;
    ensure!(
        !has_pages || bytes < ENTRY_COUNT * NAME_BYTES / 3,
        "a reconnect with one deletion costs {bytes} bytes"
    );
    Ok(())
}
