//! Rules for an application that starts during an outage.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::time::{sleep, timeout};
use zk_client::{Handle, Outcome};
use zk_recipes::Error;

use super::Verdict::{self, Empty, Passed};
use super::network::Role;
use super::reads::call_reads;
use super::run::LifecycleStep::{Check, Prepare, Start, Stop, Work};
use super::run::{SETTLE_TIME, TableCell, recipe_error};

/// Longer than the time after which `connect` gives up.
const OUTAGE: Duration = Duration::from_secs(20);

/// The subject uses the recipe before its first session. It continues when a server is reachable.
pub(super) fn a_recipe_starts_without_a_server(cell: &mut TableCell) -> Result<Verdict> {
    cell.check(async |mut run| {
        run.steps(&[Prepare]).await?;
        let network = run.network.clone();
        network.state().refuses_connections = true;
        let builder = run
            .builder
            .clone()
            .connector(network.connector(Role::Subject));
        run.client = builder.connect_in_background()?;
        run.actors.subject.zk = Handle::clone(&run.client);

        if let Some(call) = run.recipe.try_acquire(&run.actors.subject) {
            let result = timeout(SETTLE_TIME, call).await.context("try_* waits")?;
            match result.as_ref().map_err(recipe_error) {
                Err(Some(error @ Error::NotConnected)) => {
                    ensure!(error.outcome() == Outcome::NotApplied)
                }
                _ => bail!("try_* returns {result:?}"),
            }
        }

        let client = run.client.clone();
        let end_outage = async {
            sleep(OUTAGE).await;
            ensure!(client.session().generation() == 0, "a session has begun");
            network.state().refuses_connections = false;
            Ok(())
        };
        tokio::try_join!(run.steps(&[Start]), end_outage)?;
        run.steps(&[Work, Check, Stop, Check]).await?;
        run.check_no_ephemerals()
    })
}

/// Every read has the same result on a read-only server as elsewhere, and only there it is stale.
pub(super) fn reads_work_on_a_read_only_server(cell: &mut TableCell) -> Result<Verdict> {
    let recipe = cell.recipe_type().to_owned();
    cell.run(async |mut run| {
        run.steps(&[Prepare, Start]).await?;
        sleep(SETTLE_TIME).await;
        let expected = call_reads(&recipe, &run.actors.peer).await?;

        // The first read begins before the client knows that its server is read-only.
        let builder = run.builder.clone().read_only(true);
        let builder = builder.connector(run.network.connector(Role::ReadOnly));
        let reader = builder.connect_in_background()?;
        run.actors.subject.zk = Handle::clone(&reader);

        if let Some(expected) = &expected {
            ensure!(!expected.is_stale, "a read is stale with a quorum");
            let read = timeout(SETTLE_TIME, call_reads(&recipe, &run.actors.subject)).await;
            let read = read.context("a read waits")??.unwrap();
            ensure!(read.results == expected.results);
            ensure!(read.is_stale, "a read is not stale");
        }
        if run.recipe.properties().only_reads {
            run.steps(&[Stop, Start]).await?;
            ensure!(run.recipe.is_stale() != Some(false), "a copy is not stale");
        } else if expected.is_none() {
            return Ok(Empty("every call writes"));
        }
        Ok(Passed)
    })
}
